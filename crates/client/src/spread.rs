//! Spreads linearizable lookups over the nodes of a cluster (`docs/design/lookups.md#clients-choose-the-node`).
//!
//! A lookup goes to the leader if no other one is in flight. Otherwise it goes to the node with the fewest. The Python package has the
//! same rule, in `_spread.py`.
//!
//! Invariant: no lookup fails because it was spread. Another node gets one short attempt. Whatever goes wrong there, the lookup then takes
//! its usual way, with all its attempts and at least half of its time.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lineate_types::{BucketRange, BucketRanges};

/// How long another node may take, in addition to [`SLOWER`] times what the leader takes.
const PATIENCE: Duration = Duration::from_millis(50);
const SLOWER: u32 = 4;
/// How long the slowest answer of the leader counts.
const SLOWEST_COUNTS: Duration = Duration::from_secs(1);
/// How long a node is believed to lack a range. Its ranges change with the members.
const LACK_COUNTS: Duration = Duration::from_secs(10);

/// The lookups of a client that are in flight. Nodes are identified by the positions of their addresses.
#[derive(Debug)]
pub(crate) struct Spread(Mutex<State>);

#[derive(Debug)]
struct State {
    nodes: Vec<Node>,
    /// The node that wins the next tie.
    turn: usize,
    /// The longest time that the leader took lately, and when.
    slowest: Option<(Duration, Instant)>,
    /// When the ranges that nodes lack were last forgotten.
    forgotten: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Node {
    in_flight: usize,
    /// The ranges for which it had to ask other nodes.
    lacks: BucketRanges,
}

/// A lookup in flight; counted until it is dropped.
pub(crate) struct InFlight<'a> {
    spread: &'a Spread,
    began: Instant,
    /// Its node.
    pub(crate) position: usize,
    /// How long that node may take, unless it is the leader.
    pub(crate) patience: Option<Duration>,
    /// Whether it was the only one when it began.
    pub(crate) is_alone: bool,
}

impl Spread {
    pub(crate) fn new(addresses: usize) -> Self {
        let nodes = vec![Node { in_flight: 0, lacks: BucketRanges::NONE }; addresses];
        Self(Mutex::new(State { nodes, turn: 0, slowest: None, forgotten: Instant::now() }))
    }

