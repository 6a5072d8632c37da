//! Rows of a replacement that were created after the load that they replace.
//!
//! An export of 02:00 is made again at 09:00, and its rows state that time. In the place of the bad load, they would still count only from
//! 09:00. Nothing says which times a right export would have had, so the lookups in between cannot be corrected.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Range, RangeInclusive},
    sync::Arc,
};

use lineate_node::{HistoryRuns, ViewRows};
use lineate_segment::{
    Rank,
    late_changes::LateChanges,
    matcher::{SpinePart, Visibility},
    run::{KeyRef, WantedTimes},
};
use lineate_types::{BucketRange, ClockCorrections, TimestampUs};

use crate::{Result, join::SwappedCommits};

/// How many future created times of a bad load are remembered. A replacement that repeats further ones counts as created later.
const KEPT_TIMES: usize = 1 << 16;

/// Tells the rows of a history that were created too late for their place.
#[derive(Debug, Clone, Default)]
pub(super) struct LaterCreated {
    /// The load that each part replaces, by the commit time of the part.
    replaced: BTreeMap<TimestampUs, Arc<ReplacedLoad>>,
    /// A created time that follows from the delay of the view is the same whenever its row is loaded.
    delay: LateChanges,
}

#[derive(Debug)]
struct ReplacedLoad {
    /// The time of day of its commit.
    loaded_at: TimestampUs,
    /// Later events cannot have been in a right load.
    last_event: TimestampUs,
    /// The created times after `loaded_at` that it had itself.
    future_times: BTreeSet<TimestampUs>,
}

/// The rows of one key that were created too late.
pub(super) struct LackingRows {
    /// The times of the lookups that lack one of the rows.
    lookups: Range<TimestampUs>,
    event_times: RangeInclusive<TimestampUs>,
}

impl LaterCreated {
    /// Reads the times of the replaced loads, and then those of their replacements. Blocks.
    pub(super) fn find(
        rows: &ViewRows,
        swaps: &SwappedCommits,
        clock: &ClockCorrections,
        delay: LateChanges,
    ) -> Result<Self> {
        let mut loads: BTreeMap<TimestampUs, ReplacedLoad> = BTreeMap::new();
        for (place, _) in swaps.replacements() {
            let loaded_at = clock.time_of(place);
            loads.insert(
                place,
                ReplacedLoad { loaded_at, last_event: loaded_at, future_times: BTreeSet::new() },
            );
        }
        let Some(start) = loads.keys().next().map(|first| TimestampUs(first.0 - 1)) else {
            return Ok(Self::default());
        };
        visit_ranks_after(rows, start, &mut |rank| {
            let Some(load) = loads.get_mut(&rank.commit_time) else { return };
            load.last_event = load.last_event.max(rank.event_time);
            if load.future_times.len() < KEPT_TIMES {
                load.future_times.extend(rank.created_time.filter(|created| *created > load.loaded_at));
            }
        })?;

        // Only the parts that have such rows are kept, so that lookups need not search the others.
        let loads: BTreeMap<_, _> = loads.into_iter().map(|(place, load)| (place, Arc::new(load))).collect();
        let replaced =
            swaps.replacements().filter_map(|(place, part)| Some((part, loads.get(&place)?.clone())));
        let mut found = Self { replaced: replaced.collect(), delay };
        let mut late_parts = BTreeSet::new();
        visit_ranks_after(rows, start, &mut |rank| {
            late_parts.extend(found.place_of(rank).map(|_| rank.commit_time));
        })?;
        found.replaced.retain(|part, _| late_parts.contains(part));
        Ok(found)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.replaced.is_empty()
    }

    /// The commit times of the replacements with such rows.
    pub(super) fn parts(&self) -> impl Iterator<Item = TimestampUs> {
        self.replaced.keys().copied()
    }

    /// If a stored row was created too late, returns the time of day at which it should have come.
    pub(super) fn place_of(&self, rank: &Rank) -> Option<TimestampUs> {
        let (load, created) = self.replaced.get(&rank.commit_time).zip(rank.created_time)?;
        let is_late = created > load.loaded_at.max(rank.event_time)
            && rank.event_time <= load.last_event
            && !load.future_times.contains(&created)
            && self.delay.rule().is_none_or(|rule| !(rule.delayed)(rank.event_time).contains(&created));
        is_late.then_some(load.loaded_at)
    }

    /// Adds the rows that the keys of some probes lack. The runs have their stored commit times.
    pub(super) fn add_lacking_rows(
        &self,
        runs: &HistoryRuns,
        probes: &SpinePart<'_>,
        visibility: &Visibility,
        of_keys: &mut BTreeMap<Vec<u8>, LackingRows>,
    ) -> Result<()> {
        if self.is_empty() || !visibility.uses_created_time() {
            return Ok(());
        }
        let keys: Vec<KeyRef<'_>> = probes.times_of_keys().map(|(key, _)| key).collect();
        for run in runs {
            let read = run.keys_for(&keys, WantedTimes::All)?;
            for key in &keys {
                let entries = read.keys().find(*key).map(|position| read.rows_of(position));
                for rank in entries.into_iter().flatten().map(|entry| read.rank(entry)) {
                    let Some((place, created)) = self.place_of(&rank).zip(rank.created_time) else {
                        continue;
                    };
                    let start = if visibility.uses_commit_time() { place } else { TimestampUs::MIN };
                    let event = rank.event_time;
                    let LackingRows { lookups, event_times } = of_keys
                        .entry(key.bytes.to_vec())
                        .or_insert(LackingRows { lookups: start..created, event_times: event..=event });
                    *lookups = lookups.start.min(start)..lookups.end.max(created);
                    *event_times = event.min(*event_times.start())..=event.max(*event_times.end());
                }
            }
        }
        Ok(())
    }
}

impl LackingRows {
    /// Whether one of the rows could have counted in a lookup that only rows with these event times could answer.
    pub(super) fn could_count(&self, at: TimestampUs, times: &RangeInclusive<TimestampUs>) -> bool {
        self.lookups.contains(&at)
            && self.event_times.start() <= times.end()
            && times.start() <= self.event_times.end()
    }
}

/// Calls `visit` with the times of each row that was committed after a time, even if it is withdrawn. Blocks. Internal.
///
/// # Errors
/// A segment is damaged.
#[doc(hidden)]
pub fn visit_ranks_after(rows: &ViewRows, after: TimestampUs, visit: &mut dyn FnMut(&Rank)) -> Result<()> {
    let later_runs = rows.runs_after(after);
    for buckets in BucketRange::all().map(|range| range.buckets()) {
        for run in rows.runs_in(&buckets) {
            if !later_runs.iter().any(|later| Arc::ptr_eq(later, &run)) {
                continue;
            }
            // A run in memory returns the keys of all buckets.
            let read = run.keys_in(buckets.clone())?;
            let keys = read.keys().first_of_bucket(buckets.start)..read.keys().first_of_bucket(buckets.end);
            let ranks = keys.flat_map(|position| read.rows_of(position)).map(|entry| read.rank(entry));
            ranks.filter(|rank| rank.commit_time > after).for_each(|rank| visit(&rank));
        }
    }
    Ok(())
}
