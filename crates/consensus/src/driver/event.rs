//! The events that the raft thread processes.
//!
//! The channel is unbounded, but its content is limited: requests and frames from peers hold permits, and the log
//! writer and the apply thread only report on work that the raft thread gave them.

use std::{fmt, time::Instant};

use bytes::Bytes;
use lineate_storage::blob::BlobInfo;
use lineate_types::TimestampUs;
use tokio::sync::oneshot;

use super::{budget::Permit, handle::Reply};
use crate::{
    BoxError, Checkpointing, Error, Local, LogPosition, Result,
    core::{Draft, GroupStatus, Install, Members, ReadPoint},
};

/// The permits of a request.
pub(crate) type Permits = [Option<Permit>; 2];

/// Sends the answer to a request, and holds its permits until the request is complete.
#[derive(Debug)]
pub(crate) struct Responder<T> {
    /// `None` once the caller got an error instead of waiting.
    sender: Option<oneshot::Sender<Result<T>>>,
    permits: Permits,
}

/// The caller that waits for a proposed command.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) reply: Responder<Reply>,
    pub(crate) since: Instant,
    /// Passed to the state machine of this node.
    pub(crate) local: Option<Local>,
    /// The only term in which the command may be proposed, if it matters.
    pub(crate) term: Option<u64>,
}

/// A read that waits for a read point.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) reply: Responder<ReadPoint>,
    pub(crate) since: Instant,
    /// The earliest useful read point.
    pub(crate) wanted: TimestampUs,
    /// What suffices while another peer leads. `None` if only the leader may answer.
    pub(crate) on_follower: Option<Freshness>,
}

/// How fresh a read point must be.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Freshness {
    /// It includes everything that was acknowledged before this instant.
    pub(crate) from: Instant,
    /// It is not below this one, which the caller has seen.
    pub(crate) seen: TimestampUs,
}

/// Which steps of a truncation are requested.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum CutSteps {
    /// Write a checkpoint, and truncate the log up to it.
    #[default]
    Both,
    /// Only write the checkpoint.
    Prepare,
    /// Truncate the log up to the checkpoint that was prepared.
    Finish,
}

/// The remaining work of a checkpoint.
pub(crate) struct CheckpointRest(pub(crate) Checkpointing);

impl fmt::Debug for CheckpointRest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CheckpointRest")
    }
}

/// An event for the raft thread.
#[derive(Debug)]
pub(crate) enum Event {
    Propose {
        draft: Draft,
        waiter: Waiter,
    },
    /// There are [new reads](super::new_reads).
    Reads,
    ChangeMembers {
        /// The members from which the new ones were derived.
        known: Members,
        members: Members,
        waiter: Waiter,
    },
    Cut(CutSteps, Responder<GroupStatus>),
    /// Another peer is to lead until then.
    HandOver {
        until: Instant,
    },
    /// This peer is to lead from now on, if it can.
    LetLead(u64),
    /// A frame from another peer.
    Frame {
        from: u64,
        frame: Bytes,
        _permit: Permit,
    },
    /// The log writer finished its write, which is durable.
    Persisted,
    /// The apply thread applied the entries up to a position, `bytes` more than it last reported.
    Applied {
        at: LogPosition,
        bytes: usize,
    },
    /// The apply thread began a checkpoint at the position it last reported.
    CheckpointBegun(CheckpointRest),
    /// The checkpoint is durable, or failed.
    Checkpointed(lineate_storage::Result<BlobInfo>),
    /// The checkpoint of another peer is here, or could not be copied.
    Obtained(std::result::Result<Install, BoxError>),
    Shutdown,
    /// Another thread failed; the health of the node knows why.
    Failed,
}

impl<T> Responder<T> {
    pub(crate) fn new(sender: oneshot::Sender<Result<T>>, permits: Permits) -> Self {
        Self { sender: Some(sender), permits }
    }

    /// Answers a request, and ignores it if the caller has disconnected. The permits are returned first, so that the
    /// caller can send its next request immediately.
    pub(crate) fn answer(self, with: Result<T>) {
        drop(self.permits);
        if let Some(sender) = self.sender {
            // The receiver is dropped if the caller stopped waiting.
            drop(sender.send(with));
        }
    }

    /// Whether the caller still waits for an answer.
    pub(crate) fn is_awaited(&self) -> bool {
        self.sender.is_some()
    }

    /// Answers the caller with an error while the request continues. The request keeps its permits until it is
    /// complete. Otherwise retries could queue up without limit behind a hanging disk.
    pub(crate) fn dismiss(&mut self, error: Error) {
        if let Some(sender) = self.sender.take() {
            // As above.
            drop(sender.send(Err(error)));
        }
    }

    /// Rejects a request.
    pub(crate) fn refuse(self, error: Error) {
        self.answer(Err(error));
    }
}