    /// Chooses the node for a lookup that may take `timeout`: `leader`, or another one that `answers`. `range` is that of its only entity.
    pub(crate) fn begin(
        &self,
        leader: usize,
        timeout: Duration,
        answers: impl Fn(usize) -> bool,
        range: impl FnOnce() -> Option<BucketRange>,
    ) -> InFlight<'_> {
        let (began, mut state) = (Instant::now(), self.lock());
        let is_alone = state.nodes.iter().all(|node| node.in_flight == 0);
        let patience = state.patience(timeout).filter(|_| !is_alone);
        let position = patience
            .and_then(|_| state.least_busy(began, |position| position == leader || answers(position), range))
            .unwrap_or(leader);
        if let Some(node) = state.nodes.get_mut(position) {
            node.in_flight += 1;
        }
        InFlight {
            spread: self,
            began,
            position,
            patience: patience.filter(|_| position != leader),
            is_alone,
        }
    }

    /// Counts a lookup that must go to the leader.
    pub(crate) fn begin_at(&self, leader: usize) -> InFlight<'_> {
        self.begin(leader, Duration::ZERO, |_| false, || None)
    }

    /// Notes that a node does not have a range in memory.
    pub(crate) fn note_lack(&self, position: usize, range: BucketRange) {
        if let Some(node) = self.lock().nodes.get_mut(position) {
            node.lacks = node.lacks.with([range].into_iter().collect());
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// How long another node may take. `None` if a lookup may not have the time for a second attempt.
    fn patience(&self, timeout: Duration) -> Option<Duration> {
        let (slowest, _) = self.slowest?;
        (slowest * SLOWER < timeout).then(|| (PATIENCE + slowest * SLOWER).min(timeout / 2))
    }

    fn least_busy(
        &mut self,
        now: Instant,
        can_be_asked: impl Fn(usize) -> bool,
        range: impl FnOnce() -> Option<BucketRange>,
    ) -> Option<usize> {
        if now.saturating_duration_since(self.forgotten) >= LACK_COUNTS {
            self.forgotten = now;
            self.nodes.iter_mut().for_each(|node| node.lacks = BucketRanges::NONE);
        }
        let range = self.nodes.iter().any(|node| !node.lacks.is_empty()).then(range).flatten();
        let in_turn = self.nodes.iter().enumerate().cycle().skip(self.turn).take(self.nodes.len());
        let (position, _) =
            in_turn.filter(|(position, _)| can_be_asked(*position)).min_by_key(|(_, node)| {
                (range.is_some_and(|range| node.lacks.contains(range)), node.in_flight)
            })?;
        self.turn = position + 1;
        Some(position)
    }

    fn note_time(&mut self, took: Duration, now: Instant) {
        let is_replaced = |(slowest, at): (Duration, Instant)| {
            took >= slowest || now.saturating_duration_since(at) >= SLOWEST_COUNTS
        };
        if self.slowest.is_none_or(is_replaced) {
            self.slowest = Some((took, now));
        }
    }
}

impl InFlight<'_> {
    /// Notes that the lookup was answered on its usual way.
    pub(crate) fn answered(self) {
        let now = Instant::now();
        self.spread.lock().note_time(now - self.began, now);
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(node) = self.spread.lock().nodes.get_mut(self.position) {
            node.in_flight -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: usize = 1;
    const TIMEOUT: Duration = Duration::from_secs(30);
    const TOOK: Duration = Duration::from_millis(10);

    fn three() -> Spread {
        let spread = Spread::new(3);
        spread.lock().note_time(TOOK, Instant::now());
        spread
    }

    fn begin(spread: &Spread) -> InFlight<'_> {
        spread.begin(LEADER, TIMEOUT, |_| true, || Some(BucketRange(7)))
    }

    fn positions(lookups: &[InFlight<'_>]) -> Vec<usize> {
        lookups.iter().map(|lookup| lookup.position).collect()
    }

    #[test]
    fn a_lone_lookup_goes_to_the_leader_and_further_ones_to_the_node_with_the_fewest() {
        let spread = three();
        assert_eq!([(); 3].map(|()| begin(&spread).position), [LEADER; 3]);
        let mut lookups: Vec<_> = (0..6).map(|_| begin(&spread)).collect();
        assert_eq!(positions(&lookups), [1, 0, 2, 0, 1, 2]);
        assert!(lookups.iter().all(|lookup| lookup.patience.is_none() == (lookup.position == LEADER)));
        // Node 0 is slow.
        lookups.retain(|lookup| lookup.position == 0);
        assert_eq!([(); 4].map(|()| begin(&spread).position), [1, 2, 1, 2]);
    }

    #[test]
    fn a_node_is_left_out_if_it_failed_or_lacks_the_entity() {
        let spread = three();
        let lookups = [(); 4].map(|()| spread.begin(LEADER, TIMEOUT, |position| position == 2, || None));
        assert_eq!(positions(&lookups), [1, 2, 1, 2]);
        spread.note_lack(0, BucketRange(6));
        assert_eq!(begin(&spread).position, 0);
        spread.note_lack(0, BucketRange(7));
        assert_ne!(begin(&spread).position, 0);
        let later = Instant::now() + LACK_COUNTS;
        assert_eq!(spread.lock().least_busy(later, |_| true, || Some(BucketRange(7))), Some(0));
    }

    #[test]
    fn another_node_leaves_the_leader_enough_time() {
        let (spread, now) = (three(), Instant::now());
        let mut state = spread.lock();
        assert_eq!(state.patience(TIMEOUT), Some(PATIENCE + 4 * TOOK));
        assert_eq!(state.patience(6 * TOOK), Some(3 * TOOK));
        assert_eq!(state.patience(3 * TOOK), None);
        state.note_time(2 * TOOK, now);
        state.note_time(TOOK, now);
        assert_eq!(state.patience(6 * TOOK), None);
        state.note_time(TOOK, now + SLOWEST_COUNTS);
        assert_eq!(state.patience(6 * TOOK), Some(3 * TOOK));
    }
}
