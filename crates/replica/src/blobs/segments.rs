//! Caches open segments, so that their footers and key indexes are read only once.

use std::{
    collections::BTreeSet,
    num::NonZero,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_segment::{
    Error as SegmentError,
    segment::{Segment, SegmentInfo},
};
use lineate_storage::{Error as StorageError, blob::BlobStore};
use lineate_types::{Hash, TimestampUs, limits};
use lru::LruCache;

use crate::Result;

/// A cache of open segments.
pub(crate) struct Segments {
    blobs: Arc<dyn BlobStore>,
    open: Mutex<LruCache<FileKey, Arc<Segment>>>,
    capacity: usize,
}

/// A file and its commit time. The same file can be loaded twice, with different commit times.
type FileKey = (Hash, Option<TimestampUs>);

impl Segments {
    /// Keeps at most `capacity` segments open.
    pub(crate) fn new(blobs: Arc<dyn BlobStore>, capacity: usize) -> Self {
        let open = LruCache::sparse(NonZero::new(capacity).unwrap_or(NonZero::<usize>::MIN));
        Self { blobs, open: Mutex::new(open), capacity }
    }

    /// How many segments one lookup may hold open at a time.
    pub(crate) fn at_once(&self) -> usize {
        self.capacity.div_ceil(limits::LOOKUP_LOADS)
    }

    /// Returns a segment of a manifest. Opens it if it is not cached.
    ///
    /// # Errors
    /// Returns an error if the segment is missing or damaged.
    pub(crate) fn open(&self, info: &SegmentInfo) -> Result<Arc<Segment>> {
        let key = (info.segment, info.commit_times().map(|range| range.max));
        if let Some(segment) = self.lock().get(&key) {
            return Ok(segment.clone());
        }
        // Opened without the lock. If two callers do so, one of the segments is kept.
        let segment = Arc::new(self.open_uncached(info)?);
        Ok(self.lock().get_or_insert(key, || segment).clone())
    }

    /// Opens a segment. If there are no file descriptors left, closes the least recently used segments and retries.
    fn open_uncached(&self, info: &SegmentInfo) -> Result<Segment> {
        loop {
            let refused = match Segment::open(self.blobs.as_ref(), info) {
                Err(error @ SegmentError::Storage(StorageError::Descriptors { .. })) => error,
                opened => return Ok(opened?),
            };
            // Dropping the list closes them, without holding the lock, unless a reader still uses them.
            let closing = take_older_half(&mut self.lock());
            if closing.is_empty() {
                return Err(refused.into());
            }
            tracing::debug!(
                segments = closing.len(),
                "closed unused segments, because there were no file descriptors left"
            );
        }
    }

    /// Forgets all segments, so that their files are opened again.
    pub(crate) fn close_all(&self) {
        self.lock().clear();
    }

    /// Forgets a file that no manifest references any more.
    pub(crate) fn forget(&self, blob: &Hash) {
        self.lock().retain(|(segment, _), _| segment != blob);
    }

    /// Forgets files that no manifest references any more. Call it before asking whether they are still open, so that only readers count.
    pub(crate) fn forget_all(&self, blobs: &BTreeSet<Hash>) {
        self.lock().retain(|(segment, _), _| !blobs.contains(segment));
    }

    fn lock(&self) -> MutexGuard<'_, LruCache<FileKey, Arc<Segment>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes and returns the least recently used half, rounded up.
fn take_older_half<K: std::hash::Hash + Eq, V>(cache: &mut LruCache<K, V>) -> Vec<V> {
    let older = cache.len().div_ceil(2);
    (0..older).filter_map(|_| cache.pop_lru()).map(|(_, value)| value).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_most_recently_used_are_kept(capacity in 1_usize..5, steps in prop::collection::vec((0_u8..4, 0_u8..8), 0..60)) {
            let mut cache = LruCache::sparse(NonZero::new(capacity).expect("not 0"));
            // Least recently used first.
            let mut expected: Vec<u8> = Vec::new();
            for (what, key) in steps {
                match what {
                    0 => {
                        let is_there = expected.contains(&key);
                        prop_assert_eq!(cache.get(&key).copied(), is_there.then_some(key));
                        if is_there {
                            expected.retain(|held| *held != key);
                            expected.push(key);
                        }
                    }
                    1 => {
                        prop_assert_eq!(*cache.get_or_insert(key, || key), key);
                        expected.retain(|held| *held != key);
                        expected.push(key);
                        expected.drain(..expected.len().saturating_sub(capacity));
                    }
                    2 => {
                        let taken = take_older_half(&mut cache);
                        let older: Vec<u8> = expected.drain(..expected.len().div_ceil(2)).collect();
                        prop_assert_eq!(taken, older);
                    }
                    _ => {
                        cache.retain(|held, _| *held != key);
                        expected.retain(|held| *held != key);
                    }
                }
                let held: Vec<u8> = cache.iter().rev().map(|(held, _)| *held).collect();
                prop_assert_eq!(&held, &expected);
                prop_assert_eq!(cache.len(), expected.len());
            }
        }
    }
}
