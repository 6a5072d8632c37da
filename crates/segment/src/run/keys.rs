//! The keys and times of one run in memory. Matching needs these, but no features.

use std::ops::Range;

use arrow::buffer::{BooleanBuffer, NullBuffer, ScalarBuffer};
use lineate_types::TimestampUs;

use super::{KeyRef, KeyTable};
use crate::{Error, Rank, Result, matcher::Visibility};

/// Which times of the rows of a run are needed.
#[derive(Debug, Clone, Copy)]
pub enum WantedTimes<'v> {
    /// Event times, and what else decides which rows are visible and what they answer. Rows of different runs with equal event
    /// times cannot be compared by them.
    ToSee(&'v Visibility),
    /// All of them.
    All,
}

/// The commit times of the rows of a run.
#[derive(Debug, Clone, PartialEq)]
pub enum CommitTimes {
    /// All rows have the same commit time.
    Constant(TimestampUs),
    /// The commit time of each row in microseconds.
    Column(ScalarBuffer<i64>),
}

/// The times and tombstone marks of the rows, in run order.
#[derive(Debug, Clone, PartialEq)]
pub struct RowTimes {
    /// Event times in microseconds.
    pub event: ScalarBuffer<i64>,
    /// Created times in microseconds; `None` if no row has one.
    pub created: Option<CreatedTimes>,
    /// Commit times. If they were not read, a constant that none of them exceeds.
    pub commit: CommitTimes,
    /// Positions in their commits; `None` if only the times of [`WantedTimes::ToSee`] were read.
    pub ordinal: Option<ScalarBuffer<i64>>,
    /// Which rows are tombstones; `None` if there are none.
    pub deleted: Option<BooleanBuffer>,
}

/// Created times, some of them null.
#[derive(Debug, Clone)]
pub struct CreatedTimes {
    /// Microseconds. Values behind nulls are meaningless.
    pub values: ScalarBuffer<i64>,
    /// Which are not null; `None` if all are.
    pub nulls: Option<NullBuffer>,
}

/// Distinct keys, the rows of each, and their times. The rows of a key are contiguous and ascend by [`Rank`].
#[derive(Debug, Clone, PartialEq)]
pub struct RunKeys {
    keys: KeyTable,
    /// The start of the rows of each key in `times`, and finally the end of the last ones.
    starts: Vec<u32>,
    /// The row number, in its run, of the first row of each key; `None` if it equals `starts`.
    first_rows: Option<Vec<u32>>,
    times: RowTimes,
    latest_commit: TimestampUs,
}

impl PartialEq for CreatedTimes {
    fn eq(&self, other: &Self) -> bool {
        let is_null = |row: usize| self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row));
        let mut pairs = self.values.iter().zip(&other.values).enumerate();
        self.nulls == other.nulls
            && self.values.len() == other.values.len()
            && pairs.all(|(row, (a, b))| a == b || is_null(row))
    }
}

impl RunKeys {
    /// A whole run: entry `n` is row `n`.
    ///
    /// # Errors
    /// The parts are inconsistent, or the rows of a key are not sorted by rank.
    pub fn new(keys: KeyTable, starts: Vec<u32>, times: RowTimes) -> Result<Self> {
        Self::build(keys, starts, None, times)
    }

    /// Some keys of a run: the rows of key `n` begin at row `first_rows[n]` of the run.
    ///
    /// # Errors
    /// The parts are inconsistent, or the rows of a key are not sorted by rank.
    pub fn subset(keys: KeyTable, starts: Vec<u32>, first_rows: Vec<u32>, times: RowTimes) -> Result<Self> {
        if first_rows.len() != keys.len() {
            return Err(misfit("first rows", first_rows.len(), keys.len()));
        }
        Self::build(keys, starts, Some(first_rows), times)
    }

    fn build(
        keys: KeyTable,
        starts: Vec<u32>,
        first_rows: Option<Vec<u32>>,
        times: RowTimes,
    ) -> Result<Self> {
        let rows = times.event.len();
        times.check_lengths()?;
        if starts.len() != keys.len() + 1 {
            return Err(misfit("row offsets", starts.len(), keys.len() + 1));
        }
        let ascend = starts.is_sorted_by(|a, b| a < b);
        let first_and_last = starts.first().zip(starts.last());
        if !ascend || first_and_last.is_none_or(|(first, last)| *first != 0 || *last as usize != rows) {
            return Err(Error::Invalid(format!(
                "the row offsets of a run must be in ascending order from 0 to {rows}"
            )));
        }
        let latest_commit = match &times.commit {
            CommitTimes::Constant(time) => *time,
            CommitTimes::Column(times) => {
                TimestampUs(times.iter().copied().max().unwrap_or(TimestampUs::MIN.0))
            }
        };
        let run = Self { keys, starts, first_rows, times, latest_commit };
        run.check_order()?;
        Ok(run)
    }

