//! Finds the events of highest recency, for `last_k`.
//!
//! Events of one time are ordered by id in the tree, not by recency, and there can be many. So the search always opens the subtree whose
//! newest value has the highest recency. It never opens one without values.

use super::{
    leaf::Leaf,
    node::{Body, Node},
    row::{Layout, Recency, Row},
};

/// A search for the `k` rows of highest recency that count at `at`, have a value for `input`, and are not before `start`.
pub(super) struct Latest<'a> {
    layout: &'a Layout,
    input: usize,
    k: usize,
    start: i64,
    at: i64,
    /// The best rows so far, from the highest recency.
    found: Vec<(Recency<'a>, Row<'a>)>,
}

impl<'a> Latest<'a> {
    pub(super) fn new(layout: &'a Layout, input: usize, k: usize, start: i64, at: i64) -> Self {
        Self { layout, input, k, start, at, found: Vec::new() }
    }

    pub(super) fn search_leaf(&mut self, leaf: &'a Leaf) {
        for row in leaf.rows(self.layout).rev() {
            if row.time() < self.recency_to_beat().map_or(self.start, |recency| recency.time) {
                break;
            }
            if row.has(self.input) && row.span().contains(self.at) {
                let recency = row.recency(self.layout, row.rank());
                self.found.insert(self.found.partition_point(|(other, _)| *other > recency), (recency, row));
                self.found.truncate(self.k);
            }
        }
    }

    pub(super) fn search_tree(&mut self, root: &'a Node) {
        // Sorted by recency. It holds a few dozen subtrees, or some hundreds if `k` is large and times tie.
        let mut closed: Vec<(Recency<'a>, &Node)> = Vec::new();
        let mut node = root;
        loop {
            match &node.body {
                Body::Leaf(leaf) => self.search_leaf(leaf),
                Body::Children(children) => {
                    for child in children {
                        if let Some(recency) = self.bound(child) {
                            closed.insert(
                                closed.partition_point(|(other, _)| *other < recency),
                                (recency, child),
                            );
                        }
                    }
                }
            }
            match closed.pop() {
                Some((recency, next)) if Some(recency) > self.recency_to_beat() => node = next,
                _ => return,
            }
        }
    }

    /// The rows, from the highest recency.
    pub(super) fn rows(&self) -> impl ExactSizeIterator<Item = Row<'a>> {
        self.found.iter().map(|(_, row)| *row)
    }

    /// The highest recency that a subtree can contribute.
    fn bound(&self, node: &'a Node) -> Option<Recency<'a>> {
        let summary = node.summary(self.input);
        let is_outside = node.last < self.start || node.first >= self.at;
        let has_nothing = node.settled <= self.at && summary.count() == 0;
        summary.newest().filter(|_| !is_outside && !has_nothing)
    }

    fn recency_to_beat(&self) -> Option<Recency<'a>> {
        self.found.last().filter(|_| self.found.len() == self.k).map(|(recency, _)| *recency)
    }
}
