//! When this node learned how far the log is committed. It tells for how long another node has lacked an entry.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// Remembered times: an hour of constant writing, if one is noted each second.
const REMEMBERED: usize = 3_600;

/// Committed indexes and when they were known, both ascending.
#[derive(Debug, Default)]
pub(crate) struct CommitTimes(Mutex<VecDeque<(u64, Instant)>>);

impl CommitTimes {
    /// Notes that the log is committed up to an index.
    pub(crate) fn note(&self, committed: u64, now: Instant) {
        let mut known = self.lock();
        if known.back().is_some_and(|(last, _)| *last >= committed) {
            return;
        }
        if known.len() == REMEMBERED {
            known.pop_front();
        }
        known.push_back((committed, now));
    }

    /// How long the first entry after `applied` has been committed; zero if there is none. If it is from before the first
    /// remembered time, it has been longer.
    pub(crate) fn since_first_after(&self, applied: u64, now: Instant) -> Duration {
        let known = self.lock();
        let first = known.partition_point(|(committed, _)| *committed <= applied);
        known.get(first).map_or(Duration::ZERO, |(_, at)| now.saturating_duration_since(*at))
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(u64, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_lags_since_the_first_entry_that_it_lacks() {
        let (times, start) = (CommitTimes::default(), Instant::now());
        let second = |number: u64| start + Duration::from_secs(number);
        times.note(10, second(0));
        times.note(10, second(5));
        times.note(20, second(7));
        times.note(30, second(8));
        let lag = |applied| times.since_first_after(applied, second(10)).as_secs();
        assert_eq!([5, 10, 19, 20, 30, 31].map(lag), [10, 3, 3, 2, 0, 0]);
    }

    #[test]
    fn a_long_time_is_bounded() {
        let (times, start) = (CommitTimes::default(), Instant::now());
        for index in 1..=2 * REMEMBERED as u64 {
            times.note(index, start + Duration::from_secs(index));
        }
        assert_eq!(times.lock().len(), REMEMBERED);
        let now = start + Duration::from_secs(2 * REMEMBERED as u64);
        assert_eq!(times.since_first_after(0, now).as_secs(), REMEMBERED as u64 - 1);
    }
}
