//! The periods in which erasures have taken rows from other keys than the erased ones (`docs/design/explanations.md`).
//!
//! Invariant: each such row is in the period of an entry whose commit time is not before its erasure.

use lineate_types::TimestampUs;
use minicbor::{Decode, Encode};

use super::History;
use crate::command::RowsOfOtherKeys;

/// The entries that a history keeps. Beyond them, the oldest two become one.
const MOST_ENTRIES: usize = 256;
const DAY_US: i64 = 86_400_000_000;

/// What an erasure has taken from the other keys of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ErasedPeriod {
    /// The erasure. `None` if the entry stands for several.
    #[n(0)]
    pub erasure: Option<u64>,
    /// The commit time by which the rows were gone.
    #[n(1)]
    pub at: TimestampUs,
    /// The rows.
    #[n(2)]
    pub rows: RowsOfOtherKeys,
}

/// The stored form of [`ErasedRows`](super::ErasedRows), with the periods of its history.
#[derive(Encode, Decode)]
pub(super) struct StoredErasedRows {
    #[n(0)]
    pub(super) at: TimestampUs,
    #[n(1)]
    pub(super) next_sealed: u64,
    #[n(2)]
    pub(super) periods: Option<Vec<ErasedPeriod>>,
}

impl RowsOfOtherKeys {
    /// Rows of any time may be gone.
    pub const UNKNOWN: Self = Self { period: Some((TimestampUs::MIN, TimestampUs::MAX)) };

    /// The days from the first to the last of some event times.
    pub fn at_times(times: impl Iterator<Item = TimestampUs>) -> Self {
        let whole_day = |time: TimestampUs| {
            let since_midnight = time.0.rem_euclid(DAY_US);
            let first = TimestampUs(time.0.saturating_sub(since_midnight));
            let last = TimestampUs(time.0.saturating_add(DAY_US - 1 - since_midnight));
            Self { period: Some((first, last)) }
        };
        times.map(whole_day).fold(Self { period: None }, Self::with)
    }

    /// Whether one of them can have an event time within these inclusive bounds.
    pub fn may_be_between(self, oldest: TimestampUs, newest: TimestampUs) -> bool {
        self.period.is_some_and(|(first, last)| first <= newest && oldest <= last)
    }

    fn with(self, other: Self) -> Self {
        let periods = self.period.into_iter().chain(other.period);
        Self { period: periods.reduce(|one, next| (one.0.min(next.0), one.1.max(next.1))) }
    }
}

impl History {
    /// What its erasures have taken from other keys, oldest first.
    pub fn erased_periods(&self) -> Vec<ErasedPeriod> {
        match (&self.erased_periods, self.erased) {
            (Some(periods), _) => periods.clone(),
            // Erasures below level 16 did not say.
            (None, Some(last)) => {
                vec![ErasedPeriod { erasure: None, at: last.at, rows: RowsOfOtherKeys::UNKNOWN }]
            }
            (None, None) => Vec::new(),
        }
    }

    /// Its periods after a further erasure.
    pub(super) fn erased_periods_with(&self, next: ErasedPeriod) -> Vec<ErasedPeriod> {
        let mut periods = self.erased_periods();
        periods.push(next);
        if periods.len() > MOST_ENTRIES {
            let oldest = periods.remove(0);
            if let Some(second) = periods.first_mut() {
                second.erasure = None;
                second.rows = second.rows.with(oldest.rows);
            }
        }
        periods
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{codec, rows::ErasedRows};

    #[test]
    fn periods_are_bounded_and_cover_every_erased_row() {
        let mut history = History::default();
        let event_time = |number: i64| TimestampUs((number * 37 % 101 - 50) * DAY_US + number);
        for number in 0..600 {
            let rows = RowsOfOtherKeys::at_times([event_time(number)].into_iter());
            let next = ErasedPeriod { erasure: Some(1), at: TimestampUs(number), rows };
            history.erased_periods = Some(history.erased_periods_with(next));
        }
        let periods = history.erased_periods();
        assert_eq!(periods.len(), MOST_ENTRIES);
        let covers = |since: i64, time: TimestampUs| {
            periods.iter().any(|one| one.at.0 >= since && one.rows.may_be_between(time, time))
        };
        assert!((0..600).all(|number| covers(number, event_time(number))));
        assert!(!covers(599, event_time(598)));
    }

    #[test]
    fn an_erasure_of_an_earlier_level_keeps_its_bytes_and_may_have_taken_any_row() {
        let last = ErasedRows { at: TimestampUs(5), next_sealed: 2 };
        let stored = StoredErasedRows { at: last.at, next_sealed: 2, periods: None };
        assert_eq!(codec::encode(&stored), codec::encode(&last));
        let history = History { erased: Some(last), ..History::default() };
        let unknown = ErasedPeriod { erasure: None, at: last.at, rows: RowsOfOtherKeys::UNKNOWN };
        assert_eq!(history.erased_periods(), [unknown]);
    }
}
