//! Reads rows of one history: all versions, or for each key the one that answers a lookup.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};

use super::{MergeBatch, RowsOfKey, RowsOfRun, least_key, merge_rows, rows_of, widest_row};
use crate::{
    Error, Rank, Result,
    matcher::{Outcome, ReadTime, RemainingEvent, RemainingEvents, Spine, Visibility},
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

/// Which row of each key answers a lookup.
#[derive(Debug, Clone, Copy)]
pub struct LatestRows<'a> {
    /// How the rows of a key are compared.
    pub order: RowOrder,
    /// The time of the lookup.
    pub time: ReadTime,
    /// The rows that it sees.
    pub visibility: &'a Visibility,
    /// Set if a tombstone only deletes its own event, and does not hide its key.
    pub events: Option<&'a RemainingEvents>,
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
        wanted: &LatestRows<'_>,
        is_wanted: impl Fn(&Rank) -> bool,
        mut take: impl FnMut(&RecordBatch) -> Result<(), E>,
    ) -> Result<(), E> {
        let LatestRows { order, time, visibility, .. } = *wanted;
        let keys = self.read_keys()?;
        let remaining = self.remaining_events(wanted, &keys)?;
        let mut batch = MergeBatch::new(self.runs, self.schema);
        let mut most_rows = rows_of(widest_row(self.runs, self.schema)).min(self.first_rows);
        let mut heads = vec![0; keys.len()];
        while let Some(key) = least_key(&keys, &heads) {
            let rows = RowsOfKey::take(&keys, &mut heads, key);
            if !self.keys.contains(key) {
                continue;
            }
            let Some(greatest) = rows.latest(order, &keys, time, visibility) else { continue };
            let latest = match remaining.get(&key) {
                Some(&RemainingEvent { run, row, rank }) => Latest { run, row, rank, is_deleted: false },
                None => greatest,
            };
            let outcome = visibility.outcome(latest.rank.event_time, latest.is_deleted, time.at);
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

    /// Returns the latest event that remains of each key whose greatest row is a tombstone.
    fn remaining_events<'k>(
        &self,
        wanted: &LatestRows<'_>,
        keys: &'k [Arc<RunKeys>],
    ) -> Result<BTreeMap<KeyRef<'k>, RemainingEvent>> {
        let LatestRows { order, time, visibility, events } = *wanted;
        let has_tombstones = || keys.iter().any(|run| (0..run.rows()).any(|entry| run.is_deleted(entry)));
        let Some(events) = events.filter(|_| has_tombstones()) else { return Ok(BTreeMap::new()) };

        // All such keys are searched together, because each search reads ids.
        let mut probes = Vec::new();
        let mut heads = vec![0; keys.len()];
        while let Some(key) = least_key(keys, &heads) {
            let rows = RowsOfKey::take(keys, &mut heads, key);
            if self.keys.contains(key)
                && rows.latest(order, keys, time, visibility).is_some_and(|row| row.is_deleted)
            {
                probes.push((key, time));
            }
        }
        let found = events.find(self.runs, &probes, visibility)?;
        Ok(probes.into_iter().zip(found).filter_map(|((key, _), event)| Some((key, event?))).collect())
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
        time: ReadTime,
        visibility: &Visibility,
    ) -> Option<Latest> {
        let of_run = |part: &RowsOfRun| -> Option<Latest> {
            let run = keys.get(part.run)?;
            let mut entries =
                order.descending(part.entries.clone().rev(), &visibility.corrections, |entry| {
                    run.rank(*entry)
                });
            let entry = entries.find(|entry| time.sees(&run.rank(*entry), visibility))?;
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
