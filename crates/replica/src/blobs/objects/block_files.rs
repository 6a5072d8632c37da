//! Blocks on the disk of this node, so that they need not be requested again.
//!
//! Each block is a file. They are in the directory of temporary files, which is emptied when the store is opened. So nothing depends on what a
//! crash leaves of them. They never use the disk space that is reserved ([`DiskReserve`]).

use std::{
    fs,
    num::NonZero,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use lineate_types::Hash;
use lru::LruCache;

use crate::blobs::{block_cache::BLOCK_BYTES, disk_reserve::DiskReserve};

/// A file, and the number of a block of it.
type Key = (Hash, u64);

/// A bounded number of blocks.
pub(super) struct BlockFiles {
    directory: PathBuf,
    /// 0 if nothing is kept.
    capacity: usize,
    reserve: DiskReserve,
    kept: Mutex<LruCache<Key, ()>>,
}

impl BlockFiles {
    /// At most `bytes`, in a directory that does not exist yet.
    pub(super) fn new(directory: PathBuf, bytes: u64, reserve: DiskReserve) -> Self {
        let capacity = usize::try_from(bytes / BLOCK_BYTES).unwrap_or(usize::MAX);
        let kept = LruCache::sparse(NonZero::new(capacity).unwrap_or(NonZero::<usize>::MIN));
        Self { directory, capacity, reserve, kept: Mutex::new(kept) }
    }

    /// Returns a block if it is there.
    pub(super) fn get(&self, key: &Key) -> Option<Bytes> {
        self.kept().get(key)?;
        // It may have been removed meanwhile, or not be complete yet. The caller checks the length.
        fs::read(self.path(key)).ok().map(Bytes::from)
    }

    /// Keeps a block, if there is disk space. Removes the least recently used ones.
    pub(super) fn insert(&self, key: Key, block: &[u8]) {
        if self.capacity == 0 {
            return;
        }
        let written = match self.reserve.grant(block.len() as u64) {
            Ok(_grant) => self.write(&key, block).inspect_err(|error| {
                tracing::debug!(%error, "a block of a file in the object store is not kept");
            }),
            // The others give back their space as well.
            Err(_) => return self.retain(|_| false),
        };
        if written.is_err() {
            return self.remove(&key);
        }
        let mut kept = self.kept();
        if kept.get(&key).is_none()
            && let Some((oldest, ())) = kept.push(key, ())
        {
            self.remove(&oldest);
        }
    }

    /// Removes all other blocks.
    pub(super) fn retain(&self, is_wanted: impl Fn(&Key) -> bool) {
        self.kept().retain(|key, ()| {
            let is_wanted = is_wanted(key);
            if !is_wanted {
                self.remove(key);
            }
            is_wanted
        });
    }

    fn write(&self, key: &Key, block: &[u8]) -> std::io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        fs::write(self.path(key), block)
    }

    fn remove(&self, key: &Key) {
        // If it is gone, another thread has removed it.
        drop(fs::remove_file(self.path(key)));
    }

    fn path(&self, (file, number): &Key) -> PathBuf {
        self.directory.join(format!("{}-{number}", file.to_hex()))
    }

    fn kept(&self) -> MutexGuard<'_, LruCache<Key, ()>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::blobs::SystemDisk;

    #[test]
    fn the_least_recently_used_blocks_go_and_leave_no_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let reserve = DiskReserve::new(directory.path().to_owned(), Arc::new(SystemDisk));
        let blocks = BlockFiles::new(directory.path().join("blocks"), 3 * BLOCK_BYTES, reserve);
        let file = Hash::of(b"file");
        for number in 0..3 {
            blocks.insert((file, number), &[number as u8]);
        }
        assert_eq!(blocks.get(&(file, 0)).as_deref(), Some(&[0][..]));
        blocks.insert((file, 3), &[3]);
        let there = |number| blocks.get(&(file, number)).is_some();
        assert_eq!([0, 1, 2, 3].map(there), [true, false, true, true]);
        blocks.retain(|(_, number)| *number == 2);
        assert_eq!([0, 1, 2, 3].map(there), [false, false, true, false]);
        assert_eq!(fs::read_dir(directory.path().join("blocks")).expect("lists").count(), 1);
    }
}
