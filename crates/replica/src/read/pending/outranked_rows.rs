//! Counts the rows of a load that lose to stored versions with a later created time.
//!
//! Segments of other event times are not opened, so a load of a new period reads none. Ids are only read where keys and times collide.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    sync::Arc,
};

use lineate_segment::{
    Rank,
    merge::ScannedKeys,
    run::{KeyRef, RunKeys, WantedTimes},
    segment::{SegmentInfo, TimeRange},
    versions::RowOrder,
};
use lineate_types::{ClockCorrections, EventIdentity, TimestampUs, ViewDefinition, limits};

use super::{
    LoadCount, STEP_ROWS, open, overlapping,
    stored_versions::{for_each_version, schema_of_ids},
};
use crate::{
    Cancellation, Result,
    read::{HistoryRuns, ViewRows, WantedRows},
    replica::Replica,
};

/// The stored rows that any load may read in vain. It may read two more for each of its own.
const SEARCHED_ROWS: u64 = 8 * 1024 * 1024;
/// The commit time that marks the rows of the load.
const PENDING: TimestampUs = TimestampUs(0);

/// A key and an event time, with the created time by which a row ranks.
type RankedRow<'a> = ((KeyRef<'a>, TimestampUs), TimestampUs);

struct LoadComparison<'a> {
    replica: &'a Replica,
    segments: &'a [SegmentInfo],
    stored: &'a ViewRows,
    replaced: &'a BTreeSet<TimestampUs>,
    event_times: TimeRange,
    order: RowOrder,
    clock: ClockCorrections,
    /// Whether the load is so small that its keys are looked up in the stored rows.
    looks_up_keys: bool,
    /// The stored rows that were read so far.
    read: u64,
}

/// Counts the events whose last version in some uncommitted segments loses to a stored one, except to those of the `replaced` commits.
/// After a long search without such an event, only rows since the last load are compared, and the count is partial. Blocks. Internal.
///
/// # Errors
/// A segment is missing or damaged, or the caller disconnected.
pub fn outranked_rows(
    replica: &Replica,
    view: &ViewDefinition,
    segments: &[SegmentInfo],
    replaced: &BTreeSet<TimestampUs>,
    cancellation: &Cancellation,
) -> Result<LoadCount> {
    let mut count = LoadCount::default();
    if view.created_time.is_none() || view.identity == Some(EventIdentity::Row) {
        return Ok(count);
    }
    let min = segments.iter().map(|info| info.event_times.min).min();
    let max = segments.iter().map(|info| info.event_times.max).max();
    let Some((min, max)) = min.zip(max) else { return Ok(count) };
    let event_times = TimeRange { min, max };
    let wanted = WantedRows { event_times, ..WantedRows::EVERYTHING };
    let stored = ViewRows::open(replica, Arc::new(view.clone()), TimestampUs::MAX, wanted, &Arc::default())?;
    if stored.runs().is_empty() {
        return Ok(count);
    }
    let order = if view.identity.is_some() { RowOrder::Events } else { RowOrder::of(view) };
    let clock = replica.commands.clock_corrections();
    let stored_rows = stored.statistics(&[])?.rows;
    let loaded_rows: u64 = segments.iter().map(|info| info.rows).sum();
    let looks_up_keys = stored_rows > STEP_ROWS && loaded_rows < stored_rows / 16;
    let mut comparison = LoadComparison {
        replica,
        segments,
        stored: &stored,
        replaced,
        event_times,
        order,
        clock,
        looks_up_keys,
        read: 0,
    };
    // Rows that were known before all loaded ones cannot win, unless a row without a created time ranks lowest.
    let earliest = segments.iter().filter_map(|info| info.created_times).map(|times| times.min).min();
    let harmless = if order == RowOrder::Events || view.known_after().is_some() {
        stored.runs_known_by(earliest.unwrap_or(TimestampUs::MAX))
    } else {
        HistoryRuns::new()
    };
    let last_load = replica.meta().loads_of(view.history).next_back().map(|(_, load)| load.commit_time);
    let recent = stored.runs_after(last_load.unwrap_or(TimestampUs::MIN));
    let rows = stored_rows + loaded_rows;
    let width = (u64::from(limits::BUCKETS) / rows.div_ceil(STEP_ROWS).max(1)).max(1) as u16;
    let first = segments.iter().map(|info| info.first_bucket.0).min().unwrap_or(0);
    for start in (first..limits::BUCKETS).step_by(width.into()) {
        cancellation.check()?;
        let buckets = start..limits::BUCKETS.min(start + width);
        let mut runs = stored.runs_in(&buckets);
        runs.retain(|run| !harmless.iter().any(|other| Arc::ptr_eq(run, other)));
        if count.rows == 0 && comparison.read > SEARCHED_ROWS + 2 * loaded_rows {
            let all = runs.len();
            runs.retain(|run| recent.iter().any(|other| Arc::ptr_eq(run, other)));
            count.is_partial |= runs.len() < all && !overlapping(segments, &buckets).is_empty();
        }
        count.rows += comparison.count(&runs, &buckets)?;
    }
    Ok(count)
}

