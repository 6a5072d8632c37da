//! Writes the blobs of sealed texts (`docs/formats/sealed-texts.md`).

use std::{collections::BTreeSet, mem::take};

use lineate_ledger::{Commitment, SealedText};
use lineate_storage::blob::{BlobStore, DirBlobs};
use lineate_types::{Hash, limits};

use super::pairs::Pairs;
use crate::Result;

/// The magic and the version of a blob.
const HEADER: &[u8] = b"LINETEXT\x01\0\0\0";

/// Collects texts until they fill a blob.
pub(super) struct Texts<'a> {
    blobs: &'a DirBlobs,
    bytes: Vec<u8>,
    commitments: BTreeSet<Hash>,
}

/// Seals a text with a new salt.
///
/// # Errors
/// The text is too long, or the operating system provides no random bytes.
pub(super) fn seal(text: impl Into<Vec<u8>>) -> Result<SealedText> {
    let mut salt = [0; 32];
    getrandom::fill(&mut salt).map_err(|cause| {
        lineate_node::Error::Internal(format!("the operating system provides no random bytes: {cause}"))
    })?;
    Ok(SealedText::new(salt, text)?)
}

impl<'a> Texts<'a> {
    pub(super) fn new(blobs: &'a DirBlobs) -> Self {
        Self { blobs, bytes: Vec::new(), commitments: BTreeSet::new() }
    }

    /// Adds a text that was not added before.
    pub(super) fn add(&mut self, text: &SealedText, pairs: &mut Pairs) -> Result<Commitment> {
        let encoded = text.encode();
        let length = u32::try_from(encoded.len()).expect("invariant: a sealed text has a limit far below");
        self.bytes.extend(length.to_le_bytes().into_iter().chain(encoded));
        self.commitments.insert(text.commitment().0);
        if self.bytes.len() >= limits::TEXT_BLOB_BYTES {
            self.flush(pairs)?;
        }
        Ok(text.commitment())
    }

    /// Writes the collected texts as a blob, if there are any.
    pub(super) fn flush(&mut self, pairs: &mut Pairs) -> Result<()> {
        if self.commitments.is_empty() {
            return Ok(());
        }
        let blob = self.blobs.put(&[HEADER, &take(&mut self.bytes)].concat())?;
        pairs.texts(&blob.hash, &Vec::from_iter(take(&mut self.commitments)))
    }
}
