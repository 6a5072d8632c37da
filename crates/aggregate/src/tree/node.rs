//! The B-tree of a key whose rows do not fit into one leaf. Rows are addressed by their index in its order.
//!
//! No node is empty, except for a moment before its parent removes it. Nodes are not merged: they lose most rows by expiry, all at once.

use super::{
    leaf::{LEAF_ROWS, Leaf, Version},
    memory::{block_bytes, make_room, trim, vector_bytes},
    row::{Layout, Row, Span},
    shape::Shape,
    summary::Summary,
};

/// The maximum number of children of a node.
const CHILDREN: usize = 16;

/// A subtree.
#[derive(Debug)]
pub(super) struct Node {
    /// The least event time.
    pub(super) first: i64,
    /// The greatest event time.
    pub(super) last: i64,
    /// From this time on, exactly the final versions count, so that lookups can use the summaries.
    pub(super) settled: i64,
    /// The number of rows.
    pub(super) len: usize,
    /// The sum of [`Self::bytes`] of the children.
    bytes_below: usize,
    /// One for each input.
    summaries: Box<[Summary]>,
    pub(super) body: Body,
}

#[derive(Debug)]
pub(super) enum Body {
    Leaf(Leaf),
    Children(Vec<Node>),
}

impl Node {
    pub(super) fn of(shape: &Shape, body: Body) -> Self {
        let summaries = Box::default();
        let mut node = Self { first: 0, last: 0, settled: 0, len: 0, bytes_below: 0, summaries, body };
        node.summarize(shape);
        node
    }

    /// The tree of some leaves in their order, with full nodes. There must be at least one.
    pub(super) fn of_leaves(shape: &Shape, leaves: impl Iterator<Item = Leaf>) -> Self {
        let mut nodes: Vec<Self> = leaves.map(|leaf| Self::of(shape, Body::Leaf(leaf))).collect();
        while nodes.len() > CHILDREN {
            let mut rest = nodes.into_iter();
            let parents = rest.len().div_ceil(CHILDREN);
            nodes = (0..parents)
                .map(|_| Self::of(shape, Body::Children(rest.by_ref().take(CHILDREN).collect())))
                .collect();
        }
        Self::of(shape, Body::Children(nodes))
    }

    /// The memory of the subtree, without the node itself.
    pub(super) fn bytes(&self) -> usize {
        let body = match &self.body {
            Body::Leaf(leaf) => leaf.bytes(),
            Body::Children(children) => vector_bytes(children),
        };
        let summaries: usize = self.summaries.iter().map(Summary::bytes).sum();
        body + self.bytes_below + summaries + block_bytes(size_of_val(&*self.summaries))
    }

    #[inline]
    pub(super) fn summary(&self, input: usize) -> &Summary {
        self.summaries.get(input).expect("invariant: `summarize` makes one for each input of the shape")
    }

