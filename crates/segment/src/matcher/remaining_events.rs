//! Finds the latest event that is not deleted, for keys whose greatest row is a tombstone.
//!
//! A greatest row that is no tombstone is always the version of its event that counts. So all readers first find the greatest row, which needs
//! no ids, and only come here if it is a tombstone. With payments at 9:00 and 10:00, and a deletion of the second, the answer is the first.

use std::{cmp::Reverse, sync::Arc};

use arrow::datatypes::{Schema, SchemaRef};
use lineate_types::{Hash, TimestampUs, ViewDefinition};

use super::{Outcome, ReadTime, SpinePart, Visibility, Winner};
use crate::{
    Rank, Result,
    run::{KeyRef, RowSource, WantedTimes},
    versions::{EventIds, RowOrder, id_fields},
};

/// The keys whose times are in memory at once.
const KEYS_AT_ONCE: usize = 4096;
/// The rows whose ids are read at once.
const ROWS_AT_ONCE: usize = 4096;

/// Looks past the deleted events of a view.
#[derive(Debug, Clone)]
pub struct RemainingEvents {
    /// The columns that identify an event beside its key and time. There may be none.
    ids: SchemaRef,
}

/// The version that counts of an event that is not deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemainingEvent {
    /// The index of the run with the row.
    pub run: usize,
    /// The row number in that run.
    pub row: u32,
    /// The rank of the row.
    pub rank: Rank,
}

/// A row of a searched key.
struct Version {
    stored: RemainingEvent,
    is_deleted: bool,
    /// `None` if it is an event of its own, or if no tombstone has its key and event time.
    id: Option<Hash>,
}

impl RemainingEvents {
    /// Returns `None` if a tombstone hides the whole key in this view version.
    pub fn of(view: &ViewDefinition) -> Option<Self> {
        if !view.revision.skips_deleted_events() {
            return None;
        }
        Some(Self { ids: Arc::new(Schema::new(id_fields(view)?)) })
    }

    /// Gives each probe whose winner is a tombstone the latest event that remains. The tombstone stays if none does.
    ///
    /// # Errors
    /// A run cannot be read.
    pub fn replace_deleted(
        &self,
        runs: &[Arc<dyn RowSource>],
        part: &SpinePart<'_>,
        visibility: &Visibility,
        winners: &mut [Option<Winner>],
    ) -> Result<()> {
        let all_probes = part
            .times_of_keys()
            .flat_map(|(key, times)| times.iter().map(move |at| (key, ReadTime::at(TimestampUs(*at)))));
        let mut probes = Vec::new();
        let mut deleted = Vec::new();
        for (probe, winner) in all_probes.zip(winners) {
            if winner.is_some_and(|winner| winner.outcome == Outcome::Deleted) {
                probes.push(probe);
                deleted.push(winner);
            }
        }

        let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
        let found = self.find(&runs, &probes, visibility)?;
        for ((winner, event), (_, time)) in deleted.into_iter().zip(found).zip(probes) {
            if let Some(RemainingEvent { run, row, rank }) = event {
                let outcome = visibility.outcome(rank.event_time, false, time.at);
                *winner = Some(Winner { run: run as u32, row, outcome, event_time: rank.event_time });
            }
        }
        Ok(())
    }

