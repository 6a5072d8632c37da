//! Keeps the files of one part in memory, up to a limit.

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use lineate_storage::{
    Result,
    blob::{BlobFile, BlobStore, BlobWriter, MemBlobs, StagedBlob},
};
use lineate_types::Hash;

/// Blobs of limited size.
pub(super) struct SmallBlobs {
    blobs: MemBlobs,
    most_bytes: usize,
    is_exceeded: Arc<AtomicBool>,
}

struct Writer {
    blob: Box<dyn BlobWriter>,
    bytes_left: usize,
    is_exceeded: Arc<AtomicBool>,
}

impl SmallBlobs {
    pub(super) fn new(most_bytes: usize) -> Self {
        Self { blobs: MemBlobs::new(), most_bytes, is_exceeded: Arc::default() }
    }

    /// Whether a blob was refused for its size.
    pub(super) fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::Relaxed)
    }
}

impl BlobStore for SmallBlobs {
    fn writer(&self) -> Result<Box<dyn BlobWriter>> {
        let (blob, is_exceeded) = (self.blobs.writer()?, self.is_exceeded.clone());
        Ok(Box::new(Writer { blob, bytes_left: self.most_bytes, is_exceeded }))
    }

    fn open(&self, hash: &Hash) -> Result<Arc<dyn BlobFile>> {
        self.blobs.open(hash)
    }

    fn delete(&self, hash: &Hash) -> Result<()> {
        self.blobs.delete(hash)
    }

    fn list(&self, visit: &mut dyn FnMut(Hash, u64) -> Result<()>) -> Result<()> {
        self.blobs.list(visit)
    }
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(left) = self.bytes_left.checked_sub(bytes.len()) else {
            self.is_exceeded.store(true, Ordering::Relaxed);
            return Err(io::ErrorKind::FileTooLarge.into());
        };
        self.bytes_left = left;
        self.blob.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.blob.flush()
    }
}

impl BlobWriter for Writer {
    fn stage(self: Box<Self>) -> Result<Box<dyn StagedBlob>> {
        self.blob.stage()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_beyond_the_limit_is_refused() {
        let blobs = SmallBlobs::new(4);
        let stored = blobs.put(b"four").expect("fits");
        assert_eq!(blobs.read(&stored.hash).expect("is stored"), &b"four"[..]);
        assert!(!blobs.is_exceeded());
        assert!(blobs.put(b"five!").is_err() && blobs.is_exceeded());
    }
}
