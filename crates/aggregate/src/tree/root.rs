//! The rows of one key. Most keys have few, and only pay for a leaf.

use std::cmp::Ordering;

use super::{
    distinct::ValueIndex,
    leaf::{LEAF_ROWS, Leaf, Version},
    memory::block_bytes,
    node::{Body, Node},
    row::{Layout, Row, Span},
    shape::Shape,
};

/// Rows in the order of the tree, addressed by their index.
#[derive(Debug)]
pub(super) enum Root {
    /// Without summaries or indexes.
    Small(Leaf),
    Large(Box<Large>),
}

#[derive(Debug)]
pub(super) struct Large {
    pub(super) node: Node,
    pub(super) indexes: ValueIndexes,
}

/// An index for each input of `distinct`, with the position of the input.
#[derive(Debug)]
pub(super) struct ValueIndexes(Box<[(usize, ValueIndex)]>);

impl Default for Root {
    fn default() -> Self {
        Self::Small(Leaf::default())
    }
}

impl Root {
    /// The tree of some leaves in their order. None may be empty.
    pub(super) fn of_leaves(shape: &Shape, mut leaves: impl ExactSizeIterator<Item = Leaf>) -> Self {
        if leaves.len() <= 1 {
            return Self::Small(leaves.next().unwrap_or_default());
        }
        let mut indexes = ValueIndexes::new(shape);
        let node = Node::of_leaves(shape, leaves.inspect(|leaf| indexes.insert_leaf(shape, leaf)));
        Self::Large(Box::new(Large { node, indexes }))
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Small(leaf) if leaf.is_empty())
    }

    pub(super) fn len(&self, layout: &Layout) -> usize {
        match self {
            Self::Small(leaf) => leaf.len(layout),
            Self::Large(large) => large.node.len,
        }
    }

    /// From this time on, exactly the final versions count.
    pub(super) fn settled(&self, layout: &Layout) -> i64 {
        match self {
            Self::Small(leaf) => leaf.rows(layout).map(|row| row.span().settled()).fold(i64::MIN, i64::max),
            Self::Large(large) => large.node.settled,
        }
    }

    /// Visits all rows in their order.
    pub(super) fn for_each_row(&self, layout: &Layout, visit: &mut impl FnMut(Row<'_>)) {
        match self {
            Self::Small(leaf) => leaf.rows(layout).for_each(visit),
            Self::Large(large) => large.node.for_each_row(layout, &|_| true, visit),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Small(leaf) => leaf.bytes(),
            Self::Large(large) => {
                block_bytes(size_of::<Large>()) + large.node.bytes() + large.indexes.bytes()
            }
        }
    }

    pub(super) fn get(&self, layout: &Layout, index: usize) -> Option<Row<'_>> {
        match self {
            Self::Small(leaf) => leaf.get(layout, index),
            Self::Large(large) => large.node.get(layout, index),
        }
    }

    /// The index for a row at `time`, if all rows are older.
    pub(super) fn end_before(&self, layout: &Layout, time: i64) -> Option<usize> {
        match self {
            Self::Small(leaf) => {
                leaf.rows(layout).next_back().is_none_or(|row| row.time() < time).then(|| leaf.len(layout))
            }
            Self::Large(large) => (large.node.last < time).then_some(large.node.len),
        }
    }

    /// See [`Node::partition_point`].
    pub(super) fn partition_point(
        &self,
        layout: &Layout,
        time: i64,
        is_before: &impl Fn(Row<'_>) -> bool,
    ) -> usize {
        match self {
            Self::Small(leaf) => leaf.partition_point(layout, is_before),
            Self::Large(large) => large.node.partition_point(layout, time, is_before),
        }
    }

    /// Adds a version that nothing replaces yet. Returns false if it is known, or would never count.
    #[inline]
    pub(super) fn add(&mut self, shape: &Shape, mut version: Version<'_>) -> bool {
        let end = self.end_before(&shape.layout, version.rank.event_time.0);
        let Some(index) = end.or_else(|| self.fit_in(shape, &mut version)) else { return false };
        self.insert(shape, index, &version);
        true
    }

    /// Inserts a version before the row at `index`.
    pub(super) fn insert(&mut self, shape: &Shape, index: usize, version: &Version<'_>) {
        if let Self::Small(leaf) = self
            && leaf.len(&shape.layout) == LEAF_ROWS
        {
            let mut indexes = ValueIndexes::new(shape);
            indexes.insert_leaf(shape, leaf);
            let node = Node::of(shape, Body::Leaf(std::mem::take(leaf)));
            *self = Self::Large(Box::new(Large { node, indexes }));
        }
        match self {
            Self::Small(leaf) => leaf.insert(&shape.layout, index, *version),
            Self::Large(large) => {
                large.node.insert(shape, index, version);
                if version.span.is_final() && !version.deleted {
                    large.indexes.insert(shape, version.row, version.rank.event_time.0);
                }
            }
        }
    }

    /// Ends the span of the row at `index` earlier, or removes the row if `span` is `None`.
    pub(super) fn shorten(&mut self, shape: &Shape, index: usize, span: Option<Span>) {
        let layout = &shape.layout;
        let large = match self {
            Self::Small(leaf) => return leaf.set_span(layout, index, span),
            Self::Large(large) => large,
        };
        let copy = Leaf::of(layout, large.node.get(layout, index).into_iter());
        if let Some(old) = copy.get(layout, 0) {
            large.indexes.remove(shape, old);
            large.node.shorten(shape, index, old, span);
        }
        self.shrink();
    }

    /// Removes the rows before a time, except those that share a leaf of a large tree with newer ones.
    pub(super) fn expire(&mut self, shape: &Shape, before: i64) {
        match self.end_before(&shape.layout, before) {
            Some(_) => *self = Self::default(),
            None => self.take_before(shape, before, &mut |_| ()),
        }
    }

    /// Like [`Self::expire`], and shows the removed rows to `taken`, in their order.
    pub(super) fn take_before(&mut self, shape: &Shape, before: i64, taken: &mut impl FnMut(Row<'_>)) {
        let layout = &shape.layout;
        if self.end_before(layout, before).is_some() {
            return std::mem::take(self).for_each_row(layout, taken);
        }
        if let Self::Large(large) = self
            && large.node.first < before
        {
            let Large { node, indexes } = &mut **large;
            node.expire(shape, before, &mut |row| {
                indexes.remove(shape, row);
                taken(row);
            });
            self.shrink();
        }
        if let Self::Small(leaf) = self
            && leaf.get(layout, 0).is_some_and(|row| row.time() < before)
        {
            let expired = leaf.partition_point(layout, &|row| row.time() < before);
            leaf.rows(layout).take(expired).for_each(taken);
            *leaf = Leaf::of(layout, leaf.rows(layout).skip(expired));
        }
    }

    /// Fits a version between the other versions of its event, and returns its index. `None` if it is known, or would never count.
    fn fit_in(&mut self, shape: &Shape, version: &mut Version<'_>) -> Option<usize> {
        let (layout, rank, from) = (&shape.layout, version.rank, version.span.from);
        let (time, id) = (rank.event_time.0, version.row.id(layout));
        let order = |row: Row<'_>| {
            row.time().cmp(&time).then_with(|| row.id(layout).cmp(&id)).then_with(|| row.rank().cmp(&rank))
        };
        let is_same_event = |row: &Row<'_>| row.time() == time && id.is_some() && row.id(layout) == id;
        let mut index = self.partition_point(layout, time, &|row| order(row) == Ordering::Less);

        if let Some(next) = self.get(layout, index) {
            if is_same_event(&next) {
                version.span.until = next.span().from;
            }
            if order(next) == Ordering::Equal || version.span.until <= from {
                return None;
            }
        }
        while let Some(previous) = index.checked_sub(1)
            && let Some(span) = self.get(layout, previous).filter(is_same_event).map(Row::span)
        {
            if span.from < from {
                self.shorten(shape, previous, Some(Span { until: from, ..span }));
                break;
            }
            self.shorten(shape, previous, None);
            index = previous;
        }
        Some(index)
    }

    /// Drops the levels that are no longer needed.
    fn shrink(&mut self) {
        if let Self::Large(large) = self {
            large.node.collapse();
            if let Body::Leaf(leaf) = &mut large.node.body {
                *self = Self::Small(std::mem::take(leaf));
            }
        }
    }
}

