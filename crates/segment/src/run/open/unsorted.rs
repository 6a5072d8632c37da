//! The rows of an open run in commit order. They are cheap to clone and have everything that sorting needs.

use std::sync::Arc;

use arrow::array::RecordBatch;
use lineate_types::TimestampUs;

use super::{
    keys::NumberedKeys,
    part::{PartCommit, RunPart},
    pieces::SharedPieces,
};
use crate::{
    Rank, Result,
    run::{KeyRef, SortedRun, batches::RowBatches, group::KeyGroups, sorted::RunBuilder},
};

/// A snapshot of the rows of an open run ([`OpenRun::unsorted`](super::OpenRun::unsorted)).
///
/// Sorting many rows would block the thread that adds rows for too long. Taking a snapshot is quick.
#[derive(Debug, Clone)]
pub struct UnsortedRun {
    /// The last rows may not be linked yet, if a command is being linked.
    pub(super) batches: RowBatches,
    pub(super) rows: SharedPieces<UnsortedRow>,
    pub(super) keys: NumberedKeys,
    commits: SharedPieces<Commit>,
}

/// One row without its columns.
#[derive(Debug, Clone, Copy)]
pub(super) struct UnsortedRow {
    pub(super) event_time: TimestampUs,
    pub(super) created_time: Option<TimestampUs>,
    /// The number of the key.
    pub(super) key: u32,
    /// The index of the commit.
    pub(super) commit: u32,
    pub(super) deleted: bool,
}

/// Consecutive rows of one commit, with consecutive ordinals.
#[derive(Debug, Clone, Copy)]
struct Commit {
    time: TimestampUs,
    first_row: u32,
    first_ordinal: u32,
}

impl UnsortedRun {
    pub(super) fn new(batches: RowBatches) -> Self {
        let (rows, commits) = (SharedPieces::default(), SharedPieces::default());
        Self { batches, rows, keys: NumberedKeys::default(), commits }
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.rows.len()
    }

    /// Returns how many rows have an event time before `time`.
    pub fn rows_before(&self, time: TimestampUs) -> usize {
        self.rows.iter().filter(|row| row.event_time < time).count()
    }

    /// Sorts the rows by bucket, key bytes and rank. Columns are shared, not copied.
    ///
    /// # Errors
    /// The distinct keys have more than `u32::MAX` bytes.
    pub fn sort(&self) -> Result<SortedRun> {
        let numbers: Vec<u32> = self.rows.iter().map(|row| row.key).collect();
        let mut groups = KeyGroups::of_numbers(&self.keys.encoded(), &numbers)?;
        let times_of = |row: &u32| {
            let row = self.rows.at(*row);
            (row.event_time, row.created_time)
        };
        for rows in groups.groups_mut() {
            // The sort is stable: if the times of two rows are equal, the later row has the higher rank.
            if !rows.is_sorted_by_key(times_of) {
                rows.sort_by_key(times_of);
            }
        }
        let mut builder = RunBuilder::with_capacity(groups.rows.len());
        for (key, rows) in groups.groups() {
            builder.key(key)?;
            for row in rows {
                builder.row(&self.rank(*row), self.is_deleted(*row), *row);
            }
        }
        builder.finish(Arc::new(self.batches.clone()))
    }

    /// Sorts the rows of one key whose event times are wanted.
    ///
    /// # Errors
    /// The key has more than `u32::MAX` bytes.
    pub fn sort_key(&self, key: KeyRef<'_>, is_wanted: impl Fn(TimestampUs) -> bool) -> Result<SortedRun> {
        let is_of_key =
            |row: &UnsortedRow| is_wanted(row.event_time) && self.keys.bytes_of(row.key) == key.bytes;
        let mut rows: Vec<u32> =
            (0..).zip(self.rows.iter()).filter(|(_, row)| is_of_key(row)).map(|(number, _)| number).collect();
        rows.sort_by_key(|row| self.rank(*row));
        let mut builder = RunBuilder::with_capacity(rows.len());
        if !rows.is_empty() {
            builder.key(key)?;
        }
        for row in rows {
            builder.row(&self.rank(row), self.is_deleted(row), row);
        }
        builder.finish(Arc::new(self.batches.clone()))
    }

    /// Returns true if a row is a tombstone.
    pub(super) fn is_deleted(&self, row: u32) -> bool {
        self.rows.at(row).deleted
    }

    /// Returns the rank of a row.
    pub(super) fn rank(&self, number: u32) -> Rank {
        let row = self.rows.at(number);
        let commit = self.commits.at(row.commit);
        Rank {
            event_time: row.event_time,
            created_time: row.created_time,
            commit_time: commit.time,
            ordinal: commit.ordinal_of(number),
        }
    }

    /// Returns the commit time and the ordinal of the last row.
    pub(super) fn last(&self) -> Option<(TimestampUs, i64)> {
        let last = self.rows.len().checked_sub(1)? as u32;
        self.commits.last().map(|commit| (commit.time, commit.ordinal_of(last)))
    }

    /// Sets the commit of the next rows, and returns its index.
    pub(super) fn begin_rows(&mut self, time: TimestampUs, first_ordinal: u32) -> u32 {
        let continues = self.last() == Some((time, i64::from(first_ordinal) - 1));
        if !continues {
            self.commits.push(Commit { time, first_row: self.rows.len() as u32, first_ordinal });
        }
        (self.commits.len() - 1) as u32
    }

    /// Returns all rows from a number on.
    pub(super) fn parts_from(&self, from: u32) -> Vec<RunPart> {
        let end = self.rows.len() as u32;
        let part = |(first, rows): (u32, RecordBatch)| {
            let commits = self.commits_of(first, first + rows.num_rows() as u32);
            RunPart { rows, commits }
        };
        self.batches.slices(from..end).map(part).collect()
    }

    /// Returns the commits of existing rows.
    fn commits_of(&self, first: u32, end: u32) -> Vec<PartCommit> {
        let mut commits = Vec::new();
        let mut start = first;
        let mut position = self.commits.partition_point(|commit| commit.first_row <= first).saturating_sub(1);
        while let Some(commit) = self.commits.get(position).filter(|_| start < end) {
            position += 1;
            let next = self.commits.get(position).map_or(end, |next| next.first_row.min(end));
            let first_ordinal = commit.first_ordinal + (start - commit.first_row);
            commits.push(PartCommit { rows: next - start, commit_time: commit.time, first_ordinal });
            start = next;
        }
        commits
    }

    /// Returns the approximate memory use in bytes, not counting the values of the columns.
    pub(super) fn index_bytes(&self) -> usize {
        self.rows.bytes() + self.keys.bytes() + self.commits.bytes() + self.batches.batch_overhead()
    }
}

impl Commit {
    fn ordinal_of(&self, row: u32) -> i64 {
        i64::from(self.first_ordinal) + i64::from(row) - i64::from(self.first_row)
    }
}
