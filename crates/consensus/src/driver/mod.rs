//! The driver: threads around the synchronous core.
//!
//! One thread drives the core, one writes the log, one owns the state machine, and one writes checkpoints. They
//! communicate through channels, and no lock is held across a sync. An error or panic in any of them stops the node;
//! see [`Handle::failed`].
//!
//! Each thread is a loop that waits for work and calls a `step` method. The steps make all decisions. They never wait for a channel or a
//! timer, and take the time from the [`Clock`]. So a [`SteppedDriver`] can call them in one thread (`docs/testing.md`).

mod applier;
mod budget;
mod checkpointer;
mod commit_delay;
mod event;
mod following;
mod gate;
mod handle;
mod health;
mod new_reads;
mod raft_thread;
mod replica;
mod stepped;
mod writer;

use std::{
    hash::{BuildHasher, RandomState},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::JoinHandle,
};

use lineate_storage::log::{LogBatch, RaftLog};
use lineate_types::{GroupId, limits};

use self::{
    applier::Applier,
    budget::Budget,
    checkpointer::Checkpointer,
    event::Event,
    gate::Gate,
    handle::Shared,
    health::Health,
    raft_thread::{RaftThread, State},
    replica::Replica,
    writer::Writer,
};
use crate::{
    Clock, Error, LogPosition, Obtain, Options, Outbox, Result, StateMachine,
    core::{Group, Survey, founding},
    ports::NoPeers,
};

pub use gate::Counts;
pub use handle::{Handle, Reply, Submitted};
pub use health::Failure;
pub use stepped::{CheckpointTask, SteppedDriver, Time};

/// The group that a node serves.
pub struct Served {
    /// The id of the group in the log.
    pub group: GroupId,
    /// Its state machine.
    pub machine: Box<dyn StateMachine>,
    /// The survey of the log, if it was already scanned for the current state.
    pub survey: Option<Survey>,
    /// Copies checkpoints of other peers. Without it, a peer that lacks truncated entries stays behind.
    pub obtain: Option<Obtain>,
}

/// Runs this node's replica of the log. Dropping it stops the threads without waiting for them.
#[derive(Debug)]
pub struct Driver {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// What a driver uses outside of this crate.
struct Ports<M: ?Sized> {
    log: Arc<dyn RaftLog>,
    clock: Arc<dyn Clock>,
    machine: Box<M>,
    obtain: Option<Obtain>,
    outbox: Box<dyn Outbox>,
}

/// The parts of a driver, one for each thread.
struct Parts<M: ?Sized> {
    raft: RaftThread,
    writer: Writer,
    applier: Applier<M>,
    checkpointer: Checkpointer,
}

impl Driver {
    /// Starts a node that is the only voter. Creates the group if it does not exist in the log.
    ///
    /// Returns before the node is the leader. Requests wait for this up to [`Options::patience`].
    ///
    /// # Errors
    /// The log and the state machine contradict each other, or a thread cannot start.
    pub fn start(
        log: Arc<dyn RaftLog>,
        clock: Arc<dyn Clock>,
        served: Served,
        peer: u64,
        options: Options,
    ) -> Result<(Self, Handle)> {
        Self::start_among(log, clock, served, peer, &[peer], Box::new(NoPeers), options)
    }

    /// Starts one of several peers. All of them must be started with the same list of voters. A peer that
    /// is not among them gets nothing until the leader adds it ([`Handle::change_members`]).
    /// Pass frames from other peers to [`Handle::deliver`].
    ///
    /// # Errors
    /// Those of [`Driver::start`].
    pub fn start_among(
        log: Arc<dyn RaftLog>,
        clock: Arc<dyn Clock>,
        served: Served,
        peer: u64,
        voters: &[u64],
        outbox: Box<dyn Outbox>,
        options: Options,
    ) -> Result<(Self, Handle)> {
        options.check()?;
        if peer == 0 || voters.contains(&0) {
            return Err(Error::Options {
                reason: format!("peer {peer} and the voters {voters:?} must be above zero"),
            });
        }
        let Served { group, machine, survey, obtain } = served;
        found(&*log, group, machine.applied(), voters)?;
        let core = open(&log, group, machine.applied(), survey, peer, &options)?;

        let ports = Ports { log, clock, machine, obtain, outbox };
        let Parts { raft, mut writer, mut applier, mut checkpointer } =
            Parts::connect(core, ports, options, RandomState::new().hash_one(()));

        let mut driver = Self { shared: Arc::clone(&raft.shared), threads: Vec::new() };
        driver.spawn("raft-log", move || writer.run())?;
        driver.spawn("raft-apply", move || applier.run())?;
        driver.spawn("raft-checkpoint", move || checkpointer.run())?;
        driver.spawn_raft(raft)?;

        let handle = Handle::new(Arc::clone(&driver.shared));
        Ok((driver, handle))
    }

