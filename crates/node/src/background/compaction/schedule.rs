//! The compaction task: decides which segments to merge next, and when to retry after a failure.
//!
//! Invariants:
//! - a node runs one compaction at a time, and visits its partitions in turn;
//! - no writer waits for compaction. Another task seals runs, and a compaction is committed only if its inputs are still
//!   in the manifest;
//! - a failed compaction is retried when its inputs change, or after a pause that grows with each failure. It is never
//!   retried sooner than after one [`PAUSE`].

use std::{collections::BTreeMap, time::Duration};

use lineate_types::limits;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{Attempt, CompactionBounds, Compactor, Partition, pause::Pause};
use crate::{Error, background::PAUSE};

/// The longest pause after repeated failures.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

impl Compactor {
    /// Compacts until the node stops. `changed` must be notified when a manifest changes.
    pub(in crate::background) async fn run(self, changed: &Notify, stop: CancellationToken) {
        let mut schedule = Schedule::default();
        loop {
            let again = schedule.again();
            tokio::select! {
                () = stop.cancelled() => return,
                () = changed.notified() => {}
                () = tokio::time::sleep_until(again.unwrap_or_else(Instant::now)), if again.is_some() => {}
            }
            while !stop.is_cancelled() && self.compact_next(&mut schedule, &stop).await {}
        }
    }

    /// Runs the next compaction that is due. Returns false if there is none.
    async fn compact_next(&self, schedule: &mut Schedule, stop: &CancellationToken) -> bool {
        if !self.replica.leads() {
            return false;
        }
        for (partition, segments) in schedule.order(self.partitions()) {
            if schedule.is_compacted(partition, segments) {
                continue;
            }
            let guard = self.lock().await;
            let Some(inputs) = self.choose_inputs(partition, &CompactionBounds::default()) else {
                schedule.nothing_to_merge(partition, segments);
                continue;
            };
            let numbers = inputs.numbers().to_vec();
            if !schedule.may_try(partition, &numbers, Instant::now()) {
                continue;
            }
            let reads = &self.replica.long_reads;
            if !std::mem::replace(&mut schedule.has_waited, true) && reads.are_any() {
                // Others may change the inputs meanwhile.
                drop((inputs, guard));
                Pause::before(reads, stop).await;
                return true;
            }
            schedule.has_waited = false;
            let pause = Pause::new(reads.clone(), stop.clone());
            let attempt = self.compact_inputs(inputs, pause).await;
            drop(guard);
            match attempt {
                Ok(Attempt::Done | Attempt::InputsChanged) => {
                    schedule.succeeded(partition);
                    return true;
                }
                // Chooses again, without the lost ones.
                Ok(Attempt::InputsLost) => return true,
                Ok(Attempt::NoRoom) => schedule.postpone(partition, numbers, Instant::now()),
                Err(Error::Cancelled) if stop.is_cancelled() => return false,
                Err(error) => {
                    let pause = schedule.failed(partition, numbers, Instant::now());
                    tracing::warn!(
                        history = %partition.history, %error, again_s = pause.as_secs(),
                        "compaction failed and will be retried"
                    );
                }
            }
        }
        false
    }

    /// The partitions that may have enough segments for a compaction, with the number of their last segment. Every
    /// change of a partition uses a new, higher number.
    fn partitions(&self) -> Vec<(Partition, u64)> {
        let mut partitions: BTreeMap<Partition, (usize, u64)> = BTreeMap::new();
        let rows = self.replica.rows();
        for (number, sealed) in rows.histories().flat_map(|(_, history)| &history.sealed) {
            let (segments, last) = partitions.entry(Partition::of(&sealed.segment)).or_default();
            (*segments, *last) = (*segments + 1, *number);
        }
        let many =
            partitions.into_iter().filter(|(_, (count, _))| *count > limits::SEGMENTS_BEFORE_COMPACTION);
        many.map(|(partition, (_, last))| (partition, last)).collect()
    }
}

/// The order of compactions, and the pauses after failures.
#[derive(Debug, Default)]
struct Schedule {
    last: Option<Partition>,
    /// Partitions without anything to merge, with the number of their last segment at that time.
    compacted: BTreeMap<Partition, u64>,
    waiting: BTreeMap<Partition, Waiting>,
    /// Whether the next compaction has already waited for long reads.
    has_waited: bool,
}

/// A partition whose compaction failed or was postponed.
#[derive(Debug)]
struct Waiting {
    inputs: Vec<u64>,
    tried: Instant,
    /// The pause before the same inputs are retried.
    pause: Duration,
}

impl Waiting {
    fn again(&self) -> Instant {
        self.tried + self.pause
    }
}

