//! The tasks of a leader: assigns commit times, proposes commands, answers reads, and reserves times with ceilings.
//!
//! Proposals are staged and passed to raft-rs together, before any other call to it, so that many commands need only
//! one message per peer. Their indexes are known immediately, because nothing else appends to a leader's log.

use bytes::Bytes;
use lineate_types::{DurationUs, TimestampUs};
use raft::eraftpb::{Entry, Message, MessageType};

use super::{
    effects::{ReadPoint, Refusal, Ticket},
    followers::Question,
    group::Group,
    reads::{Moment, ReadBatch},
    times::{Mark, Stamp},
};
use crate::{Error, Result, codec::envelope};

/// Entries that are not yet passed to raft-rs, and what is remembered about earlier ones.
#[derive(Default)]
pub(super) struct Staged {
    entries: Vec<Entry>,
    /// The index of the last ceiling this leader appended.
    ceiling_index: u64,
    /// The time of the last command or read.
    used: Option<TimestampUs>,
}

impl Staged {
    /// Must be called when the leadership ends, because the entry may be replaced.
    pub(super) fn forget_ceiling(&mut self) {
        self.ceiling_index = 0;
    }
}

/// Batches of reads that are done.
#[derive(Debug, Default)]
pub struct ReadsDone {
    /// Batches that can be answered, with their read point.
    pub answered: Vec<(ReadBatch, ReadPoint)>,
    /// Batches that failed, because the leader changed.
    pub lost: Vec<ReadBatch>,
}

/// A command without a commit time.
#[derive(Debug)]
pub struct Draft(Vec<u8>);

impl Draft {
    /// Creates a draft of at most [`COMMAND_BYTES`](lineate_types::limits::COMMAND_BYTES). The command is not copied
    /// if its bytes are not shared and have spare capacity.
    pub fn new(command: Bytes) -> Self {
        Self(envelope::draft(command))
    }
}

impl Group {
    /// Assigns a commit time to a command and proposes it. Returns the draft if that is not possible now.
    ///
    /// # Errors
    /// The outer error is fatal.
    pub fn propose(
        &mut self,
        now: TimestampUs,
        draft: Draft,
    ) -> Result<std::result::Result<Ticket, (Refusal, Draft)>> {
        if let Err(refusal) = self.check_leads() {
            return Ok(Err((refusal, draft)));
        }
        if let Some(fault) = self.clock_fault {
            return Ok(Err((Refusal::Clock(fault), draft)));
        }
        self.note_used(now);
        match self.times.stamp(now) {
            Stamp::Wait { until } => Ok(Err((Refusal::Wait { until }, draft))),
            Stamp::Exhausted => Err(Error::corrupt("its times reached the end of time")),
            Stamp::At { commit_time, ceiling } => {
                if let Some(at) = ceiling {
                    self.stage_ceiling(at);
                }
                let index = self.stage(envelope::stamp(draft.0, commit_time), Mark::Commit(commit_time));
                Ok(Ok(Ticket { index, term: self.term(), commit_time }))
            }
        }
    }

    /// Starts a batch of reads; [`Group::reads_done`] returns it when it can be answered. With `log_is_full` no time
    /// is reserved for it, so the answer may lie behind the clock.
    pub fn read(&mut self, now: TimestampUs, log_is_full: bool) -> std::result::Result<ReadBatch, Refusal> {
        let (batch, context) = self.open_read(now, log_is_full)?;
        self.node.read_index(context);
        Ok(batch)
    }

    /// Like [`Group::read`], for one question that was sent in a term, if that is [confirmation enough](super::followers). The point
    /// must not serve any other read.
    pub(crate) fn read_confirmed_by(
        &mut self,
        question: Question,
        term: u64,
        now: TimestampUs,
        log_is_full: bool,
    ) -> Option<ReadBatch> {
        let both = [self.peer, question.from].into_iter().collect();
        if question.is_ahead || term != self.term() || !self.node.raft.prs().has_quorum(&both) {
            return None;
        }
        let (batch, context) = self.open_read(now, log_is_full).ok()?;
        self.reads.confirm(&context);
        Some(batch)
    }

    /// Whether this leader waits for a quorum to confirm reads. Its heartbeats repeat the request.
    pub(crate) fn is_confirming(&self) -> bool {
        self.leads() && self.node.raft.pending_read_count() > 0
    }