    /// Returns the latest event that remains for each probe, even if it has expired. The keys of the probes must not descend.
    ///
    /// # Errors
    /// A run cannot be read.
    pub fn find(
        &self,
        runs: &[&dyn RowSource],
        probes: &[(KeyRef<'_>, ReadTime)],
        visibility: &Visibility,
    ) -> Result<Vec<Option<RemainingEvent>>> {
        let of_keys: Vec<_> = probes.chunk_by(|one, next| one.0 == next.0).collect();
        let mut found = Vec::with_capacity(probes.len());
        for of_keys in of_keys.chunks(KEYS_AT_ONCE) {
            let keys: Vec<KeyRef<'_>> =
                of_keys.iter().filter_map(|probes| probes.first()).map(|(key, _)| *key).collect();
            let visibility = visibility.with_late_changes(runs, &keys)?;
            let mut versions = versions_of(runs, &keys, &visibility)?;
            self.read_ids(runs, &mut versions)?;
            for (probes, versions) in of_keys.iter().zip(&versions) {
                found.extend(probes.iter().map(|(_, time)| latest_remaining(versions, *time, &visibility)));
            }
        }
        Ok(found)
    }

    /// Sets the ids of the rows that share their key and event time with a tombstone. No other row can be deleted.
    fn read_ids(&self, runs: &[&dyn RowSource], of_keys: &mut [Vec<Version>]) -> Result<()> {
        let mut contested: Vec<&mut Version> = Vec::new();
        for versions in of_keys {
            for tied in versions.chunk_by_mut(are_tied) {
                if tied.iter().any(|version| version.is_deleted) {
                    contested.extend(tied);
                }
            }
        }
        contested.sort_unstable_by_key(|version| (version.stored.run, version.stored.row));

        let of_runs = contested.chunk_by_mut(|one, next| one.stored.run == next.stored.run);
        for some in of_runs.flat_map(|of_run| of_run.chunks_mut(ROWS_AT_ONCE)) {
            let run = some.first().and_then(|version| runs.get(version.stored.run));
            let run = run.expect("invariant: a chunk is not empty, and its rows were found in these runs");
            let rows: Vec<u32> = some.iter().map(|version| version.stored.row).collect();
            let ids = if self.ids.fields().is_empty() {
                EventIds::of(&[])?
            } else {
                EventIds::of(run.gather(&rows, &self.ids)?.columns())?
            };
            for (position, version) in some.iter_mut().enumerate() {
                version.id = ids.get(position).map(Hash::of);
            }
        }
        Ok(())
    }
}

/// Returns the rows of each of some distinct, ascending keys, the greatest first. They have no ids yet.
fn versions_of(
    runs: &[&dyn RowSource],
    keys: &[KeyRef<'_>],
    visibility: &Visibility,
) -> Result<Vec<Vec<Version>>> {
    let mut of_keys: Vec<Vec<Version>> = keys.iter().map(|_| Vec::new()).collect();
    for (run, source) in runs.iter().enumerate() {
        let held = source.keys_for(keys, WantedTimes::All)?;
        for (key, versions) in keys.iter().zip(&mut of_keys) {
            let Some(position) = held.keys().find(*key) else { continue };
            versions.extend(held.rows_of(position).map(|entry| Version {
                stored: RemainingEvent { run, row: held.row_number(position, entry), rank: held.rank(entry) },
                is_deleted: held.is_deleted(entry),
                id: None,
            }));
        }
    }
    for versions in &mut of_keys {
        versions.sort_by_key(|version| {
            Reverse(RowOrder::Events.key(version.stored.rank, &visibility.corrections))
        });
    }
    Ok(of_keys)
}

/// Takes the rows of one key, the greatest first.
fn latest_remaining(versions: &[Version], time: ReadTime, visibility: &Visibility) -> Option<RemainingEvent> {
    let (_, happened) =
        versions.split_at(versions.partition_point(|version| version.stored.rank.event_time > time.at));
    for tied in happened.chunk_by(are_tied) {
        let mut deleted_ids: Vec<Hash> = Vec::new();
        for version in tied.iter().filter(|version| time.sees(&version.stored.rank, visibility)) {
            if version.is_deleted {
                deleted_ids.extend(version.id);
            } else if version.id.is_none_or(|id| !deleted_ids.contains(&id)) {
                return Some(version.stored);
            }
        }
    }
    None
}

fn are_tied(one: &Version, other: &Version) -> bool {
    one.stored.rank.event_time == other.stored.rank.event_time
}
