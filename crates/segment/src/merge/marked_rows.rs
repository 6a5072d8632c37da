//! Some rows of a run, with one bit for each.

use std::ops::Range;

use arrow::{
    array::{BooleanArray, RecordBatch},
    buffer::BooleanBuffer,
    compute::filter_record_batch,
    datatypes::SchemaRef,
};

use super::rows_of;
use crate::{Error, Segment, run::RowSource};

/// If at least one in this many rows of a segment is marked, all are decoded in turn.
const ROWS_PER_MARK: usize = 8;

/// Some rows of a run.
#[derive(Debug, Clone)]
pub struct MarkedRows {
    /// The row that the first bit stands for.
    pub first: u32,
    /// Which of the rows from there on are meant.
    pub marks: BooleanBuffer,
}

impl MarkedRows {
    pub(super) fn none() -> Self {
        Self { first: 0, marks: BooleanBuffer::new_unset(0) }
    }

    /// Leaves out the bits before the first marked row and after the last one.
    pub(super) fn trimmed(first: u32, marks: &BooleanBuffer) -> Self {
        let marked = marks.set_slices().reduce(|(start, _), (_, end)| (start, end));
        marked.map_or_else(Self::none, |(start, end)| Self {
            first: first + start as u32,
            marks: marks.slice(start, end - start),
        })
    }

    /// The rows that have a bit.
    pub(super) fn span(&self) -> Range<u32> {
        self.first..self.first.saturating_add(self.marks.len() as u32)
    }

    /// Removes at most so many bits from the start, and returns them.
    #[must_use]
    pub fn split_to(&mut self, bits: usize) -> Self {
        let bits = bits.min(self.marks.len());
        let start = Self { first: self.first, marks: self.marks.slice(0, bits) };
        *self = Self { first: start.span().end, marks: self.marks.slice(bits, self.marks.len() - bits) };
        start
    }

    /// Reads the rows from a segment, in batches of at most `batch_rows`. Removes those that `take` has got, so that the rest can be read
    /// after a repair.
    ///
    /// # Errors
    /// Those of [`Segment::read_rows`].
    pub fn read<E: From<Error>>(
        &mut self,
        segment: &Segment,
        schema: &SchemaRef,
        batch_rows: usize,
        mut take: impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.marks.count_set_bits() * ROWS_PER_MARK <= self.marks.len() {
            return self.gather(segment, schema, batch_rows, take);
        }
        let span = self.span();
        segment.read_rows(span, schema, batch_rows, |decoded| {
            let marks = BooleanArray::new(self.split_to(decoded.num_rows()).marks, None);
            take(&filter_record_batch(decoded, &marks).map_err(Error::from)?)
        })
    }

    /// Like [`Self::read`], for any run.
    ///
    /// # Errors
    /// Those of [`RowSource::gather`], or `take` fails.
    pub fn gather<E: From<Error>>(
        &mut self,
        run: &dyn RowSource,
        schema: &SchemaRef,
        batch_rows: usize,
        mut take: impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        let batch_rows = rows_of(run.row_bytes(schema)).min(batch_rows).max(1);
        loop {
            let first = self.first;
            let rows: Vec<u32> =
                self.marks.set_indices().take(batch_rows).map(|bit| first + bit as u32).collect();
            let Some(last) = rows.last() else { return Ok(()) };
            let batch = run.gather(&rows, schema)?;
            drop(self.split_to((last - first) as usize + 1));
            take(&batch)?;
        }
    }
}
