//! The hot tables of the other nodes (`docs/design/lookups.md#rows-on-other-nodes`).
//!
//! With more nodes than copies of a file, the tables of a node have the keys of those ranges of buckets whose segments it holds. A lookup
//! [asks](ask) other nodes for the rest, and they [answer](answer).
//!
//! Invariants:
//! - who has which ranges only decides how fast an answer is, because every node can look up every key;
//! - a node answers other nodes from its own rows, and never asks further nodes;
//! - a range counts as one of this node when its rows are in the tables. Until then, others are asked.

mod answer;
mod ask;
mod together;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use lineate_replica::{blobs::Placement, peers::Peers};
use lineate_types::{BucketRange, BucketRanges, PeerId, limits};
use parking_lot::{Mutex, RwLock};
use together::Together;
use tokio::sync::Semaphore;

/// A node that did not answer is not asked again for this long.
const AVOIDED: Duration = Duration::from_secs(10);

/// The nodes, as lookups need them.
pub(super) struct Nodes {
    /// The others; `None` if the store is not a cluster.
    peers: Option<Arc<dyn Peers>>,
    holders: RwLock<Arc<Holders>>,
    /// When nodes failed to answer.
    failed: Mutex<BTreeMap<PeerId, Instant>>,
    /// Counts divided lookups that have ended, so that the nodes with a range are asked in turn. Lookups that begin together choose the same nodes.
    turn: AtomicUsize,
    /// Limits the requests in flight.
    questions: Semaphore,
    together: Together,
}

/// Which nodes have the rows of which ranges in memory.
#[derive(Debug)]
struct Holders {
    here: BucketRanges,
    others: Vec<(PeerId, BucketRanges)>,
}

impl Nodes {
    pub(super) fn new(peers: Option<Arc<dyn Peers>>) -> Self {
        let here = if peers.is_some() { BucketRanges::NONE } else { BucketRanges::ALL };
        Self {
            peers,
            holders: RwLock::new(Arc::new(Holders { here, others: Vec::new() })),
            failed: Mutex::default(),
            turn: AtomicUsize::new(0),
            questions: Semaphore::new(limits::LOOKUP_QUESTIONS),
            together: Together::default(),
        }
    }

    /// Notes where files are placed. Returns the ranges that the tables of this node are to have.
    pub(super) fn follow(&self, placement: &Placement, here: PeerId) -> BucketRanges {
        let ranges = placement.ranges_of(here);
        let others = placement.members().iter().copied().filter(|member| *member != here);
        let others = others.map(|member| (member, placement.ranges_of(member))).collect();
        let mut holders = self.holders.write();
        // If every node has everything, none needs to ask.
        let filled = if ranges == BucketRanges::ALL { ranges } else { holders.here.common(ranges) };
        *holders = Arc::new(Holders { here: filled, others });
        ranges
    }

    /// Notes that the tables of this node have the rows of these ranges.
    pub(super) fn set_filled(&self, ranges: BucketRanges) {
        let mut holders = self.holders.write();
        if holders.here != ranges {
            *holders = Arc::new(Holders { here: ranges, others: holders.others.clone() });
        }
    }

    /// Whether no other node needs to be asked.
    pub(super) fn has_all_ranges(&self) -> bool {
        self.holders.read().here == BucketRanges::ALL
    }

    /// The ranges whose rows the tables of this node have.
    pub(super) fn filled_ranges(&self) -> BucketRanges {
        self.holders.read().here
    }

    fn holders(&self) -> Arc<Holders> {
        self.holders.read().clone()
    }

    /// Divides ranges among other nodes that have them and can be asked.
    fn divide(&self, ranges: BucketRanges) -> Vec<(PeerId, BucketRanges)> {
        let turn = self.turn.load(Ordering::Relaxed);
        let failed = self.failed.lock();
        let can_be_asked = |node: PeerId| failed.get(&node).is_none_or(|failed| failed.elapsed() >= AVOIDED);
        self.holders.read().divide(ranges, turn, can_be_asked)
    }

    fn next_turn(&self) {
        self.turn.fetch_add(1, Ordering::Relaxed);
    }

    /// A node that has the rows of a range in memory, if this one does not.
    pub(super) fn other_holder(&self, range: BucketRange) -> Option<PeerId> {
        let is_here = self.holders().here.contains(range);
        let ranges = if is_here { BucketRanges::NONE } else { [range].into_iter().collect() };
        self.divide(ranges).first().map(|(node, _)| *node)
    }

    fn note_failed(&self, node: PeerId) {
        self.failed.lock().insert(node, Instant::now());
    }
}

