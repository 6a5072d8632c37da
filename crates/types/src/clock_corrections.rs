//! Corrects commit times of a store that was used while its clock was ahead.
//!
//! Commit times strictly increase along the log. So once a command was dated a year ahead, all later ones are too. An
//! operator records the right time once. From then on commit times are corrected wherever they are displayed or
//! compared with real times. In the log, in segments and in the ledger they never change
//! (`docs/design/log-and-time.md#wrong-clocks`).

use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::{DurationUs, TimestampUs};

/// A correction that an operator recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ClockCorrection {
    /// The real time when it was recorded.
    #[n(0)]
    pub time: TimestampUs,
    /// The commit time of the correction, after applying all earlier corrections. It is later than `time`.
    #[n(1)]
    pub committed: TimestampUs,
}

/// Converts commit times to real times. Without corrections they are equal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClockCorrections(Option<Arc<[ClockCorrection]>>);

impl ClockCorrection {
    /// Commands that were dated ahead of the real time, before the correction, count as committed at the correction.
    /// Their real time is unknown, and no row may appear to be older than it is.
    fn time_of(&self, committed: TimestampUs) -> TimestampUs {
        if committed <= self.time {
            return committed;
        }
        let since = committed.0.saturating_sub(self.committed.0).max(0);
        TimestampUs(self.time.0.saturating_add(since))
    }

    /// The latest time that [`Self::time_of`] converts to at most `time`.
    fn last_at(&self, time: TimestampUs) -> TimestampUs {
        if time < self.time {
            return time;
        }
        TimestampUs(self.committed.0.saturating_add(time.0.saturating_sub(self.time.0)))
    }
}

impl ClockCorrections {
    /// These corrections, oldest first.
    pub fn new(corrections: Vec<ClockCorrection>) -> Self {
        Self((!corrections.is_empty()).then(|| corrections.into()))
    }

    /// The correction to record at a commit time if the real time is `time`. `None` if the commit time is not ahead.
    pub fn next(&self, time: TimestampUs, commit_time: TimestampUs) -> Option<ClockCorrection> {
        let committed = self.time_of(commit_time);
        (committed > time).then_some(ClockCorrection { time, committed })
    }

    /// Adds a correction.
    #[must_use]
    pub fn with(&self, correction: ClockCorrection) -> Self {
        Self(Some(self.all().iter().copied().chain([correction]).collect()))
    }

