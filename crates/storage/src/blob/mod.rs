//! Blob storage. A blob is an immutable file that is named by the BLAKE3 hash of its content.
//!
//! Invariants of every implementation:
//! - A blob exists as a whole or not at all. It is durable when [`BlobWriter::finish`] returns.
//! - Writing the same content twice results in the same blob.
//! - If a blob is truncated or disappears while it is read, the error is [`Error::Corrupt`].
//!
//! [`GarbageCollector`] deletes unreferenced blobs while others are in use. Its callers know which blobs are
//! referenced.
//!
//! Deliberately absent: verification of the hash on partial reads. The formats inside blobs have their own checksums,
//! and [`BlobStore::verify`] hashes the whole blob.

mod collector_state;
mod directory;
mod garbage_collector;
mod lease;
mod memory;
mod pending;
mod scratch;

use std::{io::Write, sync::Arc};

use bytes::Bytes;
use lineate_types::{Hash, Hasher};

use crate::{Error, Result};

pub use directory::DirBlobs;
pub use garbage_collector::{GarbageCollector, KeptBlobs, Pin};
pub use lease::Lease;
pub use memory::{BlobFault, MemBlobs};
pub use pending::PendingBlobs;

/// The hash and size of a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobInfo {
    /// The BLAKE3 hash of the content.
    pub hash: Hash,
    /// The size.
    pub bytes: u64,
}

/// Writes a new blob. If it is dropped before [`BlobWriter::finish`], the blob is discarded.
pub trait BlobWriter: Write + Send {
    /// Completes the content. The hash is known then, but the blob does not exist yet.
    ///
    /// # Errors
    /// [`Error::Full`] if the disk is full. The blob is discarded.
    fn stage(self: Box<Self>) -> Result<Box<dyn StagedBlob>>;

    /// Completes the content and makes the blob durable.
    ///
    /// # Errors
    /// [`Error::Full`] if the disk is full. The blob is discarded.
    fn finish(self: Box<Self>) -> Result<BlobInfo> {
        self.stage()?.persist()
    }
}

/// A completely written blob that is not visible yet. If it is dropped before [`StagedBlob::persist`], the blob is
/// discarded.
pub trait StagedBlob: Send {
    /// The hash and size.
    fn info(&self) -> BlobInfo;

    /// Makes the blob visible and durable. If a blob with the same content exists, it survives any failure.
    ///
    /// # Errors
    /// Any I/O error. Then the blob may exist, but may disappear after a crash.
    fn persist(self: Box<Self>) -> Result<BlobInfo>;
}

/// An open blob. It stays readable even if it is deleted.
pub trait BlobFile: Send + Sync {
    /// The size in bytes.
    fn len(&self) -> u64;

    /// Reads exactly `length` bytes at `offset`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the range exceeds the blob, [`Error::Corrupt`] if the file has been truncated since it was
    /// opened.
    fn read_at(&self, offset: u64, length: usize) -> Result<Bytes>;

    /// Like [`Self::read_at`], for bytes that are dropped soon. Their memory can be used again then, which is faster.
    ///
    /// # Errors
    /// Those of [`Self::read_at`].
    fn read_scratch(&self, offset: u64, length: usize) -> Result<Bytes> {
        self.read_at(offset, length)
    }

    /// Reads bytes again that turned out to be damaged, from other copies of the blob in turn, until `is_intact` accepts them. `None`
    /// if there is no such copy.
    fn read_other_copy(
        &self,
        _offset: u64,
        _length: usize,
        _is_intact: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Bytes> {
        None
    }

    /// Whether the blob is empty.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A blob store.
pub trait BlobStore: Send + Sync {
    /// Creates a writer for a new blob.
    ///
    /// # Errors
    /// [`Error::Full`] if the disk is full.
    fn writer(&self) -> Result<Box<dyn BlobWriter>>;

    /// Stores a blob.
    ///
    /// # Errors
    /// Those of [`BlobStore::writer`] and [`BlobWriter::finish`].
    fn put(&self, bytes: &[u8]) -> Result<BlobInfo> {
        let mut writer = self.writer()?;
        writer.write_all(bytes).map_err(|source| Error::io("write a blob in", "the blob store", source))?;
        writer.finish()
    }

    /// Writes bytes to a temporary file, so that they need no memory. It is not a blob: it has no name, is not durable, and is gone
    /// when it is dropped or the process ends.
    ///
    /// # Errors
    /// [`Error::Full`] if the disk is full, [`Error::Invalid`] if this store has no temporary files, and any I/O error.
    fn put_temporary(&self, _bytes: &[u8]) -> Result<Arc<dyn BlobFile>> {
        Err(Error::invalid("this blob store has no temporary files".to_owned()))
    }

    /// Opens a blob.
    ///
    /// # Errors
    /// [`Error::NotFound`] if it does not exist.
    fn open(&self, hash: &Hash) -> Result<Arc<dyn BlobFile>>;

    /// Reads a whole blob into memory and verifies its hash.
    ///
    /// # Errors
    /// Those of [`BlobStore::open`], and [`Error::Corrupt`] if the hash does not match.
    fn read(&self, hash: &Hash) -> Result<Bytes> {
        let file = self.open(hash)?;
        let length = usize::try_from(file.len()).map_err(|_| {
            Error::invalid(format!("blob {hash} of {} bytes does not fit into memory", file.len()))
        })?;
        let bytes = file.read_at(0, length)?;
        check_hash(hash, Hash::of(&bytes))?;
        Ok(bytes)
    }

    /// Reads a whole blob in chunks and verifies its hash.
    ///
    /// # Errors
    /// Those of [`BlobStore::open`], and [`Error::Corrupt`] if the hash does not match.
    fn verify(&self, hash: &Hash) -> Result<BlobInfo> {
        let file = self.open(hash)?;
        let (mut hasher, mut offset) = (Hasher::new(), 0_u64);
        while offset < file.len() {
            let length = VERIFY_BYTES.min(usize::try_from(file.len() - offset).unwrap_or(VERIFY_BYTES));
            hasher.update(&file.read_at(offset, length)?);
            offset += length as u64;
        }
        check_hash(hash, Hash::finish(&hasher))?;
        Ok(BlobInfo { hash: *hash, bytes: file.len() })
    }

    /// Deletes a blob, if it exists.
    ///
    /// # Errors
    /// Any I/O error.
    fn delete(&self, hash: &Hash) -> Result<()>;

    /// Calls `visit` with the hash and size of every blob, in ascending order of the hashes.
    ///
    /// # Errors
    /// Any I/O error, and those of `visit`.
    fn list(&self, visit: &mut dyn FnMut(Hash, u64) -> Result<()>) -> Result<()>;
}

/// The chunk size of [`BlobStore::verify`].
const VERIFY_BYTES: usize = 1024 * 1024;

fn check_hash(named: &Hash, found: Hash) -> Result<()> {
    if *named != found {
        return Err(Error::corrupt(format!("blob {named}"), format!("its content has the hash {found}")));
    }
    Ok(())
}

fn not_found(hash: &Hash) -> Error {
    Error::NotFound { what: format!("blob {hash}") }
}

/// Checks that a read does not exceed a blob of `len` bytes.
fn check_read(len: u64, offset: u64, length: usize) -> Result<()> {
    match offset.checked_add(length as u64) {
        Some(end) if end <= len => Ok(()),
        _ => Err(Error::invalid(format!("{length} bytes at offset {offset} exceed a blob of {len} bytes"))),
    }
}
