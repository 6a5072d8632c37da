//! Corrections that were pushed to a new history with a delay before it was filled.
//!
//! They are first versions there, so they count from the delay. The fill therefore copies the versions before them, which then outrank
//! them, and repeats each correction with its commit as its created time. Where that cannot work, the fill is refused.

use std::collections::BTreeSet;

use lineate_segment::{
    Rank,
    late_changes::{LateChangeRule, LateChanges},
    run::KeyRef,
};
use lineate_types::TimestampUs;

use super::{Present, Reader};

/// Finds them in a range of buckets.
pub(super) struct EarlyCorrections<'a> {
    /// That of the new version.
    pub(super) rule: &'a LateChangeRule,
    pub(super) reader: &'a Reader,
    /// Those of the earlier version.
    pub(super) late: &'a LateChanges,
    pub(super) earlier: Present,
    pub(super) own: &'a Present,
    pub(super) up_to: TimestampUs,
}

/// The rows that were pushed to the new version for a key and event time that the earlier one had before.
#[derive(Clone, Copy)]
pub(super) struct PushedVersions {
    pub(super) first_commit: TimestampUs,
    /// Whether none states a time, copies hide them, and they have corrected the earlier version, too. Only then are they repeated,
    /// since the lineage of a fill names that version alone.
    pub(super) are_repeated: bool,
}

impl EarlyCorrections<'_> {
    /// Looks at the key and event time of a row. Returns `None` once a load or a fill has written them to the new version.
    pub(super) fn at(&self, key: KeyRef<'_>, rank: &Rank) -> Option<PushedVersions> {
        let own = self.ranks(self.own, key, rank);
        let first = own.iter().min_by_key(|row| row.commit_time)?;
        let is_late = |row: &Rank| {
            self.rule.covers(row) && row.created_time < Some(self.reader.corrections.time_of(row.commit_time))
        };
        if !is_late(first) || own.iter().any(|row| self.rule.repairs.contains(&row.commit_time)) {
            return None;
        }
        let earlier = self.ranks(&self.earlier, key, rank);
        let commits: BTreeSet<TimestampUs> = earlier.iter().map(|row| row.commit_time).collect();
        if *commits.first()? >= first.commit_time {
            return None;
        }
        let winner = earlier.iter().max()?;
        // A copy with an earlier created time loses to a pushed row, and one with a later time hides it too late.
        let hidden_times: BTreeSet<Option<TimestampUs>> = earlier
            .iter()
            .filter(|row| row.commit_time < first.commit_time)
            .filter(|row| !self.reader.would_overtake_correction(&self.earlier, key, row, self.up_to))
            .map(|row| {
                let created = self.reader.created_times.of_row(row.event_time, row.created_time);
                created.max(self.late.time_of_copy(row))
            })
            .collect();
        let are_repeated = own.iter().all(|row| {
            is_late(row) && hidden_times.contains(&row.created_time) && commits.contains(&row.commit_time)
        }) && own.iter().any(|row| row.commit_time == winner.commit_time);
        Some(PushedVersions { first_commit: first.commit_time, are_repeated })
    }

    /// The ranks of the rows with the key and event time of another one.
    fn ranks(&self, rows: &Present, key: KeyRef<'_>, rank: &Rank) -> Vec<Rank> {
        let ranks = rows.of_event_time(key, rank).map(|(run, entry)| run.rank(entry));
        ranks.filter(|row| row.commit_time <= self.up_to).collect()
    }
}
