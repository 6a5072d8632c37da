//! Sorts stored events by the key of a copy, and writes them as its segments, with their commit times and ordinals.
//!
//! As in a bulk load, a few rows become one segment, and otherwise each bucket range has its own. A load cannot be used, because it gives
//! all rows one commit time.

use std::collections::BTreeMap;

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, UInt32Array, new_null_array},
    compute::{concat_batches, take, take_record_batch},
    datatypes::{FieldRef, Int64Type, SchemaRef, TimestampMicrosecondType},
};
use lineate_replica::{Cancellation, MemoryLimit};
use lineate_segment::{
    Rank,
    run::{EncodedKeys, KeyRef, batch_bytes},
    schema::EntityKeys,
    segment::{CommitSource, SegmentInfo, SegmentWriter},
};
use lineate_types::{Bucket, BucketRange, TimestampUs, limits};

use lineate_bulk::Target;

use crate::Result;

/// The memory of all rows that wait. The rest is for sorting one segment, which copies its rows.
const WAITING_BYTES: usize = limits::SORT_BYTES / 2;
/// The memory of the rows of a range at which they become a segment.
const SEGMENT_BYTES: usize = limits::SORT_BYTES / 8;
/// The maximum memory of a copy that becomes one segment.
const SMALL_BYTES: usize = 8 * 1024 * 1024;
/// The memory for sorting a row, beside its columns.
const SORTING_BYTES_PER_ROW: usize = size_of::<(KeyRef<'_>, Rank, u32)>();
/// The number of sorted rows that are written at a time.
const ROWS_AT_ONCE: usize = 8_192;

/// Writes the earlier events of a copy, or its tombstones.
pub(crate) struct CopyWriter<'a> {
    target: Target<'a>,
    /// The columns of the copy, with commit times and ordinals.
    stored: SchemaRef,
    commit: CommitSource,
    cancellation: &'a Cancellation,
    waiting: BTreeMap<BucketRange, WaitingRows>,
    segments: Vec<SegmentInfo>,
}

#[derive(Default)]
struct WaitingRows {
    batches: Vec<RecordBatch>,
    bytes: usize,
}

impl<'a> CopyWriter<'a> {
    pub(crate) fn new(target: Target<'a>, cancellation: &'a Cancellation) -> Self {
        let stored = target.schema.stored(true);
        Self {
            target,
            stored,
            commit: CommitSource::Column,
            cancellation,
            waiting: BTreeMap::new(),
            segments: Vec::new(),
        }
    }

    /// Writes segments of a load instead, whose rows get its commit time.
    pub(crate) fn without_commit_times(self) -> Self {
        Self { commit: CommitSource::Manifest, ..self }
    }

    /// Adds stored rows of the original, which have their commit times. Leaves out those without a key of the copy.
    ///
    /// # Errors
    /// A segment cannot be written, or the node stops.
    pub(crate) fn push(&mut self, events: &RecordBatch) -> Result<()> {
        let column = |field: &FieldRef| {
            let found = events.column_by_name(field.name()).cloned();
            found.unwrap_or_else(|| new_null_array(field.data_type(), events.num_rows()))
        };
        let columns: Vec<ArrayRef> = self.stored.fields().iter().map(column).collect();
        for (range, rows) in self.rows_by_range(&columns, events.num_rows())? {
            let rows = UInt32Array::from(rows);
            let taken = columns.iter().map(|column| Ok(take(column, &rows, None)?));
            let batch = RecordBatch::try_new(self.stored.clone(), taken.collect::<Result<_>>()?)?;
            let waiting = self.waiting.entry(range).or_default();
            waiting.bytes += batch_bytes(&batch) + rows.len() * SORTING_BYTES_PER_ROW;
            waiting.batches.push(batch);
        }
        while let Some(rows) = self.due().and_then(|range| self.waiting.remove(&range)) {
            self.write(rows.batches)?;
        }
        Ok(())
    }

