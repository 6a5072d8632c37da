//! When rows arrived, and how far back in event time they reach. A row changes no label and no refresh from before its event time.

use std::{
    collections::BTreeMap,
    mem,
    ops::{Bound, RangeInclusive},
};

use lineate_segment::segment::TimeRange;
use lineate_state::meta::{DatasetReach, Meta};
use lineate_types::TimestampUs;

/// The most commit times that are kept apart.
const COMMITS: usize = 65_536;

/// For each commit time, the least event time of its rows. If there are too many, rows count as if they had arrived later.
#[derive(Debug, Clone, Default)]
pub(super) struct Arrivals(BTreeMap<TimestampUs, TimestampUs>);

impl Arrivals {
    pub(super) fn add(&mut self, commit_time: TimestampUs, event_time: TimestampUs) {
        let least = self.0.entry(commit_time).or_insert(event_time);
        *least = event_time.min(*least);
        if self.0.len() > COMMITS {
            let mut commits = mem::take(&mut self.0).into_iter();
            while let Some(first) = commits.next() {
                let second = commits.next().unwrap_or(first);
                self.0.insert(second.0, first.1.min(second.1));
            }
        }
    }

    pub(super) fn union<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut all = Self::default();
        for (commit_time, event_time) in parts.into_iter().flat_map(|part| &part.0) {
            all.add(*commit_time, *event_time);
        }
        all
    }

    /// The commits after a time that `other` lacks.
    pub(super) fn missing_in(&self, other: &Self, time: TimestampUs) -> Self {
        Self(self.after(time).filter(|(commit_time, _)| !other.0.contains_key(commit_time)).collect())
    }

    /// The commit times that the rows can have; `None` if there are no rows.
    pub(super) fn commits(&self) -> Option<RangeInclusive<TimestampUs>> {
        let first = if self.0.len() < COMMITS / 2 { *self.0.keys().next()? } else { TimestampUs::MIN };
        Some(first..=self.last()?)
    }

    /// The greatest commit time; `None` if there are no rows.
    pub(super) fn last(&self) -> Option<TimestampUs> {
        self.0.keys().next_back().copied()
    }

    /// The least event time of the rows that arrived after a commit time.
    pub(super) fn earliest_after(&self, time: TimestampUs) -> Option<TimestampUs> {
        self.after(time).map(|(_, event_time)| event_time).min()
    }

    /// For each commit time, the least event time of the rows that arrived then or later.
    pub(super) fn earliest(&self) -> BTreeMap<TimestampUs, TimestampUs> {
        let (mut earliest, mut least) = (self.0.clone(), TimestampUs::MAX);
        for event_time in earliest.values_mut().rev() {
            least = least.min(*event_time);
            *event_time = least;
        }
        earliest
    }

    /// Whether the labels of a training set may see a row that arrived after its snapshot. The rows are in the history of `reach`.
    pub(super) fn are_within(&self, meta: &Meta, reach: &DatasetReach) -> bool {
        let are_apart = self.0.len() < COMMITS / 2;
        self.after(reach.snapshot).any(|(commit_time, min)| {
            // Only a load has a known last event time.
            let load = meta.load_committed_at(reach.history, commit_time).filter(|_| are_apart);
            let max = load
                .map_or(TimestampUs::MAX, |(_, load)| meta.event_times_of(reach.history, &load.record).max);
            reach.overlaps(TimeRange { min, max })
        })
    }

    fn after(&self, time: TimestampUs) -> impl Iterator<Item = (TimestampUs, TimestampUs)> {
        self.0.range((Bound::Excluded(time), Bound::Unbounded)).map(|(commit, event)| (*commit, *event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_commits_hide_no_row() {
        let (mut arrivals, last) = (Arrivals::default(), COMMITS as i64 + 1);
        for time in (0..=last).map(TimestampUs) {
            arrivals.add(time, time);
        }
        assert!(arrivals.0.len() <= COMMITS);
        for time in [0, 1, 2, last - 2, last - 1] {
            let earliest = arrivals.earliest_after(TimestampUs(time)).expect("rows follow");
            assert!((time..=time + 1).contains(&earliest.0), "{time}");
        }
    }
}