impl ValueIndexes {
    pub(super) fn of(&self, input: usize) -> Option<&ValueIndex> {
        self.0.iter().find(|(position, _)| *position == input).map(|(_, index)| index)
    }

    fn new(shape: &Shape) -> Self {
        let inputs = shape.inputs.iter().filter(|input| input.needs.value_index);
        Self(inputs.map(|input| (input.position, ValueIndex::default())).collect())
    }

    fn bytes(&self) -> usize {
        block_bytes(size_of_val(&*self.0)) + self.0.iter().map(|(_, index)| index.bytes()).sum::<usize>()
    }

    /// Adds the final versions of a leaf.
    fn insert_leaf(&mut self, shape: &Shape, leaf: &Leaf) {
        if self.0.is_empty() {
            return;
        }
        for row in leaf.rows(&shape.layout).filter(|row| row.span().is_final()) {
            self.insert(shape, row, row.time());
        }
    }

    /// Adds a final version.
    fn insert(&mut self, shape: &Shape, row: Row<'_>, time: i64) {
        for (input, index) in &mut self.0 {
            if let Some(value) = shape.inputs.get(*input).and_then(|input| input.fingerprint(row)) {
                index.insert(value, time);
            }
        }
    }

    /// Removes a row of the tree, if it is final.
    fn remove(&mut self, shape: &Shape, row: Row<'_>) {
        for (input, index) in &mut self.0 {
            let value = shape.inputs.get(*input).and_then(|input| input.fingerprint(row));
            if let Some(value) = value.filter(|_| row.span().is_final()) {
                index.remove(value, row.time());
            }
        }
    }
}
