//! Finds the versions of events that an erased version has replaced. They name another second key, or none, and would count again.
//!
//! Only the original has all versions, so it decides for its copies, too. Their ordinals differ from its own. Therefore versions with equal
//! times are treated as one, for which the last of them stands.

use std::{collections::BTreeMap, sync::Arc};

use arrow::datatypes::{Field, Schema, SchemaRef};
use lineate_replica::Replica;
use lineate_segment::{
    Rank,
    run::RowSource,
    schema::arrow_field,
    versions::{EventIds, RowOrder, id_fields},
};
use lineate_types::{ClockCorrections, DataType, TimestampUs, ViewDefinition};

use super::referring_rows::{RanksByKey, WantedReferences, runs_of};
use crate::{Result, background::WantedKeys};

/// The number of rows whose ids are read at a time.
const ROWS_AT_ONCE: usize = 16_384;

/// The replaced versions in one history and its copies.
pub(super) struct ReplacedVersions {
    /// The stored columns that the versions of an event have in common.
    event_columns: SchemaRef,
    clock: ClockCorrections,
    /// Later writes and withdrawals do not count, so that an erasure finds the same versions when it is continued.
    up_to: TimestampUs,
    /// By event time and event, the order of the last version that goes.
    cutoffs: BTreeMap<TimestampUs, BTreeMap<Vec<u8>, Rank>>,
}

/// A version of an event in the original.
struct OrderedVersion {
    /// See [`ReplacedVersions::order`].
    order: Rank,
    ordinal: i64,
    is_erased: bool,
    is_withdrawn: bool,
    /// Whether its created time lies after the erasure.
    is_future: bool,
}

impl ReplacedVersions {
    /// Searches an original, except its lost segments. Returns `None` if it has no such versions. Blocks.
    ///
    /// # Errors
    /// A segment is damaged.
    pub(super) fn of(
        replica: &Replica,
        view: &ViewDefinition,
        wanted: &WantedKeys,
        up_to: TimestampUs,
    ) -> Result<Option<Arc<Self>>> {
        let Some(ids) = id_fields(view) else { return Ok(None) };
        let references = WantedReferences::of(replica, view, wanted);
        if references.is_empty() || !replica.erases_replaced_versions(view) {
            return Ok(None);
        }
        let keys =
            view.keys.iter().map(|key| arrow_field(key.name.as_str(), &key.key_type.data_type(), true));
        let time = arrow_field(view.event_time.as_str(), &DataType::Timestamp, true);
        let fields: Vec<Field> = keys.chain([time]).chain(ids).collect();
        let mut replaced = Self {
            event_columns: Arc::new(Schema::new(fields)),
            clock: replica.commands.clock_corrections(),
            up_to,
            cutoffs: BTreeMap::new(),
        };
        // A plan has no commit time.
        let now =
            if up_to == TimestampUs::MAX { replica.commands.now() } else { replaced.clock.time_of(up_to) };
        let withdrawals = replica.meta().withdrawn(view.history).until(up_to);
        let _opening = replica.blobs.pin();
        let (unsealed, segments) = runs_of(replica, view.history);
        let each_run = |visit: &mut dyn FnMut(&dyn RowSource, u64) -> Result<()>| -> Result<()> {
            for run in &unsealed {
                visit(&run.sort()?, run.rows() as u64)?;
            }
            for info in &segments {
                if let Some(segment) = replica.blobs.open_unless_lost(info)? {
                    visit(&*segment, info.rows)?;
                }
            }
            Ok(())
        };

        // Find the rows that name an erased key.
        let mut erased = RanksByKey::new();
        // By key and event time, when they were erased. That is before `now` if a restore repeats the erasure.
        let mut erasure_times: BTreeMap<(Vec<u8>, TimestampUs), TimestampUs> = BTreeMap::new();
        each_run(&mut |run, rows| {
            references.visit(run, rows, |key, rank, erased_key| {
                erased.entry(key.to_vec()).or_default().insert(rank);
                let time = erasure_times.entry((key.to_vec(), rank.event_time)).or_insert(TimestampUs::MIN);
                *time = erased_key.until.min(now).max(*time);
            })
        })?;
        if erased.is_empty() {
            return Ok(None);
        }

        // Group the rows with their keys and event times into events.
        let is_candidate = |key: &[u8], event_time: TimestampUs| {
            let least =
                Rank { event_time, created_time: None, commit_time: TimestampUs::MIN, ordinal: i64::MIN };
            let next = erased.get(key).and_then(|ranks| ranks.range(least..).next());
            next.is_some_and(|rank| rank.event_time == event_time)
        };
        let mut events: BTreeMap<Vec<u8>, Vec<OrderedVersion>> = BTreeMap::new();
        each_run(&mut |run, _| {
            replaced.visit_versions(run, is_candidate, |key, rank, event| {
                let erased_at = erasure_times.get(&(key.to_vec(), rank.event_time)).copied().unwrap_or(now);
                events.entry(event.to_vec()).or_default().push(OrderedVersion {
                    order: replaced.order(rank),
                    ordinal: rank.ordinal,
                    is_erased: erased.get(key).is_some_and(|ranks| ranks.contains(&rank)),
                    is_withdrawn: withdrawals.has(rank.commit_time),
                    is_future: rank.created_time.is_some_and(|created| created > erased_at),
                });
            })
        })?;

        // Keep the few events that lose more than the erased rows.
        for (event, versions) in events {
            if let Some(order) = cutoff(versions) {
                replaced.cutoffs.entry(order.event_time).or_default().insert(event, order);
            }
        }
        Ok(if replaced.cutoffs.is_empty() { None } else { Some(Arc::new(replaced)) })
    }

