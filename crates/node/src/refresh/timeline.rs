//! The refreshes of a derived view in the order in which they count.

use std::collections::{BTreeMap, BTreeSet};

use lineate_replica::{Cancellation, Replica, read::Snapshot};
use lineate_segment::{Rank, run::RowSource, segment::TimeRange};
use lineate_state::{LoadId, command::RefreshChange};
use lineate_types::{BucketRange, ClockCorrections, TimestampUs, ViewDefinition};

use crate::Result;

/// The times of a refresh. Of the refreshes that a label sees, the one with the greatest times counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RefreshTimes {
    /// The event time of its rows.
    pub(super) at: TimestampUs,
    /// From when labels see them in mode `known`.
    pub(super) known: TimestampUs,
}

/// A refresh that is committed and not withdrawn.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoredRefresh {
    pub(super) load: LoadId,
    pub(super) commit_time: TimestampUs,
    pub(super) times: RefreshTimes,
    /// The commit time up to which it read its inputs.
    pub(super) up_to: TimestampUs,
}

/// The refreshes of a history at a snapshot.
#[derive(Default)]
pub(super) struct Timeline {
    /// In the order of their times.
    pub(super) refreshes: Vec<StoredRefresh>,
    /// The times of the tombstones that refreshes from before level 7 have written for other refreshes.
    foreign_tombstones: BTreeMap<LoadId, BTreeSet<RefreshTimes>>,
}

impl RefreshTimes {
    /// The times of the refresh that a row belongs to.
    pub(super) fn of(rank: &Rank, corrections: &ClockCorrections) -> Self {
        let known = rank.created_time.unwrap_or_else(|| corrections.time_of(rank.commit_time));
        Self { at: rank.event_time, known }
    }
}

impl Timeline {
    /// Blocks, because only the rows have the times of refreshes from before level 7.
    ///
    /// # Errors
    /// A segment cannot be read, or the work is cancelled.
    pub(super) fn read(
        replica: &Replica,
        snapshot: &Snapshot,
        view: &ViewDefinition,
        cancellation: &Cancellation,
    ) -> Result<Self> {
        let (corrections, withdrawn) = (replica.commands.clock_corrections(), snapshot.withdrawn(view));
        let (mut timeline, mut undescribed) = (Self::default(), BTreeMap::new());
        // Until when each time has had a refresh.
        let mut refreshed_until = BTreeMap::new();
        let meta = replica.meta();
        for (load, state) in meta.loads_of(view.history) {
            let until = refreshed_until.entry(state.kind().refreshed_for()).or_insert(TimestampUs::MIN);
            let is_repeated = *until > state.commit_time;
            *until = meta.withdrawn_at(state).unwrap_or(TimestampUs::MAX).max(*until);
            if state.commit_time > snapshot.at() || withdrawn.has(state.commit_time) {
                continue;
            }
            let commit_time = state.commit_time;
            let (position, created) = match meta.refresh_change(load) {
                Some((position, RefreshChange::Result { created })) => (position, created),
                Some((position, RefreshChange::Copy { created, .. })) => (position, Some(created)),
                Some(_) => continue,
                None => {
                    undescribed.insert(commit_time, (load, state.kind().refreshed_for(), is_repeated));
                    continue;
                }
            };
            let known = created.unwrap_or_else(|| corrections.time_of(commit_time));
            let times = RefreshTimes { at: position.at, known };
            timeline.refreshes.push(StoredRefresh { load, commit_time, times, up_to: position.up_to });
        }
        drop(meta);
        let mut of_rows: BTreeMap<TimestampUs, BTreeSet<RefreshTimes>> = BTreeMap::new();
        if let Some(last) = undescribed.keys().next_back() {
            let commits = TimeRange { min: TimestampUs::MIN, max: *last };
            visit_ranks(replica, snapshot, view, (commits, TimestampUs::MAX), cancellation, |rank| {
                of_rows.entry(rank.commit_time).or_default().insert(RefreshTimes::of(rank, &corrections));
            })?;
        }
        for (commit_time, (load, at, is_repeated)) in undescribed {
            let mut of_load = of_rows.remove(&commit_time).unwrap_or_default();
            let first = of_load.first().copied();
            let Some(at) = at.or(first.map(|times| times.at)) else { continue };
            let known = if is_repeated { corrections.time_of(commit_time) } else { at };
            let times = first.filter(|times| times.at == at).unwrap_or(RefreshTimes { at, known });
            of_load.remove(&times);
            timeline.foreign_tombstones.insert(load, of_load);
            timeline.refreshes.push(StoredRefresh { load, commit_time, times, up_to: commit_time });
        }
        timeline.refreshes.sort_by_key(|refresh| (refresh.times, refresh.load));
        Ok(timeline)
    }

