//! Remembers the numbers and buckets of keys that are one 64-bit value, as most are.
//!
//! A key can only be in one cache line, which has the value itself. So finding a key needs one read from memory, no encoding, and no
//! branch that depends on the key. This is only a cache: a key whose line is full, such as one chosen to collide, is not remembered.

use std::hint::{black_box, select_unpredictable};

use lineate_types::{Bucket, limits};

/// A set-associative cache that grows, and evicts nothing.
#[derive(Debug)]
pub(super) struct WordKeys {
    /// Their number is a power of two.
    lines: Vec<Line>,
    /// The number of keys that are remembered.
    added: usize,
    most_lines: usize,
}

/// Some keys, in the order in which they were added.
#[derive(Debug, Clone, Copy, Default)]
#[repr(align(64))]
struct Line {
    values: [u64; LINE_KEYS],
    /// For each value, its number plus one above its bucket. That is 0 if the slot is free.
    known: [u32; LINE_KEYS],
    used: u32,
}

const LINE_KEYS: usize = 5;
/// The average number of keys in a line at which the table grows. About one key in a hundred has found its line full by then.
const GROWING_KEYS: usize = 2;
const BUCKET_BITS: u32 = limits::BUCKETS.ilog2();
const LEAST_LINES: usize = 4;
/// With more, the number of a key may not fit into its slot.
const MOST_LINES: usize = (u32::MAX >> BUCKET_BITS) as usize / LINE_KEYS;

impl WordKeys {
    /// An empty table, which grows up to so many bytes.
    pub(super) fn new(most_bytes: usize) -> Self {
        let most_lines = MOST_LINES.min(most_bytes / size_of::<Line>());
        Self { lines: vec![Line::default(); LEAST_LINES], added: 0, most_lines }
    }

    /// Reads the lines of some keys. These reads do not depend on each other, so the processor overlaps them.
    pub(super) fn prefetch(&self, values: &[u64]) {
        let used = |value: &u64| self.lines.get(self.place_of(*value)).map_or(0, |line| line.used);
        black_box(values.iter().map(used).fold(0, |all, used| all ^ used));
    }

    /// Returns the number and the bucket of a key.
    #[inline]
    pub(super) fn find(&self, value: u64) -> Option<(u32, Bucket)> {
        let line = self.lines.get(self.place_of(value))?;
        let slots = line.values.iter().zip(&line.known);
        let known =
            slots.fold(0, |all, (other, known)| all | select_unpredictable(*other == value, *known, 0));
        let number = (known >> BUCKET_BITS).checked_sub(1)?;
        Some((number, Bucket((known % u32::from(limits::BUCKETS)) as u16)))
    }

    /// Adds a key that is not remembered yet. Returns false if its line is full. Its number must be at most the number of keys that are
    /// remembered.
    #[inline]
    pub(super) fn add(&mut self, value: u64, number: u32, bucket: Bucket) -> bool {
        if self.added >= GROWING_KEYS * self.lines.len() && 2 * self.lines.len() <= self.most_lines {
            self.grow();
        }
        let is_added = self.place(value, ((number + 1) << BUCKET_BITS) | u32::from(bucket.0));
        self.added += usize::from(is_added);
        is_added
    }

    /// Splits each line into two, so all keys fit.
    fn grow(&mut self) {
        let grown = vec![Line::default(); 2 * self.lines.len()];
        for line in std::mem::replace(&mut self.lines, grown) {
            for (value, known) in line.values.into_iter().zip(line.known).take(line.used as usize) {
                self.place(value, known);
            }
        }
    }

    /// Puts a key into its line. Returns false if that is full.
    #[inline]
    fn place(&mut self, value: u64, known: u32) -> bool {
        let place = self.place_of(value);
        let line =
            self.lines.get_mut(place).expect("invariant: a place has only the bits that number the lines");
        let slot = line.used as usize;
        let Some(free) = line.values.get_mut(slot).zip(line.known.get_mut(slot)) else { return false };
        (*free.0, *free.1) = (value, known);
        line.used += 1;
        true
    }

    /// The line of a key. Lines keep their order when the table grows.
    #[inline]
    fn place_of(&self, value: u64) -> usize {
        let mixed = value.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(0x1319_8a2e_0370_7345);
        (mixed >> (u64::BITS - self.lines.len().trailing_zeros())) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_remembered_until_the_table_is_full() {
        let (mut keys, mut expected) = (WordKeys::new(100_000), Vec::new());
        // The first value is 0, like that of a free slot.
        for key in 0..30_000_u16 {
            let (value, number, bucket) =
                (u64::from(key) << 20, keys.added as u32, Bucket(key % limits::BUCKETS));
            assert_eq!(keys.find(value), None);
            expected.push((value, keys.add(value, number, bucket).then_some((number, bucket))));
        }
        assert_eq!((keys.added, size_of_val(keys.lines.as_slice())), (5_120, 65_536));
        assert!(expected.iter().take(2_000).filter(|(_, known)| known.is_some()).count() > 1_900);
        assert!(expected.iter().all(|(value, known)| keys.find(*value) == *known));
    }
}
