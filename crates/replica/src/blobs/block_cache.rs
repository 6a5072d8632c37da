//! Reads files of other places in blocks, and keeps some blocks in a cache that a long read does not empty.
//!
//! A long read touches each block several times in a row, and then never again. Lookups return to the same blocks. So a block that is read
//! for the first time enters a small probationary queue. If it is needed again after it was evicted from there, it enters the main LRU
//! cache. This is the idea of 2Q (Johnson and Shasha, VLDB 1994).

use std::{hash::Hash, num::NonZero};

use bytes::{Bytes, BytesMut};
use lineate_storage::{Error as StorageError, Result as StorageResult};
use lru::LruCache;

/// The size of a block. The last one of a file can be smaller.
pub(super) const BLOCK_BYTES: u64 = 256 * 1024;
/// How many blocks stay in memory.
pub(super) const BLOCKS: usize = 256;

/// Reads `length` bytes of a file of `bytes`. `read_block` gets the number of a block, and how many are wanted from there on.
///
/// # Errors
/// The range exceeds the file, and those of `read_block`.
pub(super) fn read_blocks(
    bytes: u64,
    offset: u64,
    length: usize,
    read_block: impl Fn(u64, u64) -> StorageResult<Bytes>,
) -> StorageResult<Bytes> {
    let end = offset.checked_add(length as u64).filter(|end| *end <= bytes);
    let end = end.ok_or_else(|| StorageError::Invalid {
        reason: format!("{length} bytes at offset {offset} exceed a blob of {bytes} bytes"),
    })?;
    let (mut read, mut at) = (BytesMut::new(), offset);
    while at < end {
        let (number, start) = (at / BLOCK_BYTES, (at % BLOCK_BYTES) as usize);
        let block = read_block(number, end.div_ceil(BLOCK_BYTES) - number)?;
        let here = (block.len() - start).min((end - at) as usize);
        if here == length {
            return Ok(block.slice(start..start + here));
        }
        read.extend_from_slice(&block.slice(start..start + here));
        at += here as u64;
    }
    Ok(read.freeze())
}

/// A bounded map from blocks to their content.
pub(super) struct BlockCache<K, V> {
    /// Blocks that were recently read for the first time.
    first: LruCache<K, V>,
    /// Blocks that were read again later.
    again: LruCache<K, V>,
    /// Which blocks were read for the first time. It remembers more of them than `first` has room for.
    seen: LruCache<K, ()>,
}

impl<K: Copy + Hash + Eq, V: Clone> BlockCache<K, V> {
    /// At most `capacity` blocks.
    pub(super) fn new(capacity: usize) -> Self {
        let first = capacity / 4;
        Self { first: cache_of(first), again: cache_of(capacity - first), seen: cache_of(4 * capacity) }
    }

    pub(super) fn get(&mut self, key: &K) -> Option<V> {
        self.again.get(key).or_else(|| self.first.get(key)).cloned()
    }

    /// Adds a block, unless it is there.
    pub(super) fn insert(&mut self, key: K, value: V) {
        if self.get(&key).is_some() {
            return;
        }
        if self.seen.get(&key).is_some() {
            self.again.put(key, value);
        } else {
            self.seen.put(key, ());
            self.first.put(key, value);
        }
    }

    pub(super) fn retain(&mut self, wanted: impl Fn(&K) -> bool) {
        self.first.retain(|key, _| wanted(key));
        self.again.retain(|key, _| wanted(key));
        self.seen.retain(|key, _| wanted(key));
    }
}

/// An empty cache with room for at least one entry.
fn cache_of<K: Hash + Eq, V>(capacity: usize) -> LruCache<K, V> {
    LruCache::sparse(NonZero::new(capacity).unwrap_or(NonZero::<usize>::MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_that_are_needed_again_and_again_survive_long_reads() {
        const NEEDED: u64 = 6;
        let mut cache = BlockCache::new(8);
        // Whether a block had to be fetched.
        let mut fetch = |block: u64| {
            let is_missing = cache.get(&block).is_none();
            if is_missing {
                cache.insert(block, block);
            }
            is_missing
        };
        for (round, expected) in (1..).zip([6, 6, 0, 0]) {
            assert_eq!((0..NEEDED).filter(|block| fetch(*block)).count(), expected);
            for block in 100 * round..100 * round + 20 {
                for _ in 0..3 {
                    fetch(block);
                }
            }
        }
    }
}
