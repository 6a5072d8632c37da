//! A sorted multiset that finds items by their position, and knows its memory. `BTreeMap` does neither.
//!
//! Nodes are not merged. One that loses items gives back their memory, and is removed with the last.

use super::memory::{make_room, trim, vector_bytes};

const LEAF_ITEMS: usize = 64;
const CHILDREN: usize = 32;

/// A B-tree, or one of its subtrees. Only the root can be empty.
#[derive(Debug, Default)]
pub(super) struct Multiset<T> {
    len: usize,
    /// The memory of this node and all below it.
    bytes: usize,
    greatest: Option<T>,
    /// Empty if there are children.
    items: Vec<T>,
    children: Vec<Self>,
}

impl<T: Ord + Copy> Multiset<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of items that are less than `item`.
    pub(super) fn count_below(&self, item: T) -> usize {
        let mut count = 0;
        for child in &self.children {
            if child.greatest >= Some(item) {
                return count + child.count_below(item);
            }
            count += child.len;
        }
        count + self.items.partition_point(|other| *other < item)
    }

    /// The item at a position in ascending order.
    pub(super) fn get(&self, mut index: usize) -> Option<T> {
        for child in &self.children {
            if index < child.len {
                return child.get(index);
            }
            index -= child.len;
        }
        self.items.get(index).copied()
    }

    pub(super) fn insert(&mut self, item: T) {
        if let Some(right) = self.insert_below(item) {
            let left = std::mem::replace(self, Self::of(Vec::new(), Vec::new()));
            *self = Self::of(Vec::new(), vec![left, right]);
        }
    }

    /// Removes one item that equals `item`, if there is one.
    pub(super) fn remove(&mut self, item: T) {
        let position = self.children.partition_point(|child| child.greatest < Some(item));
        if let Some(child) = self.children.get_mut(position) {
            child.remove(item);
            if child.len == 0 {
                self.children.remove(position);
                trim(&mut self.children);
            }
        } else if let Ok(position) = self.items.binary_search(&item) {
            self.items.remove(position);
            if self.items.len() <= self.items.capacity() / 2 {
                trim(&mut self.items);
            }
        }
        self.recount();
    }

    fn of(items: Vec<T>, children: Vec<Self>) -> Self {
        let mut node = Self { len: 0, bytes: 0, greatest: None, items, children };
        node.recount();
        node
    }

    /// Returns the upper half of this node if it was split.
    fn insert_below(&mut self, item: T) -> Option<Self> {
        let below = self.children.partition_point(|child| child.greatest < Some(item));
        let position = below.min(self.children.len().saturating_sub(1));
        if let Some(child) = self.children.get_mut(position) {
            if let Some(sibling) = child.insert_below(item) {
                make_room(&mut self.children, 1);
                self.children.insert(position + 1, sibling);
            }
        } else {
            make_room(&mut self.items, 1);
            self.items.insert(self.items.partition_point(|other| *other <= item), item);
        }
        let is_full = self.items.len() > LEAF_ITEMS || self.children.len() > CHILDREN;
        let right = is_full.then(|| Self::of(upper_half(&mut self.items), upper_half(&mut self.children)));
        self.recount();
        right
    }

    fn recount(&mut self) {
        self.len = self.items.len();
        self.bytes = vector_bytes(&self.items) + vector_bytes(&self.children);
        for child in &self.children {
            self.len += child.len;
            self.bytes += child.bytes;
        }
        self.greatest = self.children.last().map_or(self.items.last().copied(), |child| child.greatest);
    }
}

fn upper_half<T>(vector: &mut Vec<T>) -> Vec<T> {
    let upper = vector.split_off(vector.len() / 2);
    trim(vector);
    upper
}