impl Holders {
    /// Divides ranges among other nodes: as few as practical, round-robin. Ranges that none of them has are left out.
    fn divide(
        &self,
        ranges: BucketRanges,
        turn: usize,
        can_be_asked: impl Fn(PeerId) -> bool,
    ) -> Vec<(PeerId, BucketRanges)> {
        let has_some =
            |(node, held): &&(PeerId, BucketRanges)| !held.common(ranges).is_empty() && can_be_asked(*node);
        let mut nodes: Vec<(PeerId, BucketRanges)> = self.others.iter().filter(has_some).copied().collect();
        if !nodes.is_empty() {
            let first = turn % nodes.len();
            nodes.rotate_left(first);
        }
        let (mut parts, mut rest) = (Vec::new(), ranges);
        while let Some((node, held)) = nodes.iter().max_by_key(|(_, held)| held.common(rest).len())
            && !held.common(rest).is_empty()
        {
            parts.push((*node, held.common(rest)));
            rest = rest.without(*held);
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn node(number: u16) -> PeerId {
        PeerId::new(number, 7)
    }

    /// The ranges of each node, as node 1 knows them.
    fn holders(nodes: u16) -> (Nodes, BucketRanges) {
        let holders = Nodes::new(None);
        let placement = Placement::new((1..=nodes).map(node).collect(), 3);
        let here = holders.follow(&placement, node(1));
        (holders, here)
    }

    #[test]
    fn nodes_that_have_everything_do_not_ask() {
        for nodes in 1..=3 {
            let (nodes, here) = holders(nodes);
            assert!(here == BucketRanges::ALL && nodes.has_all_ranges());
        }
        let (nodes, here) = holders(4);
        assert!(here != BucketRanges::ALL && !nodes.has_all_ranges());
    }

    #[test]
    fn a_node_asks_for_new_ranges_until_its_tables_have_them() {
        let nodes = Nodes::new(None);
        nodes.set_filled(BucketRanges::NONE);
        let placement = Placement::new((1..=5).map(node).collect(), 3);
        let here = nodes.follow(&placement, node(1));
        assert_eq!(nodes.holders().here, BucketRanges::NONE);
        nodes.set_filled(here);
        assert_eq!(nodes.holders().here, here);
        let fewer = Placement::new((1..=4).map(node).collect(), 3);
        let more = nodes.follow(&fewer, node(1));
        assert!(!more.without(here).is_empty(), "the others have the ranges of node 5");
        assert_eq!(nodes.holders().here, here);
    }

    #[test]
    fn clients_are_told_of_another_node_only_if_this_one_lacks_the_range() {
        let (nodes, here) = holders(5);
        for range in BucketRange::all() {
            let other = nodes.other_holder(range);
            assert_eq!(other.is_none(), here.contains(range), "range {range}");
            assert_ne!(other, Some(node(1)));
        }
    }

    #[test]
    fn all_nodes_with_a_range_are_asked_in_turn_unless_they_fail() {
        let (nodes, here) = holders(5);
        let missing = BucketRange::all().find(|range| !here.contains(*range)).expect("a range of others");
        let wanted: BucketRanges = [missing].into_iter().collect();
        let ask = || {
            nodes.next_turn();
            nodes.divide(wanted).first().map(|(node, _)| *node)
        };
        let asked: BTreeSet<Option<PeerId>> = (0..3).map(|_| ask()).collect();
        assert_eq!(asked.len(), 3, "{asked:?}");
        asked.iter().flatten().for_each(|node| nodes.note_failed(*node));
        assert_eq!(ask(), None);
    }

    proptest! {
        #[test]
        fn every_range_is_asked_for_once(
            count in 4_u16..10, wanted in any::<u16>(), turn in 0_usize..20, dead in 2_u16..10,
        ) {
            let (nodes, here) = holders(count);
            let wanted = BucketRange::all().filter(|range| (wanted >> range.0) & 1 == 1);
            let wanted = wanted.collect::<BucketRanges>().without(here);
            let parts = nodes.holders().divide(wanted, turn, |other| other != node(dead));
            let all = parts.iter().fold(BucketRanges::NONE, |all, (_, ranges)| all.with(*ranges));
            // Two other nodes have each of them.
            prop_assert_eq!(all, wanted);
            prop_assert_eq!(parts.iter().map(|(_, ranges)| ranges.len()).sum::<u32>(), wanted.len());
            let placement = Placement::new((1..=count).map(node).collect(), 3);
            for (other, ranges) in parts {
                prop_assert!(other != node(1) && other != node(dead));
                prop_assert_eq!(ranges.without(placement.ranges_of(other)), BucketRanges::NONE);
            }
        }
    }
}
