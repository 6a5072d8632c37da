//! A window as a pair of bounds, which move with the time of a label or lookup.

use std::ops::Range;

use lineate_types::{Aggregate, DurationUs, TimestampUs, WindowBounds};

/// Windows with the same end are ordered by their lengths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Window {
    pub(crate) bounds: WindowBounds,
    /// Whether it has no start.
    pub(crate) is_lifetime: bool,
    /// Meaningless if it has no start.
    pub(crate) length: DurationUs,
}

impl Window {
    pub(crate) fn of(aggregate: &Aggregate) -> Self {
        Self { bounds: aggregate.bounds(), is_lifetime: aggregate.is_lifetime(), length: aggregate.window }
    }

    /// Whether both end at the same time for every label.
    #[inline]
    pub(crate) fn has_end_of(self, other: Self) -> bool {
        self.bounds == other.bounds
    }

    /// A sliding window that just covers both.
    pub(crate) fn with(self, other: Self) -> Self {
        let offset = self.bounds.least_lag().min(other.bounds.least_lag());
        let length = DurationUs(self.reach().max(other.reach()).0 - offset.0);
        let bounds = WindowBounds { offset, ..WindowBounds::SLIDING };
        Self { bounds, is_lifetime: self.is_lifetime || other.is_lifetime, length }
    }

    /// How long before the time of a label it can start. Without a start, this is the greatest duration.
    pub(crate) fn reach(self) -> DurationUs {
        let to_end = self.bounds.greatest_lag().0;
        DurationUs(if self.is_lifetime { i64::MAX } else { to_end.saturating_add(self.length.0) })
    }

    /// Its first time.
    #[inline]
    pub(crate) fn start(self, label: i64) -> i64 {
        if self.is_lifetime { i64::MIN } else { self.bounds.start(TimestampUs(label), self.length).0 }
    }

    /// The first time after it.
    #[inline]
    pub(crate) fn end(self, label: i64) -> i64 {
        self.bounds.end(TimestampUs(label)).0
    }

    /// Its start and its end for a lookup, which sees no event of its own time.
    #[inline]
    pub(crate) fn both_bounds(self, at: i64) -> [i64; 2] {
        [self.start(at), self.end(at).min(at)]
    }

    /// The times in it for some ascending labels, and between them.
    pub(crate) fn times(self, labels: &[i64]) -> Range<i64> {
        labels.first().zip(labels.last()).map_or(0..0, |(first, last)| self.start(*first)..self.end(*last))
    }
}
