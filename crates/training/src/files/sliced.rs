//! Encodes a column of a window for several row groups, all in the same way.

use std::mem;

use arrow::{
    array::{Array, ArrayRef},
    datatypes::FieldRef,
};

use super::{ColumnEncoder, EncodedColumn};
use crate::Result;

/// A column of a window that is being encoded.
pub(crate) struct SlicedEncoder {
    group_rows: usize,
    open: ColumnEncoder,
    /// The rows of `open`.
    rows: usize,
    ended: Vec<EncodedColumn>,
    /// What the encoders of `ended` took.
    ended_bytes: usize,
}

impl SlicedEncoder {
    /// Begins a column. Each row group but the last has `group_rows`.
    pub(crate) fn new(field: &FieldRef, group_rows: usize) -> Self {
        Self { group_rows, open: ColumnEncoder::new(field), rows: 0, ended: Vec::new(), ended_bytes: 0 }
    }

    /// Adds the values of the next rows.
    ///
    /// # Errors
    /// Parquet does not support the type.
    pub(crate) fn write(&mut self, values: &ArrayRef) -> Result<()> {
        let mut done = 0;
        while done < values.len() {
            if self.rows == self.group_rows {
                let next = self.open.of_next_group();
                self.ended_bytes += self.open.memory_bytes();
                self.ended.push(mem::replace(&mut self.open, next).finish()?);
                self.rows = 0;
            }
            let rows = (values.len() - done).min(self.group_rows - self.rows);
            self.open.write(&values.slice(done, rows))?;
            (done, self.rows) = (done + rows, self.rows + rows);
        }
        Ok(())
    }

    /// The memory use in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.ended_bytes + self.open.memory_bytes()
    }

    /// Ends the column, which must have rows. Returns its part of each row group.
    ///
    /// # Errors
    /// Those of [`ColumnEncoder::finish`].
    pub(crate) fn finish(mut self) -> Result<Vec<EncodedColumn>> {
        self.ended.push(self.open.finish()?);
        Ok(self.ended)
    }
}
