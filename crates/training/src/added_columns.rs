//! Adds computed columns to labels that are read in small batches.
//!
//! Each join reads the rows of its views again, so it gets the labels of many batches at a time. Only the columns that it needs are
//! concatenated: the others can have dictionaries that do not fit into one array.

use std::{collections::VecDeque, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    compute::concat_batches,
    datatypes::{FieldRef, Schema, SchemaRef},
};
use lineate_intake::unpacked_bytes;
use lineate_types::limits;

use crate::Result;

/// Labels between their reader and their consumer.
pub(crate) struct ColumnAdder {
    /// The columns of the labels, then the added ones.
    schema: SchemaRef,
    /// The positions of the columns that the added ones are computed from.
    needed: Vec<usize>,
    at_once: usize,
    waiting: VecDeque<RecordBatch>,
    ready: VecDeque<RecordBatch>,
    has_read_all: bool,
}

impl ColumnAdder {
    /// `at_once` is the number of labels to compute at a time, roughly.
    pub(crate) fn new(labels: &Schema, added: Vec<FieldRef>, needed: Vec<usize>, at_once: usize) -> Self {
        let fields: Vec<FieldRef> = labels.fields().iter().cloned().chain(added).collect();
        Self {
            schema: Arc::new(Schema::new_with_metadata(fields, labels.metadata().clone())),
            needed,
            at_once,
            waiting: VecDeque::new(),
            ready: VecDeque::new(),
            has_read_all: false,
        }
    }

    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the next labels with the added columns. `compute` gets the needed columns of some labels, and returns the added ones for the
    /// first of them, at least one. The shortest column says for how many.
    ///
    /// # Errors
    /// Those of `read` and `compute`.
    pub(crate) fn next_batch(
        &mut self,
        read: impl FnMut() -> Result<Option<RecordBatch>>,
        compute: impl FnOnce(&RecordBatch) -> Result<Vec<ArrayRef>>,
    ) -> Result<Option<RecordBatch>> {
        if self.ready.is_empty() {
            self.fill(read)?;
            let needed = self.waiting.iter().map(|labels| Ok(labels.project(&self.needed)?));
            let needed = needed.collect::<Result<Vec<RecordBatch>>>()?;
            let Some(first) = needed.first() else { return Ok(None) };
            self.distribute(&compute(&concat_batches(first.schema_ref(), &needed)?)?)?;
        }
        Ok(self.ready.pop_front())
    }

    fn fill(&mut self, mut read: impl FnMut() -> Result<Option<RecordBatch>>) -> Result<()> {
        let mut rows: usize = self.waiting.iter().map(RecordBatch::num_rows).sum();
        let mut bytes: usize = self.waiting.iter().map(unpacked_bytes).sum();
        while !self.has_read_all && rows < self.at_once && bytes < limits::TRAINING_BATCH_BYTES {
            match read()? {
                None => self.has_read_all = true,
                Some(labels) if labels.num_rows() == 0 => {}
                Some(labels) => {
                    rows += labels.num_rows();
                    bytes += unpacked_bytes(&labels);
                    self.waiting.push_back(labels);
                }
            }
        }
        Ok(())
    }

    fn distribute(&mut self, added: &[ArrayRef]) -> Result<()> {
        let (computed, mut done) = (added.iter().map(|values| values.len()).min().unwrap_or(0), 0);
        while done < computed
            && let Some(labels) = self.waiting.pop_front()
        {
            let rows = labels.num_rows().min(computed - done);
            if rows < labels.num_rows() {
                self.waiting.push_front(labels.slice(rows, labels.num_rows() - rows));
            }
            let own = labels.columns().iter().map(|values| values.slice(0, rows));
            let columns = own.chain(added.iter().map(|values| values.slice(done, rows))).collect();
            self.ready.push_back(RecordBatch::try_new(self.schema.clone(), columns)?);
            done += rows;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{AsArray, Int64Array},
        datatypes::{DataType, Field, Int64Type},
    };

    use super::*;

    #[test]
    fn each_label_gets_its_own_values_however_many_are_computed() {
        let batch = |numbers: std::ops::Range<i64>| {
            let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(numbers));
            RecordBatch::try_from_iter([("number", numbers)]).expect("a column")
        };
        for (at_once, most) in [(1, 1), (4, 2), (4, 100), (100, 5)] {
            let mut batches = [0..3, 3..3, 3..10, 10..11].into_iter().map(batch);
            let added = vec![Arc::new(Field::new("copy", DataType::Int64, true))];
            let mut adder = ColumnAdder::new(batch(0..0).schema_ref(), added, vec![0], at_once);
            let copy = |labels: &RecordBatch| -> Result<Vec<ArrayRef>> {
                Ok(vec![labels.column(0).slice(0, labels.num_rows().min(most))])
            };
            let mut found = Vec::new();
            while let Some(rows) = adder.next_batch(|| Ok(batches.next()), copy).expect("computes") {
                assert_eq!(rows.column(0), rows.column(1));
                found.extend_from_slice(rows.column(1).as_primitive::<Int64Type>().values());
            }
            assert_eq!(found, (0..11).collect::<Vec<i64>>());
        }
    }
}
