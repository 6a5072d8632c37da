//! The driver without threads: its caller decides which of them takes the next step, and what time it is.
//!
//! It has the same parts and the same [`Handle`] as a [`Driver`](super::Driver), and decides nothing itself. The same calls in the same
//! order have the same effects.
//!
//! The channels stay, since one that is never waited for is just a queue. If steps returned lists of effects instead, the threads would
//! need more code, and a simulation would have to imitate the `Handle`.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender};
use lineate_storage::log::{LogBatch, RaftLog};
use lineate_types::{Hash, TimestampUs};

use super::{Parts, Ports, checkpointer::Task, event::Event, handle::Handle};
use crate::{
    Clock, ClockFault, LogPosition, Obtain, Options, Outbox, Result, StateMachine,
    core::{Group, Outgoing},
};

/// A driver whose threads are run by its caller, step by step. An error of a step is what stops a real node, so drop the driver after it.
pub struct SteppedDriver<M> {
    parts: Parts<M>,
    handle: Handle,
    clock: Arc<ManualClock>,
    sent: Receiver<Outgoing>,
    /// The batch that the log writer is writing.
    writing: Option<LogBatch>,
    /// The task that the checkpoint thread is doing.
    task: Option<Task>,
    rounds: Rounds,
}

/// What the clocks of a [`SteppedDriver`] show.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    /// The monotonic time, since any fixed moment.
    pub elapsed: Duration,
    /// See [`Clock::now`].
    pub now: TimestampUs,
    /// See [`Clock::fault`].
    pub fault: Option<ClockFault>,
}

/// A task of the checkpoint thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckpointTask {
    /// It finishes a checkpoint of this node.
    Finish,
    /// It copies the checkpoint of another peer.
    Copy {
        /// The peer that offers it.
        from: u64,
        /// Its blob.
        checkpoint: Hash,
    },
}

/// The progress of the raft thread.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rounds {
    NotBegun,
    Running,
    Ended,
}

struct ManualClock {
    /// An `Instant` cannot be built from a number. Only differences are used, so this one has no effect.
    origin: Instant,
    time: Mutex<Time>,
}

/// Collects the frames for other peers.
struct Sent(Sender<Outgoing>);

impl<M: StateMachine> SteppedDriver<M> {
    /// Drives a group that was opened on `log`, at the position of `machine`. Call [`Self::set_time`] before anything else.
    /// `first_question` must be random, so that no answer of a leader to an earlier process fits.
    ///
    /// # Errors
    /// The options are inconsistent.
    pub fn new(
        core: Group,
        log: Arc<dyn RaftLog>,
        machine: M,
        obtain: Obtain,
        options: Options,
        first_question: u64,
    ) -> Result<Self> {
        options.check()?;
        let time = Time { elapsed: Duration::ZERO, now: TimestampUs(0), fault: None };
        let clock = Arc::new(ManualClock { origin: Instant::now(), time: Mutex::new(time) });
        let (outbox, sent) = crossbeam_channel::unbounded();
        let ports = Ports {
            log,
            clock: clock.clone(),
            machine: Box::new(machine),
            obtain: Some(obtain),
            outbox: Box::new(Sent(outbox)),
        };
        let parts = Parts::connect(core, ports, options, first_question);
        let handle = Handle::new(Arc::clone(&parts.raft.shared));
        Ok(Self { parts, handle, clock, sent, writing: None, task: None, rounds: Rounds::NotBegun })
    }

    /// The handle. Its futures can be polled without an async runtime, except those of [`Handle::hand_over`] and [`Handle::let_lead`],
    /// which sleep.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The core.
    pub fn core(&self) -> &Group {
        self.parts.raft.replica.core()
    }

    /// The state machine.
    pub fn machine(&self) -> &M {
        &self.parts.applier.machine
    }

    /// The last applied entry. The core may not know yet that it is applied.
    pub fn position(&self) -> LogPosition {
        self.parts.applier.at
    }

    /// Sets the clocks. They stand still until the next call.
    pub fn set_time(&mut self, time: Time) {
        *self.clock.time() = time;
    }

