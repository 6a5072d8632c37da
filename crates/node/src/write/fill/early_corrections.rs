//! Corrections that were pushed to a new history with a delay before it was filled.
//!
//! They are first versions there, so they count from the delay. The fill therefore copies the versions before them, which then outrank
//! them, and repeats each correction with its commit as its created time.

use std::collections::BTreeSet;

use lineate_segment::{Rank, late_changes::LateChangeRule, run::KeyRef};
use lineate_types::{ClockCorrections, TimestampUs};

use super::Present;

/// Finds them in a range of buckets.
pub(super) struct EarlyCorrections<'a> {
    /// That of the new version.
    pub(super) rule: &'a LateChangeRule,
    pub(super) clock: &'a ClockCorrections,
    pub(super) earlier: Present,
    pub(super) own: &'a Present,
    pub(super) up_to: TimestampUs,
}

/// The rows that were pushed to the new version for a key and event time that the earlier one had before.
#[derive(Clone, Copy)]
pub(super) struct PushedVersions {
    pub(super) first_commit: TimestampUs,
    /// Whether none states a time, and they have corrected the earlier version, too. Only then are they repeated, since the lineage of
    /// a fill names that version alone.
    pub(super) are_repeated: bool,
}

impl EarlyCorrections<'_> {
    /// Looks at the key and event time of a row. Returns `None` once a load or a fill has written them to the new version.
    pub(super) fn at(&self, key: KeyRef<'_>, rank: &Rank) -> Option<PushedVersions> {
        let own = self.ranks(self.own, key, rank);
        let first = own.iter().min_by_key(|row| row.commit_time)?;
        let is_late = |row: &Rank| {
            self.rule.covers(row) && row.created_time < Some(self.clock.time_of(row.commit_time))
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
        let are_repeated = own.iter().all(|row| is_late(row) && commits.contains(&row.commit_time))
            && own.iter().any(|row| row.commit_time == winner.commit_time);
        Some(PushedVersions { first_commit: first.commit_time, are_repeated })
    }

    /// The ranks, without ordinals, of the rows with the key and event time of another one.
    fn ranks(&self, rows: &Present, key: KeyRef<'_>, rank: &Rank) -> Vec<Rank> {
        let ranks = rows.of_event_time(key, rank).map(|(run, entry)| Rank {
            event_time: rank.event_time,
            created_time: run.created_time(entry),
            commit_time: run.commit_time(entry),
            ordinal: 0,
        });
        ranks.filter(|row| row.commit_time <= self.up_to).collect()
    }
}
