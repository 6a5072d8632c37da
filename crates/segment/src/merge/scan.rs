//! Reads rows of one history: all versions, or for each key the one that answers a lookup.

use std::{ops::Range, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_types::TimestampUs;

use super::{MergeBatch, RowsOfKey, RowsOfRun, least_key, merge_rows, rows_of, widest_row};
use crate::{
    Error, Rank, Result,
    matcher::{Outcome, Spine, Visibility},
    run::{KeyRef, RowSource, RunKeys, WantedTimes},
    versions::RowOrder,
};

/// What to read of some runs. Rows come in run order, in batches of some megabytes. The keys and times of all scanned keys are in
/// memory.
pub struct Scan<'a> {
    /// The runs, all of one history.
    pub runs: &'a [&'a dyn RowSource],
    /// The keys whose rows are read.
    pub keys: ScannedKeys<'a>,
    /// The columns.
    pub schema: &'a SchemaRef,
    /// The maximum number of rows of the first batch. A reader that needs only a few rows sets it, so that no others are read.
    pub first_rows: usize,
}

/// The keys whose rows a scan reads.
#[derive(Debug, Clone)]
pub enum ScannedKeys<'a> {
    /// Those in a range of buckets, end exclusive.
    Buckets(Range<u16>),
    /// Those of a spine. Reads little if there are few.
    Listed(&'a Spine),
}

/// The row of a key that answers a lookup.
pub(super) struct Latest {
    pub(super) run: usize,
    pub(super) row: u32,
    rank: Rank,
    is_deleted: bool,
}

impl ScannedKeys<'_> {
    fn read(&self, run: &dyn RowSource) -> Result<Arc<RunKeys>> {
        match self {
            Self::Buckets(buckets) => run.keys_in(buckets.clone()),
            Self::Listed(spine) => run.keys_for(&spine.keys().iter().collect::<Vec<_>>(), WantedTimes::All),
        }
    }

    /// Runs may return more keys than they are asked for.
    pub(super) fn contains(&self, key: KeyRef<'_>) -> bool {
        match self {
            Self::Buckets(buckets) => buckets.contains(&key.bucket.0),
            Self::Listed(spine) => spine.keys().find(key).is_some(),
        }
    }
}

impl Scan<'_> {
    /// Reads the rows that are wanted, in all versions.
    ///
    /// # Errors
    /// A run cannot be read, or `take` fails.
    pub fn versions<E: From<Error>>(
        &self,
        is_wanted: impl Fn(KeyRef<'_>, &Rank) -> bool,
        mut take: impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        let keys = self.read_keys()?;
        let has_key = |key: KeyRef<'_>| self.keys.contains(key);
        merge_rows(self.runs, &keys, self.schema, self.first_rows, has_key, is_wanted, |keys, batch| {
            drop(keys);
            take(batch)
        })
    }

    /// Reads for each key the row that answers a lookup at a time, if there is one and it is wanted.
    ///
    /// # Errors
    /// A run cannot be read, or `take` fails.
    pub fn latest<E: From<Error>>(
        &self,
        at: TimestampUs,
        visibility: &Visibility,
        is_wanted: impl Fn(&Rank) -> bool,
        take: impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        self.latest_in(RowOrder::Stored, at, visibility, is_wanted, take)
    }

    /// Like [`Self::latest`], in any order of rows.
    ///
    /// # Errors
    /// A run cannot be read, or `take` fails.
    pub fn latest_in<E: From<Error>>(
        &self,
        order: RowOrder,
        at: TimestampUs,
        visibility: &Visibility,
        is_wanted: impl Fn(&Rank) -> bool,
        mut take: impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        let keys = self.read_keys()?;
        let mut batch = MergeBatch::new(self.runs, self.schema);
        let mut most_rows = rows_of(widest_row(self.runs, self.schema)).min(self.first_rows);
        let mut heads = vec![0; keys.len()];
        while let Some(key) = least_key(&keys, &heads) {
            let rows = RowsOfKey::take(&keys, &mut heads, key);
            if !self.keys.contains(key) {
                continue;
            }
            let Some(latest) = rows.latest(order, &keys, at, visibility) else { continue };
            let outcome = visibility.outcome(latest.rank.event_time, latest.is_deleted, at);
            if outcome != Outcome::Live || !is_wanted(&latest.rank) {
                continue;
            }
            batch.push(latest.run, latest.row);
            if batch.len() >= most_rows {
                most_rows = batch.hand_over(&mut |_, batch| take(batch))?;
            }
        }
        if batch.len() > 0 {
            batch.hand_over(&mut |_, batch| take(batch))?;
        }
        Ok(())
    }

    /// Returns a visibility that hides the late changes of the scanned keys until their commit.
    ///
    /// # Errors
    /// A run cannot be read.
    pub fn find_late_changes(&self, visibility: &Visibility) -> Result<Visibility> {
        visibility.with_late_changes_among(self.runs, &self.read_keys()?, |key| self.keys.contains(key))
    }

    pub(super) fn read_keys(&self) -> Result<Vec<Arc<RunKeys>>> {
        self.runs.iter().map(|run| self.keys.read(*run)).collect()
    }
}

impl RowsOfKey {
    /// Returns the visible row with the highest rank.
    pub(super) fn latest(
        &self,
        order: RowOrder,
        keys: &[Arc<RunKeys>],
        at: TimestampUs,
        visibility: &Visibility,
    ) -> Option<Latest> {
        let of_run = |part: &RowsOfRun| -> Option<Latest> {
            let run = keys.get(part.run)?;
            let mut entries =
                order.descending(part.entries.clone().rev(), &visibility.corrections, |entry| {
                    run.rank(*entry)
                });
            let entry = entries.find(|entry| visibility.admits(&run.rank(*entry), at))?;
            Some(Latest {
                run: part.run,
                row: run.row_number(part.key, entry),
                rank: run.rank(entry),
                is_deleted: run.is_deleted(entry),
            })
        };
        self.parts
            .iter()
            .filter_map(of_run)
            .max_by_key(|latest| order.key(latest.rank, &visibility.corrections))
    }
}
