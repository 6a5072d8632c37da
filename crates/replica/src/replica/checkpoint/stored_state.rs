//! The state in the key-value store. It is used by one thread only.

use std::{io, sync::Arc};

use lineate_consensus::LogPosition;
use lineate_state::StateHasher;
use lineate_storage::{
    Error as StorageError, Result as StorageResult,
    blob::{BlobInfo, BlobStore, BlobWriter},
    kv::{KvBatch, OrderedKv, Pair},
};
use lineate_types::{GroupId, Hash, limits};

use super::{APPLIED, TREE, encode_position, format, stored_position};
use crate::Result;

/// The stored state of a store.
pub struct StoredState {
    kv: Arc<dyn OrderedKv>,
    blobs: Arc<dyn BlobStore>,
    position: LogPosition,
}

impl StoredState {
    /// Opens the stored state, which may be empty.
    ///
    /// # Errors
    /// Returns an error if its position is damaged or was written by a newer release.
    pub fn open(kv: Arc<dyn OrderedKv>, blobs: Arc<dyn BlobStore>) -> Result<Self> {
        let position = stored_position(kv.as_ref())?;
        Ok(Self { kv, blobs, position })
    }

    /// Its log position.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// Stores the changes up to a position, together with the position, in one atomic batch.
    ///
    /// # Errors
    /// Returns an error if the batch cannot be written.
    pub fn apply(&mut self, mut batch: KvBatch, position: LogPosition) -> StorageResult<()> {
        batch.put(APPLIED, encode_position(position));
        self.kv.apply(TREE, batch)?;
        self.position = position;
        Ok(())
    }

    /// Makes the stored changes durable, and frees the disk space of what they replaced.
    pub(in crate::replica) fn sync(&self) -> StorageResult<()> {
        self.kv.sync()
    }

    /// Writes the whole state to a blob, and makes the key-value store durable.
    ///
    /// # Errors
    /// Returns an error if one of them cannot be written.
    pub fn write_checkpoint(&self) -> StorageResult<BlobInfo> {
        let mut blob = self.blobs.writer()?;
        write(blob.as_mut(), &format::header(GroupId::STORE))?;
        let mut count = 0;
        self.read_pairs(|pairs| {
            let mut piece = Vec::new();
            pairs.iter().for_each(|(key, value)| format::put(&mut piece, key, value));
            count += pairs.len() as u64;
            write(blob.as_mut(), &piece)
        })?;
        write(blob.as_mut(), &format::end(self.position, count))?;
        // After a power loss, the stored state must not be older than the truncated log. It would have to be rebuilt.
        self.kv.sync()?;
        blob.finish()
    }

    /// Hashes the whole state, to compare it with that of other nodes.
    ///
    /// # Errors
    /// Returns an error if it cannot be read, or is damaged.
    pub(crate) fn hash(&self) -> StorageResult<Hash> {
        let mut hasher = StateHasher::new();
        let damaged = |error: lineate_state::Error| {
            StorageError::io("hash", "the stored state", io::Error::other(error))
        };
        self.read_pairs(|pairs| {
            pairs.iter().try_for_each(|(key, value)| hasher.add(key, value)).map_err(damaged)
        })?;
        Ok(hasher.finish())
    }

    /// Passes all pairs but the position to `visit`, in pieces and in the order of their keys.
    fn read_pairs(&self, mut visit: impl FnMut(&[Pair]) -> StorageResult<()>) -> StorageResult<()> {
        let mut last: Option<Vec<u8>> = None;
        loop {
            let mut pairs = self.kv.pairs_after(TREE, last.as_deref(), limits::CHECKPOINT_PIECE_BYTES)?;
            let Some((key, _)) = pairs.last() else { return Ok(()) };
            last = Some(key.clone());
            pairs.retain(|(key, _)| key != APPLIED);
            visit(&pairs)?;
        }
    }
}

fn write(blob: &mut dyn BlobWriter, bytes: &[u8]) -> StorageResult<()> {
    blob.write_all(bytes)
        .map_err(|source| StorageError::io("write a checkpoint in", "the blob store", source))
}
