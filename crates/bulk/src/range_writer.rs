//! Sorts the rows of a bulk load into segments, with limited memory.
//!
//! A small load becomes one segment. In a larger one, each bucket range has its own segments. They are sorted and
//! written in parallel, and reading one range opens no segments of others.
//!
//! Batches are split into small slices. After each slice, sorters that have enough rows for a segment are passed to the pool, and
//! the largest ones if all together hold too much. So memory is limited even if rows are long.
//!
//! The segments depend only on the rows, their order and the [`MemoryLimit`], not on the number of threads. So loading the same files
//! on the same server always produces the same segments.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{RecordBatch, UInt32Array},
    datatypes::{Field, Schema},
};
use lineate_segment::{
    run::{RunSorter, take_rows},
    schema::ViewSchema,
};
use lineate_types::{BucketRange, limits};

use super::{
    segment_pool::{POOL_BYTES, SegmentPool, Written},
    slicer::{Slice, Slicer, Slices},
};
use lineate_replica::{MemoryLimit, Result};

/// Sorts the canonical rows of a load, and passes sorted parts to a pool.
pub(crate) struct RangeWriter<'a> {
    pool: &'a SegmentPool,
    schema: &'a ViewSchema,
    bounds: WriterBounds,
    slicer: Slicer<'a>,
    /// All rows, as long as they fit into one segment.
    buffer: Option<Buffer>,
    sorters: BTreeMap<BucketRange, RunSorter>,
    rows: u64,
    /// The writers of the same rows by other keys.
    copies: Vec<Self>,
}

/// The rows of a small load.
#[derive(Default)]
struct Buffer {
    slices: Vec<Slice>,
    bytes: usize,
}

/// The memory limits of a writer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriterBounds {
    /// The maximum size of a load that becomes one segment.
    pub(crate) buffer_bytes: usize,
    /// The maximum size of the sorters that are being filled.
    pub(crate) sorter_bytes: usize,
    /// The maximum size of one sorter while its rows are sorted.
    pub(crate) segment_bytes: usize,
    /// The maximum size of a slice, unless it is a single row.
    pub(crate) slice_bytes: usize,
}

impl Default for WriterBounds {
    fn default() -> Self {
        let memory = MemoryLimit::get();
        Self {
            buffer_bytes: 8 * 1024 * 1024,
            // The rest is for the pool.
            sorter_bytes: memory.scale(limits::SORT_BYTES - POOL_BYTES),
            segment_bytes: memory.scale(POOL_BYTES / 3),
            slice_bytes: memory.scale(limits::SORT_BYTES / 32),
        }
    }
}

impl WriterBounds {
    /// One of so many equal shares of the default limits.
    pub(crate) fn share(shares: usize) -> Self {
        let whole = Self::default();
        Self {
            sorter_bytes: whole.sorter_bytes / shares,
            segment_bytes: whole.segment_bytes / shares,
            ..whole
        }
    }
}

impl<'a> RangeWriter<'a> {
    /// A writer with its pool's share of the default limits.
    pub(crate) fn new(pool: &'a SegmentPool, schema: &'a ViewSchema) -> Self {
        Self::with_bounds(pool, schema, WriterBounds::share(pool.shares()))
    }

    /// A writer with other limits.
    pub(crate) fn with_bounds(pool: &'a SegmentPool, schema: &'a ViewSchema, bounds: WriterBounds) -> Self {
        Self {
            pool,
            schema,
            bounds,
            slicer: Slicer::new(schema, bounds.slice_bytes),
            buffer: Some(Buffer::default()),
            sorters: BTreeMap::new(),
            rows: 0,
            copies: Vec::new(),
        }
    }

    /// The same writer, which also passes its events to the writers of their copies.
    pub(crate) fn with_copies(self, copies: Vec<Self>) -> Self {
        let writer = Self { copies, ..self };
        Self { slicer: writer.slicer(), ..writer }
    }

    /// Names the columns that identify events, before any row is added. A row then counts as replaced only by a later one with the same id
    /// and other values.
    pub(crate) fn set_event_ids(&self, ids: Vec<Field>) {
        self.pool.set_event_ids(Arc::new(Schema::new(ids)));
    }

    /// Adds rows. Their ordinals continue those of the previous rows.
    ///
    /// # Errors
    /// Returns an error if a segment cannot be written.
    pub(crate) fn push(&mut self, batch: &RecordBatch) -> Result<()> {
        let slices = self.slicer.slice(batch)?;
        self.push_slices(slices)
    }

