//! Sorts the rows of a bulk load in memory.
//!
//! Most loads have many rows per key. So a key that comes with a number is sorted only once. Any other one is sorted once for each of its
//! rows, which is quicker than a table of millions of keys. The rows of a key usually come in the order of their times, and need no sorting.
//!
//! The rows of a key are far apart. So each column is sorted as a whole, which reads each of its cache lines from memory once. Gathering
//! a few rows of all columns at a time would read them again and again.
//!
//! A large load copies a value three times: into its range of buckets, into one column, which brings that into the cache, and into
//! sorted order. A single copy would gather values from all rows of the load, and nearly each would miss the cache.

use std::{collections::BTreeMap, sync::Arc};

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use lineate_types::{Bucket, TimestampUs, limits};

use super::{
    BatchKeys, EncodedKeys, RowKey, RunKeys, SortedRun,
    batches::{RowBatches, column_bytes, take_rows},
    group::KeyGroups,
    keys::ascend_in_groups,
    rank_columns::RankColumns,
};
use crate::{Error, Result, schema::ViewSchema};

/// Collects canonical batches of one view version and returns a sorted run. Its memory is limited to
/// [`limits::SORT_BYTES`]. A larger load must write several segments, each with a new sorter. Answers do not depend on
/// how rows are distributed over runs.
#[derive(Debug)]
pub struct RunSorter {
    schema: ViewSchema,
    batches: RowBatches,
    /// The size of the values of each column.
    column_bytes: Vec<usize>,
    /// For each number of a [`RowKey`], the number of its entry or [`NOT_FOUND`].
    found: Vec<u32>,
    /// The bucket of each *entry*, which is a key to sort. Entries are in the order of their first rows, which have their values.
    buckets: Vec<Bucket>,
    /// The size of the keys of all entries.
    key_bytes: usize,
    /// The entries and ordinals of the rows. A single list would need new memory each time that it grows.
    parts: Vec<Part>,
}

/// Consecutive rows.
#[derive(Debug, Default)]
struct Part {
    /// For each row, the number of its entry.
    entries: Vec<u32>,
    /// For each row, its position in the load.
    ordinals: Vec<i64>,
}

/// Stands for the entry of a key that no row had yet.
const NOT_FOUND: u32 = u32::MAX;
/// The memory use per row, not counting columns and keys.
const BYTES_PER_ROW: usize = size_of::<u32>() + size_of::<i64>();
/// The additional memory use per row while rows are sorted: their order, and their times in this order.
const SORTING_BYTES_PER_ROW: usize = 32;
/// The additional memory use per entry while rows are sorted, not counting two copies of its key.
const SORTING_BYTES_PER_ENTRY: usize = 32;
/// The number of rows below which a part gets further ones.
const PART_ROWS: usize = 256;
/// The number of rows up to which small batches are joined. If the batches of a file are split into ranges of buckets,
/// the parts have about this size.
const JOINED_ROWS: usize = 1_024;

impl RunSorter {
    /// Creates an empty sorter for batches of one view version.
    pub fn new(schema: ViewSchema) -> Self {
        Self {
            column_bytes: vec![0; schema.arrow().fields().len()],
            schema,
            batches: RowBatches::joining(JOINED_ROWS),
            found: Vec::new(),
            buckets: Vec::new(),
            key_bytes: 0,
            parts: Vec::new(),
        }
    }

    /// Adds the rows of a canonical batch. `ordinals` are their positions in the load.
    ///
    /// # Errors
    /// The batch is not canonical, the number of ordinals differs from that of rows, or the rows would need more than
    /// [`limits::SORT_BYTES`]. The sorter does not change then.
    pub fn push(&mut self, batch: &RecordBatch, ordinals: impl ExactSizeIterator<Item = i64>) -> Result<()> {
        let keys = BatchKeys::without_numbers(&EncodedKeys::of(batch, &self.schema)?);
        self.push_keyed(batch, ordinals.enumerate().map(|(row, ordinal)| (keys.key_of_range(row), ordinal)))
    }

    /// Like [`RunSorter::push`], for rows with known keys. `rows` are the key and the position of each. Keys that have the same number,
    /// also in other batches, must be equal.
    ///
    /// # Errors
    /// Those of [`RunSorter::push`].
    pub fn push_keyed<'k>(
        &mut self,
        batch: &RecordBatch,
        rows: impl ExactSizeIterator<Item = (RowKey<'k>, i64)>,
    ) -> Result<()> {
        let (expected, found) = (batch.num_rows(), rows.len());
        if expected != found {
            return Err(Error::Invalid(format!("expected {expected} ordinals, found {found}")));
        }
        self.schema.check(batch)?;
        let of_columns: Vec<usize> = batch.columns().iter().map(column_bytes).collect();
        let batch_bytes = of_columns.iter().sum::<usize>();
        let bytes = self.bytes() + batch_bytes + expected * BYTES_PER_ROW;
        if bytes > limits::SORT_BYTES {
            let (actual, limit) = (bytes as u64, limits::SORT_BYTES as u64);
            return Err(Error::LimitExceeded { what: "bytes of rows to sort in memory", actual, limit });
        }
        self.batches.push(batch.clone(), batch_bytes)?;
        self.column_bytes.iter_mut().zip(of_columns).for_each(|(total, bytes)| *total += bytes);
        let mut part = self.parts.pop_if(|last| last.entries.len() < PART_ROWS).unwrap_or_default();
        part.entries.reserve(expected);
        part.ordinals.reserve(expected);
        for (key, ordinal) in rows {
            let found = key.number().and_then(|number| self.found.get(number)).copied().unwrap_or(NOT_FOUND);
            part.entries.push(if found == NOT_FOUND { self.add_entry(key) } else { found });
            part.ordinals.push(ordinal);
        }
        self.parts.push(part);
        Ok(())
    }

