//! Finds the [late changes](crate::late_changes) of some keys in all runs of a history.
//!
//! Ids are only read for tombstones, and for rows that share their key and event time with a row of another commit.

use std::sync::Arc;

use lineate_types::{ClockCorrections, Hash};

use super::Visibility;
use crate::{
    Result,
    late_changes::{FoundChanges, LateChangeRule, TiedRow},
    run::{KeyRef, RowSource, RunKeys, WantedTimes},
    versions::EventIds,
};

/// The keys whose times are in memory at once.
const KEYS_AT_ONCE: usize = 16_384;
/// The rows whose ids are read at once.
const ROWS_AT_ONCE: usize = 4096;

/// A row, and where it is stored.
#[derive(Clone, Copy)]
struct StoredRow {
    /// The position of its key among the searched ones.
    key: usize,
    run: usize,
    row: u32,
    tied: TiedRow<Hash>,
}

impl Visibility {
    /// Returns the same visibility, which hides the late changes of some keys until their commit. The keys must be distinct and ascend.
    /// The result must only be asked about ranks that have their ordinals.
    ///
    /// # Errors
    /// A run cannot be read.
    pub fn with_late_changes(&self, runs: &[&dyn RowSource], keys: &[KeyRef<'_>]) -> Result<Self> {
        let Some(rule) = self.late_change_rule() else { return Ok(self.clone()) };
        let mut found = FoundChanges::new();
        for keys in keys.chunks(KEYS_AT_ONCE) {
            let times =
                runs.iter().map(|run| run.keys_for(keys, WantedTimes::All)).collect::<Result<Vec<_>>>()?;
            self.find_late(rule, runs, &times, keys, &mut found)?;
        }
        Ok(self.hiding(found))
    }

    /// Like [`Self::with_late_changes`], for some of the keys, given the keys and ranks that were read of each run.
    pub(crate) fn with_late_changes_among(
        &self,
        runs: &[&dyn RowSource],
        times: &[Arc<RunKeys>],
        is_wanted: impl Fn(KeyRef<'_>) -> bool,
    ) -> Result<Self> {
        let Some(rule) = self.late_change_rule() else { return Ok(self.clone()) };
        let mut keys = Vec::new();
        for run in times {
            for (position, key) in run.keys().iter().enumerate() {
                if is_wanted(key) && run.rows_of(position).any(|entry| rule.covers(&run.rank(entry))) {
                    keys.push(key);
                }
            }
        }
        keys.sort_unstable();
        keys.dedup();
        let mut found = FoundChanges::new();
        self.find_late(rule, runs, times, &keys, &mut found)?;
        Ok(self.hiding(found))
    }

    fn hiding(&self, found: FoundChanges) -> Self {
        let mut visibility = self.clone();
        visibility.late_changes.found = (!found.is_empty()).then(|| Arc::new(found));
        visibility
    }

    fn find_late(
        &self,
        rule: &LateChangeRule,
        runs: &[&dyn RowSource],
        times: &[Arc<RunKeys>],
        keys: &[KeyRef<'_>],
        found: &mut FoundChanges,
    ) -> Result<()> {
        let mut of_key: Vec<StoredRow> = Vec::new();
        let mut undecided: Vec<StoredRow> = Vec::new();
        for (key, wanted) in keys.iter().enumerate() {
            // Collect the rows of the key from all runs.
            of_key.clear();
            for (run, held) in times.iter().enumerate() {
                let Some(position) = held.keys().find(*wanted) else { continue };
                for entry in held.rows_of(position).filter(|entry| self.includes(held.commit_time(*entry))) {
                    let tied = TiedRow { rank: held.rank(entry), id: None, deleted: held.is_deleted(entry) };
                    of_key.push(StoredRow { key, run, row: held.row_number(position, entry), tied });
                }
            }
            of_key.sort_by_key(|row| (row.tied.rank.event_time, row.tied.rank.commit_time));
            // Keep the event times that can have a late change.
            for rows in of_key.chunk_by(are_tied) {
                let first_commit = rows.first().map(|row| row.tied.rank.commit_time);
                let may_change =
                    |row: &StoredRow| row.tied.deleted || Some(row.tied.rank.commit_time) != first_commit;
                if rows.iter().any(|row| may_change(row) && rule.covers(&row.tied.rank)) {
                    undecided.extend_from_slice(rows);
                }
            }
            if undecided.len() >= ROWS_AT_ONCE {
                decide(rule, &self.corrections, runs, &mut undecided, found)?;
                undecided.clear();
            }
        }
        decide(rule, &self.corrections, runs, &mut undecided, found)
    }
}

fn are_tied(one: &StoredRow, other: &StoredRow) -> bool {
    one.key == other.key && one.tied.rank.event_time == other.tied.rank.event_time
}

/// Adds the late changes among some rows to `found`. The rows of each key and event time must be complete, and beside each other.
fn decide(
    rule: &LateChangeRule,
    clock: &ClockCorrections,
    runs: &[&dyn RowSource],
    rows: &mut [StoredRow],
    found: &mut FoundChanges,
) -> Result<()> {
    for (number, run) in runs.iter().enumerate() {
        let mut of_run: Vec<&mut StoredRow> = rows.iter_mut().filter(|row| row.run == number).collect();
        of_run.sort_unstable_by_key(|row| row.row);
        for some in of_run.chunks_mut(ROWS_AT_ONCE) {
            let numbers: Vec<u32> = some.iter().map(|row| row.row).collect();
            let ids = if rule.ids.fields().is_empty() {
                EventIds::of(&[])?
            } else {
                EventIds::of(run.gather(&numbers, &rule.ids)?.columns())?
            };
            for (position, row) in some.iter_mut().enumerate() {
                row.tied.id = ids.get(position).map(Hash::of);
            }
        }
    }
    for same_time in rows.chunk_by(are_tied) {
        let mut tied: Vec<TiedRow<Hash>> = same_time.iter().map(|row| row.tied).collect();
        rule.find(&mut tied, clock, found);
    }
    Ok(())
}
