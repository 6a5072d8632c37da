//! Finds the events of highest recency, for `last_k`.
//!
//! Events of one time are ordered by id in the tree, not by recency, and there can be many. So the search always opens the subtree whose
//! newest value has the highest recency. It never opens one without values, or with `unique`, one without a value that it needs.

use std::ops::Range;

use lineate_types::AggregateFunction;

use super::{
    leaf::Leaf,
    node::{Body, Node},
    root::Root,
    row::{Layout, Recency, Row},
    shape::InputShape,
};

/// A search for the `k` rows of highest recency that count at `at`, have a value for `input`, and have one of some event times.
pub(super) struct Latest<'a> {
    layout: &'a Layout,
    input: &'a InputShape,
    k: usize,
    /// Whether only one row of each value is wanted.
    is_unique: bool,
    times: Range<i64>,
    at: i64,
    /// The best rows so far, from the highest recency.
    found: Vec<(Recency<'a>, Row<'a>)>,
}

impl<'a> Latest<'a> {
    pub(super) fn new(
        layout: &'a Layout,
        input: &'a InputShape,
        function: AggregateFunction,
        times: Range<i64>,
        at: i64,
    ) -> Self {
        let (k, is_unique) =
            (function.k().unwrap_or(0) as usize, matches!(function, AggregateFunction::LastUnique { .. }));
        Self { layout, input, k, is_unique, times, at, found: Vec::new() }
    }

    pub(super) fn search(&mut self, root: &'a Root) {
        match root {
            Root::Small(leaf) => self.search_leaf(leaf),
            Root::Large(large) => self.search_tree(&large.node),
        }
    }

    pub(super) fn search_leaf(&mut self, leaf: &'a Leaf) {
        for row in leaf.rows(self.layout).rev() {
            if row.time() < self.recency_to_beat().map_or(self.times.start, |recency| recency.time) {
                break;
            }
            if row.time() < self.times.end && row.has(self.input.position) && row.span().contains(self.at) {
                self.offer(row);
            }
        }
    }

    /// The rows, from the highest recency.
    pub(super) fn rows(&self) -> impl ExactSizeIterator<Item = Row<'a>> {
        self.found.iter().map(|(_, row)| *row)
    }

    fn search_tree(&mut self, root: &'a Node) {
        // Sorted by recency. It holds a few dozen subtrees, or some hundreds if `k` is large and times tie.
        let mut closed: Vec<(Recency<'a>, &Node)> = Vec::new();
        let mut node = Some(root);
        loop {
            match node.map(|node| &node.body) {
                None => {}
                Some(Body::Leaf(leaf)) => self.search_leaf(leaf),
                Some(Body::Children(children)) => {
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
                Some((recency, next)) if Some(recency) > self.recency_to_beat() => {
                    node = (!self.has_all_values_of(next, recency)).then_some(next);
                }
                _ => return,
            }
        }
    }

    fn offer(&mut self, row: Row<'a>) {
        let (input, recency) = (self.input, row.recency(self.layout, row.rank()));
        let position = self.found.partition_point(|(other, _)| *other > recency);
        if self.is_unique {
            let value = input.bytes(row);
            match self.found.iter().position(|(_, other)| input.bytes(*other) == value) {
                Some(same) if same < position => return,
                Some(same) => {
                    self.found.remove(same);
                }
                None => {}
            }
        }
        self.found.insert(position, (recency, row));
        self.found.truncate(self.k);
    }

    /// The highest recency that a subtree can contribute.
    fn bound(&self, node: &'a Node) -> Option<Recency<'a>> {
        let summary = node.summary(self.input.position);
        let is_outside = node.last < self.times.start || node.first >= self.times.end;
        let has_nothing = node.settled <= self.at && summary.count() == 0;
        summary.newest().filter(|_| !is_outside && !has_nothing)
    }

    /// Whether values are unique, and each one in a subtree was found with a higher recency than its bound.
    fn has_all_values_of(&self, node: &Node, bound: Recency<'a>) -> bool {
        let summary = node.summary(self.input.position);
        let Some(values) = summary.values().filter(|_| self.is_unique && node.settled <= self.at) else {
            return false;
        };
        let later = self.found.iter().take_while(|(recency, _)| *recency > bound);
        later.map(|(_, row)| values.count_of(self.input.bytes(*row))).sum::<u64>() == summary.count()
    }

    fn recency_to_beat(&self) -> Option<Recency<'a>> {
        self.found.last().filter(|_| self.found.len() == self.k).map(|(recency, _)| *recency)
    }
}