    /// Adds an entry, and returns its number.
    #[inline]
    fn add_entry(&mut self, key: RowKey<'_>) -> u32 {
        let (entry, (bucket, bytes)) = (self.buckets.len() as u32, key.bucket_and_bytes());
        self.buckets.push(bucket);
        self.key_bytes += bytes;
        if let Some(number) = key.number() {
            self.found.resize(self.found.len().max(number + 1), NOT_FOUND);
            *self.found.get_mut(number).expect("invariant: it was made long enough") = entry;
        }
        entry
    }

    /// Returns the memory use in bytes.
    pub fn bytes(&self) -> usize {
        let columns = self.column_bytes.iter().sum::<usize>() + self.batches.batch_overhead();
        let keys = size_of_val(self.found.as_slice()) + size_of_val(self.buckets.as_slice());
        columns + keys + self.rows() * BYTES_PER_ROW
    }

    /// Returns the memory use in bytes while the rows are sorted.
    pub fn sorting_bytes(&self) -> usize {
        // Columns are joined and sorted one after the other.
        let widest = self.column_bytes.iter().copied().max().unwrap_or(0);
        let keys = 2 * self.key_bytes + self.buckets.len() * SORTING_BYTES_PER_ENTRY;
        self.bytes() + widest + keys + self.rows() * SORTING_BYTES_PER_ROW
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.batches.rows() as usize
    }

    /// Returns the rows in run order. The rows of a bulk load have no commit time yet. So pass [`TimestampUs::MAX`],
    /// which no snapshot reaches, and write the segment so that it takes the commit time from the manifest.
    ///
    /// # Errors
    /// The distinct keys have more than `u32::MAX` bytes.
    pub fn finish(self, commit_time: TimestampUs) -> Result<SortedRun> {
        let mut groups = self.groups()?;
        let Self { schema, batches, column_bytes, parts, .. } = self;
        let ordinals = parts.into_iter().map(|part| part.ordinals).collect::<Vec<Vec<i64>>>().concat();
        let mut of_ranks: BTreeMap<usize, ArrayRef> = BTreeMap::new();
        for position in RankColumns::positions(&schema) {
            of_ranks.insert(position, batches.column(schema.arrow(), position)?);
        }
        sort_by_rank(
            &mut groups,
            &RankColumns::of_columns(|position| of_ranks.get(&position), &schema)?,
            &ordinals,
        );
        let KeyGroups { keys, starts, rows: order } = groups;
        let ordinal = |row: &u32| *ordinals.get(*row as usize).expect("invariant: every row has an ordinal");
        let sorted_ordinals = order.iter().map(ordinal).collect();
        drop(ordinals);
        let order = UInt32Array::from(order);
        for column in of_ranks.values_mut() {
            *column = take_rows(column, &order)?;
        }
        let ranks = RankColumns::of_columns(|position| of_ranks.get(&position), &schema)?;
        let times = ranks.row_times(sorted_ordinals, commit_time);
        // Sorting a nested column as a whole would need an index for each of its elements.
        let is_nested = schema.arrow().fields().iter().any(|field| field.data_type().is_nested());
        let (rows, places) = match is_nested {
            true => {
                (batches.into_batch(schema.arrow(), None, BTreeMap::new())?, Some(order.values().to_vec()))
            }
            false => (batches.into_batch(schema.arrow(), Some(&order), of_ranks)?, None),
        };
        let batches = RowBatches::of(rows, column_bytes.iter().sum())?;
        Ok(SortedRun::new(RunKeys::new(keys, starts, times)?, Arc::new(batches), places))
    }

    /// Groups the rows by their keys.
    fn groups(&self) -> Result<KeyGroups> {
        let entries = self.parts.iter().map(|part| part.entries.as_slice()).collect::<Vec<&[u32]>>().concat();
        // A row is the first one of its entry if that is the next new one.
        let (mut first_rows, mut next) = (vec![0_u32; self.buckets.len()], 0_usize);
        for (row, entry) in (0_u32..).zip(&entries) {
            let Some(first) = first_rows.get_mut(next) else { break };
            *first = row;
            next += usize::from(*entry as usize == next);
        }
        let batches = self.batches.slices(0..self.batches.rows());
        let keys = EncodedKeys::of_rows(batches, &self.schema, &first_rows, &self.buckets, self.key_bytes)?;
        KeyGroups::of_numbers(&keys, &entries)
    }
}

/// Sorts the rows of each key by rank. All are committed together.
fn sort_by_rank(groups: &mut KeyGroups, ranks: &RankColumns<'_>, ordinals: &[i64]) {
    let event_times: Vec<i64> =
        groups.rows.iter().map(|row| ranks.event_times.value(*row as usize)).collect();
    if ascend_in_groups(&event_times, &groups.starts) {
        return;
    }
    // Event times usually decide, so the others are read only if they are equal.
    let rest = |row: u32| (ranks.created_time(row as usize), ordinals.get(row as usize));
    let (mut later, mut timed) = (event_times.as_slice(), Vec::new());
    for rows in groups.groups_mut() {
        let times = later.split_off(..rows.len()).expect("invariant: every row has a time");
        if times.is_sorted_by(|a, b| a < b) {
            continue;
        }
        timed.clear();
        timed.extend(times.iter().copied().zip(rows.iter().copied()));
        timed.sort_by(|(a_time, a), (b_time, b)| a_time.cmp(b_time).then_with(|| rest(*a).cmp(&rest(*b))));
        rows.iter_mut().zip(&timed).for_each(|(row, (_, sorted))| *row = *sorted);
    }
}
