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
    open, overlapping,
    stored_versions::{for_each_version, schema_of_ids},
};
use crate::{
    Cancellation, Result,
    read::{HistoryRuns, ViewRows, WantedRows},
    replica::Replica,
};

/// Rows whose keys and times are compared at a time, roughly.
const STEP_ROWS: u64 = 256 * 1024;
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
}

/// Counts the events whose last version in some uncommitted segments loses to a stored one, except to those of the `replaced` commits.
/// If there are many rows and a sample of the keys has no such event, only rows since the last load are compared. Blocks. Internal.
///
/// # Errors
/// A segment is missing or damaged, or the caller disconnected.
pub fn outranked_rows(
    replica: &Replica,
    view: &ViewDefinition,
    segments: &[SegmentInfo],
    replaced: &BTreeSet<TimestampUs>,
    cancellation: &Cancellation,
) -> Result<u64> {
    if view.created_time.is_none() || view.identity == Some(EventIdentity::Row) {
        return Ok(0);
    }
    let min = segments.iter().map(|info| info.event_times.min).min();
    let max = segments.iter().map(|info| info.event_times.max).max();
    let Some((min, max)) = min.zip(max) else { return Ok(0) };
    let event_times = TimeRange { min, max };
    let wanted = WantedRows { event_times, ..WantedRows::EVERYTHING };
    let stored = ViewRows::open(replica, Arc::new(view.clone()), TimestampUs::MAX, wanted, &Arc::default())?;
    if stored.runs().is_empty() {
        return Ok(0);
    }
    let order = if view.identity.is_some() { RowOrder::Events } else { RowOrder::of(view) };
    let clock = replica.commands.clock_corrections();
    let comparison =
        LoadComparison { replica, segments, stored: &stored, replaced, event_times, order, clock };
    let last_load = replica.meta().loads_of(view.history).next_back().map(|(_, load)| load.commit_time);
    let recent = stored.runs_after(last_load.unwrap_or(TimestampUs::MIN));
    let rows = stored.statistics(&[])?.rows + segments.iter().map(|info| info.rows).sum::<u64>();
    let width = (u64::from(limits::BUCKETS) / rows.div_ceil(STEP_ROWS).max(1)).max(1) as u16;
    // The first step is the sample.
    let first = segments.iter().map(|info| info.first_bucket.0).min().unwrap_or(0);
    let mut outranked = 0;
    for start in (first..limits::BUCKETS).step_by(width.into()) {
        cancellation.check()?;
        let buckets = start..limits::BUCKETS.min(start + width);
        let mut runs = stored.runs_in(&buckets);
        if start > first && outranked == 0 {
            runs.retain(|run| recent.iter().any(|other| Arc::ptr_eq(run, other)));
        }
        outranked += comparison.count(&runs, &buckets)?;
    }
    Ok(outranked)
}

impl LoadComparison<'_> {
    fn count(&self, stored: &HistoryRuns, buckets: &Range<u16>) -> Result<u64> {
        let segments = overlapping(self.segments, buckets);
        if segments.is_empty() {
            return Ok(0);
        }
        // List the stored rows of the load's period.
        let mut stored_keys = Vec::new();
        for run in stored {
            stored_keys.push(run.keys_in(buckets.clone())?);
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