    /// Returns a slicer for this writer and its copies. It is for a caller that passes all rows to [`Self::push_slices`].
    pub(crate) fn slicer(&self) -> Slicer<'a> {
        let mut slicer = Slicer::new(self.schema, self.bounds.slice_bytes);
        slicer.copies = self.copies.iter().map(Self::slicer).collect();
        slicer
    }

    /// Like [`Self::push`], for rows that were prepared.
    pub(crate) fn push_slices(&mut self, slices: Slices) -> Result<()> {
        self.copies.iter_mut().zip(slices.copies).try_for_each(|(copy, slices)| copy.push_slices(slices))?;
        slices.own.into_iter().try_for_each(|slice| self.push_slice(slice))
    }

    fn push_slice(&mut self, slice: Slice) -> Result<()> {
        self.rows += slice.rows.num_rows() as u64;
        let Some(mut buffer) = self.buffer.take() else { return self.split(&slice) };
        buffer.bytes += slice.bytes;
        buffer.slices.push(slice);
        if buffer.bytes <= self.bounds.buffer_bytes {
            self.buffer = Some(buffer);
            return Ok(());
        }
        buffer.slices.iter().try_for_each(|slice| self.split(slice))
    }

    /// Distributes rows to the sorters of their ranges.
    fn split(&mut self, slice: &Slice) -> Result<()> {
        let room = 2 * slice.rows.num_rows() / usize::from(limits::BUCKET_RANGES);
        let mut rows_of_ranges: Vec<Vec<u32>> =
            BucketRange::all().map(|_| Vec::with_capacity(room)).collect();
        for (row, bucket) in (0_u32..).zip(slice.keys.buckets()) {
            let rows = rows_of_ranges.get_mut(usize::from(bucket.range().0));
            rows.expect("invariant: every bucket is in one of the ranges").push(row);
        }
        let ranges = BucketRange::all().zip(rows_of_ranges).filter(|(_, rows)| !rows.is_empty());
        let mut parts: Vec<_> =
            ranges.map(|(range, rows)| (range, UInt32Array::from(rows), Vec::new())).collect();
        // A column stays in the cache while all ranges take their rows. All columns together would not.
        for column in slice.rows.columns() {
            for (_, rows, columns) in &mut parts {
                columns.push(take_rows(column, rows)?);
            }
        }
        for (range, rows, columns) in parts {
            let part = RecordBatch::try_new(slice.rows.schema(), columns)?;
            let sorter = self.sorters.entry(range).or_insert_with(|| RunSorter::new(self.schema.clone()));
            let keyed = rows.values().iter().map(|row| {
                let row = *row as usize;
                (slice.keys.key_of_range(row), slice.ordinal(row))
            });
            sorter.push_keyed(&part, keyed)?;
        }
        self.hand_over()
    }

    fn hand_over(&mut self) -> Result<()> {
        while let Some(sorter) = self.due().and_then(|range| self.sorters.remove(&range)) {
            self.pool.write(sorter)?;
        }
        Ok(())
    }

    /// The range whose sorter should become a segment now, if there is one.
    fn due(&self) -> Option<BucketRange> {
        let bytes = self.sorters.values().map(RunSorter::bytes).sum::<usize>();
        let largest = self.sorters.iter().map(|(range, sorter)| (sorter.sorting_bytes(), *range)).max();
        let is_due = |(largest, _): &(usize, _)| {
            bytes > self.bounds.sorter_bytes || *largest > self.bounds.segment_bytes
        };
        largest.filter(is_due).map(|(_, range)| range)
    }

    /// The number of rows so far.
    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// Writes the remaining rows and waits for all segments. Reports the progress to `on_segment`, and stops if it
    /// returns an error. Returns the number of rows that later ones replace.
    ///
    /// # Errors
    /// Returns an error if a segment cannot be written.
    pub(crate) fn finish(mut self, mut on_segment: impl FnMut(Written) -> Result<()>) -> Result<u64> {
        let (pool, copies) = (self.pool, std::mem::take(&mut self.copies));
        let pools = [self].into_iter().chain(copies).map(Self::queue_rest).collect::<Result<Vec<_>>>()?;
        let (mut before, of) = (0, pools.iter().map(|pool| pool.queued()).sum());
        for pool in pools {
            pool.wait_for_all(|written| on_segment(Written { segments: before + written.segments, of }))?;
            before += pool.queued();
        }
        Ok(pool.replaced())
    }

    /// Passes the remaining rows to the pool, and returns it.
    fn queue_rest(mut self) -> Result<&'a SegmentPool> {
        if let Some(buffer) = self.buffer.take().filter(|buffer| !buffer.slices.is_empty()) {
            let mut sorter = RunSorter::new(self.schema.clone());
            for slice in &buffer.slices {
                let rows = 0..slice.rows.num_rows();
                let keyed = rows.map(|row| (slice.keys.key(row), slice.ordinal(row)));
                sorter.push_keyed(&slice.rows, keyed)?;
            }
            self.pool.write(sorter)?;
        }
        for sorter in self.sorters.into_values() {
            self.pool.write(sorter)?;
        }
        Ok(self.pool)
    }
}