    /// Finds them in a run of the original or of a copy, with the tombstones that stand for them.
    ///
    /// # Errors
    /// The run cannot be read.
    pub(super) fn find(&self, run: &dyn RowSource) -> Result<RanksByKey> {
        let mut found = RanksByKey::new();
        let is_candidate = |_: &[u8], event_time: TimestampUs| self.cutoffs.contains_key(&event_time);
        self.visit_versions(run, is_candidate, |key, rank, event| {
            let last = self.cutoffs.get(&rank.event_time).and_then(|events| events.get(event));
            if last.is_some_and(|last| self.order(rank) <= *last) {
                found.entry(key.to_vec()).or_default().insert(rank);
            }
        })?;
        Ok(found)
    }

    /// What versions are compared by. It is the same in all copies.
    fn order(&self, rank: Rank) -> Rank {
        Rank { ordinal: 0, ..RowOrder::Events.key(rank, &self.clock) }
    }

    /// Calls `visit` with the key, the rank and the event of each row whose key and event time are candidates, unless its id is null.
    fn visit_versions(
        &self,
        run: &dyn RowSource,
        is_candidate: impl Fn(&[u8], TimestampUs) -> bool,
        mut visit: impl FnMut(&[u8], Rank, &[u8]),
    ) -> Result<()> {
        let keys = run.keys()?;
        let mut candidates: Vec<(u32, &[u8], Rank)> = Vec::new();
        for (position, key) in keys.keys().iter().enumerate() {
            for entry in keys.rows_of(position) {
                let rank = keys.rank(entry);
                if rank.commit_time <= self.up_to && is_candidate(key.bytes, rank.event_time) {
                    candidates.push((keys.row_number(position, entry), key.bytes, rank));
                }
            }
        }
        for part in candidates.chunks(ROWS_AT_ONCE) {
            let numbers: Vec<u32> = part.iter().map(|(number, ..)| *number).collect();
            let events = EventIds::of(run.gather(&numbers, &self.event_columns)?.columns())?;
            for (row, &(_, key, rank)) in part.iter().enumerate() {
                if let Some(event) = events.get(row) {
                    visit(key, rank, event);
                }
            }
        }
        Ok(())
    }
}

/// The order of the last erased version of an event that ever counts, if it has replaced one that is not erased.
fn cutoff(mut versions: Vec<OrderedVersion>) -> Option<Rank> {
    versions.sort_by_key(|version| (version.order, version.ordinal));
    // The version that counts now is not replaced yet, so it only goes if it names an erased key.
    let current = versions.iter().rfind(|version| !version.is_future && !version.is_withdrawn);
    if current.is_some_and(|version| !version.is_erased) {
        versions.retain(|version| !version.is_future);
    }
    let mut winners = versions.chunk_by(|one, next| one.order == next.order).filter_map(|tied| tied.last());
    let order = winners.rfind(|version| version.is_erased && !version.is_withdrawn)?.order;
    versions.iter().any(|version| version.order <= order && !version.is_erased).then_some(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the commit time and the second key of each version. Key 8 is erased, commit 9 is withdrawn, and later ones are not known yet.
    fn last_commit_to_go(written: &[(i64, u8)]) -> Option<i64> {
        let versions = (0_i64..).zip(written).map(|(ordinal, &(commit, key))| OrderedVersion {
            order: Rank {
                event_time: TimestampUs(0),
                created_time: None,
                commit_time: TimestampUs(commit),
                ordinal: 0,
            },
            ordinal,
            is_erased: key == 8,
            is_withdrawn: commit == 9,
            is_future: commit > 9,
        });
        cutoff(versions.collect()).map(|order| order.commit_time.0)
    }

    #[test]
    fn only_what_an_erased_version_has_replaced_goes() {
        assert_eq!(last_commit_to_go(&[(1, 7), (2, 8)]), Some(2));
        assert_eq!(last_commit_to_go(&[(3, 7), (2, 8), (1, 7)]), Some(2));
        assert_eq!(last_commit_to_go(&[(1, 7), (1, 8)]), Some(1));
        assert_eq!(last_commit_to_go(&[(1, 8), (2, 7)]), None);
        assert_eq!(last_commit_to_go(&[(1, 7), (2, 8), (2, 6)]), None, "it never counted");
        assert_eq!(last_commit_to_go(&[(1, 7), (9, 8)]), None, "it was withdrawn");
        assert_eq!(last_commit_to_go(&[(1, 7), (10, 8)]), None, "it does not count yet");
        assert_eq!(last_commit_to_go(&[(1, 6), (2, 8), (3, 7), (10, 8)]), Some(2));
        assert_eq!(last_commit_to_go(&[(10, 7), (11, 8)]), Some(11), "both wait for a delay");
    }
}
