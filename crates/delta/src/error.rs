//! The errors of Delta tables.

use std::{
    io,
    path::{Path, PathBuf},
};

use arrow::error::ArrowError;
use lineate_types::{ErrorKind, HasKind};
use parquet::errors::ParquetError;

/// A Delta table cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory has something else.
    #[error("{} has files and is not a Delta table; name another directory", path.display())]
    NoTable {
        /// The directory.
        path: PathBuf,
    },
    /// The table has other rows.
    #[error("{} has {what}; name another directory, or add --force to replace them", path.display())]
    OtherRows {
        /// The directory.
        path: PathBuf,
        /// What they are.
        what: String,
    },
    /// The table consists of the segments of a store.
    #[error("{} was made with --in-place, and only its store may write it; name another directory", path.display())]
    Linked {
        /// The directory.
        path: PathBuf,
    },
    /// Another program changed the table so that this one cannot write it.
    #[error("{} cannot be updated, because another program {why}; name another directory", path.display())]
    Unsupported {
        /// The directory.
        path: PathBuf,
        /// What it did.
        why: String,
    },
    /// Other exports were faster each time, or the rows changed while they were read.
    #[error("other exports keep changing {}, or writes keep changing earlier rows of its view; retry later", path.display())]
    Busy {
        /// The directory.
        path: PathBuf,
    },
    /// An entry of the log cannot be read.
    #[error("{} is damaged: {why}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// Rows cannot be written as Parquet.
    #[error("the rows cannot be written: {0}")]
    Rows(String),
    /// A file cannot be read or written.
    #[error("cannot {action} {}", path.display())]
    File {
        /// What was tried, such as `read`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
}

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Why a file cannot be read, written or removed.
    pub(crate) fn file(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::File { action, path: path.to_owned(), source }
    }
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::NoTable { .. } | Self::OtherRows { .. } => ErrorKind::AlreadyExists,
            Self::Linked { .. } | Self::Unsupported { .. } | Self::Rows(_) => ErrorKind::Invalid,
            Self::Busy { .. } => ErrorKind::Unavailable,
            Self::Damaged { .. } => ErrorKind::Corrupt,
            Self::File { source, .. } => match source.kind() {
                io::ErrorKind::NotFound => ErrorKind::NotFound,
                io::ErrorKind::PermissionDenied => ErrorKind::PermissionDenied,
                io::ErrorKind::StorageFull => ErrorKind::ResourceExhausted,
                _ => ErrorKind::Internal,
            },
        }
    }
}

impl From<ArrowError> for Error {
    fn from(cause: ArrowError) -> Self {
        Self::Rows(cause.to_string())
    }
}

impl From<ParquetError> for Error {
    fn from(cause: ParquetError) -> Self {
        Self::Rows(cause.to_string())
    }
}
