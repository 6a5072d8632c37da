//! Storage errors, by what the caller should do about them.

use std::{io, path::PathBuf};

use lineate_types::{Action, ErrorCode, ErrorKind, ErrorReason, GroupId, HasKind, Phrase};

/// The result of a storage call.
pub type Result<T> = std::result::Result<T, Error>;

/// A storage error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk or the quota is full. The write had no effect, and the store stays usable.
    #[error("the disk is full: could not {doing} {}; free some space and retry", path.display())]
    Full {
        /// The operation that failed, as a verb phrase.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The process or the machine has run out of file descriptors. The write had no effect, and the store stays usable.
    #[error(
        "there are no file descriptors left: could not {doing} {}; raise the limit of open files, or retry when other files are closed",
        path.display()
    )]
    Descriptors {
        /// The operation that failed, as a verb phrase.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// A size limit is exceeded.
    #[error("{what} has {actual} bytes; at most {limit} are allowed")]
    TooLarge {
        /// What is too large.
        what: &'static str,
        /// Its size in bytes.
        actual: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// Stored data is damaged or missing.
    #[error("{what} is corrupt: {found}")]
    Corrupt {
        /// The file, entry, value or blob.
        what: String,
        /// What was found, and what was expected.
        found: String,
    },
    /// The data has a format version that this binary cannot read.
    #[error(
        "{what} has format version {found}; this binary reads version {known}; use the release that wrote it"
    )]
    Version {
        /// The file or value.
        what: String,
        /// The version of the data.
        found: u32,
        /// The version that this binary reads.
        known: u32,
    },
    /// The item does not exist.
    #[error("{what} is not in this store")]
    NotFound {
        /// The item.
        what: String,
    },
    /// The directory does not contain a store.
    #[error("there is no store in {}; pass the directory of a store, or create one with `lineate init`", path.display())]
    NoStore {
        /// The directory.
        path: PathBuf,
    },
    /// The requested entries have been truncated.
    #[error("entry {index} of group {group} has been truncated; the log begins at entry {first}")]
    Truncated {
        /// The Raft group.
        group: GroupId,
        /// The first requested index.
        index: u64,
        /// The first index that still exists.
        first: u64,
    },
    /// The requested entries are past the end of the log.
    #[error("entry {index} of group {group} does not exist; the log ends at entry {last}")]
    PastEnd {
        /// The Raft group.
        group: GroupId,
        /// The last requested index.
        index: u64,
        /// The last index that exists.
        last: u64,
    },
    /// An earlier failure poisoned the store. Which writes survived is unknown until it is reopened.
    #[error("{store} has failed and must be reopened: {reason}")]
    Poisoned {
        /// The store, such as "the raft log".
        store: &'static str,
        /// The failure that poisoned it.
        reason: String,
    },
    /// Another process has locked the directory.
    #[error("{} is in use by {owner}; {advice}", path.display())]
    Locked {
        /// The data directory.
        path: PathBuf,
        /// The process that holds the lock, as described in the `LOCK` file.
        owner: String,
        /// What to do about it.
        advice: Phrase,
    },
    /// The request is invalid.
    #[error("{reason}")]
    Invalid {
        /// What is wrong, and what would be right.
        reason: String,
    },
    /// An operation of the operating system failed.
    #[error("could not {doing} {}", path.display())]
    Io {
        /// The operation that failed, as a verb phrase.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Full { .. } | Self::Descriptors { .. } => ErrorKind::ResourceExhausted,
            Self::TooLarge { .. } | Self::Invalid { .. } | Self::Version { .. } => ErrorKind::Invalid,
            Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::NotFound { .. } | Self::NoStore { .. } | Self::Truncated { .. } | Self::PastEnd { .. } => {
                ErrorKind::NotFound
            }
            Self::Poisoned { .. } | Self::Locked { .. } | Self::Io { .. } => ErrorKind::Unavailable,
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        matches!(self, Self::Locked { .. }).then_some(ErrorCode::StoreInUse.into())
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::Locked { advice, .. } => advice.actions().to_vec(),
            _ => Vec::new(),
        }
    }
}

impl Error {
    /// Converts an I/O error: [`Error::Full`] if the disk or the quota is full, [`Error::Descriptors`] if there are no
    /// file descriptors left, [`Error::Io`] otherwise.
    pub fn io(doing: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        let path = path.into();
        match &source {
            full if is_full(full) => Self::Full { doing, path, source },
            none_left if lineate_os::is_out_of_descriptors(none_left) => {
                Self::Descriptors { doing, path, source }
            }
            _ => Self::Io { doing, path, source },
        }
    }

    /// Whether the operation had no effect and can succeed once disk space or file descriptors are available again.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Full { .. } | Self::Descriptors { .. })
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid { reason: reason.into() }
    }

    pub(crate) fn corrupt(what: impl Into<String>, found: impl Into<String>) -> Self {
        Self::Corrupt { what: what.into(), found: found.into() }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_space_quota_or_descriptors_are_resource_exhausted() {
        for (errno, kind) in [
            (28, ErrorKind::ResourceExhausted),
            (122, ErrorKind::ResourceExhausted),
            (23, ErrorKind::ResourceExhausted),
            (24, ErrorKind::ResourceExhausted),
            (5, ErrorKind::Unavailable),
        ] {
            let error = Error::io("write", "x", io::Error::from_raw_os_error(errno));
            assert_eq!(error.kind(), kind, "errno {errno}");
        }
    }
}
