//! Reads the pairs of a checkpoint without a store.

use lineate_consensus::LogPosition;
use lineate_storage::blob::{BlobInfo, BlobStore};

use super::format::{Item, Reader};
use crate::Result;

/// Passes all pairs of a checkpoint to `visit`, in the order of their keys. Returns its position. Nothing that `visit` saw may be
/// trusted before that, because the hash is checked at the end.
///
/// # Errors
/// Returns an error if the checkpoint is missing or damaged, and those of `visit`.
pub fn read_checkpoint(
    blobs: &dyn BlobStore,
    blob: BlobInfo,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
) -> Result<LogPosition> {
    let mut reader = Reader::open(blobs, blob)?;
    loop {
        match reader.next()? {
            Item::Pair((key, value)) => visit(&key, &value)?,
            Item::End(position) => return Ok(position),
        }
    }
}
