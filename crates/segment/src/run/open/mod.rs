//! The open run: rows in commit order, which can be looked up by key without sorting.
//!
//! One thread links rows, and others read in between. Linking is fast, because all work that does not need the run is
//! done earlier, in [`PreparedRows`]. No structure here is reallocated as a whole, and linking a row takes logarithmic
//! time for any order of keys and times.

mod keys;
mod part;
mod pieces;
mod ranked_rows;
mod unsorted;

use std::{ops::Range, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_types::{EntityKey, TimestampUs};

pub use part::{PartCommit, RunPart};
pub use unsorted::UnsortedRun;

use self::{ranked_rows::RankedRows, unsorted::UnsortedRow};
use super::{
    HashedKey, KeyRef, PreparedRows, SortedRun,
    batches::{RowBatches, batch_bytes, no_row},
    key_lookup::KeyLookup,
    sorted::RunBuilder,
};
use crate::{
    Error, Result,
    matcher::{Candidate, Visibility},
    schema::ViewSchema,
};

/// An append-only run in memory. Rows are numbered in the order of arrival. They can belong to several versions of a
/// view with the same history.
#[derive(Debug, Clone)]
pub struct OpenRun {
    unsorted: UnsortedRun,
    lookup: KeyLookup,
    ranked: RankedRows,
    tombstones: u64,
    earliest_event_time: Option<TimestampUs>,
    latest_event_time: Option<TimestampUs>,
    /// The size of the values of all columns.
    batch_bytes: usize,
}

/// The number of rows up to which small batches are joined.
const JOINED_ROWS: usize = 4_096;

impl Default for OpenRun {
    fn default() -> Self {
        Self::new()
    }
}

impl OpenRun {
    /// Creates an empty run.
    pub fn new() -> Self {
        Self {
            unsorted: UnsortedRun::new(RowBatches::joining(JOINED_ROWS)),
            lookup: KeyLookup::default(),
            ranked: RankedRows::default(),
            tombstones: 0,
            earliest_event_time: None,
            latest_event_time: None,
            batch_bytes: 0,
        }
    }

    /// Links all rows of a command that was committed at `commit_time`. The ordinal of a row is its position in the
    /// command.
    ///
    /// # Errors
    /// Those of [`Self::link`].
    pub fn append(&mut self, prepared: &PreparedRows, commit_time: TimestampUs) -> Result<()> {
        self.link(prepared, 0..prepared.rows(), commit_time)
    }

    /// Links a range of the rows of a command that was committed at `commit_time`. The ordinal of a row is its
    /// position in the command. The ranges of a command must be linked in order, starting at 0. Readers see the rows
    /// linked so far.
    ///
    /// # Errors
    /// The rows are not in order of commit time and ordinal, the previous command was not linked completely, or the
    /// run has no row numbers left. The run does not change then. Once the first range of a command is linked, the
    /// others do not fail.
    pub fn link(
        &mut self,
        prepared: &PreparedRows,
        rows: Range<usize>,
        commit_time: TimestampUs,
    ) -> Result<()> {
        if rows.start > rows.end || rows.end > prepared.rows() {
            let (start, end, there) = (rows.start, rows.end, prepared.rows());
            return Err(Error::Invalid(format!(
                "rows {start}..{end} cannot be linked; the command has {there} rows"
            )));
        }
        if rows.is_empty() {
            return Ok(());
        }
        let first_ordinal = ordinal(rows.start)?;
        let waiting = self.unsorted.batches.rows() as usize - self.rows();
        let to_come = prepared.rows() - rows.start;
        if rows.start == 0 {
            self.check_begins(commit_time, 0)?;
            self.push_columns(prepared.batch().clone(), prepared.batch_bytes())?;
        } else if self.last() != Some((commit_time, i64::from(first_ordinal) - 1)) {
            return Err(Error::Invalid(format!(
                "the rows of a command must be linked in order; row {first_ordinal} is not the next one"
            )));
        } else if waiting == 0 {
            // The previous rows were restored from a part that ended here.
            let rest = prepared.batch().slice(rows.start, to_come);
            let bytes = batch_bytes(&rest);
            self.push_columns(rest, bytes)?;
        } else if waiting != to_come {
            return Err(Error::Invalid(format!(
                "the command has {to_come} rows left, but {waiting} were expected"
            )));
        }
        self.link_rows(prepared, rows, commit_time, first_ordinal);
        Ok(())
    }

    /// Links rows that [`Self::parts_from`] returned earlier. `schema` is that of their view version. Parts must be
    /// linked in order.
    ///
    /// # Errors
    /// Those of [`PreparedRows::of`] and [`Self::link`], or the commits do not add up to the rows. The run does not
    /// change then.
    pub fn restore(&mut self, part: &RunPart, schema: &ViewSchema) -> Result<()> {
        let prepared = PreparedRows::of(part.rows.clone(), schema)?;
        part.check()?;
        let Some(first) = part.commits.first() else { return Ok(()) };
        self.check_begins(first.commit_time, first.first_ordinal)?;
        self.push_columns(prepared.batch().clone(), prepared.batch_bytes())?;
        let mut start = 0;
        for commit in &part.commits {
            let end = start + commit.rows as usize;
            self.link_rows(&prepared, start..end, commit.commit_time, commit.first_ordinal);
            start = end;
        }
        Ok(())
    }

    /// Returns all rows from number `from` on for storing them, in one or more parts. The parts share their columns
    /// with the run.
    pub fn parts_from(&self, from: u32) -> Vec<RunPart> {
        self.unsorted.parts_from(from)
    }

    /// Returns the latest row of a key that is visible at a time.
    pub fn find(&self, key: &EntityKey, at: TimestampUs, visibility: &Visibility) -> Option<Candidate> {
        let number = self.lookup.find(key.into(), |number| self.unsorted.keys.bytes_of(number))?;
        let is_visible = |row| visibility.admits(&self.unsorted.rank(row), at);
        let row = self.ranked.find(number, at, &self.unsorted.rows, is_visible)?;
        Some(Candidate { rank: self.unsorted.rank(row), row, deleted: self.unsorted.is_deleted(row) })
    }

    /// Returns all rows of a key in descending order of rank.
    pub fn descending(&self, key: HashedKey<'_>) -> impl Iterator<Item = Candidate> {
        let number = self.lookup.find(key, |number| self.unsorted.keys.bytes_of(number));
        let rows = number.map(|number| self.ranked.descending(number, &self.unsorted.rows));
        rows.into_iter().flatten().map(|row| Candidate {
            rank: self.unsorted.rank(row),
            row,
            deleted: self.unsorted.is_deleted(row),
        })
    }

    /// Returns the columns of `schema` for some rows, in the requested order. A nullable column is null in rows that
    /// were written without it.
    ///
    /// # Errors
    /// A row does not exist, or a column has another type or is missing and not nullable.
    pub fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        let linked = self.rows() as u32;
        match rows.iter().find(|row| **row >= linked) {
            Some(row) => Err(no_row(*row, linked)),
            None => self.unsorted.batches.gather(rows, schema),
        }
    }

    /// Sorts the current rows, for matching many probes and for sealing. Takes time proportional to the number of
    /// rows. Columns are shared, not copied. A caller that holds a lock should release it first and sort
    /// [`Self::unsorted`] instead.
    ///
    /// # Errors
    /// The distinct keys have more than `u32::MAX` bytes.
    pub fn freeze(&self) -> Result<SortedRun> {
        self.unsorted.sort()
    }

    /// Sorts the rows of some keys, which must be in ascending order. Takes time proportional to the number of these rows.
    /// Returns `None` if they are more than `most_rows`.
    ///
    /// # Errors
    /// The keys are not in ascending order.
    pub fn sort_keys<'k>(
        &self,
        keys: impl IntoIterator<Item = KeyRef<'k>>,
        most_rows: usize,
    ) -> Result<Option<SortedRun>> {
        let mut builder = RunBuilder::with_capacity(0);
        let mut left = most_rows;
        for key in keys {
            let hashed = HashedKey::of(key.bytes);
            let known = self.lookup.find(hashed, |number| self.unsorted.keys.bytes_of(number));
            let Some(number) = known else { continue };
            let rows = self.ranked.descending(number, &self.unsorted.rows);
            let rows: Vec<u32> = rows.take(left.saturating_add(1)).collect();
            let Some(after) = left.checked_sub(rows.len()) else { return Ok(None) };
            left = after;
            builder.key(key)?;
            for row in rows.into_iter().rev() {
                builder.row(&self.unsorted.rank(row), self.unsorted.is_deleted(row), row);
            }
        }
        builder.finish(Arc::new(self.unsorted.batches.clone())).map(Some)
    }

    /// Returns a snapshot of the run, which can be sorted without a lock. It shares almost all memory with the run.
    pub fn unsorted(&self) -> UnsortedRun {
        self.unsorted.clone()
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.unsorted.rows()
    }

    /// Returns true if there are no rows.
    pub fn is_empty(&self) -> bool {
        self.rows() == 0
    }

    /// Returns the number of distinct keys.
    pub fn keys(&self) -> usize {
        self.unsorted.keys.len()
    }

    /// Returns the number of tombstones.
    pub fn tombstones(&self) -> u64 {
        self.tombstones
    }

    /// Returns the greatest event time; `None` if there are no rows.
    pub fn latest_event_time(&self) -> Option<TimestampUs> {
        self.latest_event_time
    }

    /// Returns the least event time; `None` if there are no rows.
    pub fn earliest_event_time(&self) -> Option<TimestampUs> {
        self.earliest_event_time
    }

    /// Returns the approximate memory use in bytes: the columns, the index, and the overhead of small batches.
    pub fn bytes(&self) -> usize {
        let index = self.unsorted.index_bytes() + self.lookup.bytes() + self.ranked.bytes();
        size_of::<Self>() + self.batch_bytes + index
    }

    /// Returns the commit time and the ordinal of the last row.
    pub fn last(&self) -> Option<(TimestampUs, i64)> {
        self.unsorted.last()
    }

    /// Checks that rows with this first commit time and ordinal can be appended.
    fn check_begins(&self, commit_time: TimestampUs, ordinal: u32) -> Result<()> {
        if let Some((last_time, last_ordinal)) = self.last()
            && (last_time, last_ordinal) >= (commit_time, i64::from(ordinal))
        {
            return Err(Error::Invalid(format!(
                "rows committed at {commit_time} from ordinal {ordinal} come after {last_time} ordinal {last_ordinal}"
            )));
        }
        match self.unsorted.batches.rows() as usize - self.rows() {
            0 => Ok(()),
            waiting => {
                Err(Error::Invalid(format!("{waiting} rows of the previous command are not linked yet")))
            }
        }
    }

    fn push_columns(&mut self, batch: RecordBatch, bytes: usize) -> Result<()> {
        self.unsorted.batches.push(batch, bytes)?;
        self.batch_bytes += bytes;
        Ok(())
    }

    /// Links rows whose columns were already added.
    fn link_rows(
        &mut self,
        prepared: &PreparedRows,
        rows: Range<usize>,
        commit_time: TimestampUs,
        first_ordinal: u32,
    ) {
        let commit = self.unsorted.begin_rows(commit_time, first_ordinal);
        for (key, row) in prepared.get(rows).expect("invariant: the callers checked the range") {
            let hashed = HashedKey::known(key.bytes, row.hash);
            let known = self.lookup.find(hashed, |number| self.unsorted.keys.bytes_of(number));
            let number = known.unwrap_or_else(|| {
                // There are at most as many distinct keys as rows, so their numbers fit, too.
                let number = self.unsorted.keys.len() as u32;
                self.unsorted.keys.push(key);
                self.lookup.insert(hashed, number, |number| self.unsorted.keys.bytes_of(number));
                number
            });
            self.unsorted.rows.push(UnsortedRow {
                event_time: row.event_time,
                created_time: row.created_time,
                key: number,
                commit,
                deleted: row.deleted,
            });
            self.ranked.push(number, &self.unsorted.rows);
            self.tombstones += u64::from(row.deleted);
            let earliest = self.earliest_event_time.map_or(row.event_time, |time| time.min(row.event_time));
            self.earliest_event_time = Some(earliest);
            self.latest_event_time = self.latest_event_time.max(Some(row.event_time));
        }
    }
}

fn ordinal(position: usize) -> Result<u32> {
    u32::try_from(position).map_err(|_| Error::LimitExceeded {
        what: "rows of a command",
        actual: position as u64,
        limit: u64::from(u32::MAX),
    })
}
