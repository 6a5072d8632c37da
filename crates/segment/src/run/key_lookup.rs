//! A hash table from keys to their numbers. Its users store the keys.
//!
//! It uses open addressing. Unlike a general hash table it has two limits, because the thread that links rows must
//! never wait long: tables are small, so that growing one is quick, and a search visits few slots for any hashes. Keys
//! without a free slot nearby, such as those chosen to collide, are stored in an ordered map.

use std::{collections::BTreeMap, hint::black_box};

use super::HashedKey;

/// A hash table from keys to their numbers. Its methods get a function that returns the bytes of the key with a number.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyLookup {
    /// The tables. The highest bits of the tag select the table of a key.
    tables: [Table; TABLES],
    /// Keys without a slot, because all slots nearby are in use.
    crowded: BTreeMap<Box<[u8]>, u32>,
    /// The memory use of the slots and the crowded keys.
    bytes: usize,
}

#[derive(Debug, Clone, Default)]
struct Table {
    /// The slots; their number is a power of two or zero. A slot is 0 if it is free. Otherwise, it has the tag in the
    /// high half, and the number of the key plus one in the low half.
    slots: Vec<u64>,
    used: usize,
}

/// The keys that are found together. What is read for them stays in the cache.
pub(super) const KEYS_AT_ONCE: usize = 512;
const TABLES: usize = 32;
/// The maximum number of slots that a search visits.
const REACH: usize = 32;
/// The number of slots of the smallest table.
const LEAST_SLOTS: usize = 8;
/// The approximate overhead of a crowded key in the map.
const BYTES_PER_CROWDED_KEY: usize = 64;

impl KeyLookup {
    /// Returns the number of a key.
    pub(crate) fn find<'k>(&self, key: HashedKey<'_>, bytes_of: impl Fn(u32) -> &'k [u8]) -> Option<u32> {
        let tag = tag_of(key);
        let table = self
            .tables
            .get(table_of(tag))
            .expect("invariant: the high bits of a tag are the index of a table");
        let found = table.find(tag, |number| bytes_of(number) == key.bytes());
        match found {
            None if !self.crowded.is_empty() => self.crowded.get(key.bytes()).copied(),
            found => found,
        }
    }

    /// Returns the numbers of up to [`KEYS_AT_ONCE`] keys. A few can be missing although they were added; [`Self::find`] has those.
    ///
    /// Finding one key waits for memory several times in a row: for its slot, and for its bytes. Here, each step is done for all keys. Its
    /// reads do not depend on each other, so the processor overlaps them.
    pub(super) fn find_most<'k>(
        &self,
        keys: &[HashedKey<'_>],
        bytes_of: impl Fn(u32) -> &'k [u8],
    ) -> Vec<Option<u32>> {
        let places = || {
            keys.iter().map(|key| tag_of(*key)).filter_map(|tag| Some((self.tables.get(table_of(tag))?, tag)))
        };
        black_box(places().fold(0, |all, (table, tag)| all ^ table.first_slot(tag)));
        let mut numbers = Vec::with_capacity(keys.len());
        numbers.extend(places().map(|(table, tag)| table.find(tag, |_| true)));
        let known: Vec<&[u8]> = numbers.iter().map(|number| number.map_or(&[] as &[u8], &bytes_of)).collect();
        let ends = known.iter().filter_map(|bytes| bytes.first().zip(bytes.last()));
        black_box(ends.fold(0, |all, (first, last)| all ^ first ^ last));
        for ((number, known), key) in numbers.iter_mut().zip(known).zip(keys) {
            *number = number.filter(|_| known == key.bytes());
        }
        numbers
    }

    /// Adds a new key. Its number must be less than `u32::MAX`.
    pub(crate) fn insert<'k>(&mut self, key: HashedKey<'_>, number: u32, bytes_of: impl Fn(u32) -> &'k [u8]) {
        let tag = tag_of(key);
        let table = self.tables.get_mut(table_of(tag)).expect("invariant: as in `find`");
        let slot = slot_of(tag, number);
        if table.has_room() && table.place(slot) {
            return;
        }
        // The table is full, or has too many keys near this slot. More slots spread them out.
        if table.used * 4 >= table.slots.len() {
            let grown = vec![0; (table.slots.len() * 2).max(LEAST_SLOTS)];
            self.bytes += (grown.len() - table.slots.len()) * size_of::<u64>();
            table.used = 0;
            for slot in std::mem::replace(&mut table.slots, grown) {
                if slot != 0 && !table.place(slot) {
                    let number = number_of(slot);
                    self.bytes += crowd(&mut self.crowded, bytes_of(number), number);
                }
            }
            if table.place(slot) {
                return;
            }
        }
        self.bytes += crowd(&mut self.crowded, key.bytes(), number);
    }

    /// Returns the memory use in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Adds a key without a slot, and returns its memory use.
