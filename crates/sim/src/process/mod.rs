//! The process of a node: the real driver, consensus core and state machine, without threads (`docs/testing.md`).
//!
//! It uses the driver as `lineate-node` does, through its handle. `threads` decides when each thread of the driver takes a step.

mod calls;
pub(crate) mod context;
mod copies;
mod machine;
mod reads;
mod threads;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use lineate_consensus::{
    BoxError, Error as ConsensusError, LogPosition, Members, Obtain, Options, Reply, SteppedDriver, Time,
    core::{Group, GroupStatus, Install, PeerMessage},
};
use lineate_state::{
    Answer,
    command::Command,
    level::{Level, RaiseLevel},
};
use lineate_storage::{
    blob::{BlobInfo, BlobStore},
    log::LogBatch,
};
use lineate_types::{DurationUs, Hash, SessionPosition, TimestampUs};

use self::{
    calls::Calls,
    context::{Attempt, Context, Message, Outcome, Request, Timer},
    copies::{Copies, Proposal},
    machine::Machine,
    reads::Reads,
    threads::Threads,
};
use crate::{
    Result,
    commands::{self, Work},
    disk::Disk,
    rows,
    settings::Flaw,
    state::State,
    upkeep,
};

/// How long after the last command or read a leader keeps reserving times.
const WARM: DurationUs = DurationUs(2_000_000);
/// Bytes of committed entries that wait for the state machine. So few that a run reaches the limit.
const BACKLOG_BYTES: usize = 8 * 1024;

type Driver = SteppedDriver<Machine>;

/// A running process.
pub(crate) struct Process {
    peer: u64,
    driver: Driver,
    threads: Threads,
    /// Submitted commands, with the clients that wait for them.
    commands: Calls<Option<Attempt>, Reply>,
    /// Changes of the members.
    changes: Calls<Members, ()>,
    /// The truncation of the log, with the status before it. There is one at a time.
    cut: Calls<GroupStatus, GroupStatus>,
    reads: Reads,
    copies: Copies,
    /// Until when the driver was asked to let another node lead.
    leaving_us: i64,
    is_stopping: bool,
}

/// What the seed and the settings decide about a process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Launch {
    /// The timeout is fixed, so that elections depend on nothing but the seed.
    pub(crate) election_ticks: usize,
    /// The number of its first question to a leader.
    pub(crate) first_question: u64,
    pub(crate) flaw: Option<Flaw>,
}

impl Process {
    /// Starts a process on a disk. Its release supports the levels up to `supported`.
    pub(crate) fn open(peer: u64, disk: &Disk, supported: Level, launch: Launch) -> Result<Self> {
        let Launch { election_ticks, first_question, flaw } = launch;
        let (state, survey) = State::open(disk, supported)?;
        let options = Options {
            election_ticks_min: election_ticks,
            election_ticks_max: election_ticks + 1,
            warm: WARM,
            apply_backlog_bytes: BACKLOG_BYTES,
            ..Options::default().in_cluster()
        };
        let core = Group::open_surveyed(disk.log.clone(), peer, survey, &options)?;
        let machine = Machine::new(state, core.position(), flaw);
        // `Threads` has asked the other peer for the checkpoint, and has waited for it.
        let files = disk.files.clone();
        let obtain: Obtain = Arc::new(move |_: u64, install: &Install| -> Result<(), BoxError> {
            files.open(&install.checkpoint().hash)?;
            Ok(())
        });
        Ok(Self {
            peer,
            driver: Driver::new(core, disk.log.clone(), machine, obtain, options, first_question)?,
            threads: Threads::default(),
            commands: Calls::new(),
            changes: Calls::new(),
            cut: Calls::new(),
            reads: Reads::new(),
            copies: Copies::default(),
            leaving_us: 0,
            is_stopping: false,
        })
    }

    /// Sets the first timers.
    pub(crate) fn begin(&mut self, context: &mut Context<'_>) -> Result<()> {
        context.out.timers.extend([Timer::Upkeep, Timer::Resend, Timer::Copy, Timer::Checkpoint]);
        self.go_on(context)
    }

    pub(crate) fn status(&self) -> GroupStatus {
        self.driver.core().status()
    }

    pub(crate) fn members(&self) -> &Members {
        self.driver.core().members()
    }

    pub(crate) fn state(&self) -> &State {
        &self.driver.machine().state
    }

    /// The position of the state machine.
    pub(crate) fn position(&self) -> LogPosition {
        self.driver.position()
    }

    /// Ends the process. Returns the write to the log that was not finished, if there is one.
    pub(crate) fn end(self) -> Option<LogBatch> {
        self.driver.crash()
    }

