//! Finds the events of highest rank, for `last_k`.
//!
//! Events of one time are ordered by id in the tree, not by rank, and there can be many. So the search always opens the subtree whose
//! newest value has the highest rank. It never opens one without values.

use lineate_segment::Rank;

use super::{
    leaf::Leaf,
    node::{Body, Node},
    row::{Layout, Row},
};

/// A search for the `k` rows of highest rank that count at `at`, have a value for `input`, and are not before `start`.
pub(super) struct Latest<'a> {
    layout: &'a Layout,
    input: usize,
    k: usize,
    start: i64,
    at: i64,
    /// The best rows so far, from the highest rank.
    found: Vec<(Rank, Row<'a>)>,
}

impl<'a> Latest<'a> {
    pub(super) fn new(layout: &'a Layout, input: usize, k: usize, start: i64, at: i64) -> Self {
        Self { layout, input, k, start, at, found: Vec::new() }
    }

    pub(super) fn search_leaf(&mut self, leaf: &'a Leaf) {
        for row in leaf.rows(self.layout).rev() {
            if row.time() < self.rank_to_beat().map_or(self.start, |rank| rank.event_time.0) {
                break;
            }
            if row.has(self.input) && row.span().contains(self.at) {
                let rank = row.rank();
                self.found.insert(self.found.partition_point(|(other, _)| *other > rank), (rank, row));
                self.found.truncate(self.k);
            }
        }
    }

    pub(super) fn search_tree(&mut self, root: &'a Node) {
        // Sorted by rank. It holds a few dozen subtrees, or some hundreds if `k` is large and times tie.
        let mut closed: Vec<(Rank, &Node)> = Vec::new();
        let mut node = root;
        loop {
            match &node.body {
                Body::Leaf(leaf) => self.search_leaf(leaf),
                Body::Children(children) => {
                    for child in children {
                        if let Some(rank) = self.bound(child) {
                            closed.insert(closed.partition_point(|(other, _)| *other < rank), (rank, child));
                        }
                    }
                }
            }
            match closed.pop() {
                Some((rank, next)) if Some(rank) > self.rank_to_beat() => node = next,
                _ => return,
            }
        }
    }

    /// The rows, from the highest rank.
    pub(super) fn rows(&self) -> impl ExactSizeIterator<Item = Row<'a>> {
        self.found.iter().map(|(_, row)| *row)
    }

    /// The highest rank that a subtree can contribute.
    fn bound(&self, node: &Node) -> Option<Rank> {
        let summary = node.summary(self.input);
        let is_outside = node.last < self.start || node.first >= self.at;
        let has_nothing = node.settled <= self.at && summary.count() == 0;
        summary.newest().filter(|_| !is_outside && !has_nothing)
    }

    fn rank_to_beat(&self) -> Option<Rank> {
        self.found.last().filter(|_| self.found.len() == self.k).map(|(rank, _)| *rank)
    }
}
