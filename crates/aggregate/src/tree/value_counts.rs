//! How many events each value has: below a node, and in the window of a lookup.
//!
//! A node with many different values does not count them, since that would save a lookup little and cost each write much. Lookups
//! descend into such nodes.

use std::cmp::Reverse;

use foldhash::HashMap;
use lineate_types::DataType;

use super::memory::{make_room, vector_bytes};
use crate::category::Category;

/// The most values that a node counts, and their bytes.
pub(super) const MOST_VALUES: usize = 1024;
const MOST_BYTES: usize = 64 * 1024;

/// The counts of a node.
#[derive(Debug, Default)]
pub(super) struct ValueCounts {
    /// In the order of their bytes. One can have the count 0.
    entries: Vec<Entry>,
    bytes: Vec<u8>,
    /// If set, there are no entries.
    has_too_many: bool,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    start: u32,
    end: u32,
    count: u64,
}

/// The counts of a window. None is 0.
#[derive(Debug, Default)]
pub(super) struct Tally<'a>(HashMap<&'a [u8], u64>);

impl ValueCounts {
    pub(super) fn bytes(&self) -> usize {
        vector_bytes(&self.entries) + vector_bytes(&self.bytes)
    }

    /// Whether it has the counts of all values.
    pub(super) fn is_complete(&self) -> bool {
        !self.has_too_many
    }

    /// Counts events of a value. With more than `most` values, it gives up.
    pub(super) fn add(&mut self, value: &[u8], count: u64, most: usize) {
        if self.has_too_many {
            return;
        }
        match self.find(value) {
            Ok(position) => self.entries.get_mut(position).expect(FOUND).count += count,
            Err(_) if self.entries.len() >= most || self.bytes.len() + value.len() > MOST_BYTES => {
                self.give_up()
            }
            Err(position) => {
                let start = self.bytes.len() as u32;
                make_room(&mut self.bytes, value.len());
                self.bytes.extend_from_slice(value);
                make_room(&mut self.entries, 1);
                self.entries.insert(position, Entry { start, end: self.bytes.len() as u32, count });
            }
        }
    }

    /// Removes an event that was added.
    pub(super) fn subtract(&mut self, value: &[u8]) {
        if let Ok(position) = self.find(value) {
            self.entries.get_mut(position).expect(FOUND).count -= 1;
        }
    }

    pub(super) fn merge(&mut self, other: &Self, most: usize) {
        if other.has_too_many {
            self.give_up();
        }
        other.counts().for_each(|(value, count)| self.add(value, count, most));
    }

    /// The events of a value.
    pub(super) fn count_of(&self, value: &[u8]) -> u64 {
        self.find(value).ok().and_then(|position| self.entries.get(position)).map_or(0, |entry| entry.count)
    }

    /// The values that have events.
    pub(super) fn counts(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.entries.iter().filter(|entry| entry.count > 0).map(|entry| (self.value(entry), entry.count))
    }

    fn find(&self, value: &[u8]) -> Result<usize, usize> {
        self.entries.binary_search_by(|entry| self.value(entry).cmp(value))
    }

    fn value(&self, entry: &Entry) -> &[u8] {
        self.bytes
            .get(entry.start as usize..entry.end as usize)
            .expect("invariant: `add` appends the bytes of each entry")
    }

    fn give_up(&mut self) {
        *self = Self { has_too_many: true, ..Self::default() };
    }
}

const FOUND: &str = "invariant: the search has found the position";

impl<'a> Tally<'a> {
    #[inline]
    pub(super) fn add(&mut self, value: &'a [u8], count: u64) {
        *self.0.entry(value).or_default() += count;
    }

    /// The number of distinct values.
    pub(super) fn distinct(&self) -> usize {
        self.0.len()
    }

    /// The values with their counts, in no particular order.
    pub(super) fn counts(&self) -> impl ExactSizeIterator<Item = (&'a [u8], u64)> {
        self.0.iter().map(|(value, count)| (*value, *count))
    }

    /// The `k` most frequent values with their counts, in the order of `top_k`.
    pub(super) fn first(&self, data_type: &DataType, k: usize) -> Vec<(Category<'a>, u64)> {
        let counts = self.0.iter().map(|(value, count)| (Category::of(data_type, value), *count));
        let mut counts: Vec<(Category<'a>, u64)> = counts.collect();
        let order = |&(value, count): &(Category<'a>, u64)| (Reverse(count), value);
        if k < counts.len() {
            counts.select_nth_unstable_by_key(k, order);
            counts.truncate(k);
        }
        counts.sort_unstable_by_key(order);
        counts
    }
}
