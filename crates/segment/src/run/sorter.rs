//! Sorts the rows of a bulk load in memory.
//!
//! Most loads have many rows per key. So keys are numbered, and only distinct ones are sorted. The rows of a key usually come in the
//! order of their times, and need no sorting.
//!
//! The rows of a key are far apart. So each column is sorted as a whole, which reads each of its cache lines from memory once. Gathering
//! a few rows of all columns at a time would read them again and again.

use std::{cmp::Ordering, collections::BTreeMap, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, UInt32Array},
    buffer::{BooleanBuffer, NullBuffer},
};
use lineate_types::{TimestampUs, limits};

use super::{
    CommitTimes, CreatedTimes, EncodedKeys, KeyRef, RowKey, RowTimes, RunKeys, SortedRun,
    batches::{RowBatches, column_bytes},
    distinct_keys::DistinctKeys,
    group::KeyGroups,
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
    keys: DistinctKeys,
    /// For each number of a [`RowKey`], the number of the key in `keys` if it was found there. This is small beside `keys`.
    found: Vec<Option<u32>>,
    /// For each row, the number of its key.
    key_numbers: Vec<u32>,
    /// For each row, its position in the load.
    ordinals: Vec<i64>,
}

/// The memory use per row, not counting columns and keys.
const BYTES_PER_ROW: usize = size_of::<u32>() + size_of::<i64>();
/// The additional memory use per row while rows are sorted: their order, and their times in this order.
const SORTING_BYTES_PER_ROW: usize = 32;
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
            keys: DistinctKeys::default(),
            found: Vec::new(),
            key_numbers: Vec::new(),
            ordinals: Vec::new(),
        }
    }

    /// Adds the rows of a canonical batch. `ordinals` are their positions in the load.
    ///
    /// # Errors
    /// The batch is not canonical, the number of ordinals differs from that of rows, or the rows would need more than
    /// [`limits::SORT_BYTES`]. The sorter does not change then.
    pub fn push(&mut self, batch: &RecordBatch, ordinals: impl ExactSizeIterator<Item = i64>) -> Result<()> {
        let keys = EncodedKeys::of(batch, &self.schema)?;
        self.push_keyed(batch, ordinals.enumerate().map(|(row, ordinal)| (RowKey::new(&keys, row), ordinal)))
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
        for (key, ordinal) in rows {
            let number = self.number_of(&key);
            self.key_numbers.push(number);
            self.ordinals.push(ordinal);
        }
        Ok(())
    }

    /// Returns the number of a key in `keys`. Keys with a number are looked up only once.
    fn number_of(&mut self, key: &RowKey<'_>) -> u32 {
        if let Some(found) = key.number().and_then(|number| self.found.get(number)).copied().flatten() {
            return found;
        }
        let KeyRef { bucket, bytes } = key.get();
        let found = self.keys.number_of(bytes, || bucket);
        if let Some(number) = key.number() {
            self.found.resize(self.found.len().max(number + 1), None);
            *self.found.get_mut(number).expect("invariant: it was made long enough") = Some(found);
        }
        found
    }

    /// Returns the memory use in bytes.
    pub fn bytes(&self) -> usize {
        let columns = self.column_bytes.iter().sum::<usize>() + self.batches.batch_overhead();
        columns + self.keys.memory_bytes() + self.rows() * BYTES_PER_ROW
    }

    /// Returns the memory use in bytes while the rows are sorted.
    pub fn sorting_bytes(&self) -> usize {
        // Columns are joined and sorted one after the other.
        let widest = self.column_bytes.iter().copied().max().unwrap_or(0);
        self.bytes() + widest + self.rows() * SORTING_BYTES_PER_ROW
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.ordinals.len()
    }

    /// Returns the rows in run order. The rows of a bulk load have no commit time yet. So pass [`TimestampUs::MAX`],
    /// which no snapshot reaches, and write the segment so that it takes the commit time from the manifest.
    ///
    /// # Errors
    /// The distinct keys have more than `u32::MAX` bytes.
    pub fn finish(self, commit_time: TimestampUs) -> Result<SortedRun> {
        let Self { schema, batches, column_bytes, keys, key_numbers, ordinals, found: _ } = self;
        let mut groups = KeyGroups::of_numbers(keys.keys(), &key_numbers)?;
        drop((keys, key_numbers));
        let times = sort_by_rank(&mut groups, &batches, &schema, &ordinals, commit_time)?;
        drop(ordinals);
        let KeyGroups { keys, starts, rows: order } = groups;
        // Sorting a nested column as a whole would need an index for each of its elements.
        let is_nested = schema.arrow().fields().iter().any(|field| field.data_type().is_nested());
        let (rows, places) = match is_nested {
            true => (batches.into_batch(schema.arrow(), None)?, Some(order)),
            false => (batches.into_batch(schema.arrow(), Some(&UInt32Array::from(order)))?, None),
        };
        let batches = RowBatches::of(rows, column_bytes.iter().sum())?;
        Ok(SortedRun::new(RunKeys::new(keys, starts, times)?, Arc::new(batches), places))
    }
}

