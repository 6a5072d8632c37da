//! What a run can find.

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a run failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An invariant does not hold.
    #[error("{0}")]
    Broken(String),
    /// A node panicked.
    #[error("a node panicked: {0}")]
    Panicked(String),
    /// The driver of a node failed, or something that it drives.
    #[error("the driver failed")]
    Consensus(#[from] lineate_consensus::Error),
    /// The state machine of a node failed.
    #[error("the state machine failed")]
    State(#[from] lineate_state::Error),
    /// The stored state of a node cannot be opened.
    #[error("the stored state cannot be opened")]
    StoredState(#[from] lineate_node::Error),
    /// A disk failed although no fault was injected.
    #[error("a disk failed")]
    Storage(#[from] lineate_storage::Error),
    /// Rows cannot be encoded or decoded.
    #[error("rows cannot be encoded or decoded")]
    Rows(#[from] lineate_segment::Error),
}

impl Error {
    pub(crate) fn broken(what: impl Into<String>) -> Self {
        Self::Broken(what.into())
    }

    /// The error and all its causes, in a line.
    pub fn chain(&self) -> String {
        let mut text = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        text
    }
}
