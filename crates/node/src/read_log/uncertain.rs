//! Sums the reads that may have included a person. There is one for every few seconds in which a service was used.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{
        ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray,
    },
    datatypes::{Int64Type, SchemaRef, TimestampMicrosecondType},
};

use crate::Result;

/// With so many sums, they must be taken. Further reads begin new ones.
const MOST_SUMS: usize = 65_536;

/// Reads by their caller, action, project, object and outcome.
#[derive(Default)]
pub(super) struct UncertainReads(BTreeMap<[String; 5], ReadSum>);

struct ReadSum {
    first_time: i64,
    last_time: i64,
    requests: i64,
}

impl UncertainReads {
    /// Adds a row that begins with the columns of `system.reads`.
    pub(super) fn add(&mut self, reads: &RecordBatch, row: usize) {
        let time = reads.column(0).as_primitive::<TimestampMicrosecondType>().value(row);
        let texts = [1, 2, 3, 4, 5].map(|at| reads.column(at).as_string::<i32>().value(row).to_owned());
        let sum = self.0.entry(texts).or_insert(ReadSum { first_time: time, last_time: time, requests: 0 });
        sum.first_time = sum.first_time.min(time);
        sum.last_time = sum.last_time.max(time);
        sum.requests = sum.requests.saturating_add(reads.column(6).as_primitive::<Int64Type>().value(row));
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= MOST_SUMS
    }

    /// Removes the sums, and returns them with the columns of `system.reads`, `certain` and `last_time`.
    pub(super) fn take(&mut self, schema: SchemaRef) -> Result<RecordBatch> {
        let sums = std::mem::take(&mut self.0);
        let times = |time: fn(&ReadSum) -> i64| -> ArrayRef {
            Arc::new(
                TimestampMicrosecondArray::from_iter_values(sums.values().map(time)).with_timezone("UTC"),
            )
        };
        let texts =
            |at: usize| -> ArrayRef { Arc::new(sums.keys().map(|key| key.get(at)).collect::<StringArray>()) };
        let mut columns = vec![times(|sum| sum.first_time)];
        columns.extend((0..5).map(texts));
        columns.push(Arc::new(Int64Array::from_iter_values(sums.values().map(|sum| sum.requests))));
        columns.push(Arc::new(BooleanArray::from(vec![false; sums.len()])));
        columns.push(times(|sum| sum.last_time));
        Ok(RecordBatch::try_new(schema, columns)?)
    }
}
