//! The raft thread works in rounds: it takes events, runs the replica, and distributes the resulting work.
//!
//! It never waits for a disk or the state machine. While one batch is written, the next one accumulates, so that they
//! share a sync. A single voter answers most reads without this thread; see [`ReadGrant`](crate::core::ReadGrant).

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use lineate_storage::log::LogBatch;

use super::{
    applier::Job,
    checkpointer::Task,
    commit_delay::CommitDelay,
    event::Event,
    handle::Shared,
    new_reads::NewReads,
    replica::{Out, Replica, Round, Write},
};
use crate::{
    Error, Options, Outbox, Result,
    core::{Install, PeerMessage, Question, ReadMessage},
};

/// The maximum number of events per round.
const EVENTS_PER_ROUND: usize = 4_096;
/// The maximum size of one append to the log, unless a single part is larger.
const WRITE_BYTES: usize = 32 * 1024 * 1024;
/// How long a stopping node waits for work in flight.
const LAST_WAIT: Duration = Duration::from_secs(2);

/// The raft thread.
pub(super) struct RaftThread {
    pub(super) shared: Arc<Shared>,
    pub(super) events: Receiver<Event>,
    pub(super) new_reads: NewReads,
    pub(super) options: Options,
    pub(super) outbox: Box<dyn Outbox>,
    pub(super) replica: Replica,
    pub(super) writer: Sender<LogBatch>,
    pub(super) applier: Sender<Job>,
    pub(super) checkpointer: Sender<Task>,
    pub(super) state: State,
}

/// The state between rounds.
#[derive(Default)]
pub(super) struct State {
    wake: Option<Instant>,
    next_tick: Option<Instant>,
    out: Out,
    commit_delay: CommitDelay,
    /// The numbers to report to the replica when the log writer is done.
    writing: Vec<Option<u64>>,
    /// When the log writer got what it is writing.
    writing_since: Option<Instant>,
    /// The deadline for stopping.
    stop_by: Option<Instant>,
    replacing: Replacing,
    /// Another peer is to lead until then.
    leaving_until: Option<Instant>,
}

/// The progress of replacing the log with the checkpoint of another peer.
#[derive(Default)]
enum Replacing {
    #[default]
    No,
    /// The checkpoint is being copied.
    Copying,
    /// The log is replaced once the writes in flight are done.
    Due(Install),
    /// It is being written. The core is not run any more, because the entries that it would read can vanish at any moment.
    Writing,
}