    pub(super) fn get(&self, layout: &Layout, index: usize) -> Option<Row<'_>> {
        match &self.body {
            Body::Leaf(leaf) => leaf.get(layout, index),
            Body::Children(children) => {
                let (position, index) = locate(children, self.len, index);
                children.get(position)?.get(layout, index)
            }
        }
    }

    /// The number of rows at the start for which `is_before` holds. It must hold for rows before `time`, and not for those after it.
    pub(super) fn partition_point(
        &self,
        layout: &Layout,
        time: i64,
        is_before: &impl Fn(Row<'_>) -> bool,
    ) -> usize {
        let children = match &self.body {
            Body::Leaf(leaf) => return leaf.partition_point(layout, is_before),
            Body::Children(children) => children,
        };
        let begun = children.partition_point(|child| {
            child.first < time || (child.first == time && child.get(layout, 0).is_some_and(is_before))
        });
        let Some((child, earlier)) = children.split_at(begun).0.split_last() else { return 0 };
        earlier.iter().map(|child| child.len).sum::<usize>() + child.partition_point(layout, time, is_before)
    }

    /// Inserts a version before the row at `index` of a root.
    pub(super) fn insert(&mut self, shape: &Shape, index: usize, version: &Version<'_>) {
        if let Some(right) = self.insert_below(shape, index, version) {
            let left = std::mem::replace(self, Self::of(shape, Body::Children(Vec::new())));
            *self = Self::of(shape, Body::Children(vec![left, right]));
        }
    }

    /// Ends the span of the row at `index` earlier, or removes the row if `span` is `None`. `old` is a copy of it.
    pub(super) fn shorten(&mut self, shape: &Shape, index: usize, old: Row<'_>, span: Option<Span>) {
        let children = match &mut self.body {
            Body::Leaf(leaf) => {
                leaf.set_span(&shape.layout, index, span);
                return self.summarize(shape);
            }
            Body::Children(children) => children,
        };
        let (position, index) = locate(children, self.len, index);
        if let Some(child) = children.get_mut(position) {
            child.shorten(shape, index, old, span);
            if child.len == 0 {
                children.remove(position);
            }
        }
        for (summary, input) in self.summaries.iter_mut().zip(&shape.inputs) {
            if old.has(input.position) {
                if old.span().is_final() {
                    summary.retract(input, old);
                }
                summary.find_extremes(children.iter().map(|child| child.summary(input.position)));
            }
        }
        self.find_bounds(&shape.layout);
    }

    /// Removes the leaves whose rows are all before a time, and shows them to `dropped`. Returns whether there were any.
    pub(super) fn expire(&mut self, shape: &Shape, before: i64, dropped: &mut impl FnMut(Row<'_>)) -> bool {
        let Body::Children(children) = &mut self.body else { return false };
        let expired = children.partition_point(|child| child.last < before);
        for child in children.drain(..expired) {
            child.for_each_row(&shape.layout, &|_| true, dropped);
        }
        let first_has_changed =
            children.first_mut().is_some_and(|child| child.expire(shape, before, dropped));
        let has_changed = expired > 0 || first_has_changed;
        if has_changed {
            trim(children);
            self.summarize(shape);
        }
        has_changed
    }

    /// Replaces a root that has only one child with that child.
    pub(super) fn collapse(&mut self) {
        while let Body::Children(children) = &mut self.body
            && children.len() == 1
            && let Some(child) = children.pop()
        {
            *self = child;
        }
    }

    /// Visits rows in their order, and skips the subtrees that `enters` rejects.
    pub(super) fn for_each_row(
        &self,
        layout: &Layout,
        enters: &impl Fn(&Self) -> bool,
        visit: &mut impl FnMut(Row<'_>),
    ) {
        if !enters(self) {
            return;
        }
        match &self.body {
            Body::Leaf(leaf) => leaf.rows(layout).for_each(visit),
            Body::Children(children) => {
                children.iter().for_each(|child| child.for_each_row(layout, enters, visit))
            }
        }
    }

    /// Returns the new right sibling if this node was split.
    fn insert_below(&mut self, shape: &Shape, index: usize, version: &Version<'_>) -> Option<Self> {
        let layout = &shape.layout;
        // Events mostly arrive in order. Splitting at the end then leaves full nodes behind.
        let is_append = index == self.len;
        let right = match &mut self.body {
            Body::Leaf(leaf) if self.len < LEAF_ROWS => {
                leaf.insert(layout, index, *version);
                None
            }
            Body::Leaf(leaf) => {
                let cut = if is_append { LEAF_ROWS } else { LEAF_ROWS / 2 };
                let mut right = leaf.split_off(layout, cut);
                match index.checked_sub(cut) {
                    Some(index) => right.insert(layout, index, *version),
                    None => leaf.insert(layout, index, *version),
                }
                Some(Body::Leaf(right))
            }
            Body::Children(children) => {
                let (position, index) = locate(children, self.len, index);
                let child = children.get_mut(position).expect("invariant: no node is empty");
                self.bytes_below -= child.bytes();
                let sibling = child.insert_below(shape, index, version);
                self.bytes_below += child.bytes();
                if let Some(sibling) = sibling {
                    self.bytes_below += sibling.bytes();
                    make_room(children, 1);
                    children.insert(position + 1, sibling);
                }
                (children.len() > CHILDREN).then(|| {
                    let right = children.split_off(if is_append { CHILDREN } else { CHILDREN / 2 });
                    trim(children);
                    Body::Children(right)
                })
            }
        };
        match right {
            Some(_) => self.summarize(shape),
            None => self.count_in(shape, version),
        }
        right.map(|body| Self::of(shape, body))
    }

    /// Accounts for a version that was inserted into this subtree.
    fn count_in(&mut self, shape: &Shape, version: &Version<'_>) {
        let time = version.rank.event_time.0;
        (self.first, self.last) = (self.first.min(time), self.last.max(time));
        self.settled = self.settled.max(version.span.settled());
        self.len += 1;
        if !version.deleted {
            for (summary, input) in self.summaries.iter_mut().zip(&shape.inputs) {
                summary.add_version(input, version.row, time, version.span, || {
                    version.row.recency(&shape.layout, version.rank)
                });
            }
        }
    }

    /// Computes all fields from the body.
    fn summarize(&mut self, shape: &Shape) {
        let summaries = shape.inputs.iter().map(|input| {
            let mut summary = Summary::new();
            match &self.body {
                Body::Leaf(leaf) => {
                    leaf.rows(&shape.layout).for_each(|row| {
                        let recency = || row.recency(&shape.layout, row.rank());
                        summary.add_version(input, row, row.time(), row.span(), recency);
                    });
                }
                Body::Children(children) => {
                    children.iter().for_each(|child| summary.add_child(input, child.summary(input.position)));
                }
            }
            summary
        });
        self.summaries = summaries.collect();
        self.find_bounds(&shape.layout);
    }

    /// Computes all fields but the summaries from the body.
    fn find_bounds(&mut self, layout: &Layout) {
        (self.first, self.last, self.settled, self.len, self.bytes_below) =
            (i64::MAX, i64::MIN, i64::MIN, 0, 0);
        match &self.body {
            Body::Leaf(leaf) => {
                for row in leaf.rows(layout) {
                    (self.first, self.last) = (self.first.min(row.time()), row.time());
                    self.settled = self.settled.max(row.span().settled());
                    self.len += 1;
                }
            }
            Body::Children(children) => {
                for child in children {
                    (self.first, self.last) = (self.first.min(child.first), child.last);
                    self.settled = self.settled.max(child.settled);
                    self.len += child.len;
                    self.bytes_below += child.bytes();
                }
            }
        }
    }
}

/// Returns the child that has the row at `index` of `len` rows, and the index in it. The last child also gets the index `len`.
fn locate(children: &[Node], len: usize, index: usize) -> (usize, usize) {
    let mut start = len;
    for (position, child) in children.iter().enumerate().rev() {
        start -= child.len;
        if start <= index {
            return (position, index - start);
        }
    }
    (0, index)
}