    /// The corrections that had been recorded by a commit time. They convert commit times as the store did then.
    #[must_use]
    pub fn recorded_by(&self, commit_time: TimestampUs) -> Self {
        let mut time = commit_time;
        let recorded = self.all().iter().take_while(|correction| {
            let is_recorded = correction.committed <= time;
            time = correction.time_of(time);
            is_recorded
        });
        Self::new(recorded.copied().collect())
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.all().len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The real time of a commit time. The order of commit times is preserved.
    #[inline]
    pub fn time_of(&self, commit_time: TimestampUs) -> TimestampUs {
        self.all().iter().fold(commit_time, |committed, correction| correction.time_of(committed))
    }

    /// The latest commit time whose real time is at most `time`.
    pub fn commit_time_at(&self, time: TimestampUs) -> TimestampUs {
        self.all().iter().rev().fold(time, |time, correction| correction.last_at(time))
    }

    /// How far commit times have been ahead of the real time since the last correction.
    pub fn ahead(&self) -> DurationUs {
        let ahead = |correction: &ClockCorrection| correction.committed.0.saturating_sub(correction.time.0);
        DurationUs(self.all().iter().map(ahead).fold(0, i64::saturating_add))
    }

    #[inline]
    fn all(&self) -> &[ClockCorrection] {
        self.0.as_deref().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates corrections as they occur: each one is recorded while commit times are ahead.
    fn corrections() -> impl Strategy<Value = ClockCorrections> {
        prop::collection::vec((1..50_i64, 1..50_i64), 0..4).prop_map(|steps| {
            let (mut corrections, mut time, mut commit_time) = (ClockCorrections::default(), 0, 0);
            for (passed, ahead) in steps {
                time += passed;
                commit_time += passed + ahead;
                let next = corrections.next(TimestampUs(time), TimestampUs(commit_time)).expect("is ahead");
                corrections = corrections.with(next);
            }
            corrections
        })
    }

    #[test]
    fn commit_times_of_a_clock_a_year_ahead_are_corrected() {
        let (day, year) = (86_400_000_000, 365 * 86_400_000_000);
        let none = ClockCorrections::default();
        // A command is committed on day 1. From day 2 on, the clock is a year ahead. On day 3 it is corrected.
        let correction = none.next(TimestampUs(3 * day), TimestampUs(2 * day + year + 1)).expect("is ahead");
        let corrections = none.with(correction);
        let time_of = |commit_time| corrections.time_of(TimestampUs(commit_time)).0;
        assert_eq!(time_of(day), day, "committed before");
        assert_eq!(time_of(2 * day + year), 3 * day, "committed ahead: with the correction");
        assert_eq!(time_of(4 * day + year + 1), 5 * day, "committed two days after it");
        assert_eq!(corrections.ahead(), DurationUs(year - day + 1));
        assert_eq!(corrections.next(TimestampUs(5 * day), TimestampUs(4 * day + year + 1)), None);
    }

    #[test]
    fn corrections_are_known_from_their_commit_on() {
        let none = ClockCorrections::default();
        let first = none.with(none.next(TimestampUs(10), TimestampUs(100)).expect("is ahead"));
        // Commit time 200 was read as 110 after the first one.
        let second = first.with(first.next(TimestampUs(20), TimestampUs(200)).expect("is ahead"));
        let known = |commit_time| second.recorded_by(TimestampUs(commit_time)).len();
        assert_eq!([0, 99, 100, 199, 200, 300].map(known), [0, 0, 1, 1, 2, 2]);
        assert_eq!(second.recorded_by(TimestampUs(150)), first);
        assert!(second.recorded_by(TimestampUs(99)).is_empty());
    }

    proptest! {
        #[test]
        fn both_conversions_preserve_the_order(
            corrections in corrections(), commit_time in 0..500_i64, time in 0..500_i64,
        ) {
            let (commit_time, time) = (TimestampUs(commit_time), TimestampUs(time));
            let is_before = corrections.time_of(commit_time) <= time;
            prop_assert_eq!(is_before, commit_time <= corrections.commit_time_at(time));
            let next = TimestampUs(commit_time.0 + 1);
            prop_assert!(corrections.time_of(commit_time) <= corrections.time_of(next));
        }

        #[test]
        fn correction_changes_no_answer_for_an_earlier_time(
            corrections in corrections(), passed in 1..50_i64, commit_time in 0..500_i64, earlier in 1..200_i64,
        ) {
            let last = corrections.all().last().map_or(0, |correction| correction.time.0);
            let (now, ahead) = (TimestampUs(last + passed), corrections.ahead());
            let next = corrections.next(now, TimestampUs(now.0 + ahead.0 + 7)).expect("is ahead");
            let (commit_time, time) = (TimestampUs(commit_time), TimestampUs(now.0 - earlier));
            let before = corrections.time_of(commit_time) <= time;
            prop_assert_eq!(corrections.with(next).time_of(commit_time) <= time, before);
        }

        #[test]
        fn new_commit_times_are_ahead_by_all_corrections(corrections in corrections(), later in 0..99_i64) {
            let last = corrections.all().last().map_or(0, |correction| correction.time.0);
            let time = TimestampUs(last + later);
            let commit_time = time.saturating_add(corrections.ahead());
            prop_assert_eq!(corrections.commit_time_at(time), commit_time);
            prop_assert_eq!(corrections.time_of(commit_time), time);
        }
    }
}