impl RaftThread {
    /// Runs until the node stops.
    pub(super) fn run(&mut self) -> Result<()> {
        let mut first = None;
        while self.step(first)? {
            let received = match self.wake() {
                Some(at) => self.events.recv_deadline(at),
                None => self.events.recv().map_err(RecvTimeoutError::from),
            };
            first = match received {
                Ok(event) => Some(event),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
        }
        Ok(())
    }

    /// Runs one round, and never waits. `first` is the event that caused it, if one did. Returns false if it was the last round.
    pub(super) fn step(&mut self, first: Option<Event>) -> Result<bool> {
        if !self.take_events(first)? {
            return Ok(false);
        }
        self.take_reads();
        if self.is_replacing() {
            self.time_out_requests();
        } else {
            self.tick()?;
            self.run_round()?;
            self.hand_out();
        }
        // Otherwise no tick is certain to follow.
        let is_running = self.state.next_tick.is_some() && self.state.stop_by.is_none();
        if self.new_reads.end_round(is_running && self.replica.awaits_confirmation()) {
            self.state.wake = Some(self.shared.clock.instant());
        }
        Ok(!self.is_done())
    }

    /// When the next round is due if there is no event.
    pub(super) fn wake(&self) -> Option<Instant> {
        let State { wake, next_tick, stop_by, commit_delay, .. } = &self.state;
        [*wake, *next_tick, *stop_by, commit_delay.due()].into_iter().flatten().min()
    }

    /// Takes an event and those that are queued behind it. Returns false if the thread must end immediately.
    fn take_events(&mut self, mut next: Option<Event>) -> Result<bool> {
        let mut taken = 0;
        while let Some(event) = next {
            if matches!(event, Event::Failed) {
                return Ok(false);
            }
            self.take(event)?;
            taken += 1;
            next = if taken < EVENTS_PER_ROUND { self.events.try_recv().ok() } else { None };
        }
        Ok(true)
    }

    fn take_reads(&mut self) {
        let mut reads = self.new_reads.take().peekable();
        if reads.peek().is_some() {
            self.state.commit_delay.suspend(self.shared.clock.instant());
        }
        for read in reads {
            match self.state.stop_by {
                Some(_) => read.reply.refuse(Error::Stopped),
                None => self.replica.read(read),
            }
        }
    }

    fn take(&mut self, event: Event) -> Result<()> {
        let (is_stopping, is_replacing) = (self.state.stop_by.is_some(), self.is_replacing());
        if matches!(event, Event::ChangeMembers { .. }) {
            self.state.commit_delay.suspend(self.shared.clock.instant());
        }
        match event {
            Event::Propose { waiter, .. } if is_stopping => waiter.reply.refuse(Error::Stopped),
            Event::ChangeMembers { waiter, .. } if is_stopping => waiter.reply.refuse(Error::Stopped),
            Event::Cut(_, reply) if is_stopping => reply.refuse(Error::Stopped),
            Event::ChangeMembers { waiter, .. } if is_replacing => waiter.reply.refuse(Error::Replaced),
            Event::Persisted if is_replacing => return Err(Error::Replaced),
            Event::Frame { .. } | Event::LetLead(_) | Event::Applied { .. } | Event::CheckpointBegun(_)
                if is_replacing => {}
            Event::Propose { draft, waiter } => self.replica.propose(draft, waiter),
            Event::ChangeMembers { known, members, waiter } => {
                self.replica.change_members(&known, members, waiter)?
            }
            Event::Cut(steps, reply) => self.replica.cut(steps, reply),
            Event::HandOver { until } => self.state.leaving_until = Some(until),
            Event::LetLead(peer) => self.replica.let_lead(peer)?,
            Event::Frame { from, frame, .. } => self.take_frame(from, frame)?,
            Event::Persisted => {
                self.state.writing_since = None;
                for number in std::mem::take(&mut self.state.writing) {
                    self.replica.persisted(number, &mut self.state.out)?;
                }
            }
            Event::Applied { at, bytes } => self.replica.applied(at, bytes)?,
            Event::CheckpointBegun(rest) => self.replica.checkpoint_begun(rest, &mut self.state.out),
            Event::Checkpointed(outcome) => self.replica.checkpointed(outcome),
            Event::Obtained(obtained) => {
                self.state.replacing = match obtained {
                    Ok(install) => Replacing::Due(install),
                    Err(error) => {
                        tracing::warn!(%error, "failed to copy the checkpoint of another node; it is asked again");
                        Replacing::No
                    }
                };
            }
            Event::Shutdown => self.stop(),
            Event::Reads | Event::Failed => {}
        }
        Ok(())
    }

    fn take_frame(&mut self, from: u64, frame: Bytes) -> Result<()> {
        let message = match PeerMessage::decode(frame) {
            Ok(message) if message.from() != from => {
                self.shared.gate.count_refused_message();
                tracing::warn!(from, claimed = message.from(), "dropped a frame in the name of another peer");
                return Ok(());
            }
            Ok(message) => message,
            Err(error) => {
                self.shared.gate.count_refused_message();
                tracing::warn!(%error, "dropped a frame from a peer");
                return Ok(());
            }
        };
        let about_reads = self.replica.core().read_message(&message);
        if matches!(about_reads, Some(ReadMessage::Question(Question { is_ahead: false, .. }))) {
            self.state.commit_delay.suspend(self.shared.clock.instant());
        }
        if self.replica.take_read_message(&message) {
            return Ok(());
        }
        if let Some(install) = self.replica.needed_checkpoint(&message) {
            if matches!(self.state.replacing, Replacing::No) {
                tracing::info!(
                    from,
                    bytes = install.checkpoint().bytes,
                    "this node lacks entries that are gone; copying a checkpoint"
                );
                self.state.replacing = Replacing::Copying;
                drop(self.checkpointer.send(Task::Obtain { from, install }));
            }
            return Ok(());
        }
        match self.replica.step(message) {
            Err(error @ Error::Refused { .. }) => {
                self.shared.gate.count_refused_message();
                self.shared.gate.set_lost_entries(self.replica.core().has_lost_entries());
                tracing::debug!(%error, "dropped a message from a peer");
                Ok(())
            }
            stepped => stepped,
        }
    }

    fn stop(&mut self) {
        if self.state.stop_by.is_none() {
            self.state.stop_by = Some(self.shared.clock.instant() + self.options.patience.min(LAST_WAIT));
            self.replica.release(&self.shared.gate);
        }
    }

    fn is_done(&self) -> bool {
        let Some(stop_by) = self.state.stop_by else { return false };
        let is_written = self.state.writing.is_empty() && self.state.out.writes.is_empty();
        (is_written && self.replica.is_idle()) || self.shared.clock.instant() >= stop_by
    }

    /// Whether the log writer has the batch that replaces the log.
    fn is_replacing(&self) -> bool {
        matches!(self.state.replacing, Replacing::Writing)
    }

    /// All that is left of a round while the log is replaced. On a full disk, that can take long.
    fn time_out_requests(&mut self) {
        let round = Round {
            now: self.shared.clock.now(),
            instant: self.shared.clock.instant(),
            options: &self.options,
            gate: &self.shared.gate,
            disk_full: self.shared.health.disk_full(),
            stopping: self.state.stop_by.is_some(),
            out: &mut self.state.out,
        };
        self.state.wake = self.replica.time_out(&round);
        self.state.next_tick = None;
    }

    /// Ticks when it is time. A single peer needs no ticks, but others may join it.
    fn tick(&mut self) -> Result<()> {
        let instant = self.shared.clock.instant();
        match self.state.next_tick {
            Some(at) if at > instant => return Ok(()),
            Some(_) => {
                self.replica.tick()?;
                let no_majority = self.replica.no_majority(self.options.tick);
                self.shared.gate.set_others(self.replica.followers(), no_majority);
            }
            None => {}
        }
        // Skips ticks that were missed while the process was paused. Otherwise healthy peers would look dead.
        self.state.next_tick = self.replica.ticks().then(|| instant + self.options.tick);
        Ok(())
    }

    fn run_round(&mut self) -> Result<()> {
        self.replica.check_clock(&*self.shared.clock)?;
        let (instant, disk_full) = (self.shared.clock.instant(), self.shared.health.disk_full());
        // Another leader would have acknowledged the write by now.
        let longest = self.options.longest_election();
        let hangs = self.state.writing_since.is_some_and(|since| instant - since >= longest);
        let is_asked = self.state.leaving_until.is_some_and(|until| instant < until);
        self.replica.set_leaving(disk_full || hangs || is_asked);
        let mut round = Round {
            now: self.shared.clock.now(),
            instant,
            options: &self.options,
            gate: &self.shared.gate,
            disk_full,
            stopping: self.state.stop_by.is_some(),
            out: &mut self.state.out,
        };
        self.replica.run(&mut round)?;
        self.state.wake = self.replica.wake(&round);
        Ok(())
    }

    fn hand_out(&mut self) {
        let instant = self.shared.clock.instant();
        // In both cases this may be the last round that sends messages.
        if self.state.stop_by.is_some() || matches!(self.state.replacing, Replacing::Due(_)) {
            self.state.commit_delay.suspend(instant);
        }
        for message in self.state.commit_delay.pass(&mut self.state.out.messages, instant) {
            self.outbox.send(message.to, message.frame);
        }
        // These threads only end early if they failed, which also ends this one.
        for job in self.state.out.jobs.drain(..) {
            drop(self.applier.send(job));
        }
        for checkpoint in self.state.out.checkpoints.drain(..) {
            drop(self.checkpointer.send(Task::Finish(checkpoint)));
        }
        if !self.state.writing.is_empty() {
            return;
        }
        if let Replacing::Due(install) = &self.state.replacing {
            if let Some(batch) = self.replica.install(install.clone()) {
                // Nothing else is written after it: this group ends.
                self.state.replacing = Replacing::Writing;
                drop(self.writer.send(LogBatch::of(batch)));
                return;
            }
            tracing::info!("this node got the entries that it lacked, and needs no checkpoint any more");
            self.state.replacing = Replacing::No;
        }
        if self.state.out.writes.is_empty() {
            return;
        }
        let mut batch = LogBatch::default();
        let mut bytes = 0_usize;
        while let Some(Write { number, batch: part }) =
            self.state.out.writes.pop_front_if(|_| bytes < WRITE_BYTES)
        {
            bytes += part.entries.iter().map(|entry| entry.payload.len()).sum::<usize>();
            self.state.writing.push(number);
            batch.parts.push(part);
        }
        self.state.writing_since = Some(self.shared.clock.instant());
        drop(self.writer.send(batch));
    }
}
