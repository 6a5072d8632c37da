//! Notices each feature whose field is nested, or seems to be renamed. Optional fields and unknown ones are ordinary, also together.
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

/// Counts the rows of a batch for the newest version of a view.
pub(super) fn count(seen: &mut AbsentFields, view: &ViewDefinition, batch: &Converted) {
    let Some(rows) = batch.rows.first() else { return };
    let schema = ViewSchema::of(view);
    let written = written_rows(rows, &schema);
    if written.is_empty() {
        return;
    }
    if seen.view != Some(view.id) {
        *seen = AbsentFields { view: Some(view.id), ..AbsentFields::default() };
    }
    for field in &batch.unknown_fields {
        if seen.unknown_fields.len() < limits::NOTICES {
            seen.unknown_fields.insert(field.clone());
        }
    }
    for (feature, position) in view.features.iter().zip(schema.features()) {
        let absence = seen.features.entry(feature.name.clone()).or_default();
        let path = view.source_of(&feature.name).and_then(|from| from.split_once('.'));
        absence.is_nested |= path.is_some_and(|(outer, _)| batch.unknown_fields.contains(outer));

        // A field that all messages have has come, even if it is null.
        let is_in_all = !batch.absent_features.contains(feature.name.as_str());
        let values = rows.column(position);
        let has_field = |row: &usize| is_in_all || values.is_valid(*row);
        if absence.absent_rows.is_some() || written.iter().any(has_field) {
            absence.absent_rows = counted(absence.absent_rows, written.iter().map(has_field));
        }

        // Only a field that came regularly can be missed, and only a field that is new since then can have replaced it.
        absence.present_rows = if written.iter().all(has_field) {
            absence.present_rows.saturating_add(written.len())
        } else {
            0
        };
        if absence.present_rows >= DOUBTFUL as usize {
            absence.unknown_while_regular = Some(seen.unknown_fields.len());
        }
    }
}

/// Why some features may have missed values. What was seen for an earlier version than `newest` does not count.
pub(super) fn doubt(seen: &AbsentFields, newest: ViewId) -> Option<String> {
    if seen.view != Some(newest) {
        return None;
    }
    let doubtful =
        seen.features.iter().filter(|(_, absence)| is_doubtful(absence, seen.unknown_fields.len()));
    let names: Vec<String> = doubtful.take(NAMED_FEATURES).map(|(name, _)| format!("`{name}`")).collect();
    (!names.is_empty()).then(|| {
        format!(
            "its latest messages have no field for {}, while other fields are left out; if a field has another name, say so with `from` in \
             its feature; `from` cannot name a nested field, so read the outer one as a `struct` or `json`",
            names.join(", ")
        )
    })
}

fn is_doubtful(absence: &FeatureAbsence, unknown_fields: usize) -> bool {
    let Some(absent_rows) = absence.absent_rows else { return absence.is_nested };
    absent_rows >= DOUBTFUL && absence.unknown_while_regular.is_some_and(|before| unknown_fields > before)
}

/// The positions of the canonical rows that are not deletions, the latest first.
fn written_rows(rows: &RecordBatch, schema: &ViewSchema) -> Vec<usize> {
    let deleted = rows.column(schema.deleted()).as_boolean();
    (0..rows.num_rows()).rev().filter(|row| !deleted.value(*row)).collect()
}