    /// From when the last refresh for a time is known, if there is one.
    pub(super) fn last_known(&self, at: TimestampUs) -> Option<TimestampUs> {
        self.refreshes.iter().rfind(|refresh| refresh.times.at == at).map(|refresh| refresh.times.known)
    }

    /// The refreshes that directly follow one with these times for some label: it sees both, and none between them.
    pub(super) fn successors(&self, times: RefreshTimes) -> Vec<StoredRefresh> {
        let mut first_known_between = TimestampUs::MAX;
        let later = self.refreshes.iter().filter(|refresh| refresh.times > times);
        let is_next = |refresh: &&StoredRefresh| {
            let is_next = times.known.max(refresh.times.known) < first_known_between;
            first_known_between = first_known_between.min(refresh.times.known);
            is_next
        };
        later.filter(is_next).copied().collect()
    }

    /// The times of the tombstones that a refresh from before level 7 has for other refreshes.
    pub(super) fn foreign_tombstones(&self, load: LoadId) -> impl Iterator<Item = RefreshTimes> {
        self.foreign_tombstones.get(&load).into_iter().flatten().copied()
    }

    /// The refreshes that can lack tombstones once the one with these times is added or withdrawn. Those that a `withdrawn` load has for
    /// others go with it.
    pub(super) fn affected_by(&self, times: RefreshTimes, withdrawn: Option<LoadId>) -> Vec<StoredRefresh> {
        let mut affected = self.successors(times);
        for foreign in withdrawn.into_iter().flat_map(|load| self.foreign_tombstones(load)) {
            affected.extend(self.refreshes.iter().filter(|refresh| refresh.times.at == foreign.at));
            affected.extend(self.successors(foreign));
        }
        affected.sort_by_key(|refresh| (refresh.times, refresh.load));
        affected.dedup_by_key(|refresh| refresh.load);
        affected
    }
}

/// Visits the rows of a view that are not withdrawn, were committed within a range, and have an event time up to `latest`. A row can be
/// visited more than once. Blocks.
///
/// # Errors
/// A segment cannot be read, or the work is cancelled.
pub(super) fn visit_ranks(
    replica: &Replica,
    snapshot: &Snapshot,
    view: &ViewDefinition,
    (commits, latest): (TimeRange, TimestampUs),
    cancellation: &Cancellation,
    mut visit: impl FnMut(&Rank),
) -> Result<()> {
    let withdrawn = snapshot.withdrawn(view);
    let overlaps = |times: TimeRange| commits.min <= times.max && times.min <= commits.max;
    let is_wanted = |rank: &Rank| {
        rank.event_time <= latest
            && (commits.min..=commits.max).contains(&rank.commit_time)
            && !withdrawn.has(rank.commit_time)
    };
    for range in BucketRange::all() {
        let opening = replica.blobs.pin();
        let segments = snapshot.segments(view.history, range, latest)?;
        let wanted = segments.iter().filter(|info| info.commit_times().is_none_or(overlaps));
        let opened = wanted.map(|info| replica.blobs.open_segment(info)).collect::<Result<Vec<_>>>()?;
        drop(opening);
        for segment in opened {
            cancellation.check()?;
            let keys = segment.keys_in(range.buckets())?;
            (0..keys.rows()).map(|entry| keys.rank(entry)).filter(is_wanted).for_each(|rank| visit(&rank));
        }
    }
    Ok(())
}
