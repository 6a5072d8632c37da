//! Sealed texts with a structure: lists of hashes and of model files. They are canonical CBOR, so they can be computed
//! again from the data and compared with the commitment.
//!
//! Plain hashes of data are stored here and not in a record. Otherwise a reader who knows all rows but one could guess
//! values until the hash matches. The salt of the sealed text prevents this once it is erased. A salt for each hash
//! would protect no better, and give a wide training set thousands of commitments. Adding noise to the data instead
//! of a salt would leave nothing to verify exactly.

use lineate_types::{Hash, limits};
use minicbor::{Decode, Encode};

use crate::{
    Result,
    canonical::{self, CanonicalForm, Version},
};

/// Hashes of data. The record with the commitment defines their order (`docs/formats/record.md`).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ContentHashes {
    #[n(0)]
    version: Version<1>,
    /// The hashes.
    #[n(1)]
    pub hashes: Vec<Hash>,
}

impl CanonicalForm for ContentHashes {
    const WHAT: &'static str = "list of hashes";
    const VERSION: u8 = 1;
    const MAX_BYTES: usize = limits::SEALED_TEXT_BYTES;
}

impl ContentHashes {
    /// Creates a list of hashes.
    pub fn new(hashes: impl IntoIterator<Item = Hash>) -> Self {
        Self { version: Version, hashes: hashes.into_iter().collect() }
    }

    /// Encodes the canonical bytes.
    pub fn encode(&self) -> Vec<u8> {
        canonical::to_bytes(self)
    }

    /// Decodes canonical bytes.
    ///
    /// # Errors
    /// See [`canonical::from_bytes`].
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        canonical::from_bytes(bytes)
    }
}

/// The files of a model.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ArtifactManifest {
    #[n(0)]
    version: Version<1>,
    /// The files, ascending by path.
    #[n(1)]
    pub files: Vec<ArtifactFile>,
}

/// A file of a model.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct ArtifactFile {
    /// The path inside the model, with `/` as separator.
    #[n(0)]
    pub path: String,
    /// The size in bytes.
    #[n(1)]
    pub bytes: u64,
    /// The BLAKE3 of the content, as `b3sum` prints it.
    #[n(2)]
    pub blake3: Hash,
    /// The SHA-256 of the content, as `sha256sum` prints it.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub sha256: [u8; 32],
}

impl CanonicalForm for ArtifactManifest {
    const WHAT: &'static str = "list of model files";
    const VERSION: u8 = 1;
    const MAX_BYTES: usize = limits::SEALED_TEXT_BYTES;
}

impl ArtifactManifest {
    /// Creates a list of files, which can be in any order.
    pub fn new(files: impl IntoIterator<Item = ArtifactFile>) -> Self {
        let mut files: Vec<ArtifactFile> = files.into_iter().collect();
        files.sort_unstable();
        Self { version: Version, files }
    }

    /// Encodes the canonical bytes.
    pub fn encode(&self) -> Vec<u8> {
        canonical::to_bytes(self)
    }

    /// Decodes canonical bytes.
    ///
    /// # Errors
    /// See [`canonical::from_bytes`].
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        canonical::from_bytes(bytes)
    }
}