    /// Checks the order of the rows, which matching relies on.
    fn check_order(&self) -> Result<()> {
        if ascend_in_groups(&self.times.event, &self.starts) {
            return Ok(());
        }
        // Event times usually decide, so the other times are read only if they are equal.
        let is_before =
            |([a, b], row): (&[i64; 2], usize)| a < b || (a == b && self.rank(row) <= self.rank(row + 1));
        let is_sorted = |rows: Range<usize>| {
            let times = self.times.event.get(rows.clone());
            times.is_some_and(|times| match self.has_ranks() {
                true => times.array_windows::<2>().zip(rows).all(is_before),
                false => times.is_sorted(),
            })
        };
        match (0..self.keys.len()).all(|position| is_sorted(self.rows_of(position))) {
            true => Ok(()),
            false => Err(Error::Invalid("the rows of a key must be in ascending order of rank".into())),
        }
    }

    /// Returns the distinct keys.
    pub fn keys(&self) -> &KeyTable {
        &self.keys
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.times.event.len()
    }

    /// Returns the times of the rows.
    pub fn times(&self) -> &RowTimes {
        &self.times
    }

    /// Returns the greatest commit time.
    pub fn latest_commit(&self) -> TimestampUs {
        self.latest_commit
    }

    /// Returns the entries of the key at a position, in ascending order of rank.
    #[inline]
    pub fn rows_of(&self, position: usize) -> Range<usize> {
        let start_of = |position: usize| {
            let start = self.starts.get(position);
            *start.expect("invariant: there is a start for each key, and one more") as usize
        };
        start_of(position)..start_of(position + 1)
    }

    /// Returns the rows of each of some keys in the run. The range of a missing key is empty.
    pub(crate) fn key_rows(&self, keys: &[KeyRef<'_>]) -> Vec<Range<u32>> {
        keys.iter()
            .map(|key| self.keys.find(*key).map_or(0..0, |position| self.rows_in_run(position)))
            .collect()
    }

    /// Returns the rows that the key at a position has in the run.
    pub(crate) fn rows_in_run(&self, position: usize) -> Range<u32> {
        let entries = self.rows_of(position);
        let first = self.row_number(position, entries.start);
        first..first + entries.len() as u32
    }

    /// Returns the row number of entry `index` in its run. `position` is the position of its key.
    pub fn row_number(&self, position: usize, index: usize) -> u32 {
        // `build` checks that row numbers fit in 32 bits.
        match &self.first_rows {
            None => index as u32,
            Some(first_rows) => {
                let first = first_rows.get(position).expect("invariant: every key has a first row");
                first + (index - self.rows_of(position).start) as u32
            }
        }
    }

    /// Returns true if rows of this run can be compared with those of other runs by their ranks.
    pub fn has_ranks(&self) -> bool {
        self.times.ordinal.is_some()
    }

    /// Returns the event time of entry `index`.
    #[inline]
    pub fn event_time(&self, index: usize) -> TimestampUs {
        TimestampUs(at(&self.times.event, index))
    }

    /// Returns the rank of entry `index`. Without [`Self::has_ranks`], it has only the times that decide whether the row is visible.
    #[inline(always)]
    pub fn rank(&self, index: usize) -> Rank {
        self.times.rank(index)
    }

    /// Returns the position of entry `index` in its commit. Without [`Self::has_ranks`], it is 0.
    pub(super) fn ordinal(&self, index: usize) -> i64 {
        self.times.ordinal(index)
    }

    /// Returns true if entry `index` is a tombstone.
    pub fn is_deleted(&self, index: usize) -> bool {
        self.times.is_deleted(index)
    }

    /// Returns the created time of entry `index`, if it has one.
    pub fn created_time(&self, index: usize) -> Option<TimestampUs> {
        self.times.created_time(index)
    }

    /// Returns the commit time of entry `index`.
    pub fn commit_time(&self, index: usize) -> TimestampUs {
        self.times.commit_time(index)
    }

    /// Returns the memory use in bytes.
    pub fn memory_bytes(&self) -> usize {
        let created = self.times.created.as_ref().map_or(0, |created| created.values.len() * 8);
        let commit = match &self.times.commit {
            CommitTimes::Constant(_) => 0,
            CommitTimes::Column(times) => times.len() * 8,
        };
        let ordinal = self.times.ordinal.as_ref().map_or(0, |ordinals| ordinals.len() * 8);
        let first_rows = self.first_rows.as_ref().map_or(0, |rows| rows.len() * 4);
        let times = self.rows() * 8 + created + commit + ordinal;
        self.keys.memory_bytes() + self.starts.len() * 4 + first_rows + times
    }
}

impl RowTimes {
    /// Returns the rank of entry `index`. Without ordinals, it has only the times that decide whether the row is visible.
    #[inline(always)]
    pub fn rank(&self, index: usize) -> Rank {
        Rank {
            event_time: TimestampUs(at(&self.event, index)),
            created_time: self.created_time(index),
            commit_time: self.commit_time(index),
            ordinal: self.ordinal(index),
        }
    }

