//! Notices a topic whose messages have no feature of their view. One such message is ordinary, since producers leave out nulls.

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use lineate_segment::schema::ViewSchema;
use lineate_state::catalog::sources::is_in_envelope;
use lineate_types::{Name, ViewDefinition};

/// So many empty rows in sequence are a doubt.
const DOUBTFUL: u32 = 1_000;

/// How many of the latest rows have no value in any feature, up to `DOUBTFUL`, once some canonical rows follow. If no row has had one
/// yet, a single row counts as that many. Deletions and the columns of envelopes do not count.
pub fn after(before: Option<u32>, view: &ViewDefinition, rows: &RecordBatch) -> Option<u32> {
    let schema = ViewSchema::of(view);
    let is_in_content = |name: &Name| view.source_of(name).is_none_or(|from| !is_in_envelope(from));
    let own = view.features.iter().zip(schema.features()).filter(|(feature, _)| is_in_content(&feature.name));
    let features: Vec<&ArrayRef> = own.map(|(_, position)| rows.column(position)).collect();
    let deleted = rows.column(schema.deleted()).as_boolean();
    let written = (0..rows.num_rows()).rev().filter(|row| !deleted.value(*row));
    let has_value = |row: usize| features.is_empty() || features.iter().any(|values| values.is_valid(row));
    counted(before, written.map(has_value))
}

/// Why a source with so many empty rows may have missed values.
pub(super) fn doubt(empty_rows: Option<u32>) -> Option<String> {
    (empty_rows >= Some(DOUBTFUL)).then(|| {
        "its latest messages have no value for any feature; if their fields have other names, say so with `from` in the features".to_owned()
    })
}

/// `have_values` begins with the latest row.
fn counted(before: Option<u32>, have_values: impl Iterator<Item = bool>) -> Option<u32> {
    let mut empty = 0;
    for has_value in have_values {
        if has_value || empty == DOUBTFUL {
            return Some(empty);
        }
        empty += 1;
    }
    if empty == 0 { before } else { Some(before.unwrap_or(DOUBTFUL).saturating_add(empty).min(DOUBTFUL)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_rows_are_a_doubt_at_the_start_or_in_a_long_sequence() {
        for (before, latest_first, expected) in [
            (None, &[][..], None),
            (None, &[false], Some(DOUBTFUL)),
            (None, &[false, true, false], Some(1)),
            (Some(0), &[false, false], Some(2)),
            (Some(DOUBTFUL - 1), &[false, false], Some(DOUBTFUL)),
            (Some(DOUBTFUL), &[true], Some(0)),
        ] {
            assert_eq!(
                counted(before, latest_first.iter().copied()),
                expected,
                "{before:?} {latest_first:?}"
            );
        }
        assert_eq!(
            [None, Some(DOUBTFUL - 1), Some(DOUBTFUL)].map(|rows| doubt(rows).is_some()),
            [false, false, true]
        );
    }
}
