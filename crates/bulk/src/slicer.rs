//! Splits the batches of a load into slices of limited size, and finds their keys. This can be done in another thread than sorting.

use arrow::array::RecordBatch;
use lineate_segment::{
    run::{BatchKeys, KeyEncoder, batch_bytes},
    schema::ViewSchema,
};
use lineate_state::rows::copy_rows;

use lineate_replica::Result;

/// Prepares one batch after the other for a [`RangeWriter`](crate::range_writer::RangeWriter).
pub(crate) struct Slicer<'a> {
    schema: &'a ViewSchema,
    /// The maximum size of a slice, unless it is a single row.
    slice_bytes: usize,
    keys: KeyEncoder,
    rows: u64,
    /// The slicers of the same rows by other keys.
    pub(crate) copies: Vec<Self>,
}

/// The slices of a batch, and those of its copies.
pub(crate) struct Slices {
    pub(crate) own: Vec<Slice>,
    pub(crate) copies: Vec<Self>,
}

/// Some rows, with their size, their keys and the ordinal of the first row.
pub(crate) struct Slice {
    pub(crate) rows: RecordBatch,
    pub(crate) bytes: usize,
    pub(crate) keys: BatchKeys,
    first: u64,
}

impl<'a> Slicer<'a> {
    pub(crate) fn new(schema: &'a ViewSchema, slice_bytes: usize) -> Self {
        Self { schema, slice_bytes, keys: KeyEncoder::default(), rows: 0, copies: Vec::new() }
    }

    /// Prepares canonical rows. Their ordinals continue those of the previous rows.
    ///
    /// # Errors
    /// Returns an error if a key is too long.
    pub(crate) fn slice(&mut self, batch: &RecordBatch) -> Result<Slices> {
        let copies = self.copies.iter_mut().map(|copy| copy.slice(&copy_rows(batch, copy.schema)?));
        let mut slices = Slices { own: Vec::new(), copies: copies.collect::<Result<_>>()? };
        let mut waiting = vec![batch.clone()];
        while let Some(rows) = waiting.pop() {
            let (count, bytes) = (rows.num_rows(), batch_bytes(&rows));
            if count > 1 && bytes > self.slice_bytes {
                waiting.push(rows.slice(count / 2, count - count / 2));
                waiting.push(rows.slice(0, count / 2));
            } else if count > 0 {
                let keys = self.keys.encode(&rows, self.schema)?;
                slices.own.push(Slice { rows, bytes, keys, first: self.rows });
                self.rows += count as u64;
            }
        }
        Ok(slices)
    }
}

impl Slice {
    /// The ordinal of a row.
    pub(crate) fn ordinal(&self, row: usize) -> i64 {
        (self.first + row as u64).cast_signed()
    }
}
