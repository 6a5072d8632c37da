//! Reads around damage in a file, by asking the other nodes for the same bytes, and notes the file for its repair.

use std::{
    collections::BTreeSet,
    num::NonZero,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use lineate_storage::{Error as StorageError, Result as StorageResult, blob::BlobFile};
use lineate_types::{ErrorKind, HasKind, Hash, PeerId, limits};
use lru::LruCache;
use tokio::sync::Notify;

use super::{Copies, block_on};
use crate::{Error, Result, blobs::Blobs, peers::BlobPart};

/// For how long a file that was hashed counts as intact. The parts of a training set are read at about the same time.
const TRUSTED: Duration = Duration::from_secs(60);
/// How many such files are remembered.
const TRUSTED_FILES: NonZero<usize> = NonZero::new(1_024).expect("invariant: it is not 0");

/// What is known about damage in the files of this node.
pub(in crate::blobs) struct Damage {
    /// The files in which readers found some. Each is here at most once.
    found: Mutex<BTreeSet<Hash>>,
    is_found: Notify,
    /// When files were found intact.
    hashed: Mutex<LruCache<Hash, Instant>>,
    pub(in crate::blobs) repaired: AtomicU64,
}

impl Default for Damage {
    fn default() -> Self {
        Self {
            found: Mutex::default(),
            is_found: Notify::new(),
            hashed: Mutex::new(LruCache::sparse(TRUSTED_FILES)),
            repaired: AtomicU64::new(0),
        }
    }
}

impl Damage {
    fn note(&self, blob: Hash) {
        self.found.lock().unwrap_or_else(PoisonError::into_inner).insert(blob);
        self.is_found.notify_one();
    }
}

/// An open file of this node.
struct LocalFile {
    copies: Arc<Copies>,
    blob: Hash,
    file: Arc<dyn BlobFile>,
}

impl LocalFile {
    /// The bytes of another node, if the disk cannot return them.
    fn or_elsewhere(&self, read: StorageResult<Bytes>, offset: u64, length: usize) -> StorageResult<Bytes> {
        read.or_else(|error| match error {
            StorageError::Corrupt { .. } | StorageError::Io { .. } => {
                self.read_other_copy(offset, length, &|_| true).ok_or(error)
            }
            _ => Err(error),
        })
    }
}

impl BlobFile for LocalFile {
    fn len(&self) -> u64 {
        self.file.len()
    }

    fn read_at(&self, offset: u64, length: usize) -> StorageResult<Bytes> {
        self.or_elsewhere(self.file.read_at(offset, length), offset, length)
    }

    fn read_scratch(&self, offset: u64, length: usize) -> StorageResult<Bytes> {
        self.or_elsewhere(self.file.read_scratch(offset, length), offset, length)
    }

    fn read_other_copy(
        &self,
        offset: u64,
        length: usize,
        is_intact: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Bytes> {
        self.copies.damage.note(self.blob);
        self.copies.read_intact(&self.blob, offset, length, is_intact)
    }
}

impl Copies {
    /// A file of this node whose damaged parts are read on the others.
    pub(in crate::blobs) fn local_file(
        self: &Arc<Self>,
        blob: Hash,
        file: Arc<dyn BlobFile>,
    ) -> Arc<dyn BlobFile> {
        Arc::new(LocalFile { copies: self.clone(), blob, file })
    }

    /// Reads bytes of a blob on the other nodes in turn, until they are intact.
    pub(super) fn read_intact(
        &self,
        blob: &Hash,
        offset: u64,
        length: usize,
        is_intact: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Bytes> {
        let read = |peer: PeerId| {
            let mut all = Vec::with_capacity(length);
            while all.len() < length {
                let wanted = (length - all.len()).min(limits::CHUNK_BYTES) as u64;
                let BlobPart { bytes, .. } =
                    block_on(self.peers.read_blob(peer, *blob, offset + all.len() as u64, wanted))?;
                if bytes.is_empty() {
                    break;
                }
                all.extend_from_slice(&bytes);
            }
            match all.len() == length && is_intact(&all) {
                true => Ok(Bytes::from(all)),
                false => Err(Error::Corrupt(format!("blob {blob} is damaged on node {}", peer.node()))),
            }
        };
        self.ask_others(blob, None, read).ok().map(|(_, bytes)| bytes)
    }
}

impl Blobs {
    /// Waits until readers have found damage, and returns the files. Never ends if the store is not a cluster.
    pub async fn found_damaged(&self) -> Vec<Hash> {
        let Some(copies) = &self.copies else { return std::future::pending().await };
        copies.damage.is_found.notified().await;
        let mut found = copies.damage.found.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *found).into_iter().collect()
    }

    /// How many files were replaced by the copies of other nodes.
    pub fn repaired(&self) -> u64 {
        self.copies.as_ref().map_or(0, |copies| copies.damage.repaired.load(Ordering::Relaxed))
    }

    /// Hashes the copy that this node of a cluster has of a blob, and replaces it if it is damaged. Not for async tasks.
    ///
    /// # Errors
    /// It is damaged, and cannot be replaced.
    pub fn repair_if_damaged(&self, blob: &Hash) -> Result<()> {
        let Some(copies) = &self.copies else { return Ok(()) };
        match self.local.verify(blob) {
            Ok(_) => {}
            Err(problem @ (StorageError::Corrupt { .. } | StorageError::Io { .. })) => {
                if let Err(error) = self.repair(blob) {
                    // So that the status names it.
                    copies.damage.note(*blob);
                    tracing::debug!(%blob, %error, "failed to replace a damaged file");
                    return Err(problem.into());
                }
                tracing::warn!(%blob, %problem, "replaced a damaged file by the copy of another node");
            }
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        copies.damage.hashed.lock().unwrap_or_else(PoisonError::into_inner).put(*blob, Instant::now());
        Ok(())
    }

    /// Like [`Self::repair_if_damaged`], unless the blob was intact within the last minute. For files that have no checksums of their own.
    ///
    /// # Errors
    /// Those of [`Self::repair_if_damaged`].
    pub fn ensure_intact(&self, blob: &Hash) -> Result<()> {
        let is_trusted = |copies: &Arc<Copies>| {
            let hashed = copies.damage.hashed.lock().unwrap_or_else(PoisonError::into_inner);
            hashed.peek(blob).is_some_and(|since| since.elapsed() < TRUSTED)
        };
        if self.copies.as_ref().is_some_and(is_trusted) { Ok(()) } else { self.repair_if_damaged(blob) }
    }
}
