//! Finds how far a reader is from samples of the ends of all partitions.
//!
//! The timestamps of messages play no part: producers choose them, and a quiet topic has no new ones.

use std::collections::VecDeque;

use lineate_sources::reader::Progress;
use lineate_types::{DurationUs, TimestampUs};

/// The most samples that are kept. In a long backlog, the older ones get ever further apart.
const MOST_SAMPLES: usize = 256;
/// A partition that has offered nothing for this long, although it is not read to its end, gets a notice.
const HELD_NOTICE_AFTER: DurationUs = DurationUs(5_000_000);

#[derive(Default)]
pub(super) struct Lag {
    /// Times, each with ends that were asked for after it and are not reached yet. Oldest first.
    samples: VecDeque<(TimestampUs, Vec<i64>)>,
    /// A partition that is not read to its end, its next offset, and since when that is so.
    held: Option<(usize, i64, TimestampUs)>,
}

impl Lag {
    /// Adds a sample, and compares all with the committed offsets. A busy reader has a reason of its own to leave a partition behind.
    pub(super) fn progress(
        &mut self,
        time: TimestampUs,
        ends: Vec<i64>,
        next: &[i64],
        is_busy: bool,
    ) -> Progress {
        self.held =
            self.held.filter(|(partition, offset, _)| !is_busy && next.get(*partition) == Some(offset));
        self.held = self.held.or_else(|| {
            let (partition, (next, _)) =
                next.iter().zip(&ends).enumerate().find(|(_, (next, end))| next < end)?;
            Some((partition, *next, time))
        });
        self.add(time, ends);
        self.progress_at(next)
    }

    /// Whether these offsets would complete another time.
    pub(super) fn reaches_sample(&self, next: &[i64]) -> bool {
        self.samples.front().is_some_and(|(_, ends)| reaches(next, ends))
    }

    /// Compares the samples so far with the committed offsets, and drops those that are reached.
    pub(super) fn progress_at(&mut self, next: &[i64]) -> Progress {
        let Some((time, ends)) = self.samples.back() else { return Progress::default() };
        let behind: u64 = next.iter().zip(ends).map(|(next, end)| end.max(next).abs_diff(*next)).sum();
        let held = self.held.filter(|(partition, offset, since)| {
            next.get(*partition) == Some(offset) && since.saturating_add(HELD_NOTICE_AFTER) <= *time
        });
        let notice = held.map(|(partition, offset, _)| {
            format!("partition {partition} waits at offset {offset}, probably for the open transaction of a producer")
        });

        let reached = self.samples.iter().take_while(|(_, ends)| reaches(next, ends)).count();
        let complete_until = self.samples.drain(..reached).next_back().map(|(time, _)| time);
        Progress { behind: Some(behind), complete_until, doubt: None, notices: notice.into_iter().collect() }
    }

    fn add(&mut self, time: TimestampUs, ends: Vec<i64>) {
        if self.samples.back().is_some_and(|(_, last)| *last == ends) {
            self.samples.pop_back();
        }
        if self.samples.len() >= MOST_SAMPLES {
            self.samples = self.samples.drain(..).step_by(2).collect();
        }
        self.samples.push_back((time, ends));
    }
}

fn reaches(next: &[i64], ends: &[i64]) -> bool {
    next.iter().zip(ends).all(|(next, end)| next >= end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(second: i64) -> TimestampUs {
        TimestampUs(second * 1_000_000)
    }

    #[test]
    fn a_time_is_complete_when_the_ends_of_all_partitions_then_are_reached() {
        let mut lag = Lag::default();
        let mut at = |time: i64, ends: [i64; 2], next: [i64; 2]| {
            let progress = lag.progress(second(time), ends.to_vec(), &next, false);
            (progress.behind, progress.complete_until, progress.notices.len())
        };
        assert_eq!(at(1, [10, 5], [0, 0]), (Some(15), None, 0));
        assert_eq!(at(2, [20, 5], [15, 4]), (Some(6), None, 0));
        assert_eq!(at(3, [30, 5], [15, 5]), (Some(15), Some(second(1)), 0));
        // A transaction stays open.
        assert_eq!(at(9, [30, 5], [15, 5]), (Some(15), None, 1));
        assert_eq!(at(10, [31, 5], [30, 5]), (Some(1), Some(second(9)), 0));
        assert_eq!(at(11, [31, 5], [31, 5]), (Some(0), Some(second(11)), 0));
    }

    #[test]
    fn a_commit_completes_a_time_without_another_sample() {
        let mut lag = Lag::default();
        lag.progress(second(1), vec![10, 5], &[0, 0], true);
        lag.progress(second(2), vec![20, 5], &[3, 0], true);
        assert!(!lag.reaches_sample(&[20, 4]) && lag.reaches_sample(&[12, 5]));
        for (next, behind, time) in [([12, 5], 8, 1), ([21, 5], 0, 2)] {
            let progress = lag.progress_at(&next);
            assert_eq!((progress.behind, progress.complete_until), (Some(behind), Some(second(time))));
            assert!(!lag.reaches_sample(&next));
        }
    }

    #[test]
    fn a_long_backlog_keeps_few_samples_and_claims_no_more_than_is_read() {
        let mut lag = Lag::default();
        for time in 1..=10_000 {
            let progress = lag.progress(second(time), vec![time], &[time / 2], true);
            assert!(progress.complete_until <= Some(second(time / 2)) && progress.notices.is_empty());
            assert!(lag.samples.len() <= MOST_SAMPLES);
        }
    }
}
