//! Moves old ledger entries from the key-value store to ledger files, so that neither a checkpoint nor a start has to go through them.
//!
//! Every node does that by itself when it has stored the state. The files are the same on all nodes, so nothing about them is in the log.
//! What a crash leaves behind:
//! - a file that the stored state does not name is marked as pending, and removed by the next start;
//! - as soon as the stored state names a file, it has no pairs of its entries. Both happen in one atomic batch.
//!
//! The commitments to erasable texts leave the memory at the same opportunity. Their files are temporary, so a crash leaves nothing of them.

use lineate_state::{
    files::ledger_file_of_pair,
    meta::{LedgerFileWriter, Meta, SpillWriter},
};
use lineate_storage::{
    Result as StorageResult,
    blob::{BlobInfo, Lease},
};

use crate::{
    Result,
    blobs::Blobs,
    replica::{
        Shared,
        checkpoint::{StoredState, read_checkpoint},
    },
};

/// The base-2 logarithm of the number of entries in a file (65,536).
const LEVEL: u8 = 16;

/// Writes ledger files.
pub(crate) struct LedgerFiles {
    meta: Shared<Meta>,
    blobs: Blobs,
    /// Protects a file until the state in memory names it.
    lease: Lease,
}

impl LedgerFiles {
    pub(crate) fn new(meta: Shared<Meta>, blobs: Blobs) -> Self {
        Self { lease: blobs.lease(), meta, blobs }
    }

    /// Writes files while the stored state has enough entries for another one. `stored` is the number of its entries. Returns false if
    /// there is no disk space. The next call continues then.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub(crate) fn write(&self, state: &mut StoredState, stored: u64) -> StorageResult<bool> {
        loop {
            let writer = LedgerFileWriter::begin(self.meta.read().ledger(), stored, LEVEL);
            let Some(mut writer) = writer else { return Ok(true) };
            while !writer.advance(self.meta.read().ledger()) {}
            if let Err(error) = self.blobs.check_space_for(writer.bytes()) {
                tracing::debug!(%error, "no disk space for a ledger file; its entries stay where they are");
                return Ok(false);
            }
            let file = match writer.finish(&self.lease) {
                Ok(file) => file,
                Err(error) => {
                    self.lease.release();
                    return if error.is_retryable() { Ok(false) } else { Err(error) };
                }
            };
            state.apply(file.changes(), state.position())?;
            if let Err(error) = self.meta.write().use_ledger_file(file, self.blobs.store().clone()) {
                tracing::warn!(%error, "a ledger file cannot be opened; its entries stay in memory");
                return Ok(true);
            }
            self.lease.mark_referenced();
        }
    }

    /// Writes spill files while enough commitments to erasable texts are in memory. If that fails, the next call tries again.
    pub(super) fn spill_commitments(&self) {
        loop {
            let writer = SpillWriter::begin(self.meta.read().texts());
            let Some(writer) = writer else { return };
            match writer.finish(self.blobs.store().as_ref()) {
                Ok(file) => self.meta.write().use_spill_file(file),
                Err(error) => {
                    tracing::warn!(%error, "failed to spill commitments to sealed texts; they stay in memory");
                    return;
                }
            }
        }
    }
}

/// Copies the ledger files that a checkpoint names from other nodes. Without them, a node cannot open its state.
///
/// # Errors
/// Returns an error if the checkpoint is damaged, or if a file cannot be copied now.
pub(crate) fn fetch_ledger_files(blobs: &Blobs, checkpoint: BlobInfo) -> Result<()> {
    let mut files = Vec::new();
    read_checkpoint(blobs.store().as_ref(), checkpoint, |key, value| {
        files.extend(ledger_file_of_pair(key, value)?);
        Ok(())
    })?;
    files.iter().try_for_each(|file| blobs.fetch(file))
}
