//! If the disk becomes full at any point, writing a segment returns an error that says so.

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use lineate_segment::{
    schema::ViewSchema,
    segment::{CommitSource, write_run},
};
use lineate_storage::blob::{BlobFile, BlobStore, BlobWriter, MemBlobs, StagedBlob};
use lineate_types::{ErrorKind, HasKind, Hash, HistoryId};

use super::{wide_run, wide_view};

/// A blob store with limited space.
struct Filling {
    blobs: MemBlobs,
    left: Arc<AtomicU64>,
}

struct FillingBlob {
    blob: Box<dyn BlobWriter>,
    left: Arc<AtomicU64>,
}

impl Write for FillingBlob {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = self
            .left
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(bytes.len() as u64));
        taken.map_err(|_| io::Error::from(io::ErrorKind::StorageFull))?;
        self.blob.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.blob.flush()
    }
}

impl BlobWriter for FillingBlob {
    fn stage(self: Box<Self>) -> lineate_storage::Result<Box<dyn StagedBlob>> {
        self.blob.stage()
    }
}

impl BlobStore for Filling {
    fn writer(&self) -> lineate_storage::Result<Box<dyn BlobWriter>> {
        Ok(Box::new(FillingBlob { blob: self.blobs.writer()?, left: self.left.clone() }))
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

/// The Parquet writer turns some I/O errors into text, so a full disk could look like an invalid request.
#[test]
fn a_full_disk_is_reported_at_any_byte_of_a_segment() {
    let view = wide_view();
    let run = wide_run(&view, 40, 7);
    let write = |left: u64| {
        let store = Filling { blobs: MemBlobs::new(), left: Arc::new(AtomicU64::new(left)) };
        write_run(&store, HistoryId(7), ViewSchema::of(&view), &run, CommitSource::Column, None)
    };
    let written = write(u64::MAX).expect("there is room");
    let bytes = written.segment_bytes + written.key_index_bytes;
    for left in (0..bytes).step_by(usize::try_from(bytes / 50).expect("small").max(1)) {
        let rejected = write(left).expect_err("it does not fit");
        assert_eq!(
            rejected.kind(),
            ErrorKind::ResourceExhausted,
            "of {bytes} bytes {left} are left: {rejected}"
        );
    }
}
