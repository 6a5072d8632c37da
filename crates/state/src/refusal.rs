//! The reasons why a command is rejected. They are part of the reply, so they are the same on every replica.

use lineate_types::{Action, ErrorKind, HasKind, Hash, HistoryId, Phrase, SessionId};
use minicbor::{Decode, Encode};

use crate::{Error, RunNumber, StoredAction};

/// The reason why a command was rejected. The command has changed nothing. Reasons that callers handle have their own
/// variants.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum Refusal {
    /// Any other reason, which callers only pass on.
    #[error("{message}")]
    #[n(0)]
    Other {
        /// The name of the error kind.
        #[n(0)]
        kind: String,
        /// The message.
        #[n(1)]
        message: String,
        /// The actions that the message names. `None` below level 20.
        #[n(2)]
        actions: Option<Vec<StoredAction>>,
    },
    /// The catalog has changed since the definitions were planned.
    #[error("the catalog has changed since the plan was made; nothing was applied, plan again")]
    #[n(1)]
    CatalogChanged,
    /// Another load has added one of the files since this load checked for it.
    #[error("a concurrent load has already added one of the files; nothing was loaded")]
    #[n(2)]
    FileAlreadyLoaded,
    /// The run cannot be sealed, because it is not frozen. Usually it was sealed before.
    #[error("run {run} of history {history} is not frozen; it may have been sealed already")]
    #[n(3)]
    RunNotFrozen {
        /// The history.
        #[n(0)]
        history: HistoryId,
        /// The run.
        #[n(1)]
        run: RunNumber,
    },
    /// The manifest has other segments than those to replace.
    #[error("the segments of history {history} have changed since they were read; nothing was changed")]
    #[n(4)]
    SegmentsReplaced {
        /// The history.
        #[n(0)]
        history: HistoryId,
    },
    /// The session does not exist. Either it was never opened, or it was evicted because too many other sessions were
    /// used since.
    #[error("session {session} does not exist or was evicted; open a new one")]
    #[n(5)]
    UnknownSession {
        /// The session.
        #[n(0)]
        session: SessionId,
    },
    /// The session belongs to another agent.
    #[error(
        "session {session} was opened by another principal, or by you before your name was erased; open a new one"
    )]
    #[n(6)]
    NotSessionOwner {
        /// The session.
        #[n(0)]
        session: SessionId,
    },
    /// The request belongs to an epoch that has ended or has not begun.
    #[error("session {session} is in epoch {current}, but the request has epoch {epoch}; reopen the session")]
    #[n(7)]
    WrongEpoch {
        /// The session.
        #[n(0)]
        session: SessionId,
        /// The epoch of the request.
        #[n(1)]
        epoch: u32,
        /// The current epoch of the session.
        #[n(2)]
        current: u32,
    },
    /// Earlier requests of the session are missing. They are late, or they were rejected before they reached the log.
    #[error("request {sequence} of session {session} is out of order; continue with request {expected}")]
    #[n(8)]
    SequenceGap {
        /// The session.
        #[n(0)]
        session: SessionId,
        /// The number of the request.
        #[n(1)]
        sequence: u64,
        /// The number of the next request.
        #[n(2)]
        expected: u64,
    },
    /// The number was used for a request with different content.
    #[error(
        "request {sequence} of session {session} was already used for different content; use the next number"
    )]
    #[n(9)]
    SequenceReused {
        /// The session.
        #[n(0)]
        session: SessionId,
        /// The number of the request.
        #[n(1)]
        sequence: u64,
    },
    /// The request was applied, but its reply has been evicted.
    #[error(
        "request {sequence} of session {session} was applied long ago, and its reply is no longer available"
    )]
    #[n(10)]
    ReplyEvicted {
        /// The session.
        #[n(0)]
        session: SessionId,
        /// The number of the request.
        #[n(1)]
        sequence: u64,
    },
    /// The blobs of sealed texts have changed since they were read to be rewritten.
    #[error("sealed texts changed while they were being rewritten; nothing was erased")]
    #[n(11)]
    TextsChanged,
    /// The principal already has an agent.
    #[error("the principal already has agent {agent}")]
    #[n(12)]
    AgentExists {
        /// The agent.
        #[n(0)]
        agent: Hash,
    },
    /// Another key was chosen to sign checkpoints since the previous one was read.
    #[error("another key to sign with was chosen in the meantime; try again")]
    #[n(13)]
    SigningKeyChanged,
    /// Rows were erased since the command was made. It may contain some of them.
    #[error("rows of some entities were erased in the meantime; nothing was written, send the request again")]
    #[n(14)]
    RowsErased,
    /// The view has another position than the command expects.
    #[error("the view was refreshed by another request in the meantime; nothing was changed, try again")]
    #[n(15)]
    PositionChanged,
    /// The rows were prepared as history, and their view has become live since.
    #[error("the view has become live in the meantime; nothing was written, send the request again")]
    #[n(16)]
    BecameLive,
}

