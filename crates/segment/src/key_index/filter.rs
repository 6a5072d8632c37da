//! Rules keys out of an index without reading it. A filter is only in memory.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;

/// With four bits for each key, one or two in a hundred absent keys pass.
const KEYS_PER_WORD: usize = 6;

/// The greatest of some keys, and a Bloom filter that has all bits of a key in one word.
pub(super) struct KeyFilter {
    /// It rules out new keys that are ordered by time.
    greatest: Vec<u8>,
    words: Vec<u64>,
}

impl KeyFilter {
    /// Has room for so many keys.
    pub(super) fn new(keys: usize) -> Self {
        Self { greatest: Vec::new(), words: vec![0; keys.div_ceil(KEYS_PER_WORD)] }
    }

    pub(super) fn add(&mut self, key: &[u8]) {
        if key > self.greatest.as_slice() {
            key.clone_into(&mut self.greatest);
        }
        let (position, bits) = self.bits_of(key);
        if let Some(word) = self.words.get_mut(position) {
            *word |= bits;
        }
    }

    pub(super) fn may_have(&self, key: &[u8]) -> bool {
        if key > self.greatest.as_slice() {
            return false;
        }
        let (position, bits) = self.bits_of(key);
        self.words.get(position).is_none_or(|word| (*word & bits) == bits)
    }

    /// The position of the word of a key, and its bits there.
    fn bits_of(&self, key: &[u8]) -> (usize, u64) {
        let hash = FixedState::default().hash_one(key);
        let bits = (0..4_u32).fold(0_u64, |bits, field| bits | (1_u64 << ((hash >> (6 * field)) % 64)));
        ((hash >> 32) as usize % self.words.len().max(1), bits)
    }
}
