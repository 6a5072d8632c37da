//! Corrections that were pushed to a new history with a delay before it was filled.
//!
//! They are first versions there, so they count from the delay. The fill therefore copies the versions before them, which then outrank
//! them, and repeats each correction with its commit as its created time. Where that cannot work, the fill is refused.

use std::collections::BTreeSet;

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::TimestampMicrosecondType,
};
use lineate_replica::read::Snapshot;
use lineate_segment::{
    Rank,
    late_changes::{LateChangeRule, LateChanges},
    run::{EncodedKeys, KeyRef},
    schema::ViewSchema,
};
use lineate_types::{BucketRange, TimestampUs};

use super::{Present, Reader, Versions};
use crate::{Error, Result};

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

/// Refuses the fill if a rule holds a copy that may have to hide such a correction. `rows` are canonical rows of the view that holds them.
pub(super) fn check_held_copies(
    reader: &Reader,
    snapshot: &Snapshot,
    range: BucketRange,
    rows: &RecordBatch,
) -> Result<()> {
    let Versions { from, to } = &reader.versions;
    let Some((rule, held)) = reader.own_late_changes.rule().zip(reader.held.as_ref()) else { return Ok(()) };
    let schema = ViewSchema::of(held);
    let Some(created) = schema.created_time() else { return Ok(()) };
    let own =
        Present::of(&snapshot.runs(to.history, range, TimestampUs::MAX)?, range, snapshot.withdrawn(to))?;
    let time = |column: usize, row: usize| {
        TimestampUs(rows.column(column).as_primitive::<TimestampMicrosecondType>().value(row))
    };
    let deleted = rows.column(schema.deleted()).as_boolean();
    let keys = EncodedKeys::of(rows, &schema)?;
    for (row, key) in keys.iter().enumerate().filter(|(row, _)| !deleted.value(*row)) {
        let copy = Rank {
            event_time: time(schema.event_time(), row),
            created_time: Some(time(created, row)),
            commit_time: TimestampUs::MAX,
            ordinal: 0,
        };
        let ranks = own.of_event_time(key, &copy).map(|(run, entry)| run.rank(entry));
        let Some(first) = ranks.min_by_key(|rank| (rank.commit_time, rank.created_time)) else { continue };
        let is_overdue = first.created_time < Some(reader.corrections.time_of(first.commit_time));
        if rule.covers(&first) && is_overdue && first.created_time == copy.created_time {
            return Err(Error::Invalid(format!(
                "{to} cannot be filled from {from}: it has got rows that may repeat or correct those that a rule holds, and that would \
                 reach earlier labels; withdraw what was written since `apply` (`lineate withdraw`), fill it, and then write those \
                 rows again"
            )));
        }
    }
    Ok(())
}