    /// Rejects new requests, finishes those in flight, releases reserved commit times, and joins the threads. This can
    /// block on a sync of the log and on the state machine, so do not call it from an async task.
    ///
    /// # Errors
    /// The failure that stopped the node, if there was one.
    pub fn shutdown(mut self) -> Result<()> {
        self.stop();
        for thread in std::mem::take(&mut self.threads) {
            if let Err(panic) = thread.join() {
                self.shared.health.fail(Failure::of_panic("consensus", &*panic));
            }
        }
        self.shared.health.failure().map_or(Ok(()), |failure| Err(failure.error()))
    }

    fn stop(&self) {
        // The raft thread has already ended if it failed.
        drop(self.shared.mailbox.send(Event::Shutdown));
    }

    fn spawn_raft(&mut self, mut raft: RaftThread) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        self.spawn("raft", move || {
            match catch_unwind(AssertUnwindSafe(|| raft.run())) {
                Ok(Ok(())) => {}
                Ok(Err(error)) => shared.health.fail(Failure::of(&error)),
                Err(panic) => shared.health.fail(Failure::of_panic("raft", &*panic)),
            }
            shared.gate.close();
            // Dropping the replica fails its requests. Do this only now, when the reason is known.
            shared.health.set_ended();
            drop(raft);
            Ok(())
        })
    }

    /// Starts a thread. Its error or panic stops the node.
    fn spawn(&mut self, name: &'static str, run: impl FnOnce() -> Result<()> + Send + 'static) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        let body = move || {
            let failure = match catch_unwind(AssertUnwindSafe(run)) {
                Ok(Ok(())) => return,
                Ok(Err(error)) => Failure::of(&error),
                Err(panic) => Failure::of_panic(name, &*panic),
            };
            shared.health.fail(failure);
            drop(shared.mailbox.send(Event::Failed));
        };
        let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(body);
        self.threads.push(spawned.map_err(|source| Error::Thread { thread: name, source })?);
        Ok(())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.stop();
    }
}

impl<M: StateMachine + ?Sized> Parts<M> {
    /// Creates the parts and the channels between them. `first_question` must be random.
    fn connect(core: Group, ports: Ports<M>, options: Options, first_question: u64) -> Self {
        let Ports { log, clock, machine, obtain, outbox } = ports;
        let (mailbox, events) = crossbeam_channel::unbounded();
        let (reads, new_reads) = new_reads::queue();
        let shared = Arc::new(Shared {
            mailbox,
            reads,
            health: Health::new(),
            gate: Gate::new(core.status(), core.members(), &options),
            frames: Budget::new("bytes of frames", limits::PEER_FRAME_BYTES_QUEUED),
            clock,
        });
        let (writer, batches) = crossbeam_channel::bounded(1);
        let (applier, jobs) = crossbeam_channel::unbounded();
        let (checkpointer, tasks) = crossbeam_channel::unbounded();
        let at = core.position();
        let (replica, state) = (Replica::new(core, first_question), State::default());
        Self {
            writer: Writer::new(log, batches, Arc::clone(&shared)),
            applier: Applier::new(machine, at, jobs, Arc::clone(&shared)),
            checkpointer: Checkpointer { tasks, obtain, shared: Arc::clone(&shared) },
            raft: RaftThread {
                shared,
                events,
                new_reads,
                options,
                outbox,
                replica,
                writer,
                applier,
                checkpointer,
                state,
            },
        }
    }
}

/// Creates the group in the log.
fn found(log: &dyn RaftLog, group: GroupId, applied: LogPosition, voters: &[u64]) -> Result<()> {
    if log.state(group).is_some() {
        return Ok(());
    }
    if applied != LogPosition::NOTHING {
        return Err(Error::corrupt(format!(
            "it does not know group {group}, and the state stands at index {}",
            applied.index
        )));
    }
    Ok(log.append(&LogBatch::of(founding(group, voters)))?)
}

fn open(
    log: &Arc<dyn RaftLog>,
    group: GroupId,
    applied: LogPosition,
    survey: Option<Survey>,
    peer: u64,
    options: &Options,
) -> Result<Group> {
    let survey = match survey.filter(|survey| survey.is_of(group, applied)) {
        Some(survey) => survey,
        None => Survey::of(&**log, group, applied)?,
    };
    Group::open_surveyed(Arc::clone(log), peer, survey, options)
}
