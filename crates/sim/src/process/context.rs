//! The environment of a process during one event, and the effects that it requests.

use std::fmt;

use bytes::Bytes;
use lineate_consensus::{ClockFault, core::Outgoing};
use lineate_state::command::Reply;
use lineate_storage::SeededRng;
use lineate_types::{Hash, SessionPosition, TimestampUs, limits};

use crate::{commands::Task, disk::Disk, invariants::Invariants, settings::Flaw, trace::Trace};

/// What a process can use.
pub(crate) struct Context<'a> {
    /// The time since the beginning of the run, which no clock fault affects.
    pub(crate) now_us: i64,
    pub(crate) clock: Clock,
    /// Until when another node is asked to lead.
    pub(crate) leaving_us: i64,
    pub(crate) disk: &'a Disk,
    pub(crate) random: &'a mut SeededRng,
    /// The last number that was used for anything.
    pub(crate) last_number: &'a mut u64,
    pub(crate) invariants: &'a mut Invariants,
    pub(crate) trace: &'a mut Trace,
    pub(crate) flaw: Option<Flaw>,
    pub(crate) out: Out,
}

/// The effects that a process requests.
#[derive(Debug, Default)]
pub(crate) struct Out {
    /// Messages, with the peers that get them.
    pub(crate) messages: Vec<(u64, Message)>,
    pub(crate) timers: Vec<Timer>,
    pub(crate) answers: Vec<(Attempt, Outcome)>,
    pub(crate) end: Option<End>,
}

/// A message between peers.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    /// A frame of the Raft log.
    Frame(Bytes),
    /// Files to keep, because a command will refer to them.
    Keep { proposal: u64, files: Vec<Bytes> },
    /// They are kept.
    Kept { proposal: u64 },
    /// Asks for a file that is missing.
    Fetch(Hash),
    /// A file that was missing.
    File(Bytes),
}

/// Something that a process waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The next round of the raft thread.
    Round { after_us: i64 },
    /// The end of a write to the log, which begins after a pause.
    Written { after_us: i64 },
    /// The state machine has time for the next entries.
    Applied,
    /// The checkpoint thread may be done with its task.
    Task,
    /// The next work of a leader.
    Upkeep,
    /// The next attempt to copy files to peers that did not answer.
    Resend,
    /// The next check for missing files.
    Copy,
    /// The next checkpoint.
    Checkpoint,
}

/// Why a process ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// A sync of the log failed.
    SyncFailed,
    /// The log was replaced by a checkpoint, and must be opened again.
    LogReplaced,
    /// The node has no vote any more, and its release cannot read what the others write.
    TooOld,
}

/// One attempt of a client to get an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) client: usize,
    pub(crate) number: u64,
}

/// A request of a client.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) attempt: Attempt,
    pub(crate) position: Option<SessionPosition>,
    pub(crate) task: Task,
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Answered {
        /// Whether this is a replay of the first answer.
        is_repeated: bool,
        reply: Reply,
    },
    /// This node does not lead; maybe this peer does.
    NotLeader(Option<u64>),
    /// The request failed, or its outcome is unknown; it may help to ask again.
    NotNow,
}

/// What a node knows of the time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) now: TimestampUs,
    /// Whether the system clock was set to another year. `now` is not affected by that.
    pub(crate) has_jumped: bool,
}

/// How far a clock jumps that cannot be trusted: a year.
const JUMP_US: i64 = 365 * 86_400_000_000;

impl Clock {
    /// Applies the rules of a real node. `latest` is the latest time in the log.
    pub(crate) fn fault(self, latest: TimestampUs) -> Option<ClockFault> {
        let Self { now, has_jumped } = self;
        if has_jumped {
            return Some(ClockFault::Jumped { expected: now, found: TimestampUs(now.0 + JUMP_US) });
        }
        let is_behind = latest.0.saturating_sub(now.0) > limits::CLOCK_STEP_US;
        is_behind.then_some(ClockFault::Behind { now, latest })
    }
}

impl Context<'_> {
    /// Sends frames of the Raft log.
    pub(crate) fn send(&mut self, frames: Vec<Outgoing>) {
        let frames = frames.into_iter().map(|Outgoing { to, frame }| (to, Message::Frame(frame)));
        self.out.messages.extend(frames);
    }

    /// Answers a request. Commands that no client asked for have no attempt.
    pub(crate) fn answer(&mut self, attempt: Option<Attempt>, outcome: Outcome) {
        self.out.answers.extend(attempt.map(|attempt| (attempt, outcome)));
    }

    /// A number that was never used before in this run.
    pub(crate) fn number(&mut self) -> u64 {
        *self.last_number += 1;
        *self.last_number
    }

    pub(crate) fn note(&mut self, kind: &'static str, details: fmt::Arguments<'_>) {
        self.trace.add(kind, details);
    }
}
