//! A lease protects new blobs from garbage collection until a command refers to them.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_types::Hash;

use super::{BlobFile, BlobInfo, BlobStore, BlobWriter, StagedBlob, garbage_collector::GarbageCollector};
use crate::Result;

/// A blob store whose new blobs are not garbage collected. This includes blobs that existed before and were about to be
/// deleted. Clones share the lease.
///
/// If the lease is dropped before [`Lease::mark_in_flight`], it is released. If it is dropped later, but before
/// [`Lease::mark_referenced`] or [`Lease::release`], the outcome of the command is unknown. Then the blobs are kept
/// until the store is reopened.
#[derive(Clone)]
pub struct Lease {
    inner: Arc<Inner>,
}

struct Inner {
    collector: GarbageCollector,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    blobs: BTreeSet<Hash>,
    is_in_flight: bool,
}

impl Lease {
    pub(super) fn new(collector: GarbageCollector) -> Self {
        Self { inner: Arc::new(Inner { collector, held: Mutex::default() }) }
    }

    /// Adds a blob that exists or is about to be written.
    ///
    /// # Errors
    /// The blob cannot be marked as pending.
    pub fn hold(&self, blob: Hash) -> Result<()> {
        let mut held = self.held();
        if !held.blobs.contains(&blob) {
            self.inner.collector.begin_lease(blob)?;
            held.blobs.insert(blob);
        }
        Ok(())
    }

    /// The blobs it holds.
    pub fn blobs(&self) -> BTreeSet<Hash> {
        self.held().blobs.clone()
    }

    /// Call this before proposing the command that refers to the blobs.
    pub fn mark_in_flight(&self) {
        self.held().is_in_flight = true;
    }

    /// The command has been applied, and the blobs are referenced. Call this before acknowledging the command. Until
    /// then, a restart deletes the blobs if the state does not refer to them.
    ///
    /// Blocks on I/O for each blob, so do not call it in async tasks.
    pub fn mark_referenced(&self) {
        self.inner.collector.release_referenced(&self.take());
    }

    /// No command in flight will refer to the blobs. They are deleted unless something else refers to them.
    pub fn release(&self) {
        self.inner.collector.release_unreferenced(&self.take());
    }

    fn take(&self) -> BTreeSet<Hash> {
        std::mem::take(&mut *self.held()).blobs
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.inner.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let held = self.held.get_mut().unwrap_or_else(PoisonError::into_inner);
        if !held.is_in_flight {
            self.collector.abandon(&held.blobs);
        }
    }
}

impl BlobStore for Lease {
    fn writer(&self) -> Result<Box<dyn BlobWriter>> {
        let writer = self.inner.collector.blobs().writer()?;
        Ok(Box::new(Writer { lease: self.clone(), writer }))
    }

    fn open(&self, hash: &Hash) -> Result<Arc<dyn BlobFile>> {
        self.inner.collector.blobs().open(hash)
    }

    fn delete(&self, hash: &Hash) -> Result<()> {
        self.inner.collector.blobs().delete(hash)
    }

    fn list(&self, visit: &mut dyn FnMut(Hash, u64) -> Result<()>) -> Result<()> {
        self.inner.collector.blobs().list(visit)
    }
}

struct Writer {
    lease: Lease,
    writer: Box<dyn BlobWriter>,
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

impl BlobWriter for Writer {
    fn stage(self: Box<Self>) -> Result<Box<dyn StagedBlob>> {
        let Self { lease, writer } = *self;
        Ok(Box::new(Staged { lease, blob: writer.stage()? }))
    }
}

struct Staged {
    lease: Lease,
    blob: Box<dyn StagedBlob>,
}

impl StagedBlob for Staged {
    fn info(&self) -> BlobInfo {
        self.blob.info()
    }

    fn persist(self: Box<Self>) -> Result<BlobInfo> {
        self.lease.hold(self.blob.info().hash)?;
        self.blob.persist()
    }
}
