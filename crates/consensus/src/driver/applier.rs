//! The apply thread owns the state machine, applies committed entries and acknowledges commands.
//!
//! Each command is acknowledged as soon as it is applied, so that none waits for a large command behind it. The raft
//! thread gets one report for many entries: when the queue is empty, or after [`REPORT_ENTRIES`] or [`REPORT_BYTES`].
//!
//! This thread also computes the chain, a hash over all applied bytes, which would take too long on the raft thread.

use std::{sync::Arc, vec};

use bytes::Bytes;
use crossbeam_channel::Receiver;
use lineate_types::TimestampUs;

use super::{
    event::{CheckpointRest, Event, Waiter},
    handle::{Reply, Shared},
};
use crate::{Command, Error, LogPosition, Result, StateMachine, core::Committed};

/// The maximum number of entries per report to the raft thread.
const REPORT_ENTRIES: usize = 256;
/// The maximum size of the entries per report to the raft thread, unless a single entry is larger.
const REPORT_BYTES: usize = 1024 * 1024;

/// A task for the apply thread.
pub(super) enum Job {
    /// Apply committed entries.
    Apply(Vec<Due>),
    /// Begin a checkpoint.
    Checkpoint,
}

/// A committed entry, and the caller that waits for it, if it is on this node.
pub(super) struct Due {
    pub(super) entry: Committed,
    pub(super) waiter: Option<Waiter>,
}

/// The apply thread.
pub(super) struct Applier<M: ?Sized> {
    pub(super) machine: Box<M>,
    /// The last applied entry, with or without a command.
    pub(super) at: LogPosition,
    jobs: Receiver<Job>,
    /// The entries of the current job that are not applied yet.
    remaining: vec::IntoIter<Due>,
    shared: Arc<Shared>,
    unreported: Unreported,
}

/// What was applied since the last report.
#[derive(Default)]
struct Unreported {
    entries: usize,
    bytes: usize,
    has_commands: bool,
}

impl<M: StateMachine + ?Sized> Applier<M> {
    pub(super) fn new(machine: Box<M>, at: LogPosition, jobs: Receiver<Job>, shared: Arc<Shared>) -> Self {
        Self {
            machine,
            at,
            jobs,
            remaining: vec::IntoIter::default(),
            shared,
            unreported: Unreported::default(),
        }
    }

    /// Runs until the raft thread has ended or the node has failed.
    pub(super) fn run(&mut self) -> Result<()> {
        while let Ok(first) = self.jobs.recv() {
            if self.begin(first)? {
                while self.step()? {}
            }
            if self.shared.health.has_failed() {
                break;
            }
        }
        Ok(())
    }

    /// Whether [`Self::step`] has anything to do.
    pub(super) fn has_work(&self) -> bool {
        !self.remaining.as_slice().is_empty() || !self.jobs.is_empty() || self.unreported.entries > 0
    }

    /// Applies the next entry, or else begins the next job, or else reports. Returns false if the queue is empty or the node has failed.
    pub(super) fn step(&mut self) -> Result<bool> {
        if let Some(due) = self.remaining.next() {
            self.unreported.entries += 1;
            self.unreported.bytes += due.bytes();
            self.apply(due)?;
            if self.unreported.entries >= REPORT_ENTRIES || self.unreported.bytes >= REPORT_BYTES {
                self.report()?;
            }
            return Ok(true);
        }
        // Frees the buffer of the finished job.
        self.remaining = vec::IntoIter::default();
        match self.jobs.try_recv() {
            Ok(job) => self.begin(job),
            Err(_) => self.report().map(|()| false),
        }
    }

    /// Begins a job. Returns false instead if the node has failed.
    fn begin(&mut self, job: Job) -> Result<bool> {
        if self.shared.health.has_failed() {
            return Ok(false);
        }
        match job {
            Job::Apply(entries) => self.remaining = entries.into_iter(),
            Job::Checkpoint => self.begin_checkpoint()?,
        }
        Ok(true)
    }

    fn apply(&mut self, due: Due) -> Result<()> {
        let Due { entry, waiter } = due;
        self.at = self.at.after(&entry);
        let Committed { index, term, command, .. } = entry;
        let Some((commit_time, payload)) = command else {
            self.shared.gate.set_applied_index(index);
            if let Some(waiter) = waiter {
                waiter.reply.answer(Ok(Reply { commit_time: TimestampUs::MIN, index, body: Bytes::new() }));
            }
            return Ok(());
        };
        let (reply, local) = waiter.map(|waiter| (waiter.reply, waiter.local)).unzip();
        let command = Command { index, term, commit_time, payload, local: local.flatten() };
        self.shared.gate.set_begun_index(index);
        let body = self.machine.apply(command, self.at).map_err(Error::StateMachine)?;
        self.unreported.has_commands = true;
        // This must come before the acknowledgement, since later reads must see the command.
        self.shared.gate.set_applied_index(index);
        self.shared.gate.set_applied(commit_time);
        if let Some(reply) = reply {
            reply.answer(Ok(Reply { commit_time, index, body }));
        }
        Ok(())
    }

    /// Reports progress to the raft thread, then lets the state machine do its batched work.
    fn report(&mut self) -> Result<()> {
        let Unreported { entries, bytes, has_commands } = std::mem::take(&mut self.unreported);
        if entries > 0 {
            self.tell(Event::Applied { at: self.at, bytes });
        }
        if has_commands {
            self.machine.idle().map_err(Error::StateMachine)?;
        }
        Ok(())
    }

    fn begin_checkpoint(&mut self) -> Result<()> {
        // The log is truncated at the last reported position.
        self.report()?;
        let rest = self.machine.checkpoint(self.at).map_err(Error::StateMachine)?;
        self.tell(Event::CheckpointBegun(CheckpointRest(rest)));
        Ok(())
    }

    fn tell(&self, event: Event) {
        // If the raft thread has ended, the node is stopping.
        drop(self.shared.mailbox.send(event));
    }
}

impl Due {
    /// Its approximate size in memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.entry.data.len()
    }
}