impl Schedule {
    /// Sorts partitions so that the one after the last compaction comes first. Forgets failures in all others.
    fn order(&mut self, mut partitions: Vec<(Partition, u64)>) -> Vec<(Partition, u64)> {
        partitions.sort_unstable();
        self.waiting.retain(|waiting, _| {
            partitions.binary_search_by_key(waiting, |(partition, _)| *partition).is_ok()
        });
        let next = partitions.partition_point(|(partition, _)| Some(*partition) <= self.last);
        partitions.rotate_left(next);
        partitions
    }

    fn is_compacted(&self, partition: Partition, last: u64) -> bool {
        self.compacted.get(&partition).is_some_and(|compacted| *compacted == last)
    }

    /// Records that a partition has nothing to merge.
    fn nothing_to_merge(&mut self, partition: Partition, last: u64) {
        self.waiting.remove(&partition);
        self.compacted.insert(partition, last);
    }

    /// Whether a compaction is due. The same inputs wait for their pause; changed inputs only wait for a short one.
    fn may_try(&mut self, partition: Partition, inputs: &[u64], now: Instant) -> bool {
        let Some(waiting) = self.waiting.get_mut(&partition) else { return true };
        if waiting.inputs != inputs {
            waiting.inputs = inputs.to_vec();
            waiting.pause = PAUSE;
        }
        waiting.again() <= now
    }

    /// Records that a compaction succeeded, or that its inputs were gone.
    fn succeeded(&mut self, partition: Partition) {
        self.last = Some(partition);
        self.waiting.remove(&partition);
    }

    /// Records that the disk has no room. The check is cheap, so it is repeated soon.
    fn postpone(&mut self, partition: Partition, inputs: Vec<u64>, now: Instant) {
        self.last = Some(partition);
        self.waiting.insert(partition, Waiting { inputs, tried: now, pause: PAUSE });
    }

    /// Records a failed compaction. Returns the pause before its inputs are retried.
    fn failed(&mut self, partition: Partition, inputs: Vec<u64>, now: Instant) -> Duration {
        self.last = Some(partition);
        let before = self.waiting.get(&partition).map(|waiting| waiting.pause);
        let pause = before.map_or(PAUSE, |pause| (pause * 2).min(LONGEST_PAUSE));
        self.waiting.insert(partition, Waiting { inputs, tried: now, pause });
        pause
    }

    /// The time of the next retry if nothing changes.
    fn again(&self) -> Option<Instant> {
        self.waiting.values().map(Waiting::again).min()
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::HistoryId;

    use super::*;

    fn partition(history: u32) -> Partition {
        Partition { history: HistoryId(history), range: None }
    }

    #[test]
    fn failed_compactions_back_off_until_their_inputs_change() {
        let (mut schedule, mut now) = (Schedule::default(), Instant::now());
        let inputs = [1, 2, 3];
        let mut pauses = Vec::new();
        for _ in 0..15 {
            assert!(schedule.may_try(partition(0), &inputs, now));
            let pause = schedule.failed(partition(0), inputs.to_vec(), now);
            assert_eq!(schedule.again(), Some(now + pause));
            assert!(!schedule.may_try(partition(0), &inputs, now + pause - Duration::from_millis(1)));
            assert!(schedule.may_try(partition(1), &inputs, now), "another partition");
            now += pause;
            pauses.push(pause);
        }
        assert!(pauses.is_sorted());
        assert_eq!((pauses.first(), pauses.last()), (Some(&PAUSE), Some(&LONGEST_PAUSE)));
        assert!(!schedule.may_try(partition(0), &[1, 2, 4], now - LONGEST_PAUSE), "not at once");
        assert!(
            schedule.may_try(partition(0), &[1, 2, 4], now - LONGEST_PAUSE + PAUSE),
            "the manifest changed"
        );
        schedule.succeeded(partition(0));
        assert_eq!(schedule.failed(partition(0), inputs.to_vec(), now), PAUSE, "it went well in between");
        schedule.order(vec![(partition(1), 0)]);
        assert_eq!(schedule.again(), None, "nothing is left to merge");
    }

    #[test]
    fn histories_are_compacted_in_turn() {
        let mut schedule = Schedule::default();
        let mut seen = Vec::new();
        for _ in 0..6 {
            let partitions = [2, 0, 1].map(|history| (partition(history), 0));
            let (first, _) = schedule.order(partitions.to_vec()).first().copied().expect("three");
            schedule.succeeded(first);
            seen.push(first.history.0);
        }
        assert_eq!(seen, [0, 1, 2, 0, 1, 2]);
    }
}
