//! Reserves disk space, so that work in progress can be finished when the disk is nearly full (`docs/design/storage.md#the-disk-reserve`).
//!
//! Invariants:
//! - new data gets a grant for its bytes before it is written. A grant never touches the reserve or the space of other
//!   grants;
//! - a grant is held until its bytes are written, so that concurrent writers cannot get the same space.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use lineate_storage::blob::{BlobFile, BlobStore, BlobWriter, Lease, StagedBlob};
use lineate_types::{ErrorKind, HasKind, Hash, limits};

use super::kept_files::KeptFiles;
use crate::{Error, Result};

/// Measures free disk space.
pub trait DiskSpace: Send + Sync {
    /// The free space of the file system that contains `path`, in bytes.
    ///
    /// # Errors
    /// Returns an error if it cannot be determined.
    fn available_bytes(&self, path: &Path) -> lineate_storage::Result<u64>;
}

/// The real file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemDisk;

impl DiskSpace for SystemDisk {
    fn available_bytes(&self, path: &Path) -> lineate_storage::Result<u64> {
        lineate_storage::available_bytes(path)
    }
}

/// Keeps [`limits::RESERVED_DISK_BYTES`] free of new data.
#[derive(Clone)]
pub struct DiskReserve {
    path: PathBuf,
    disk: Arc<dyn DiskSpace>,
    granted: Arc<AtomicU64>,
    refusals: Arc<AtomicU64>,
    /// The files that are removed before a grant is refused.
    pub(super) kept: Option<Arc<KeptFiles>>,
}

/// A grant to write some bytes. Must be held until they are written.
pub struct Grant {
    granted: Arc<AtomicU64>,
    bytes: u64,
}

impl DiskReserve {
    /// The reserve of the file system that contains `path`.
    pub fn new(path: PathBuf, disk: Arc<dyn DiskSpace>) -> Self {
        Self { path, disk, granted: Arc::default(), refusals: Arc::default(), kept: None }
    }

    /// The same reserve, which removes the files that are kept for a backup when space gets short.
    pub(crate) fn with_kept(self, kept: Arc<KeptFiles>) -> Self {
        Self { kept: Some(kept), ..self }
    }

    /// How many grants were refused. Space that is only kept for convenience should be freed when this grows.
    pub(crate) fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    /// Grants space for `bytes` of new data.
    ///
    /// # Errors
    /// Returns an error if it would touch the reserve, or if the free space cannot be determined.
    pub fn grant(&self, bytes: u64) -> Result<Grant> {
        let before = self.granted.fetch_add(bytes, Ordering::SeqCst);
        let grant = Grant { granted: self.granted.clone(), bytes };
        let mut available = self.disk.available_bytes(&self.path)?;
        let wanted = before.saturating_add(bytes);
        let left = available.saturating_sub(limits::RESERVED_DISK_BYTES.saturating_add(wanted));
        if self.kept.as_ref().is_some_and(|kept| kept.make_room(left)) {
            available = self.disk.available_bytes(&self.path)?;
        }
        if available >= limits::RESERVED_DISK_BYTES.saturating_add(wanted) {
            return Ok(grant);
        }
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let besides = if wanted == 0 { String::new() } else { format!(" and {wanted} more are needed") };
        Err(Error::ResourceExhausted(format!(
            "the disk of {} has {available} free bytes, but {} are reserved{besides}; free space, no restart is needed",
            self.path.display(),
            limits::RESERVED_DISK_BYTES
        )))
    }

    /// Whether `bytes` are free beside all grants. Frees nothing, and counts no refusal.
    pub(crate) fn has_spare(&self, bytes: u64) -> bool {
        let needed = bytes.saturating_add(self.granted.load(Ordering::SeqCst));
        self.disk.available_bytes(&self.path).is_ok_and(|available| available >= needed)
    }

    /// Limits a writer to new data. If it would touch the reserve, it fails as if the disk were full.
    pub(crate) fn limit(&self, writer: Box<dyn BlobWriter>) -> Box<dyn BlobWriter> {
        Box::new(NewBlob { inner: writer, reserve: self.clone(), grant: None, room: 0 })
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.granted.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

/// Writes blobs of new data through a lease. A blob that would touch the reserve fails as if the disk were full, and
/// leaves nothing behind.
pub struct NewBlobs {
    blobs: Lease,
    reserve: DiskReserve,
}

impl NewBlobs {
    /// Adds the reserve to a lease.
    pub(crate) fn new(blobs: Lease, reserve: DiskReserve) -> Self {
        Self { blobs, reserve }
    }
}

impl BlobStore for NewBlobs {
    fn writer(&self) -> lineate_storage::Result<Box<dyn BlobWriter>> {
        Ok(self.reserve.limit(self.blobs.writer()?))
    }

    fn open(&self, hash: &Hash) -> lineate_storage::Result<Arc<dyn BlobFile>> {
        self.blobs.open(hash)
    }

    fn delete(&self, hash: &Hash) -> lineate_storage::Result<()> {
        self.blobs.delete(hash)
    }

    fn list(
        &self,
        visit: &mut dyn FnMut(Hash, u64) -> lineate_storage::Result<()>,
    ) -> lineate_storage::Result<()> {
        self.blobs.list(visit)
    }
}

struct NewBlob {
    inner: Box<dyn BlobWriter>,
    reserve: DiskReserve,
    grant: Option<Grant>,
    /// The part of the grant that is not written yet.
    room: u64,
}

/// The minimum size of a grant, so that small writes do not each query the free space.
const GRANT_BYTES: u64 = 256 * 1024;

impl Write for NewBlob {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let wanted = bytes.len() as u64;
        if self.room < wanted {
            self.grant = None;
            let granted = wanted.max(GRANT_BYTES);
            self.grant = Some(self.reserve.grant(granted).map_err(as_io)?);
            self.room = granted;
        }
        let written = self.inner.write(bytes)?;
        self.room = self.room.saturating_sub(written as u64);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Converts the error of the reserve, so that it looks like a full disk.
fn as_io(refusal: Error) -> io::Error {
    match refusal.kind() {
        ErrorKind::ResourceExhausted => io::Error::new(io::ErrorKind::StorageFull, refusal),
        _ => io::Error::other(refusal),
    }
}

impl BlobWriter for NewBlob {
    fn stage(self: Box<Self>) -> lineate_storage::Result<Box<dyn StagedBlob>> {
        self.inner.stage()
    }
}
