//! Removes deleted pairs from the files of the stored state.
//!
//! An erasure deletes hashes of files and tags of principals from the state, but the key-value engine keeps deleted pairs in its files.
//! So the files are rewritten after each erasure. The store records the last erasure for which this was done. After a crash, the work is
//! repeated.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use lineate_storage::kv::{KvBatch, OrderedKv, RewritableKv};

use crate::{Error, Result, blobs::DiskReserve};

/// The tree that records the last erasure, and its only key.
const TREE: &str = "rewritten";
const KEY: &[u8] = b"at";

/// Rewrites the files of the stored state after erasures.
pub(crate) struct Rewriting {
    kv: Arc<RewritableKv>,
    tmp: PathBuf,
    reserve: DiskReserve,
    /// The log index up to which the files contain nothing that was erased.
    done: Arc<AtomicU64>,
}

impl Rewriting {
    /// Rewrites the files of `kv`. The new files are written to the directory `tmp` first.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(crate) fn new(kv: Arc<RewritableKv>, tmp: PathBuf, reserve: DiskReserve) -> Result<Self> {
        let noted = kv.get(TREE, KEY)?;
        let done = noted.and_then(|bytes| Some(u64::from_be_bytes(bytes.try_into().ok()?))).unwrap_or(0);
        Ok(Self { kv, tmp, reserve, done: Arc::new(AtomicU64::new(done)) })
    }

    /// The log index of the last erasure for which the files were rewritten.
    pub(crate) fn done(&self) -> Arc<AtomicU64> {
        self.done.clone()
    }

    /// Rewrites the files if there was an erasure since the last time. If this fails, the next batch of changes repeats it.
    pub(crate) fn forget(&mut self, erased_at: u64) {
        if erased_at <= self.done.load(Ordering::Relaxed) {
            return;
        }
        match self.rewrite(erased_at) {
            Ok(true) => self.done.store(erased_at, Ordering::Relaxed),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to rewrite the stored state, will retry; it may still contain hashes of erased texts");
            }
        }
    }

    fn rewrite(&self, erased_at: u64) -> Result<bool> {
        let _grant = self.reserve.grant(self.kv.size_on_disk()?)?;
        if !self.kv.rewrite(&self.tmp.join(format!("kv-{}", uuid::Uuid::new_v4())))? {
            return Ok(false);
        }
        let mut note = KvBatch::new();
        note.put(KEY, erased_at.to_be_bytes());
        self.kv.apply(TREE, note).map_err(Error::from)?;
        Ok(true)
    }
}