    /// Tells the driver the time, and whether another node is to lead. Must be called before each event.
    pub(crate) fn observe(&mut self, context: &Context<'_>) {
        let Context { now_us, clock, leaving_us, .. } = *context;
        let (elapsed, fault) = (Duration::from_micros(now_us as u64), clock.fault(self.status().latest));
        self.driver.set_time(Time { elapsed, now: clock.now, fault });
        if self.leaving_us != leaving_us {
            self.leaving_us = leaving_us;
            self.driver.hand_over(Duration::from_micros((leaving_us - now_us).max(0) as u64));
        }
    }

    /// Prepares for the end, as after SIGTERM: takes no more requests, and releases the times that it reserved.
    pub(crate) fn stop(&mut self, context: &mut Context<'_>) -> Result<()> {
        self.is_stopping = true;
        self.driver.shutdown();
        self.go_on(context)
    }

    /// Proposes other members. Nothing happens if that is not possible now.
    pub(crate) fn change_members(&mut self, members: &Members, context: &mut Context<'_>) -> Result<()> {
        let (handle, wanted) = (self.driver.handle().clone(), members.clone());
        let known = self.members().clone();
        self.changes.begin(members.clone(), async move { handle.change_members(known, wanted).await });
        self.go_on(context)
    }

    /// Raises the level of the store.
    pub(crate) fn raise_level(&mut self, raise: RaiseLevel, context: &mut Context<'_>) -> Result<()> {
        context.note("level", format_args!("peer {} raises the level to {}", self.peer, raise.level));
        self.submit(None, None, Command::RaiseLevel(raise).into(), context)?;
        self.go_on(context)
    }

    /// Reads this node.
    pub(crate) fn read(&mut self, context: &mut Context<'_>) -> Result<()> {
        if !self.is_stopping {
            self.reads.begin(&self.driver, context)?;
        }
        self.go_on(context)
    }

    /// Takes the request of a client.
    pub(crate) fn request(&mut self, request: Request, context: &mut Context<'_>) -> Result<()> {
        let Request { attempt, position, task } = request;
        let GroupStatus { leads, leader, .. } = self.status();
        if !leads || self.is_stopping {
            let other = leader.filter(|leader| *leader != self.peer);
            context.answer(Some(attempt), Outcome::NotLeader(other));
            return Ok(());
        }
        let number = context.number();
        let snapshot = self.driver.machine().applied_time().max(TimestampUs(0));
        match commands::work(&task, self.state(), snapshot, number)? {
            Some(work) => self.submit(position, Some(attempt), work, context)?,
            None => context.answer(Some(attempt), Outcome::NotNow),
        }
        self.go_on(context)
    }

    pub(crate) fn on_timer(&mut self, timer: Timer, context: &mut Context<'_>) -> Result<()> {
        match timer {
            Timer::Round { .. } => {}
            Timer::Written { .. } => self.threads.write(&mut self.driver, context)?,
            Timer::Applied => self.threads.apply(&mut self.driver, context)?,
            Timer::Task => self.threads.finish_task(&mut self.driver, context),
            Timer::Upkeep => self.do_upkeep(context)?,
            Timer::Resend => {
                let term = self.status().term;
                self.copies.repeat(term, context);
            }
            Timer::Copy => self.fetch_missing(context)?,
            Timer::Checkpoint => self.begin_cut(),
        }
        if matches!(timer, Timer::Upkeep | Timer::Resend | Timer::Copy | Timer::Checkpoint) {
            context.out.timers.push(timer);
        }
        self.go_on(context)
    }

    pub(crate) fn on_message(
        &mut self,
        from: u64,
        message: Message,
        context: &mut Context<'_>,
    ) -> Result<()> {
        match message {
            Message::Frame(frame) => {
                // The driver would only count a malformed frame. Here no peer may send one.
                PeerMessage::decode(frame.clone())?;
                self.driver.handle().deliver(from, frame);
            }
            Message::Keep { proposal, files } => {
                self.keep(&files, context)?;
                context.out.messages.push((from, Message::Kept { proposal }));
            }
            Message::Kept { proposal } => {
                let term = self.status().term;
                if let Some(proposal) = self.copies.kept(proposal, from, term) {
                    self.propose(proposal, Some(term));
                }
            }
            Message::Fetch(file) => {
                if let Some(bytes) = rows::read(&context.disk.files, &file)? {
                    context.out.messages.push((from, Message::File(bytes)));
                }
            }
            Message::File(file) => self.keep(&[file], context)?,
        }
        self.go_on(context)
    }

    /// Runs the raft thread, takes the answers of the driver, and schedules its threads.
    fn go_on(&mut self, context: &mut Context<'_>) -> Result<()> {
        self.threads.run_round(&mut self.driver, context)?;
        if context.out.end.is_some() {
            return Ok(());
        }
        self.finish_commands(context)?;
        self.reads.finish(&self.driver, context)?;
        self.finish_cut(context)?;
        for (members, changed) in self.changes.take_answered() {
            if changed.is_ok() {
                context.note("voters", format_args!("peer {} changed them to {members:?}", self.peer));
            }
        }
        self.threads.schedule(&mut self.driver, context);
        Ok(())
    }
}

