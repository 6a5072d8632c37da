//! The errors of replication, and what the caller does about them.

use lineate_types::{ErrorCode, ErrorKind, ErrorReason, GroupId, HasKind};

use crate::{
    BoxError, ClockFault,
    core::{Members, NoMajority},
};

/// The result of a consensus call.
pub type Result<T> = std::result::Result<T, Error>;

/// A replication failure.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The Raft log does not have this group.
    #[error("the raft log does not know group {group}")]
    UnknownGroup {
        /// The requested group.
        group: GroupId,
    },
    /// A command is larger than a log entry may be.
    #[error("a command has {bytes} bytes; the limit is {limit}")]
    CommandTooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// Too many requests are in flight. The request had no effect; retry later.
    #[error("too many {what} in flight (limit {limit}); retry later")]
    Busy {
        /// The limited resource.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// The disk of the log is full, or there are no file descriptors left. The request had no effect; retry when there
    /// is space.
    #[error(
        "cannot write the raft log: its disk is full or no file descriptor is left; free space, no restart is needed"
    )]
    DiskFull,
    /// Another peer is the leader. The request had no effect; retry there.
    #[error("{}", not_leader(*.leader))]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<u64>,
    },
    /// The request timed out, usually because there is no leader or no quorum. It had no effect; retry later.
    #[error("timed out waiting for {waited_for}; retry later")]
    NoQuorum {
        /// What it waited for.
        waited_for: &'static str,
    },
    /// Too few voters can be reached to elect a leader, which they would have done by now. The request had no effect; retry when an operator
    /// has brought some of them back.
    #[error(transparent)]
    NoMajority(#[from] NoMajority),
    /// The system clock may be wrong, so the command cannot get a commit time. It had no effect; retry when an
    /// operator has corrected or confirmed the clock.
    #[error(transparent)]
    Clock(#[from] ClockFault),
    /// A command was proposed, but its outcome is unknown: it may be applied now, later or never. Retry it with the
    /// same request id.
    #[error("it is unknown whether the command was applied: {why}; retry it with the same request id")]
    OutcomeUnknown {
        /// Why the outcome is unknown.
        why: &'static str,
    },
    /// The driver was shut down.
    #[error("this node is shutting down")]
    Stopped,
    /// The node has failed. Every call fails until the process is restarted.
    #[error("this node stopped after a failure and must be restarted: {reason}")]
    Failed {
        /// What failed.
        reason: String,
        /// The kind of the failure.
        kind: ErrorKind,
    },
    /// The log was replaced by the checkpoint of another node, because this one lacked entries that are gone. Open the store
    /// again.
    #[error("this node was too far behind and begins again from a checkpoint of another one")]
    Replaced,
    /// The Raft log contradicts itself or the state machine.
    #[error("the raft log is corrupt: {found}")]
    CorruptLog {
        /// What was found, and what would be right.
        found: String,
    },
    /// The bytes of an entry, a message or a record are invalid.
    #[error("cannot decode {what}: {found}")]
    Malformed {
        /// What was decoded.
        what: &'static str,
        /// What was found, and what would be right.
        found: String,
    },
    /// A peer sent what it must not send; the message was dropped.
    #[error("a message from a peer was rejected: {reason}")]
    Refused {
        /// The violated rule.
        reason: String,
    },
    /// The members changed after a request had read them. It had no effect; retry with the current ones.
    #[error("the members of the cluster changed in the meantime; retry")]
    MembersChanged,
    /// Nothing would change, or more than one voter at once, or the leader itself, or there would be too many members.
    #[error("voters are removed one at a time, and the leader last: {members:?} cannot become {wanted:?}")]
    Members {
        /// What was asked for.
        wanted: Members,
        /// What they are.
        members: Members,
    },
    /// The options are inconsistent.
    #[error("invalid consensus options: {reason}")]
    Options {
        /// Which, and what would be right.
        reason: String,
    },
    /// The checkpoint could not be written. The log was not truncated; retry later.
    #[error("the checkpoint failed, so the raft log was not truncated: {reason}")]
    Checkpoint {
        /// What failed.
        reason: String,
        /// The kind of the failure.
        kind: ErrorKind,
    },
    /// The Raft log failed.
    #[error("the raft log failed")]
    Log(#[from] lineate_storage::Error),
    /// The state machine failed.
    #[error("the state machine failed")]
    StateMachine(#[source] BoxError),
    /// raft-rs returned an unexpected error.
    #[error("the raft core failed")]
    Raft(#[source] raft::Error),
    /// A thread could not be started.
    #[error("could not start the {thread} thread")]
    Thread {
        /// Which thread.
        thread: &'static str,
        /// What the operating system said.
        #[source]
        source: std::io::Error,
    },
}

impl Error {
    /// The log contradicts itself or the state machine.
    pub(crate) fn corrupt(found: impl Into<String>) -> Self {
        Self::CorruptLog { found: found.into() }
    }
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::UnknownGroup { .. } => ErrorKind::NotFound,
            Self::CommandTooLarge { .. }
            | Self::Refused { .. }
            | Self::Members { .. }
            | Self::Options { .. } => ErrorKind::Invalid,
            Self::Busy { .. } | Self::DiskFull => ErrorKind::ResourceExhausted,
            Self::NotLeader { .. } => ErrorKind::NotLeader,
            Self::NoQuorum { .. }
            | Self::NoMajority(_)
            | Self::Clock(_)
            | Self::OutcomeUnknown { .. }
            | Self::Stopped
            | Self::Replaced
            | Self::MembersChanged
            | Self::Thread { .. } => ErrorKind::Unavailable,
            Self::Failed { kind, .. } | Self::Checkpoint { kind, .. } => *kind,
            Self::CorruptLog { .. } | Self::Malformed { .. } => ErrorKind::Corrupt,
            Self::Log(error) => error.kind(),
            Self::StateMachine(_) | Self::Raft(_) => ErrorKind::Internal,
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        matches!(self, Self::Busy { .. }).then_some(ErrorCode::Busy.into())
    }
}

fn not_leader(leader: Option<u64>) -> String {
    match leader {
        Some(leader) => format!("this node does not lead; peer {leader} does"),
        None => "this node does not lead; the leader is not known yet".to_owned(),
    }
}
