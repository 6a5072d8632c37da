//! The errors of this crate.

use lineate_types::{ErrorKind, HasKind};

/// Why aggregates cannot be computed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Definitions or columns do not fit each other. The planner checks them, so this is a bug.
    #[error("internal: {0}")]
    Mismatch(String),
    /// The lists of a column have more values or bytes than Arrow can address.
    #[error(
        "the lists or texts of an aggregate have over 2 GiB; use a smaller `k`, or fewer labels at a time"
    )]
    ListsTooLarge,
    /// A column cannot be built.
    #[error("internal: {0}")]
    Arrow(#[from] arrow::error::ArrowError),
}

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Mismatch(_) | Self::Arrow(_) => ErrorKind::Internal,
            Self::ListsTooLarge => ErrorKind::Invalid,
        }
    }
}
