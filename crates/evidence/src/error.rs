//! The errors of this crate.

use std::{io, path::PathBuf};

use lineate_ledger::merkle::TreeHash;
use lineate_types::{ErrorKind, HasKind};

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A key cannot be used, or nothing may be signed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("cannot {action} {}", path.display())]
    File {
        /// `read` or `write`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A file has the wrong content.
    #[error("{}: {why}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong, and what is expected.
        why: String,
    },
    /// A text is not a signed note, or has another form than expected.
    #[error("{0}")]
    Malformed(String),
    /// The ledger names a key that this process does not have.
    #[error(
        "this server does not have the key that signs the checkpoints of the store ({verifier}); add its file to `signing.keys`, or \
         replace it with `lineate ledger replace-key`"
    )]
    MissingKey {
        /// The public key.
        verifier: String,
    },
    /// The program that signs has failed.
    #[error("the signing command {0}")]
    Program(String),
    /// The operating system returned no random bytes.
    #[error("the operating system returned no random bytes")]
    Random,
    /// The ledger is shorter than one that was signed before.
    #[error(
        "the ledger has {size} entries, and a checkpoint of {signed} entries was signed before: either this node has not caught up, \
         or the store is an older copy; the checkpoint is in {}",
        path.display()
    )]
    Shorter {
        /// The entries of the ledger.
        size: u64,
        /// The entries of the signed one.
        signed: u64,
        /// The file with the checkpoint.
        path: PathBuf,
    },
    /// The ledger is not a continuation of one that was signed before.
    #[error(
        "the first {size} entries of the ledger are not those that were signed before (root {found} instead of {signed}), so \
         signing it would contradict the checkpoint in {}; put the newest copy of the store back",
        path.display()
    )]
    Forked {
        /// The entries of the signed ledger.
        size: u64,
        /// Its root.
        signed: TreeHash,
        /// The root of the same number of entries now.
        found: TreeHash,
        /// The file with the checkpoint.
        path: PathBuf,
    },
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::File { source, .. } => match source.kind() {
                io::ErrorKind::NotFound => ErrorKind::NotFound,
                io::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
                io::ErrorKind::AlreadyExists => ErrorKind::AlreadyExists,
                _ => ErrorKind::Internal,
            },
            Self::Content { .. } | Self::Malformed(_) => ErrorKind::Invalid,
            Self::MissingKey { .. } => ErrorKind::NotFound,
            Self::Program(_) | Self::Random => ErrorKind::Unavailable,
            Self::Shorter { .. } => ErrorKind::Conflict,
            Self::Forked { .. } => ErrorKind::Corrupt,
        }
    }
}
