//! Remembers the numbers and buckets of keys that are one 64-bit value, as most are.
//!
//! A slot has the value itself. So finding a key needs one read from memory, and no encoding. This is only a cache: a key without a free
//! slot nearby, such as one chosen to collide, is not remembered.

use lineate_types::{Bucket, limits};

/// A hash table with open addressing.
#[derive(Debug)]
pub(super) struct WordKeys {
    /// Their number is a power of two. At most half of them are in use.
    slots: Vec<Slot>,
    /// The number of keys that were added.
    added: usize,
    most_slots: usize,
}

/// The halves of a value, and then its number plus one above its bucket. That is 0 if the slot is free.
type Slot = [u32; 3];

const BUCKET_BITS: u32 = limits::BUCKETS.ilog2();
const LEAST_SLOTS: usize = 16;
/// With more, the number of a key may not fit into its slot.
const MOST_SLOTS: usize = 1 << (u32::BITS - BUCKET_BITS);
/// The maximum number of slots that a search visits.
const REACH: usize = 16;

impl WordKeys {
    /// An empty table, which grows up to so many bytes.
    pub(super) fn new(most_bytes: usize) -> Self {
        Self {
            slots: vec![[0; 3]; LEAST_SLOTS],
            added: 0,
            most_slots: MOST_SLOTS.min(most_bytes / size_of::<Slot>()),
        }
    }

    /// Reads the first slots of some keys. These reads do not depend on each other, so the processor overlaps them.
    pub(super) fn prefetch(&self, values: &[u64]) {
        let first = |value: &u64| self.slots.get(self.place_of(*value)).map_or(0, |[.., known]| *known);
        std::hint::black_box(values.iter().map(first).fold(0, |all, known| all ^ known));
    }

    /// Returns the number and the bucket of a key.
    #[inline]
    pub(super) fn find(&self, value: u64) -> Option<(u32, Bucket)> {
        let [.., known] = *self.slots.get(self.search(value)?)?;
        let number = (known >> BUCKET_BITS).checked_sub(1)?;
        Some((number, Bucket((known % u32::from(limits::BUCKETS)) as u16)))
    }

    /// Whether no further key can be added.
    pub(super) fn is_full(&self) -> bool {
        2 * self.added >= self.slots.len() && 2 * self.slots.len() > self.most_slots
    }

    /// Adds a new key to a table that is not full. Its number must be at most the number of keys that were added before.
    pub(super) fn add(&mut self, value: u64, number: u32, bucket: Bucket) {
        if 2 * self.added >= self.slots.len() {
            let grown = vec![[0; 3]; 2 * self.slots.len()];
            for slot in
                std::mem::replace(&mut self.slots, grown).into_iter().filter(|[.., known]| *known != 0)
            {
                self.place(slot);
            }
        }
        self.added += 1;
        self.place([value as u32, (value >> 32) as u32, ((number + 1) << BUCKET_BITS) | u32::from(bucket.0)]);
    }

    fn place(&mut self, slot: Slot) {
        if let Some(free) = self.search(value_of(&slot)).and_then(|place| self.slots.get_mut(place)) {
            *free = slot;
        }
    }

    /// Returns the slot that has a key, or the free one that it would get.
    #[inline]
    fn search(&self, value: u64) -> Option<usize> {
        let (first, mask) = (self.place_of(value), self.slots.len() - 1);
        let ends_search = |slot: &Slot| value_of(slot) == value || matches!(slot, [.., 0]);
        (first..first + REACH)
            .map(|place| place & mask)
            .find(|place| self.slots.get(*place).is_some_and(ends_search))
    }

    /// The slot at which the search for a key begins. Slots keep their order when the table grows.
    #[inline]
    fn place_of(&self, value: u64) -> usize {
        let mixed = value.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(0x1319_8a2e_0370_7345);
        (mixed >> (u64::BITS - self.slots.len().trailing_zeros())) as usize
    }
}

#[inline]
fn value_of([low, high, _]: &Slot) -> u64 {
    u64::from(*low) | (u64::from(*high) << 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_remembered_until_the_table_is_full() {
        let (mut keys, mut count) = (WordKeys::new(100_000), 0_u32);
        let (value, bucket) =
            (|key: u32| u64::from(key) << 20, |key: u32| Bucket(key as u16 % limits::BUCKETS));
        while !keys.is_full() {
            assert_eq!(keys.find(value(count)), None);
            keys.add(value(count), count, bucket(count));
            count += 1;
        }
        assert_eq!((count, size_of_val(keys.slots.as_slice())), (4_096, 98_304));
        let found: Vec<_> = (0..count).filter_map(|key| Some((key, keys.find(value(key))?))).collect();
        assert!(found.len() > 4_000 && found.iter().all(|(key, found)| *found == (*key, bucket(*key))));
    }
}