    /// Writes the remaining rows, and returns all segments.
    ///
    /// # Errors
    /// A segment cannot be written, or the node stops.
    pub(crate) fn finish(mut self) -> Result<Vec<SegmentInfo>> {
        let is_small = self.segments.is_empty() && (1..=SMALL_BYTES).contains(&self.waiting_bytes());
        let mut ranges = std::mem::take(&mut self.waiting).into_values().map(|rows| rows.batches);
        match is_small {
            true => self.write(ranges.flatten().collect())?,
            false => ranges.try_for_each(|batches| self.write(batches))?,
        }
        Ok(self.segments)
    }

    fn rows_by_range(&self, columns: &[ArrayRef], rows: usize) -> Result<BTreeMap<BucketRange, Vec<u32>>> {
        let key_types = self.target.schema.keys().iter().map(|key| key.key_type);
        let parts: Vec<_> = columns.iter().zip(key_types).collect();
        let (keys, mut key) = (EntityKeys::of_rows(&parts, rows)?, Vec::new());
        let mut ranges: BTreeMap<BucketRange, Vec<u32>> = BTreeMap::new();
        for (number, row) in (0_u32..).zip(0..rows) {
            key.clear();
            // As for new events, a value that is too long is no key.
            if matches!(keys.encode_into(row, &mut key), Ok(true)) {
                ranges.entry(Bucket::of_key(&key).range()).or_default().push(number);
            }
        }
        Ok(ranges)
    }

    fn waiting_bytes(&self) -> usize {
        self.waiting.values().map(|rows| rows.bytes).sum()
    }

    /// The range whose rows should become a segment now, if there is one.
    fn due(&self) -> Option<BucketRange> {
        let (range, largest) = self.waiting.iter().max_by_key(|(_, rows)| rows.bytes)?;
        let memory = MemoryLimit::get();
        (largest.bytes > memory.scale(SEGMENT_BYTES) || self.waiting_bytes() > memory.scale(WAITING_BYTES))
            .then_some(*range)
    }

    /// Sorts rows by key and rank, and writes them as one segment.
    fn write(&mut self, batches: Vec<RecordBatch>) -> Result<()> {
        let Target { blobs, history, schema } = &self.target;
        let rows = concat_batches(&self.stored, &batches)?;
        drop(batches);
        let keys = EncodedKeys::of(&rows, schema)?;
        let order = keys.iter().zip(self.ranks(&rows)).zip(0_u32..);
        let mut order: Vec<(KeyRef<'_>, Rank, u32)> =
            order.map(|((key, rank), row)| (key, rank, row)).collect();
        order.sort_unstable();
        let mut writer = SegmentWriter::new(*blobs, *history, schema.clone(), self.commit)?;
        for part in order.chunks(ROWS_AT_ONCE) {
            self.cancellation.check()?;
            let numbers = UInt32Array::from_iter_values(part.iter().map(|(_, _, row)| *row));
            let of_keys = part.chunk_by(|(key, ..), (next, ..)| key == next);
            let of_keys = of_keys.filter_map(|rows| Some((rows.first()?.0, rows.len() as u32)));
            let mut sorted = take_record_batch(&rows, &numbers)?;
            if self.commit == CommitSource::Manifest {
                sorted.remove_column(schema.arrow().fields().len());
            }
            writer.push(of_keys, &sorted)?;
        }
        self.segments.push(writer.finish()?);
        Ok(())
    }

    fn ranks<'r>(&self, rows: &'r RecordBatch) -> impl Iterator<Item = Rank> + use<'r> {
        let schema = &self.target.schema;
        let times = |position: usize| rows.column(position).as_primitive::<TimestampMicrosecondType>();
        // The commit time and the ordinal follow the canonical columns.
        let canonical = schema.arrow().fields().len();
        let (commits, ordinals) = (times(canonical), rows.column(canonical + 1).as_primitive::<Int64Type>());
        let mut created = schema.created_time().map(times).into_iter().flatten();
        let rows = times(schema.event_time()).values().iter().zip(commits.values()).zip(ordinals.values());
        rows.map(move |((event, commit), ordinal)| Rank {
            event_time: TimestampUs(*event),
            created_time: created.next().flatten().map(TimestampUs),
            commit_time: TimestampUs(*commit),
            ordinal: *ordinal,
        })
    }
}
