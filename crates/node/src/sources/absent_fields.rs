//! Notices each feature whose field never came, or stopped coming, while the messages of its topic have a field that the view does not know.
//!
//! Unlike the count of `empty_rows`, this is not stored, so each task counts anew.

use arrow::array::{AsArray, RecordBatch};
use lineate_segment::schema::ViewSchema;
use lineate_types::{ViewDefinition, ViewId, limits};

use super::empty_rows::{DOUBTFUL, counted};
use crate::{
    work::sources::{AbsentFields, FeatureAbsence},
    write::Converted,
};

/// The most features that a doubt names.
const NAMED_FEATURES: usize = 8;

/// Counts the rows of a batch for the newest version of a view. `is_first` says that the source has had no rows before.
pub(super) fn count(seen: &mut AbsentFields, view: &ViewDefinition, batch: &Converted, is_first: bool) {
    let Some(rows) = batch.rows.first() else { return };
    let schema = ViewSchema::of(view);
    let written = written_rows(rows, &schema);
    if written.is_empty() {
        return;
    }
    if seen.view != Some(view.id) {
        *seen = AbsentFields { view: Some(view.id), ..AbsentFields::default() };
    }
    let unknown_before = seen.unknown_fields.len();
    for field in &batch.unknown_fields {
        if seen.unknown_fields.len() < limits::NOTICES {
            seen.unknown_fields.insert(field.clone());
        }
    }
    for (feature, position) in view.features.iter().zip(schema.features()) {
        // A field can have come before this task began, unless there were no rows, or it is inside of a field that is left out.
        let path = view.source_of(&feature.name).and_then(|from| from.split_once('.'));
        let never_came = is_first || path.is_some_and(|(outer, _)| batch.unknown_fields.contains(outer));
        let initial = FeatureAbsence { rows: if never_came { None } else { Some(0) }, unknown_before: 0 };
        let absence = seen.features.entry(feature.name.clone()).or_insert(initial);

        // A field that all messages have has come, even if it is null.
        let is_in_all = !batch.absent_features.contains(feature.name.as_str());
        let values = rows.column(position);
        let has_field = |row: &usize| is_in_all || values.is_valid(*row);
        absence.rows = counted(absence.rows, written.iter().map(has_field));
        if written.iter().any(has_field) {
            absence.unknown_before = unknown_before;
        }
    }
}

/// Why some features may have missed values. What was seen for an earlier version than `newest` does not count.
pub(super) fn doubt(seen: &AbsentFields, newest: ViewId) -> Option<String> {
    if seen.view != Some(newest) {
        return None;
    }
    let doubtful = seen.features.iter().filter(|(_, absence)| {
        absence.rows >= Some(DOUBTFUL) && seen.unknown_fields.len() > absence.unknown_before
    });
    let names: Vec<String> = doubtful.take(NAMED_FEATURES).map(|(name, _)| format!("`{name}`")).collect();
    (!names.is_empty()).then(|| {
        format!(
            "its latest messages have no field for {}, while other fields are left out; if a field has another name, say so with `from` in \
             its feature; `from` cannot name a nested field, so read the outer one as a `struct` or `json`",
            names.join(", ")
        )
    })
}

/// The positions of the canonical rows that are not deletions, the latest first.
fn written_rows(rows: &RecordBatch, schema: &ViewSchema) -> Vec<usize> {
    let deleted = rows.column(schema.deleted()).as_boolean();
    (0..rows.num_rows()).rev().filter(|row| !deleted.value(*row)).collect()
}