    /// Returns true if entry `index` is a tombstone.
    #[inline]
    pub fn is_deleted(&self, index: usize) -> bool {
        self.deleted.as_ref().is_some_and(|deleted| deleted.value(index))
    }

    /// Returns the times of some ranges of entries.
    pub(crate) fn select(&self, ranges: &[Range<u32>]) -> Result<Self> {
        let rows = self.event.len();
        if let Some(range) = ranges.iter().find(|range| range.end as usize > rows) {
            return Err(Error::Invalid(format!(
                "row {} does not exist; the run has {rows} rows",
                range.end - 1
            )));
        }
        let entries = || ranges.iter().cloned().flatten().map(|row| row as usize);
        let values = |values: &ScalarBuffer<i64>| entries().map(|index| at(values, index)).collect();
        let bits = |bits: &BooleanBuffer| entries().map(|index| bits.value(index)).collect::<BooleanBuffer>();
        Ok(Self {
            event: values(&self.event),
            created: self.created.as_ref().map(|created| CreatedTimes {
                values: values(&created.values),
                nulls: created.nulls.as_ref().map(|nulls| NullBuffer::new(bits(nulls.inner()))),
            }),
            commit: match &self.commit {
                CommitTimes::Constant(time) => CommitTimes::Constant(*time),
                CommitTimes::Column(times) => CommitTimes::Column(values(times)),
            },
            ordinal: self.ordinal.as_ref().map(values),
            deleted: self.deleted.as_ref().map(bits),
        })
    }

    #[inline]
    fn created_time(&self, index: usize) -> Option<TimestampUs> {
        let created = self.created.as_ref()?;
        let null = created.nulls.as_ref().is_some_and(|nulls| nulls.is_null(index));
        (!null).then(|| TimestampUs(at(&created.values, index)))
    }

    #[inline]
    fn commit_time(&self, index: usize) -> TimestampUs {
        match &self.commit {
            CommitTimes::Constant(time) => *time,
            CommitTimes::Column(times) => TimestampUs(at(times, index)),
        }
    }

    #[inline]
    fn ordinal(&self, index: usize) -> i64 {
        self.ordinal.as_ref().map_or(0, |ordinals| at(ordinals, index))
    }

    fn check_lengths(&self) -> Result<()> {
        let rows = self.event.len();
        let commit = match &self.commit {
            CommitTimes::Constant(_) => rows,
            CommitTimes::Column(times) => times.len(),
        };
        let created = self.created.as_ref();
        for (what, length) in [
            ("ordinals", self.ordinal.as_ref().map_or(rows, |ordinals| ordinals.len())),
            ("commit times", commit),
            ("created times", created.map_or(rows, |created| created.values.len())),
            (
                "nulls of created times",
                created.and_then(|created| created.nulls.as_ref()).map_or(rows, NullBuffer::len),
            ),
            ("tombstone marks", self.deleted.as_ref().map_or(rows, BooleanBuffer::len)),
        ] {
            if length != rows {
                return Err(misfit(what, length, rows));
            }
        }
        match u32::try_from(rows) {
            Ok(_) => Ok(()),
            Err(_) => {
                let limit = u64::from(u32::MAX);
                Err(Error::LimitExceeded { what: "rows of a run", actual: rows as u64, limit })
            }
        }
    }
}

/// Whether the times of each group ascend strictly. `starts` has the start of each group, in strictly ascending order, and then the end.
///
/// They do if each time that is not later than the one before begins a group. Counting these needs no loop for each group, whose end the
/// processor could not predict.
pub(super) fn ascend_in_groups(times: &[i64], starts: &[u32]) -> bool {
    let is_not_later = |start: &&u32| {
        let pair = times.get((**start as usize).wrapping_sub(1)..).and_then(|rest| rest.first_chunk::<2>());
        pair.is_some_and(|[a, b]| a >= b)
    };
    times.array_windows::<2>().filter(|[a, b]| a >= b).count() == starts.iter().filter(is_not_later).count()
}

fn misfit(what: &str, actual: usize, expected: usize) -> Error {
    Error::Invalid(format!("a run has {actual} {what}; expected {expected}"))
}

#[inline]
fn at(values: &ScalarBuffer<i64>, index: usize) -> i64 {
    *values.get(index).expect("invariant: indices come from `rows_of`")
}