/// Commands.
impl Process {
    /// Proposes a command when a majority has the files that it refers to.
    fn submit(
        &mut self,
        position: Option<SessionPosition>,
        attempt: Option<Attempt>,
        work: Work,
        context: &mut Context<'_>,
    ) -> Result<()> {
        let (command, files) = work.encode(position);
        let command = self.driver.machine().release().write(command, || self.state().store.meta.level());
        let (proposal, term) = (Proposal { command, attempt }, self.status().term);
        if files.is_empty() {
            // What a leader decides by itself holds only for its term.
            self.propose(proposal, attempt.is_none().then_some(term));
            return Ok(());
        }
        self.keep(&files, context)?;
        let voters = self.driver.core().voters().clone();
        for file in &files {
            context.invariants.name_file(Hash::of(file), voters.len() / 2 + 1);
        }
        if context.flaw == Some(Flaw::FilesAreNotCopied) {
            self.propose(proposal, Some(term));
            return Ok(());
        }
        let request = copies::Request { term, voters, files };
        self.copies.begin(self.peer, request, proposal, context);
        Ok(())
    }

    /// Submits a command. If there is a term, it is only proposed in that one.
    fn propose(&mut self, proposal: Proposal, term: Option<u64>) {
        let Proposal { command, attempt } = proposal;
        let submitted = self.driver.handle().submit_in(term, command, None);
        self.commands.begin(attempt, async move { submitted?.await });
    }

    /// Passes the answers to commands on to their clients.
    fn finish_commands(&mut self, context: &mut Context<'_>) -> Result<()> {
        for (attempt, answer) in self.commands.take_answered() {
            let outcome = match answer {
                Ok(Reply { commit_time, body, .. }) => {
                    context.invariants.acknowledge(commit_time);
                    let (is_repeated, reply) = Answer::decode(&body)?;
                    Outcome::Answered { is_repeated, reply }
                }
                Err(ConsensusError::NotLeader { leader }) => Outcome::NotLeader(leader),
                Err(_) => Outcome::NotNow,
            };
            context.answer(attempt, outcome);
        }
        Ok(())
    }

    fn do_upkeep(&mut self, context: &mut Context<'_>) -> Result<()> {
        if !self.status().leads || self.is_stopping {
            return Ok(());
        }
        let number = context.number();
        let (files, now) = (&context.disk.files, context.clock.now);
        match upkeep::next(self.state(), files, now, context.random, number)? {
            Some(work) => self.submit(None, None, work, context),
            None => Ok(()),
        }
    }
}

/// Files and checkpoints.
impl Process {
    fn keep(&self, files: &[Bytes], context: &mut Context<'_>) -> Result<()> {
        for file in files {
            let BlobInfo { hash, .. } = context.disk.files.put(file)?;
            context.invariants.keep_file(hash, self.peer);
        }
        Ok(())
    }

    /// Asks a random other peer for each file that the state refers to and that is not here.
    fn fetch_missing(&mut self, context: &mut Context<'_>) -> Result<()> {
        let others: Vec<u64> = self.members().all().into_iter().filter(|peer| *peer != self.peer).collect();
        for file in self.state().named_files() {
            let chosen = context.random.below(others.len() as u64) as usize;
            if context.disk.files.open(&file).is_err()
                && let Some(other) = others.get(chosen)
            {
                context.out.messages.push((*other, Message::Fetch(file)));
            }
        }
        Ok(())
    }

    /// Asks for a checkpoint and a truncation of the log, unless the last one is not finished or there is nothing to truncate.
    fn begin_cut(&mut self) {
        if self.cut.is_empty() && self.driver.core().cut_place().is_some() {
            let (handle, before) = (self.driver.handle().clone(), self.status());
            self.cut.begin(before, async move { handle.cut().await });
        }
    }

    /// Checks a finished truncation, and deletes the earlier checkpoint.
    fn finish_cut(&mut self, context: &mut Context<'_>) -> Result<()> {
        for (before, after) in self.cut.take_answered() {
            let Some(after) = after.ok().filter(|after| after.cut > before.cut) else { continue };
            context.invariants.truncate(self.peer, &self.driver.machine().checkpointed_files)?;
            context.note("truncated", format_args!("peer {} up to entry {}", self.peer, after.cut));
            if let Some(earlier) = before.checkpoint.filter(|earlier| after.checkpoint != Some(*earlier)) {
                context.disk.files.delete(&earlier.hash)?;
            }
        }
        Ok(())
    }
}