/// Sorts the rows of each key by rank, and returns the times of all rows in run order.
fn sort_by_rank(
    groups: &mut KeyGroups,
    batches: &RowBatches,
    schema: &ViewSchema,
    ordinals: &[i64],
    commit_time: TimestampUs,
) -> Result<RowTimes> {
    let mut columns: BTreeMap<usize, ArrayRef> = BTreeMap::new();
    for position in RankColumns::positions(schema) {
        columns.insert(position, batches.column(schema.arrow(), position)?);
    }
    let ranks = RankColumns::of_columns(|position| columns.get(&position), schema)?;
    let times = TimesOfRows { ranks, ordinals };
    for rows in groups.groups_mut() {
        if !rows.is_sorted_by(|a, b| times.compare(*a, *b).is_le()) {
            rows.sort_by(|a, b| times.compare(*a, *b));
        }
    }
    Ok(times.in_order(&groups.rows, commit_time))
}

/// The times and marks of rows, by row number.
struct TimesOfRows<'a> {
    ranks: RankColumns<'a>,
    ordinals: &'a [i64],
}

impl TimesOfRows<'_> {
    /// Compares the ranks of two rows of a key. Event times usually decide, so the others are read only if they are equal.
    fn compare(&self, a: u32, b: u32) -> Ordering {
        let created = |row: u32| self.ranks.created_time(row as usize);
        let by_event_time = self.event_time(a).cmp(&self.event_time(b));
        by_event_time
            .then_with(|| created(a).cmp(&created(b)))
            .then_with(|| self.ordinal(a).cmp(&self.ordinal(b)))
    }

    /// Returns the times of all rows, which are committed together, in the order of `rows`.
    fn in_order(&self, rows: &[u32], commit_time: TimestampUs) -> RowTimes {
        let created = || rows.iter().map(|row| self.ranks.created_time(*row as usize));
        let has_created = created().any(|time| time.is_some());
        let created = has_created.then(|| {
            let nulls: NullBuffer = created().map(|time| time.is_some()).collect();
            CreatedTimes {
                values: created().map(|time| time.map_or(0, |time| time.0)).collect(),
                nulls: Some(nulls).filter(|nulls| nulls.null_count() > 0),
            }
        });
        let deleted =
            || rows.iter().map(|row| self.ranks.is_deleted(*row as usize)).collect::<BooleanBuffer>();
        RowTimes {
            event: rows.iter().map(|row| self.event_time(*row)).collect(),
            created,
            commit: CommitTimes::Constant(commit_time),
            ordinal: Some(rows.iter().map(|row| self.ordinal(*row)).collect()),
            deleted: self.ranks.has_deleted().then(deleted),
        }
    }

    fn event_time(&self, row: u32) -> i64 {
        self.ranks.event_times.value(row as usize)
    }

    fn ordinal(&self, row: u32) -> i64 {
        *self.ordinals.get(row as usize).expect("invariant: every row has an ordinal")
    }
}