fn crowd(crowded: &mut BTreeMap<Box<[u8]>, u32>, key: &[u8], number: u32) -> usize {
    crowded.insert(key.into(), number);
    key.len() + BYTES_PER_CROWDED_KEY
}

impl Table {
    /// Returns the key with this tag for which `is_it` returns true.
    fn find(&self, tag: u32, is_it: impl Fn(u32) -> bool) -> Option<u32> {
        for place in self.places(tag) {
            let slot = *self.slots.get(place)?;
            if slot == 0 {
                return None;
            }
            if slot >> u32::BITS == u64::from(tag) && is_it(number_of(slot)) {
                return Some(number_of(slot));
            }
        }
        None
    }

    /// Returns the slot at which the search for a key begins.
    fn first_slot(&self, tag: u32) -> u64 {
        self.places(tag).next().and_then(|place| self.slots.get(place)).copied().unwrap_or(0)
    }

    /// Returns true if there are enough free slots for one more key, so that searches stay short.
    fn has_room(&self) -> bool {
        (self.used + 1) * 8 <= self.slots.len() * 5
    }

    /// Stores a key in the first free slot near its position. Returns false if there is none.
    fn place(&mut self, slot: u64) -> bool {
        for place in self.places((slot >> u32::BITS) as u32) {
            if let Some(free) = self.slots.get_mut(place).filter(|slot| **slot == 0) {
                *free = slot;
                self.used += 1;
                return true;
            }
        }
        false
    }

    /// Returns the slots that can contain a key, in search order.
    fn places(&self, tag: u32) -> impl Iterator<Item = usize> + use<> {
        let mask = self.slots.len().wrapping_sub(1);
        (tag as usize..).take(REACH).map(move |place| place & mask)
    }
}

/// Returns the bits of the hash that a slot stores.
fn tag_of(key: HashedKey<'_>) -> u32 {
    (key.hash() >> u32::BITS) as u32
}

fn table_of(tag: u32) -> usize {
    (tag >> (u32::BITS - TABLES.ilog2())) as usize
}

fn slot_of(tag: u32, number: u32) -> u64 {
    u64::from(tag) << u32::BITS | (u64::from(number) + 1)
}

fn number_of(slot: u64) -> u32 {
    (slot as u32).wrapping_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds keys with the hashes that `hash` returns for their numbers, and then looks them up.
    fn check(keys: u32, hash: impl Fn(u32) -> u64) -> KeyLookup {
        let mut lookup = KeyLookup::default();
        let bytes: Vec<[u8; 4]> = (0..keys).map(u32::to_be_bytes).collect();
        let bytes_of = |number: u32| -> &[u8] { &bytes[number as usize] };
        let key = |number: u32| HashedKey::known(&bytes[number as usize], hash(number));
        for number in 0..keys {
            assert_eq!(lookup.find(key(number), bytes_of), None);
            lookup.insert(key(number), number, bytes_of);
        }
        for number in 0..keys {
            assert_eq!(lookup.find(key(number), bytes_of), Some(number));
        }
        let found = lookup.find_most(&(0..keys).map(key).collect::<Vec<_>>(), bytes_of);
        assert_eq!(found.first(), Some(&Some(0)));
        assert!((0..).zip(found).all(|(number, found)| found.is_none_or(|found| found == number)));
        lookup
    }

    #[test]
    fn keys_with_distinct_hashes_are_found_without_the_map() {
        let lookup = check(100_000, |number| HashedKey::of(&number.to_be_bytes()).hash());
        assert!(lookup.crowded.is_empty());
        assert!(lookup.bytes() < 100_000 * 8 * 4, "{}", lookup.bytes());
    }

    #[test]
    fn keys_with_colliding_hashes_are_found() {
        let lookup = check(20_000, |_| 7);
        assert_eq!(lookup.crowded.len(), 20_000 - REACH);
        assert!(lookup.bytes() < 20_000 * 80, "a table of colliding keys does not grow: {}", lookup.bytes());
        check(20_000, |number| u64::from(number / 100) << 32);
    }
}