impl LoadComparison<'_> {
    fn count(&mut self, stored: &HistoryRuns, buckets: &Range<u16>) -> Result<u64> {
        let segments = overlapping(self.segments, buckets);
        if segments.is_empty() || stored.is_empty() {
            return Ok(0);
        }
        // List the stored rows of the load's period.
        let stored_keys = self.stored_keys(stored, &segments, buckets)?;
        for run in &stored_keys {
            let keys = run.keys().iter().enumerate().filter(|(_, key)| buckets.contains(&key.bucket.0));
            self.read += keys.map(|(position, _)| run.rows_of(position).len() as u64).sum::<u64>();
        }
        let mut rivals = self.ranked_rows(&stored_keys, buckets);
        if rivals.is_empty() {
            return Ok(0);
        }
        rivals.sort();
        let mut keys: Vec<KeyRef<'_>> = rivals.iter().map(|((key, _), _)| *key).collect();
        keys.dedup();

        // Find the keys and event times where one of them was created after a loaded row.
        let loaded = open(self.replica, &segments, PENDING)?;
        let mut loaded_keys = Vec::new();
        for run in &loaded {
            loaded_keys.push(run.keys_for(&keys, WantedTimes::All)?);
        }
        let mut contested = BTreeSet::new();
        for row in self.ranked_rows(&loaded_keys, buckets) {
            let next = rivals.get(rivals.partition_point(|rival| *rival <= row));
            if next.is_some_and(|rival| rival.0 == row.0) {
                contested.insert(row.0);
            }
        }
        if contested.is_empty() {
            return Ok(0);
        }

        // There, compare the last loaded version of each event with its last stored one.
        let schema = schema_of_ids(self.stored.view());
        let mut last_loaded: HashMap<Vec<u8>, TimestampUs> = HashMap::new();
        let mut last_stored: HashMap<Vec<u8>, TimestampUs> = HashMap::new();
        for (runs, last) in [(&loaded, &mut last_loaded), (stored, &mut last_stored)] {
            let keys = ScannedKeys::Buckets(buckets.clone());
            let is_wanted = |key: KeyRef<'_>, rank: &Rank| {
                self.counts(rank) && contested.contains(&(key, rank.event_time))
            };
            for_each_version(self.stored.view(), &schema, runs, keys, is_wanted, |event, rank, _, _| {
                let time = last.entry(event).or_insert(TimestampUs::MIN);
                *time = self.ranks_at(rank).max(*time);
            })?;
        }
        Ok(last_loaded.iter().filter(|(event, time)| last_stored.get(*event) > Some(*time)).count() as u64)
    }

    /// The stored keys and times in some buckets, at least for the keys of the loaded segments.
    fn stored_keys(
        &self,
        stored: &HistoryRuns,
        loaded: &[&SegmentInfo],
        buckets: &Range<u16>,
    ) -> Result<Vec<Arc<RunKeys>>> {
        let all_keys = |runs: &HistoryRuns| -> Result<Vec<Arc<RunKeys>>> {
            runs.iter().map(|run| Ok(run.keys_in(buckets.clone())?)).collect()
        };
        if !self.looks_up_keys {
            return all_keys(stored);
        }
        let loaded = all_keys(&open(self.replica, loaded, PENDING)?)?;
        let mut keys: Vec<KeyRef<'_>> = loaded.iter().flat_map(|run| run.keys().iter()).collect();
        keys.retain(|key| buckets.contains(&key.bucket.0));
        keys.sort();
        keys.dedup();
        stored.iter().map(|run| Ok(run.keys_for(&keys, WantedTimes::All)?)).collect()
    }

    fn ranked_rows<'r>(&self, runs: &'r [Arc<RunKeys>], buckets: &Range<u16>) -> Vec<RankedRow<'r>> {
        let mut rows = Vec::new();
        for run in runs {
            for (position, key) in
                run.keys().iter().enumerate().filter(|(_, key)| buckets.contains(&key.bucket.0))
            {
                let ranks =
                    run.rows_of(position).map(|entry| run.rank(entry)).filter(|rank| self.counts(rank));
                rows.extend(ranks.map(|rank| ((key, rank.event_time), self.ranks_at(rank))));
            }
        }
        rows
    }

    fn counts(&self, rank: &Rank) -> bool {
        let is_gone =
            self.replaced.contains(&rank.commit_time) || self.stored.withdrawals().has(rank.commit_time);
        rank.commit_time == PENDING
            || (!is_gone && (self.event_times.min..=self.event_times.max).contains(&rank.event_time))
    }

    fn ranks_at(&self, rank: Rank) -> TimestampUs {
        if rank.commit_time == PENDING && self.order == RowOrder::Events {
            return rank.created_time.unwrap_or(TimestampUs::MAX);
        }
        self.order.key(rank, &self.clock).created_time.unwrap_or(TimestampUs::MIN)
    }
}
