//! A window as a pair of bounds, which move with the time of a label or lookup.

use std::ops::Range;

use lineate_types::{Aggregate, DurationUs, TimestampUs};

/// Windows with the same end are ordered by their lengths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Window {
    /// How long before the time of a label it ends.
    pub(crate) offset: DurationUs,
    /// What its end is rounded down to a multiple of. `None` if it slides.
    pub(crate) step: Option<DurationUs>,
    /// Whether it has no start.
    pub(crate) is_lifetime: bool,
    /// Meaningless if it has no start.
    pub(crate) length: DurationUs,
}

impl Window {
    pub(crate) fn of(aggregate: &Aggregate) -> Self {
        let offset = aggregate.offset.unwrap_or(DurationUs(0));
        Self { offset, step: aggregate.step, is_lifetime: aggregate.is_lifetime(), length: aggregate.window }
    }

    /// Whether both end at the same time for every label.
    #[inline]
    pub(crate) fn has_end_of(self, other: Self) -> bool {
        self.offset == other.offset && self.step == other.step
    }

    /// A sliding window that just covers both.
    pub(crate) fn with(self, other: Self) -> Self {
        let offset = self.offset.min(other.offset);
        let length = DurationUs(self.reach().max(other.reach()).0 - offset.0);
        Self { offset, step: None, is_lifetime: self.is_lifetime || other.is_lifetime, length }
    }

    /// How long before the time of a label it can start. Without a start, this is the greatest duration.
    pub(crate) fn reach(self) -> DurationUs {
        let to_end = self.offset.0.saturating_add(self.step.map_or(0, |step| step.0));
        DurationUs(if self.is_lifetime { i64::MAX } else { to_end.saturating_add(self.length.0) })
    }

    /// Its first time.
    #[inline]
    pub(crate) fn start(self, label: i64) -> i64 {
        if self.is_lifetime { i64::MIN } else { self.end(label).saturating_sub(self.length.0) }
    }

    /// The first time after it.
    #[inline]
    pub(crate) fn end(self, label: i64) -> i64 {
        Aggregate::window_end(TimestampUs(label), self.offset, self.step).0
    }

    /// The times in it for some ascending labels, and between them.
    pub(crate) fn times(self, labels: &[i64]) -> Range<i64> {
        labels.first().zip(labels.last()).map_or(0..0, |(first, last)| self.start(*first)..self.end(*last))
    }
}
