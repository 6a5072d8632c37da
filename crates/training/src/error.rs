//! The errors of creating, reading and verifying training sets.

use lineate_state::meta::COMPUTED_CONTRACT_VERSION;
use lineate_types::{Action, ErrorCode, ErrorKind, ErrorReason, HasKind, TimestampUs};

/// A training set cannot be created, read or verified.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A limit was reached.
    #[error("{0}")]
    ResourceExhausted(String),
    /// The stored spine is damaged.
    #[error("the stored spine is damaged: {0}")]
    Spine(String),
    /// A stored output file is damaged.
    #[error("the stored output is damaged: {0}")]
    Output(String),
    /// The training set uses a version of the contract that this release does not support.
    #[error(
        "dataset {dataset} uses version {found} of the point-in-time contract; this release supports versions \
         up to {COMPUTED_CONTRACT_VERSION}, verify it with the release that created it"
    )]
    Contract {
        /// The training set, `project/name@vN`.
        dataset: String,
        /// Its version of the contract.
        found: u32,
    },
    /// The recorded hashes of the training set were erased.
    #[error("the hashes of dataset {0} were erased, so it can be read but not verified")]
    HashesErased(String),
    /// An erasure of entity keys took values from the labels of others, and with them the hashes of the training set.
    #[error("an erasure removed values from dataset {0}, so its rows can be read but not verified")]
    ValuesErased(String),
    /// Rows of the training set were erased because of their entity keys, and with them its hashes.
    #[error("{rows} rows of dataset {dataset} were erased, so the others can be read but not verified")]
    RowsErased {
        /// The training set, `project/name@vN`.
        dataset: String,
        /// The number of rows.
        rows: u64,
    },
    /// Rows that the training set was made from were removed, because their view did not keep them any longer.
    #[error(
        "dataset {dataset} can be read but not verified: rows older than {before} were removed by the retention of view {view}"
    )]
    RowsRemoved {
        /// The training set, `project/name@vN`.
        dataset: String,
        /// The view version that it reads.
        view: String,
        /// The rows with an earlier event time are gone.
        before: TimestampUs,
    },
    /// Events of other entities were erased, which the aggregates of the training set include.
    #[error(
        "dataset {dataset} can be read but not verified: the erasure of {erased_at} removed events that view {view} reads"
    )]
    EventsErased {
        /// The training set, `project/name@vN`.
        dataset: String,
        /// The view version with the aggregates.
        view: String,
        /// When the erasure began.
        erased_at: TimestampUs,
    },
    /// The files of the training set match their hashes, but the join cannot reproduce some columns any more.
    #[error(
        "dataset {dataset} can be read but not verified in full: its rows are unchanged since {since}, but the join cannot \
         reproduce every column, because {reason}"
    )]
    ColumnsSkipped {
        /// The training set, `project/name@vN`.
        dataset: String,
        /// When the hashes of its files were recorded.
        since: &'static str,
        /// What happened to one of the columns.
        reason: String,
    },
    /// The rows of the training set are outside the store.
    #[error(
        "dataset {0} is in parts outside the store, which has only a sample for monitors; read its files (`lineate dataset show {0}`), \
         and check them with `lineate dataset verify {0}`"
    )]
    InParts(String),
    /// The rows of the training set were removed.
    #[error(
        "the rows of dataset {0} were removed, and only its record is left; create it again from its labels"
    )]
    WithoutRows(String),
    /// A part of a training set has too many labels.
    #[error("{0}; send fewer labels at a time")]
    PartTooLarge(String),
    /// The node failed.
    #[error(transparent)]
    Node(#[from] lineate_node::Error),
}

/// A result of this crate.
pub type Result<T> = std::result::Result<T, Error>;

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) | Self::Contract { .. } | Self::InParts(_) | Self::PartTooLarge(_) => {
                ErrorKind::Invalid
            }
            Self::HashesErased(_)
            | Self::ValuesErased(_)
            | Self::WithoutRows(_)
            | Self::ColumnsSkipped { .. }
            | Self::RowsErased { .. }
            | Self::EventsErased { .. }
            | Self::RowsRemoved { .. } => ErrorKind::NotFound,
            Self::ResourceExhausted(_) => ErrorKind::ResourceExhausted,
            Self::Spine(_) | Self::Output(_) => ErrorKind::Corrupt,
            Self::Node(error) => error.kind(),
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        match self {
            Self::Node(error) => error.reason(),
            Self::PartTooLarge(_) => Some(ErrorCode::TooManyEntities.into()),
            _ => None,
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::InParts(dataset) => vec![Action::show_dataset(dataset), Action::verify_dataset(dataset)],
            Self::Node(error) => error.actions(),
            _ => Vec::new(),
        }
    }
}

/// Errors of lower layers are wrapped in the node's error, which knows their kind.
macro_rules! through_node {
    ($($error:ty),*) => {
        $(impl From<$error> for Error {
            fn from(error: $error) -> Self {
                Self::Node(error.into())
            }
        })*
    };
}

through_node!(
    lineate_types::Problem,
    lineate_storage::Error,
    lineate_segment::Error,
    lineate_state::Error,
    arrow::error::ArrowError,
    tokio::task::JoinError
);