    /// Like [`Handle::hand_over`], but does not wait.
    pub fn hand_over(&mut self, within: Duration) {
        self.send(Event::HandOver { until: self.clock.instant() + within });
    }

    /// Like [`Driver::shutdown`](super::Driver::shutdown), but does not wait.
    pub fn shutdown(&mut self) {
        self.send(Event::Shutdown);
    }

    /// The value of [`Time::elapsed`] from which on the raft thread wants to run a round. `None` if it waits for an event, or has ended.
    pub fn next_round(&self) -> Option<Duration> {
        let raft = &self.parts.raft;
        match self.rounds {
            Rounds::Ended => None,
            Rounds::Running if raft.events.is_empty() => {
                raft.wake().map(|at| at.duration_since(self.clock.origin))
            }
            Rounds::NotBegun | Rounds::Running => Some(Duration::ZERO),
        }
    }

    /// Runs a round of the raft thread, unless it has ended. Returns the frames for other peers.
    ///
    /// # Errors
    /// The core failed, or the log was replaced.
    pub fn run_round(&mut self) -> Result<Vec<Outgoing>> {
        if self.rounds != Rounds::Ended {
            let first = self.parts.raft.events.try_recv().ok();
            self.rounds = if self.parts.raft.step(first)? { Rounds::Running } else { Rounds::Ended };
        }
        Ok(self.sent.try_iter().collect())
    }

    /// Lets the log writer take the next batch. Returns false if there is none, or if it has not finished the previous one.
    pub fn begin_write(&mut self) -> bool {
        if self.writing.is_some() {
            return false;
        }
        self.writing = self.parts.writer.jobs.try_recv().ok();
        self.writing.is_some()
    }

    /// Appends the batch that the log writer took. If the disk is full, returns the pause after which to call this again.
    ///
    /// # Errors
    /// The log failed.
    pub fn finish_write(&mut self) -> Result<Option<Duration>> {
        let Some(batch) = &self.writing else { return Ok(None) };
        let pause = self.parts.writer.step(batch)?;
        if pause.is_none() {
            self.writing = None;
        }
        Ok(pause)
    }

    /// Ends the driver as a crash does. Returns the batch that the log writer has not finished.
    pub fn crash(self) -> Option<LogBatch> {
        self.writing
    }

    /// Whether the apply thread has work.
    pub fn can_apply(&self) -> bool {
        self.parts.applier.has_work()
    }

    /// Runs a step of the apply thread, which applies at most one entry. Returns false if its queue is empty.
    ///
    /// # Errors
    /// The state machine failed.
    pub fn apply(&mut self) -> Result<bool> {
        self.parts.applier.step()
    }

    /// Lets the checkpoint thread take the next task. Returns `None` if there is none, or if it has not finished the previous one.
    pub fn begin_task(&mut self) -> Option<CheckpointTask> {
        if self.task.is_some() {
            return None;
        }
        self.task = self.parts.checkpointer.tasks.try_recv().ok();
        self.task.as_ref().map(|task| match task {
            Task::Finish(_) => CheckpointTask::Finish,
            Task::Obtain { from, install } => {
                CheckpointTask::Copy { from: *from, checkpoint: install.checkpoint().hash }
            }
        })
    }

    /// Does the task that the checkpoint thread took.
    pub fn finish_task(&mut self) {
        if let Some(task) = self.task.take() {
            self.parts.checkpointer.step(task);
        }
    }

    fn send(&self, event: Event) {
        // `self` owns the receiver.
        drop(self.parts.raft.shared.mailbox.send(event));
    }
}

impl ManualClock {
    fn time(&self) -> MutexGuard<'_, Time> {
        // Every change under the lock is a single assignment.
        self.time.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clock for ManualClock {
    fn now(&self) -> TimestampUs {
        self.time().now
    }

    fn instant(&self) -> Instant {
        self.origin + self.time().elapsed
    }

    fn fault(&self, _latest: TimestampUs) -> Option<ClockFault> {
        self.time().fault
    }
}

impl Outbox for Sent {
    fn send(&mut self, peer: u64, frame: Bytes) {
        // The driver owns the receiver.
        drop(self.0.send(Outgoing { to: peer, frame }));
    }
}
