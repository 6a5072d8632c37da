//! The errors of backups.

use std::path::PathBuf;

use lineate_types::{ErrorKind, HasKind};

/// A backup cannot be made, checked, removed or restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request or the directory cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// There is no such backup.
    #[error("{0}")]
    NotFound(String),
    /// A file of a backup is damaged or missing.
    #[error("{0}")]
    Corrupt(String),
    /// Another process uses the directory.
    #[error("another process is using the backups in {}; wait until it ends", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A file cannot be read or written.
    #[error(transparent)]
    Storage(#[from] lineate_storage::Error),
    /// The copied log cannot be read.
    #[error(transparent)]
    Consensus(#[from] lineate_consensus::Error),
    /// The copied state cannot be read.
    #[error(transparent)]
    State(#[from] lineate_state::Error),
    /// The restored store cannot be opened.
    #[error(transparent)]
    Node(#[from] lineate_node::Error),
    /// Rows of the restored store cannot be erased again.
    #[error(transparent)]
    Training(#[from] lineate_training::Error),
}

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::NotFound(_) => ErrorKind::NotFound,
            Self::Corrupt(_) => ErrorKind::Corrupt,
            Self::InUse { .. } => ErrorKind::Unavailable,
            Self::Storage(error) => error.kind(),
            Self::Consensus(error) => error.kind(),
            Self::State(error) => error.kind(),
            Self::Node(error) => error.kind(),
            Self::Training(error) => error.kind(),
        }
    }
}
