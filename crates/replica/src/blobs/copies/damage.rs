//! Reads around damage in a file, by asking the other nodes for the same bytes, and notes the file for its repair.

use std::{
    collections::BTreeSet,
    num::NonZero,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::StreamExt;
use lineate_storage::{Error as StorageError, Result as StorageResult, blob::BlobFile};
use lineate_types::{ErrorKind, HasKind, Hash, Hasher, PeerId, limits};
use lru::LruCache;
use tokio::sync::Notify;

use super::{Copies, block_on};
use crate::{Error, Result, blobs::Blobs, peers::BlobPart};

/// How many damaged copies of other nodes are remembered.
const AVOIDED: NonZero<usize> = NonZero::new(1_024).expect("invariant: it is not 0");

/// What is known about damage in files.
pub(in crate::blobs) struct Damage {
    /// The files in which readers found some. Each is here at most once.
    found: Mutex<BTreeSet<Hash>>,
    is_found: Notify,
    /// The copies of other nodes that were found damaged.
    avoided: Mutex<LruCache<(Hash, PeerId), ()>>,
    pub(in crate::blobs) repaired: AtomicU64,
}

impl Default for Damage {
    fn default() -> Self {
        Self {
            found: Mutex::default(),
            is_found: Notify::new(),
            avoided: Mutex::new(LruCache::sparse(AVOIDED)),
            repaired: AtomicU64::new(0),
        }
    }
}

impl Damage {
    /// Whether the copy of another node was found damaged.
    pub(super) fn is_avoided(&self, blob: &Hash, peer: PeerId) -> bool {
        self.avoided.lock().unwrap_or_else(PoisonError::into_inner).contains(&(*blob, peer))
    }

    /// Has a file of this node repaired.
    pub(in crate::blobs) fn note(&self, blob: Hash) {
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

    /// Hashes the copies of the other nodes in the order in which they are read, until one is intact. The damaged ones come last from then
    /// on. Succeeds if no node has the blob.
    ///
    /// # Errors
    /// No intact one can be reached.
    pub(in crate::blobs) fn find_intact(&self, blob: &Hash) -> StorageResult<()> {
        match self.ask_others(blob, None, |peer| self.hash_on(peer, blob)) {
            Ok(_) | Err(StorageError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether all other nodes answer, and none has an intact copy of a blob.
    pub(in crate::blobs) fn has_no_intact(&self, blob: &Hash) -> bool {
        let is_useless = |error: Error| matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound);
        self.others().into_iter().all(|peer| self.hash_on(peer, blob).is_err_and(is_useless))
    }

    /// Reads the whole copy of another node, and notes whether it is intact.
    fn hash_on(&self, peer: PeerId, blob: &Hash) -> Result<()> {
        let (mut pieces, mut hasher) = (self.peers.fetch_blob(peer, *blob), Hasher::new());
        while let Some(piece) = block_on(pieces.next()) {
            hasher.update(&piece?);
        }
        let avoided = || self.damage.avoided.lock().unwrap_or_else(PoisonError::into_inner);
        if Hash::finish(&hasher) == *blob {
            avoided().pop(&(*blob, peer));
            return Ok(());
        }
        avoided().put((*blob, peer), ());
        self.remote.forget(blob);
        tracing::warn!(%blob, node = peer.node(), "a file is damaged on another node; `lineate verify` there replaces it");
        Err(Error::Corrupt(format!("blob {blob} is damaged on node {}", peer.node())))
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
}