    /// Starts a batch of reads that is not confirmed. Returns it with its context for raft-rs.
    fn open_read(
        &mut self,
        now: TimestampUs,
        log_is_full: bool,
    ) -> std::result::Result<(ReadBatch, Vec<u8>), Refusal> {
        self.check_leads()?;
        if !self.node.raft.commit_to_current_term() {
            return Err(Refusal::NotYet);
        }
        self.note_used(now);
        let mut ceiling_index = 0;
        if !log_is_full {
            if let Some(at) = self.times.ceiling_for_read(now) {
                self.stage_ceiling(at);
            }
            if self.times.readable(self.committed()) < self.times.reach(now) {
                ceiling_index = self.staged.ceiling_index;
            }
        }
        Ok(self.reads.open(self.term(), ceiling_index))
    }

    /// Like [`Group::read`], but does not count as use of the group: it may become idle although this is called again and again.
    ///
    /// # Errors
    /// Those of [`Group::read`].
    pub fn read_ahead(
        &mut self,
        now: TimestampUs,
        log_is_full: bool,
    ) -> std::result::Result<ReadBatch, Refusal> {
        let used = self.staged.used;
        let batch = self.read(now, log_is_full);
        self.staged.used = used;
        batch
    }

    /// Whether a read could be answered at or above a time now. If not, the clock or unapplied commands keep the
    /// answer below it.
    pub fn reaches(&self, moment: Moment, wanted: TimestampUs) -> bool {
        self.times.reach(moment.now).max(moment.applied) >= wanted
    }

    /// The batches of reads that are done. With `log_is_full` none waits for a time to be reserved.
    pub fn reads_done(&mut self, moment: Moment, log_is_full: bool) -> ReadsDone {
        let lost = self.reads.take_lost(self.leads(), self.term());
        let committed = self.committed();
        let ready = match self.has_applied_own_term() {
            true => self.reads.take_ready(committed, log_is_full),
            false => Vec::new(),
        };
        let answered = ready.into_iter().map(|batch| {
            let as_of = self.times.answer(moment, committed);
            (batch, ReadPoint { as_of })
        });
        ReadsDone { answered: answered.collect(), lost }
    }

    /// Raises the ceiling before it is reached, if there was a command or a read within the last `warm`.
    pub fn keep_warm(&mut self, now: TimestampUs, warm: DurationUs) {
        if !self.is_warm(now, warm) || self.check_leads().is_err() {
            return;
        }
        if let Some(at) = self.times.ceiling_ahead(now) {
            self.stage_ceiling(at);
        }
    }

    /// When [`Group::keep_warm`] should be called next; `None` if the group is idle.
    pub fn warm_due(&self, now: TimestampUs, warm: DurationUs) -> Option<TimestampUs> {
        (self.leads() && self.is_warm(now, warm)).then(|| self.times.ceiling_due())
    }

    /// Lowers the ceiling to the last time that this leader used, so that its successor need not wait. This is
    /// complete when all proposals are applied. A later command raises the ceiling again.
    pub fn release(&mut self) {
        if self.check_leads().is_ok()
            && let Some(at) = self.times.released()
        {
            self.stage_ceiling(at);
        }
    }

    /// Passes the staged entries to raft-rs.
    pub(super) fn flush(&mut self) -> Result<()> {
        if self.staged.entries.is_empty() {
            return Ok(());
        }
        let message = Message {
            msg_type: MessageType::MsgPropose,
            from: self.peer,
            entries: std::mem::take(&mut self.staged.entries).into(),
            ..Message::default()
        };
        self.node.step(message).map_err(Error::Raft)
    }

    pub(super) fn check_leads(&self) -> std::result::Result<(), Refusal> {
        // A leader proposes nothing during a leadership transfer.
        if self.leads() && self.node.raft.lead_transferee.is_none() {
            return Ok(());
        }
        Err(Refusal::NotLeader { leader: self.leader().filter(|leader| *leader != self.peer) })
    }

    /// Notes that the group is in use.
    pub(super) fn note_used(&mut self, now: TimestampUs) {
        self.staged.used = Some(now);
    }

    fn is_warm(&self, now: TimestampUs, warm: DurationUs) -> bool {
        self.staged.used.is_some_and(|used| now.saturating_sub(warm) < used)
    }

    fn stage_ceiling(&mut self, at: TimestampUs) {
        self.staged.ceiling_index = self.stage(envelope::ceiling(at), Mark::Ceiling(at));
    }

    pub(super) fn stage(&mut self, data: Bytes, mark: Mark) -> u64 {
        self.staged.entries.push(Entry { data, ..Entry::default() });
        let index = self.node.raft.raft_log.last_index() + self.staged.entries.len() as u64;
        self.times.append(index, mark);
        index
    }
}
