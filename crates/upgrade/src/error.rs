//! The errors of an upgrade.

use std::{fmt::Display, io, path::Path};

use lineate_types::{ErrorKind, HasKind};

const MIB: u64 = 1024 * 1024;

/// A store cannot be upgraded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory cannot be upgraded as it is.
    #[error("{0}")]
    Invalid(String),
    /// A part of the old store is damaged or missing.
    #[error("{what} is corrupt: {why}")]
    Corrupt {
        /// The part.
        what: String,
        /// What was found.
        why: String,
    },
    /// The disk has no room for a copy of the store.
    #[error("the disk is too full for a copy of the store: {} MiB are needed, {} MiB are free; free some space and retry", needed.div_ceil(MIB), available / MIB)]
    NoSpace {
        /// The bytes that are needed at least.
        needed: u64,
        /// The bytes that are free.
        available: u64,
    },
    /// The new store does not pass its checks.
    #[error("the upgraded store does not verify: {0}")]
    NotVerified(String),
    /// The upgrade failed, and the store is as it was.
    #[error("the store was not upgraded, and nothing was changed")]
    Unchanged(#[source] Box<Error>),
    /// The upgrade failed while it switched the directory to the new store.
    #[error("the upgrade is incomplete, and running `lineate upgrade` again completes it")]
    Unfinished(#[source] Box<Error>),
    /// A file cannot be read or written.
    #[error(transparent)]
    Storage(#[from] lineate_storage::Error),
    /// Rows cannot be read or written.
    #[error(transparent)]
    Segment(#[from] lineate_segment::Error),
    /// A record cannot be read or written.
    #[error(transparent)]
    Ledger(#[from] lineate_ledger::Error),
    /// The new store cannot be opened.
    #[error(transparent)]
    Node(#[from] lineate_node::Error),
    /// A training set cannot be joined again.
    #[error(transparent)]
    Training(#[from] lineate_training::Error),
}

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn corrupt(what: impl Display, why: impl Display) -> Self {
        Self::Corrupt { what: what.to_string(), why: why.to_string() }
    }

    pub(crate) fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| lineate_storage::Error::io(doing, path, source).into()
    }
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::Corrupt { .. } | Self::NotVerified(_) => ErrorKind::Corrupt,
            Self::NoSpace { .. } => ErrorKind::ResourceExhausted,
            Self::Unchanged(error) | Self::Unfinished(error) => error.kind(),
            Self::Storage(error) => error.kind(),
            Self::Segment(error) => error.kind(),
            Self::Ledger(error) => error.kind(),
            Self::Node(error) => error.kind(),
            Self::Training(error) => error.kind(),
        }
    }
}
