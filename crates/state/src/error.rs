//! The errors of planning, encoding and applying commands.

use lineate_types::{Action, ErrorKind, HasKind, Problem, ViewId};

use crate::{Refusal, level::Level};

/// A result of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// A command cannot be planned or applied, or stored state cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// An error that advises an action, or has a code for clients.
    #[error(transparent)]
    Problem(#[from] Problem),
    /// The request names something that does not exist.
    #[error("{what} `{name}` does not exist{hint}")]
    NotFound {
        /// The kind of thing.
        what: String,
        /// Its name.
        name: String,
        /// A suggestion that begins with a semicolon, or nothing.
        hint: String,
    },
    /// A name needs the default project, and the store has no definitions.
    #[error("this store has no definitions yet; {} adds some, unless you meant another store", Action::apply_file().text())]
    NothingDefined,
    /// The state has changed, or an id was reused for different content.
    #[error("{0}")]
    Conflict(String),
    /// The command was rejected for a reason that callers handle.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A limit was reached.
    #[error("{0}")]
    ResourceExhausted(String),
    /// Stored bytes are damaged, or another release wrote them.
    #[error("{what} cannot be read: {why}")]
    Corrupt {
        /// What was read.
        what: String,
        /// The problem.
        why: String,
    },
    /// The store contains, or is about to contain, what only later releases can read.
    #[error(
        "this store is at level {level}, and this release supports levels up to {supported}; use lineate {release} or a later one"
    )]
    TooNew {
        /// The level of the store.
        level: Level,
        /// The greatest level that this replica supports.
        supported: Level,
        /// A release that supports the level of the store.
        release: String,
    },
    /// The storage failed.
    #[error(transparent)]
    Storage(#[from] lineate_storage::Error),
    /// Rows or a segment are invalid or cannot be read.
    #[error(transparent)]
    Segment(#[from] lineate_segment::Error),
    /// A ledger record is invalid.
    #[error(transparent)]
    Ledger(#[from] lineate_ledger::Error),
}

impl Error {
    /// Adds the place of the error to its message.
    pub(crate) fn within(self, place: &str) -> Self {
        match self {
            Self::Invalid(text) => Self::Invalid(format!("{place}: {text}")),
            Self::Problem(problem) => Self::Problem(problem.within(place)),
            Self::Conflict(text) => Self::Conflict(format!("{place}: {text}")),
            Self::NotFound { what, name, hint } => {
                Self::Invalid(format!("{place}: {what} `{name}` does not exist{hint}"))
            }
            other => other,
        }
    }
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) | Self::TooNew { .. } => ErrorKind::Invalid,
            Self::NotFound { .. } | Self::NothingDefined => ErrorKind::NotFound,
            Self::Conflict(_) => ErrorKind::Conflict,
            Self::ResourceExhausted(_) => ErrorKind::ResourceExhausted,
            Self::Problem(problem) => problem.kind(),
            Self::Refused(refusal) => refusal.kind(),
            Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Storage(error) => error.kind(),
            Self::Segment(error) => error.kind(),
            Self::Ledger(error) => error.kind(),
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::NothingDefined => vec![Action::apply_file()],
            Self::Problem(problem) => problem.actions(),
            Self::Refused(refusal) => refusal.actions(),
            Self::Segment(error) => error.actions(),
            Self::Ledger(error) => error.actions(),
            _ => Vec::new(),
        }
    }
}

impl Error {
    /// The error for a view id that does not exist.
    pub(crate) fn no_view(view: ViewId) -> Self {
        Self::NotFound { what: "view".into(), name: format!("number {view}"), hint: String::new() }
    }
}
