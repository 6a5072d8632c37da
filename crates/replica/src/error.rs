//! The errors of a replica, and of the node around it.

use lineate_state::level::Level;
use lineate_types::{Action, ErrorCode, ErrorKind, ErrorReason, HasKind, PeerId, Problem, limits};

/// An error of a replica or a node.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// An error that advises an action, or has a code for clients.
    #[error(transparent)]
    Problem(#[from] Problem),
    /// A row breaks a rule that refuses it.
    #[error("{}{row} breaks {rule}", file.as_ref().map_or_else(String::new, |file| format!("{file}: ")))]
    BreaksRule {
        /// Its file, if it came from one.
        file: Option<String>,
        /// Its number, as in `row 3`, or its keys.
        row: String,
        /// The rule, and advice.
        rule: String,
    },
    /// Something that the request names does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The upload was already used, or the node was restarted. The file must be uploaded again.
    #[error(
        "upload {upload} does not exist; it was already used, or the server was restarted; send the file again"
    )]
    NoUpload {
        /// The id of the upload.
        upload: u64,
    },
    /// A limit was reached.
    #[error("{0}")]
    ResourceExhausted(String),
    /// A lookup has too many entities.
    #[error("too many entities: {entities}, but the limit is {}; split the request", limits::LOOKUP_ENTITIES)]
    TooManyEntities {
        /// Their number.
        entities: usize,
    },
    /// The rows that a lookup would return are too large.
    #[error("the lookup is too large: its rows take more than {limit_bytes} bytes; send fewer entities")]
    LookupTooLarge {
        /// The most that they may take.
        limit_bytes: usize,
    },
    /// The maps of aggregates take too much memory for so many rows at a time.
    #[error(transparent)]
    MapsTooLarge(lineate_aggregate::Error),
    /// This node does not lead its cluster, or has only begun to. Nothing was changed.
    #[error("this node is not ready to lead its cluster; retry")]
    NotReady,
    /// The store is below the lowest level at which a node works. Nothing was changed.
    #[error("this node only works once its store has reached level {}; {remedy}", Level::LOWEST_WORKING)]
    BelowWorkingLevel {
        /// What lets the level rise.
        remedy: String,
    },
    /// Too few nodes of a cluster could take the files that a command refers to. Nothing was changed.
    #[error(
        "files were copied to {have} of {of} nodes, which is not a majority{why}; retry when more nodes are reachable"
    )]
    NoCopies {
        /// Nodes that have them.
        have: usize,
        /// Voters of the cluster.
        of: usize,
        /// What the last one said.
        why: String,
    },
    /// Another node of the cluster cannot be reached, or refuses something.
    #[error("node {node}: {why}")]
    Peer {
        /// The number of the node.
        node: u16,
        /// What went wrong.
        why: String,
    },
    /// The object store cannot be used.
    #[error("the object store cannot be used: {0}")]
    ObjectStore(String),
    /// Stored data is damaged.
    #[error("{0}")]
    Corrupt(String),
    /// The caller disconnected or the node stops, so the work was undone.
    #[error("cancelled, because the caller disconnected or the node is stopping; nothing was changed")]
    Cancelled,
    /// A copy of the store needed files or log entries that were removed in the meantime.
    #[error(
        "the store removed files or log entries that this copy of it still needed; begin again, what was copied stays"
    )]
    CopyOutdated,
    /// Definitions would change what live services answer, or remove rows, and that was not confirmed.
    #[error("nothing was applied: {changes}; look at the plan, then confirm it ({})", Action::apply_confirmed().text())]
    Unconfirmed {
        /// What would change.
        changes: String,
    },
    /// A plan was confirmed, but the definitions in the store have changed since it was made.
    #[error(
        "nothing was applied: the definitions in the store changed after this plan was made; look at the new plan and confirm that"
    )]
    PlanOutdated,
    /// Rows that were written to a view do not fit an earlier version that gets them, too.
    #[error(
        "{source}; rows of `{name}` also go to {view} while {read_by} reads it: run {} if that version is no longer needed, or name the version, `{name}@vN`, to write only to it and the versions that share its rows",
        retire_view(view).text()
    )]
    EarlierVersion {
        /// The earlier version.
        view: String,
        /// The view.
        name: String,
        /// The service that reads it.
        read_by: String,
        /// Why the rows do not fit.
        source: Box<Self>,
    },
    /// A query cannot be answered.
    #[error("{why}")]
    Query {
        /// What the caller can do about it.
        kind: ErrorKind,
        /// What went wrong.
        why: String,
    },
    /// A command was rejected. It had no effect.
    #[error(transparent)]
    Refused(#[from] lineate_state::Refusal),
    /// Planning failed, or the stored state is damaged.
    #[error(transparent)]
    State(#[from] lineate_state::Error),
    /// Replication failed.
    #[error(transparent)]
    Consensus(#[from] lineate_consensus::Error),
    /// A storage operation failed.
    #[error(transparent)]
    Storage(#[from] lineate_storage::Error),
    /// Rows or a segment could not be read or written.
    #[error(transparent)]
    Segment(#[from] lineate_segment::Error),
    /// The ledger rejected a record or found damage.
    #[error(transparent)]
    Ledger(#[from] lineate_ledger::Error),
    /// A Delta table cannot be written.
    #[error(transparent)]
    Delta(#[from] lineate_delta::Error),
    /// A batch does not fit into a command with the tombstones of its moved events. None of its rows was written.
    #[error("a batch moves too many events to other second keys; split it, or load it as a file")]
    TooManyMoves,
    /// A bug.
    #[error("internal: {0}")]
    Internal(String),
}

impl Error {
    /// The row or line that it is about, as its message names it.
    pub fn place(&self) -> Option<&str> {
        match self {
            Self::BreaksRule { row, .. } => Some(row),
            Self::EarlierVersion { source, .. } => source.place(),
            Self::Segment(error) => error.place(),
            _ => None,
        }
    }

    /// The nodes that cannot be reached, if the request failed because the others are no majority.
    pub fn missing_nodes(&self) -> Option<&[PeerId]> {
        match self {
            Self::Consensus(lineate_consensus::Error::NoMajority(missing)) => Some(&missing.silent),
            _ => None,
        }
    }
}

/// The result type of this crate.
pub type Result<T> = std::result::Result<T, Error>;

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) | Self::BreaksRule { .. } | Self::TooManyMoves => ErrorKind::Invalid,
            Self::NotFound(_) | Self::NoUpload { .. } => ErrorKind::NotFound,
            Self::ResourceExhausted(_) | Self::TooManyEntities { .. } | Self::LookupTooLarge { .. } => {
                ErrorKind::ResourceExhausted
            }
            Self::Corrupt(_) => ErrorKind::Corrupt,
            Self::EarlierVersion { source, .. } => source.kind(),
            Self::Unconfirmed { .. } | Self::PlanOutdated => ErrorKind::Conflict,
            Self::MapsTooLarge(error) => error.kind(),
            Self::Problem(problem) => problem.kind(),
            Self::Refused(error) => error.kind(),
            Self::State(error) => error.kind(),
            Self::Consensus(error) => error.kind(),
            Self::Storage(error) => error.kind(),
            Self::Segment(error) => error.kind(),
            Self::Ledger(error) => error.kind(),
            Self::Delta(error) => error.kind(),
            Self::Cancelled
            | Self::NotReady
            | Self::BelowWorkingLevel { .. }
            | Self::NoCopies { .. }
            | Self::Peer { .. }
            | Self::ObjectStore(_)
            | Self::CopyOutdated => ErrorKind::Unavailable,
            Self::Query { kind, .. } => *kind,
            Self::Internal(_) => ErrorKind::Internal,
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        match self {
            Self::EarlierVersion { source, .. } => source.reason(),
            Self::Problem(problem) => problem.reason(),
            Self::Consensus(error) => error.reason(),
            Self::Storage(error) => error.reason(),
            Self::Segment(error) => error.reason(),
            Self::LookupTooLarge { .. } | Self::MapsTooLarge(_) => Some(ErrorCode::TooLarge.into()),
            Self::TooManyEntities { .. } => Some(ErrorCode::TooManyEntities.into()),
            Self::Unconfirmed { .. } => Some(ErrorCode::Unconfirmed.into()),
            Self::PlanOutdated => Some(ErrorCode::PlanOutdated.into()),
            _ => None,
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::Unconfirmed { .. } => vec![Action::apply_confirmed()],
            Self::EarlierVersion { view, source, .. } => [source.actions(), vec![retire_view(view)]].concat(),
            Self::Problem(problem) => problem.actions(),
            Self::Refused(error) => error.actions(),
            Self::State(error) => error.actions(),
            Self::Storage(error) => error.actions(),
            Self::Segment(error) => error.actions(),
            Self::Ledger(error) => error.actions(),
            _ => Vec::new(),
        }
    }
}

fn retire_view(version: &str) -> Action {
    Action::retire(format!("view:{version}"))
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::Internal(format!("a task failed: {error}"))
    }
}

impl From<arrow::error::ArrowError> for Error {
    fn from(error: arrow::error::ArrowError) -> Self {
        Self::Segment(error.into())
    }
}
