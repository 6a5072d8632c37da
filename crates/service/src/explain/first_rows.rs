//! Picks the row that counts of each prediction while a log is read: the first one that was committed and is no tombstone.

use arrow::{
    array::{AsArray, RecordBatch, UInt32Array},
    compute::{cast, concat_batches, take_record_batch},
    datatypes::{DataType, Int64Type},
    error::ArrowError,
};
use lineate_segment::schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN, ORDINAL_COLUMN};

use super::logged::times_in;

/// Takes the rows of a log in the order of their keys.
#[derive(Default)]
pub(super) struct FirstRows {
    /// The best row so far of the last id, whose rows can go on in the next batch.
    open: Option<RecordBatch>,
}

impl FirstRows {
    /// Returns the rows that count of the ids that are complete.
    pub(super) fn push(&mut self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let rows = concat_batches(batch.schema_ref(), self.open.iter().chain([batch]))?;
        let column = |name: &str| rows.schema_ref().index_of(name).map(|position| rows.column(position));
        let (ids, committed) = (cast(rows.column(0), &DataType::Utf8)?, times_in(&rows, COMMIT_TIME_COLUMN));
        let (ids, deleted) = (ids.as_string::<i32>(), column(DELETED_COLUMN)?.as_boolean());
        let ordinals = column(ORDINAL_COLUMN)?.as_primitive::<Int64Type>();
        let arrival = |row: usize| (committed.get(row).copied(), ordinals.value(row));
        let mut first: Vec<usize> = Vec::new();
        for row in (0..rows.num_rows()).filter(|row| !deleted.value(*row)) {
            match first.last_mut() {
                Some(best) if ids.value(*best) == ids.value(row) => {
                    if arrival(row) < arrival(*best) {
                        *best = row;
                    }
                }
                _ => first.push(row),
            }
        }
        // They are rows of one batch.
        let take = |some: &[usize]| {
            take_record_batch(&rows, &UInt32Array::from_iter_values(some.iter().map(|row| *row as u32)))
        };
        self.open = first.pop().map(|row| take(&[row])).transpose()?;
        take(&first)
    }

    /// The row of the last id.
    pub(super) fn finish(self) -> Option<RecordBatch> {
        self.open
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, BooleanArray, Int64Array, StringArray, TimestampMicrosecondArray};

    use super::*;

    #[test]
    fn the_first_commit_of_an_id_counts_wherever_batches_end() {
        let (ids, commits) = (["a", "a", "a", "b", "c", "c", "c"], [5, 1, 3, 2, 7, 7, 9]);
        let columns: [(&str, ArrayRef); 4] = [
            ("id", Arc::new(StringArray::from(ids.to_vec()))),
            (
                DELETED_COLUMN,
                Arc::new(BooleanArray::from(vec![false, true, false, true, false, false, false])),
            ),
            (COMMIT_TIME_COLUMN, Arc::new(TimestampMicrosecondArray::from(commits.to_vec()))),
            (ORDINAL_COLUMN, Arc::new(Int64Array::from(vec![10, 11, 12, 13, 15, 14, 0]))),
        ];
        let rows = RecordBatch::try_from_iter(columns).expect("a batch");
        for size in 1..=ids.len() {
            let (mut first, mut found) = (FirstRows::default(), Vec::new());
            for start in (0..ids.len()).step_by(size) {
                found.push(first.push(&rows.slice(start, size.min(ids.len() - start))).expect("fits"));
                found.push(first.push(&rows.slice(0, 0)).expect("fits"));
            }
            found.extend(first.finish());
            let ordinals =
                found.iter().flat_map(|rows| rows.column(3).as_primitive::<Int64Type>().values().to_vec());
            assert_eq!(ordinals.collect::<Vec<_>>(), [12, 14], "batches of {size}");
        }
    }
}
