//! Spill files: the commitments to the texts of many blobs, in a temporary file instead of in memory (`docs/design/ledger.md#spill-files`).
//!
//! A file has only the commitments, one blob after the other. It is not part of the state: each start makes new files from the stored
//! pairs, and nodes differ in what they have spilled. A file is gone when no blob refers to it, or when the process ends.
//! Until then it takes a file descriptor. The commitments of erased texts can remain in it, as they do in the ledger.

use std::{fmt, sync::Arc};

use lineate_storage::{
    Result as StorageResult,
    blob::{BlobFile, BlobStore},
};
use lineate_types::Hash;

use super::Texts;
use crate::{Error, Result};

/// The number of commitments in memory at which they are spilled. A file has 8 MiB then.
pub(super) const FILE_TEXTS: usize = 1 << 18;
const HASH_BYTES: usize = 32;

/// Writes a spill file. It does not borrow the index, so a caller need not lock that while the file is written.
#[derive(Debug)]
pub struct SpillWriter {
    blobs: Vec<(Hash, Vec<Hash>)>,
}

/// A spill file that was written, and that the index does not use yet.
#[derive(Debug)]
pub struct SpillFile {
    /// Each blob, the commitments that it had when the file was begun, and where they are.
    pub(super) blobs: Vec<(Hash, Vec<Hash>, Spilled)>,
}

/// The place of the commitments of one blob.
pub(super) struct Spilled {
    file: Arc<dyn BlobFile>,
    offset: u64,
    checksum: u64,
}

impl SpillWriter {
    /// Copies the commitments for one file. `None` if too few are in memory.
    pub fn begin(texts: &Texts) -> Option<Self> {
        Self::of(texts, FILE_TEXTS)
    }

    /// Copies whole blobs until they have `count` commitments.
    pub(super) fn of(texts: &Texts, count: usize) -> Option<Self> {
        if texts.count_in_memory < count {
            return None;
        }
        let (mut blobs, mut copied) = (Vec::new(), 0);
        for (blob, commitments) in &texts.in_memory {
            blobs.push((*blob, commitments.clone()));
            copied += commitments.len();
            if copied >= count {
                break;
            }
        }
        Some(Self { blobs })
    }

    /// Writes the file.
    ///
    /// # Errors
    /// The file cannot be written. The commitments can stay in memory then.
    pub fn finish(self, store: &dyn BlobStore) -> StorageResult<SpillFile> {
        let count: usize = self.blobs.iter().map(|(_, commitments)| commitments.len()).sum();
        let (mut bytes, mut places) = (Vec::<u8>::with_capacity(count * HASH_BYTES), Vec::new());
        for (_, commitments) in &self.blobs {
            let start = bytes.len();
            commitments.iter().for_each(|commitment| bytes.extend_from_slice(commitment.as_bytes()));
            places.push((start as u64, checksum_of(bytes.get(start..).unwrap_or_default())));
        }
        let file = store.put_temporary(&bytes)?;
        let blobs = self.blobs.into_iter().zip(places).map(|((blob, commitments), (offset, checksum))| {
            (blob, commitments, Spilled { file: file.clone(), offset, checksum })
        });
        Ok(SpillFile { blobs: blobs.collect() })
    }
}

impl Spilled {
    /// Reads the commitments. `count` is their number.
    ///
    /// # Errors
    /// [`Error::Corrupt`] for any failure. It stops a replica that applies a command, because other replicas may not fail.
    pub(super) fn read(&self, count: usize) -> Result<Vec<Hash>> {
        let unreadable = |why: String| Error::Corrupt {
            what: "a temporary file with commitments to sealed texts".into(),
            why: format!("{why}; restart the node, which writes the file again"),
        };
        let bytes = self.file.read_at(self.offset, count * HASH_BYTES);
        let bytes = bytes.map_err(|error| unreadable(error.to_string()))?;
        if checksum_of(&bytes) != self.checksum {
            return Err(unreadable("its checksum does not match".into()));
        }
        let commitments = bytes.as_chunks::<HASH_BYTES>().0.iter().copied();
        Ok(commitments.map(Hash::from_bytes).collect())
    }
}

impl fmt::Debug for Spilled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spilled").field("offset", &self.offset).finish_non_exhaustive()
    }
}

fn checksum_of(bytes: &[u8]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *Hash::of(bytes).as_bytes();
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}
