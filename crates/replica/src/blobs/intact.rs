//! Hashes files before they are read, if they have no checksums of their own, or are copied into new ones. Segments are not hashed for
//! each read, because a lookup needs only a few pages of a large file.

use std::{
    num::NonZero,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use lineate_storage::Error as StorageError;
use lineate_types::Hash;
use lru::LruCache;

use super::Blobs;
use crate::Result;

/// A file counts as intact for so many times as long as it took to hash it. So small ones are hashed for each read, and the parts of a large
/// one can be read without hashing it again and again.
const TRUST: u32 = 20;
/// How many such files are remembered.
const TRUSTED_FILES: NonZero<usize> = NonZero::new(1_024).expect("invariant: it is not 0");

/// Until when files count as intact.
pub(super) struct Trusted(Mutex<LruCache<Hash, Instant>>);

impl Default for Trusted {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(TRUSTED_FILES)))
    }
}

impl Trusted {
    fn lock(&self) -> MutexGuard<'_, LruCache<Hash, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Blobs {
    /// Hashes the copy of a blob that this node reads. If that is damaged, a node of a cluster replaces its own, or reads on another node
    /// from now on. Missing files and those in the object store are left to their readers. Not for async tasks.
    ///
    /// # Errors
    /// It is damaged, and there is no intact copy that can be reached.
    pub fn repair_if_damaged(&self, blob: &Hash) -> Result<()> {
        let since = Instant::now();
        match (self.local.verify(blob), &self.copies) {
            (Ok(_), _) => {}
            (Err(StorageError::NotFound { .. }), Some(copies)) if !self.objects.has(blob) => {
                copies.find_intact(blob)?;
            }
            (Err(StorageError::NotFound { .. }), _) => return Ok(()),
            (Err(problem @ (StorageError::Corrupt { .. } | StorageError::Io { .. })), Some(copies)) => {
                if let Err(error) = self.repair(blob) {
                    // So that the status names it.
                    copies.damage.note(*blob);
                    tracing::debug!(%blob, %error, "failed to replace a damaged file");
                    return Err(problem.into());
                }
                tracing::warn!(%blob, %problem, "replaced a damaged file by the copy of another node");
            }
            (Err(error), _) => return Err(error.into()),
        }
        self.trusted.lock().put(*blob, Instant::now() + TRUST * since.elapsed());
        Ok(())
    }

    /// Like [`Self::repair_if_damaged`], unless the blob was intact a moment ago.
    ///
    /// # Errors
    /// Those of [`Self::repair_if_damaged`].
    pub fn ensure_intact(&self, blob: &Hash) -> Result<()> {
        let is_trusted = self.trusted.lock().peek(blob).is_some_and(|until| Instant::now() < *until);
        if is_trusted { Ok(()) } else { self.repair_if_damaged(blob) }
    }

    /// Like [`Self::ensure_intact`], for a reader that finds and reports damage itself. So it does nothing without other nodes.
    pub fn prefer_intact(&self, blob: &Hash) {
        if self.copies.is_some()
            && let Err(error) = self.ensure_intact(blob)
        {
            tracing::debug!(%blob, %error, "found no intact copy of a file");
        }
    }

    /// Whether all other nodes answer, and none has an intact copy of a blob. Not for async tasks.
    pub(super) fn is_damaged_everywhere(&self, blob: &Hash) -> bool {
        self.copies.as_ref().is_none_or(|copies| copies.has_no_intact(blob))
    }

    /// Whether other nodes may have copies.
    pub(super) fn has_other_nodes(&self) -> bool {
        self.copies.as_ref().is_some_and(|copies| copies.placement().members().len() > 1)
    }
}