impl Refusal {
    /// A refusal that callers only pass on.
    pub fn other(kind: ErrorKind, message: &Phrase) -> Self {
        // An action that is cut off goes too, so that the size of the reply stays bounded.
        let shown = Phrase::with_actions(shortened(message.to_string()), message.actions().to_vec());
        let actions = StoredAction::all_of(&shown);
        Self::Other { kind: kind.as_str().into(), message: shown.to_string(), actions: Some(actions) }
    }

    /// Whether the command was based on outdated state. The caller can create a new command for the same request. So
    /// this rejection is not remembered, and does not use up the sequence number of the request.
    pub const fn is_outdated(&self) -> bool {
        match self {
            Self::CatalogChanged
            | Self::FileAlreadyLoaded
            | Self::RunNotFrozen { .. }
            | Self::SegmentsReplaced { .. }
            | Self::TextsChanged
            | Self::AgentExists { .. }
            | Self::SigningKeyChanged
            | Self::PositionChanged
            | Self::BecameLive
            | Self::RowsErased => true,
            Self::Other { .. }
            | Self::UnknownSession { .. }
            | Self::NotSessionOwner { .. }
            | Self::WrongEpoch { .. }
            | Self::SequenceGap { .. }
            | Self::SequenceReused { .. }
            | Self::ReplyEvicted { .. } => false,
        }
    }
}

impl HasKind for Refusal {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Other { kind, .. } => ErrorKind::from_name(kind).unwrap_or(ErrorKind::Internal),
            Self::UnknownSession { .. } => ErrorKind::NotFound,
            Self::NotSessionOwner { .. } => ErrorKind::PermissionDenied,
            // Clients send the same request again.
            Self::RowsErased | Self::BecameLive => ErrorKind::Unavailable,
            Self::CatalogChanged
            | Self::FileAlreadyLoaded
            | Self::RunNotFrozen { .. }
            | Self::SegmentsReplaced { .. }
            | Self::WrongEpoch { .. }
            | Self::SequenceGap { .. }
            | Self::SequenceReused { .. }
            | Self::ReplyEvicted { .. }
            | Self::TextsChanged
            | Self::AgentExists { .. }
            | Self::PositionChanged
            | Self::SigningKeyChanged => ErrorKind::Conflict,
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::Other { message, actions, .. } => {
                StoredAction::restore(message, actions.as_deref()).actions().to_vec()
            }
            _ => Vec::new(),
        }
    }
}

/// The approximate maximum length of a message in bytes. A message can quote the request, and sessions remember it.
const MESSAGE_BYTES: usize = 2_048;

fn shortened(mut message: String) -> String {
    if message.len() > MESSAGE_BYTES {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES));
        message.push('…');
    }
    message
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(refusal) => refusal,
            error => Self::other(error.kind(), &error.phrase()),
        }
    }
}
