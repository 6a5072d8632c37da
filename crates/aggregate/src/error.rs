//! The errors of this crate.

use lineate_types::{ErrorKind, HasKind, limits};

/// Why aggregates cannot be computed.
#[derive(Debug, thiserror::Error)]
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
    /// A window of this aggregate with `by` has too many different values.
    #[error(
        "the {0} with `by` has more than {most} groups for one key; shorten the window, add a `where`, or group by a column with fewer values",
        most = limits::AGGREGATE_GROUPS
    )]
    TooManyGroups(String),
    /// The maps of one sweep take too much memory.
    #[error("the maps of aggregates with `by` are too large; ask for fewer rows at a time")]
    MapsTooLarge,
    /// A tree was read before its outdated parts were replaced.
    #[error("internal: the parts of a key must be read again")]
    OutdatedParts,
}

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Mismatch(_) | Self::Arrow(_) | Self::OutdatedParts => ErrorKind::Internal,
            Self::ListsTooLarge | Self::TooManyGroups(_) => ErrorKind::Invalid,
            Self::MapsTooLarge => ErrorKind::ResourceExhausted,
        }
    }
}
