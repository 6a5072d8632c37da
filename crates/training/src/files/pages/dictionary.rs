//! Numbers the distinct values of a column chunk, in the order in which they first occur.
//!
//! The hash is quick and not secret, so values can be chosen to collide. Therefore a search is bounded. If it fails, the dictionary
//! counts as full, and the remaining pages are plain.

use super::number::Number;
use crate::files::PAGE_BYTES;

/// The table has at least this many slots for each value, so that most searches end at the first one.
const SLOTS_PER_VALUE: usize = 4;
/// The number of slots of a new table.
const FIRST_SLOTS: usize = 256;
/// Slots that one search looks at, at most.
const PROBES: usize = 64;
/// Marks a free slot. It is greater than every index.
const FREE: u32 = u32::MAX;
/// An odd number without a pattern.
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// Distinct values of at most [`PAGE_BYTES`].
pub(super) struct Dictionary<T> {
    values: Vec<T>,
    /// A hash table of indexes into `values`, with linear probing. Its length is a power of two.
    slots: Vec<u32>,
    is_full: bool,
}

enum Found {
    Index(u32),
    FreeSlot(usize),
}

impl<T: Number> Dictionary<T> {
    /// No values yet.
    pub(super) fn new() -> Self {
        Self { values: Vec::new(), slots: vec![FREE; FIRST_SLOTS], is_full: false }
    }

    /// Returns the index of each value, and adds those that are new. Once a value does not fit, it always returns `None`.
    pub(super) fn indexes(&mut self, values: &[T]) -> Option<Vec<u32>> {
        if self.is_full {
            return None;
        }
        let mut indexes = Vec::with_capacity(values.len());
        indexes.extend(values.iter().map_while(|value| self.index_of(*value)));
        self.is_full = indexes.len() < values.len();
        (!self.is_full).then_some(indexes)
    }

    /// The values in the order of their indexes.
    pub(super) fn values(&self) -> &[T] {
        &self.values
    }

    /// The memory use in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(self.values()) + size_of_val(self.slots.as_slice())
    }

    fn index_of(&mut self, value: T) -> Option<u32> {
        match self.find(value)? {
            Found::Index(index) => Some(index),
            Found::FreeSlot(slot) => self.add(value, slot),
        }
    }

    #[inline]
    fn find(&self, value: T) -> Option<Found> {
        let first = hash(value.bits());
        for probe in 0..PROBES {
            let slot = first.wrapping_add(probe) & (self.slots.len() - 1);
            let index = *self.slots.get(slot)?;
            match self.values.get(index as usize) {
                None => return Some(Found::FreeSlot(slot)),
                Some(known) if known.bits() == value.bits() => return Some(Found::Index(index)),
                Some(_) => {}
            }
        }
        None
    }

    #[cold]
    fn add(&mut self, value: T, slot: usize) -> Option<u32> {
        if size_of_val(self.values()) >= PAGE_BYTES {
            return None;
        }
        let index = self.values.len() as u32;
        *self.slots.get_mut(slot)? = index;
        self.values.push(value);
        if self.values.len() * SLOTS_PER_VALUE > self.slots.len() {
            self.grow()?;
        }
        Some(index)
    }

    fn grow(&mut self) -> Option<()> {
        self.slots = vec![FREE; 2 * self.slots.len()];
        for (index, value) in (0_u32..).zip(&self.values) {
            if let Found::FreeSlot(slot) = self.find(*value)? {
                *self.slots.get_mut(slot)? = index;
            }
        }
        Some(())
    }
}

/// Mixes the bits in two rounds, because round floats differ only in their high bits, and small integers only in their low ones.
fn hash(bits: u64) -> usize {
    let mixed = bits.wrapping_mul(FACTOR);
    ((mixed ^ (mixed >> u32::BITS)).wrapping_mul(FACTOR) >> u32::BITS) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_collide_end_the_dictionary() {
        let collides = |value: &i64| hash(value.bits()).is_multiple_of(4 * FIRST_SLOTS);
        let values: Vec<i64> = (0..i64::MAX).filter(collides).take(PROBES + 1).collect();
        let mut dictionary = Dictionary::<i64>::new();
        assert_eq!(dictionary.indexes(&values[..PROBES]), Some((0..PROBES as u32).collect::<Vec<u32>>()));
        assert_eq!(dictionary.indexes(&values), None);
        assert_eq!(dictionary.indexes(&values[..1]), None);
        assert_eq!(dictionary.values(), &values[..PROBES]);
    }
}
