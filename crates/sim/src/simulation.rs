//! A run: takes one event after the other, and passes it to the node or client that it concerns.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

use lineate_consensus::LogPosition;
use lineate_state::Error as StateError;
use lineate_storage::SeededRng;
use lineate_types::{Hash, TimestampUs};

use crate::{
    Error, Result, Settings,
    acknowledged::Acknowledged,
    client::{Client, Next},
    commands::{self, LASTING, SHORT_LIVED, Task},
    disk::Disk,
    faults::Faults,
    invariants::Invariants,
    network::Network,
    node::{Node, real_time},
    process::{
        Launch, Process,
        context::{Attempt, Context, End, Out, Outcome, Timer},
    },
    release::LATER,
    rows::Row,
    schedule::{Event, Schedule},
    trace::Trace,
};

/// Nodes that vote at first, and further ones that can become members. Each run has one of these sizes.
const SIZES: [(usize, usize); 4] = [(3, 0), (3, 1), (3, 2), (5, 0)];
const CLIENTS: usize = 3;
/// How long the cluster may take until it can be used, and to recover at the end.
const PATIENCE_US: i64 = 90_000_000;
/// How long clients go on after the last fault.
const AFTERWARDS_US: i64 = 1_500_000;

/// A run that found nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The hash of the trace. It depends on the settings only.
    pub trace: Hash,
    /// How often each kind of event happened.
    pub counts: Vec<(&'static str, u64)>,
    /// The last lines of the trace.
    pub lines: Vec<String>,
}

/// A run that found something.
#[derive(Debug)]
pub struct Failure {
    /// What it found.
    pub error: Error,
    /// The last lines of the trace.
    pub lines: Vec<String>,
}

/// Runs a cluster.
///
/// # Errors
/// An invariant does not hold, a node fails or panics, or the cluster does not recover.
pub fn run(settings: Settings) -> Result<Report, Box<Failure>> {
    let mut simulation = Simulation::new(settings).map_err(|error| Failure { error, lines: Vec::new() })?;
    let ended = catch_unwind(AssertUnwindSafe(|| simulation.run())).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Error::Panicked(text.unwrap_or("no message").to_owned()))
    });
    let Simulation { trace, .. } = simulation;
    let lines = trace.lines();
    match ended {
        Ok(()) => {
            let counts = trace.counts().iter().map(|(kind, count)| (*kind, *count)).collect();
            Ok(Report { trace: trace.hash(), counts, lines })
        }
        Err(error) => Err(Box::new(Failure { error, lines })),
    }
}

pub(crate) struct Simulation {
    pub(crate) settings: Settings,
    pub(crate) random: SeededRng,
    last_number: u64,
    pub(crate) schedule: Schedule,
    pub(crate) network: Network,
    pub(crate) nodes: Vec<Node>,
    /// The peers with which the log was founded.
    pub(crate) founders: Vec<u64>,
    /// The nodes that should belong to the cluster.
    pub(crate) members: Vec<usize>,
    /// The subset that should not vote.
    pub(crate) learners: BTreeSet<usize>,
    clients: Vec<Client>,
    acknowledged: Acknowledged,
    invariants: Invariants,
    pub(crate) faults: Faults,
    pub(crate) trace: Trace,
    phase: Phase,
}

/// The phase of the run, and when it began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The first client defines the views.
    Founding,
    Faults,
    Recovery {
        since_us: i64,
    },
    Over,
}

impl Simulation {
    fn new(settings: Settings) -> Result<Self> {
        let mut random = SeededRng::new(settings.seed);
        let size = SIZES.get(random.below(SIZES.len() as u64) as usize);
        let (voters, spares) = size.copied().unwrap_or((3, 0));
        let founders: Vec<u64> = (1..=voters as u64).collect();
        let node = |peer: u64| -> Result<Node> { Ok(Node::new(peer, Disk::new(&founders)?)) };
        let nodes: Vec<Node> = (1..=(voters + spares) as u64).map(node).collect::<Result<_>>()?;
        let (network, faults) = (Network::new(&mut random), Faults::new(&mut random));
        Ok(Self {
            settings,
            random,
            last_number: 0,
            schedule: Schedule::default(),
            network,
            nodes,
            founders,
            members: (0..voters).collect(),
            learners: BTreeSet::new(),
            clients: (0..CLIENTS).map(Client::new).collect(),
            acknowledged: Acknowledged::default(),
            invariants: Invariants::new(),
            faults,
            trace: Trace::new(settings.trace_lines),
            phase: Phase::Founding,
        })
    }

    fn run(&mut self) -> Result<()> {
        for node in 0..self.nodes.len() {
            self.schedule.add(0, Event::Start(node));
        }
        for client in 0..CLIENTS {
            self.schedule.add(0, Event::Client(client));
        }
        for event in [Event::Read, Event::Membership, Event::Look] {
            self.schedule.add(0, event);
        }
        while self.phase != Phase::Over {
            let event = self.schedule.next().ok_or_else(|| Error::broken("nothing happens any more"))?;
            self.trace.set_time(self.schedule.now_us());
            self.handle(event)?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Result<()> {
        if let Some(paused_us) = self.pause_of(&event) {
            // It happens when the process continues. The order may change.
            let delay_us = paused_us - self.schedule.now_us() + self.random.below(1_000) as i64;
            self.schedule.add(delay_us, event);
            return Ok(());
        }
        match event {
            Event::Start(node) => self.start(node),
            Event::Timer { node, process, timer } => {
                let is_current = self.nodes.get(node).is_some_and(|node| node.processes == process);
                match is_current {
                    true => self.in_process(node, |process, context| process.on_timer(timer, context)),
                    false => Ok(()),
                }
            }
            Event::Message { from, to, message } => {
                let now_us = self.schedule.now_us();
                match (self.node_of(from), self.node_of(to)) {
                    (Some(sender), Some(node)) if !self.network.is_cut(sender, node, now_us) => {
                        self.in_process(node, |process, context| process.on_message(from, message, context))
                    }
                    _ => Ok(()),
                }
            }
            Event::Request { node, request } => {
                self.in_process(node, |process, context| process.request(request, context))
            }
            Event::Client(client) => self.begin_request(client),
            Event::Answer { client, attempt, outcome } => self.take_answer(client, attempt, outcome),
            Event::Timeout { client, attempt } => {
                if self.clients.get_mut(client).is_some_and(|client| client.give_up(attempt)) {
                    self.send_request(client);
                }
                Ok(())
            }
            Event::Read => {
                // Some reads arrive while an earlier one is being confirmed.
                let (least_us, span_us) =
                    if self.random.chance(500) { (1, 3_000) } else { (20_000, 100_000) };
                let pause_us = least_us + self.random.below(span_us) as i64;
                self.schedule.add(pause_us, Event::Read);
                let node = self.random.below(self.nodes.len() as u64) as usize;
                self.in_process(node, Process::read)
            }
            Event::Membership => {
                self.raise_level()?;
                self.change_members()
            }
            Event::Fault => self.next_fault(),
            Event::Act(act) => self.act(act),
            Event::Look => self.look(),
        }
    }

    /// Until when the node that an event concerns is paused, if it is.
    fn pause_of(&self, event: &Event) -> Option<i64> {
        let node = match event {
            Event::Timer { node, .. } | Event::Request { node, .. } => Some(*node),
            Event::Message { to, .. } => self.node_of(*to),
            _ => None,
        };
        let node = self.nodes.get(node?)?;
        let paused_us = node.faults.paused_us;
        (node.process.is_some() && self.schedule.now_us() < paused_us).then_some(paused_us)
    }

    /// The node with this peer id, unless its disk was lost since.
    pub(crate) fn node_of(&self, peer: u64) -> Option<usize> {
        self.nodes.iter().position(|node| node.peer == peer)
    }

    /// The node that leads in the latest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let status = self.nodes.iter().enumerate().filter_map(|(place, node)| {
            let status = node.process.as_ref()?.status();
            status.leads.then_some((status.term, place))
        });
        status.max().map(|(_, place)| place)
    }

    fn start(&mut self, place: usize) -> Result<()> {
        // The timeouts of two nodes differ, so that their elections do not collide for long.
        let election_ticks = 10 + 3 * place + self.random.below(3) as usize;
        let launch =
            Launch { election_ticks, first_question: self.random.next_u64(), flaw: self.settings.flaw };
        let is_upgraded = self.random.chance(500);
        let is_member = self.members.contains(&place);
        let Some(node) = self.nodes.get_mut(place).filter(|node| node.process.is_none()) else {
            return Ok(());
        };
        if is_upgraded {
            node.installed = LATER;
        }
        let opened = match Process::open(node.peer, &node.disk, node.installed, launch) {
            // The error names the required release, so the operator installs it.
            Err(Error::State(StateError::TooNew { .. })) if !is_member => {
                node.installed = LATER;
                Process::open(node.peer, &node.disk, node.installed, launch)
            }
            opened => opened,
        };
        node.process = Some(opened?);
        node.processes += 1;
        node.faults.paused_us = 0;
        let peer = node.peer;
        self.trace.add("start", format_args!("node {} is peer {peer}", place + 1));
        self.in_process(place, Process::begin)
    }

    /// Lets the process of a node do something, if it is running, and carries out what it wants.
    pub(crate) fn in_process(
        &mut self,
        place: usize,
        act: impl FnOnce(&mut Process, &mut Context<'_>) -> Result<()>,
    ) -> Result<()> {
        let now_us = self.schedule.now_us();
        let Some(node) = self.nodes.get_mut(place).filter(|node| node.is_up(now_us)) else { return Ok(()) };
        node.disk.log.set_full(now_us < node.faults.full_us);
        let clock = node.clock(now_us);
        let Some(process) = &mut node.process else { return Ok(()) };
        let mut context = Context {
            now_us,
            clock,
            leaving_us: node.faults.leaving_us,
            disk: &node.disk,
            random: &mut self.random,
            last_number: &mut self.last_number,
            invariants: &mut self.invariants,
            trace: &mut self.trace,
            flaw: self.settings.flaw,
            out: Out::default(),
        };
        process.observe(&context);
        act(process, &mut context)?;
        let out = context.out;
        self.carry_out(place, out);
        Ok(())
    }

    fn carry_out(&mut self, place: usize, out: Out) {
        let Out { messages, timers, answers, end } = out;
        let Some(node) = self.nodes.get(place) else { return };
        let (from, process, is_slow) =
            (node.peer, node.processes, self.schedule.now_us() < node.faults.slow_us);
        for (to, message) in messages {
            for delay_us in self.network.delays(&mut self.random) {
                self.schedule.add(delay_us, Event::Message { from, to, message: message.clone() });
            }
        }
        for timer in timers {
            let delay_us = delay(timer, is_slow, &mut self.random);
            self.schedule.add(delay_us, Event::Timer { node: place, process, timer });
        }
        for (Attempt { client, number: attempt }, outcome) in answers {
            for delay_us in self.network.delays(&mut self.random) {
                let outcome = outcome.clone();
                self.schedule.add(delay_us, Event::Answer { client, attempt, outcome });
            }
        }
        if let Some(end) = end {
            self.end_process(place, end);
        }
    }

    /// A process ended by itself, and is started again.
    fn end_process(&mut self, place: usize, end: End) {
        let Some(node) = self.nodes.get_mut(place) else { return };
        node.process = None;
        let pause_us = match end {
            End::LogReplaced => 0,
            End::SyncFailed => {
                node.disk.reopen_log();
                200_000
            }
            End::TooOld => {
                node.installed = LATER;
                200_000
            }
        };
        self.trace.add("end", format_args!("node {} ended: {end:?}", place + 1));
        self.schedule.add(pause_us, Event::Start(place));
    }
}

/// Clients.
impl Simulation {
    fn begin_request(&mut self, place: usize) -> Result<()> {
        let Some(client) = self.clients.get(place) else { return Ok(()) };
        if client.is_idle() {
            let may_begin = match self.phase {
                Phase::Founding => place == 0,
                Phase::Faults => true,
                Phase::Recovery { since_us } => self.schedule.now_us() < since_us + AFTERWARDS_US,
                Phase::Over => false,
            };
            if !may_begin {
                self.schedule.add(100_000, Event::Client(place));
                return Ok(());
            }
            let task = self.next_task(place)?;
            if let Some(client) = self.clients.get_mut(place) {
                client.begin(task);
            }
        }
        self.send_request(place);
        Ok(())
    }

    fn next_task(&mut self, place: usize) -> Result<Task> {
        let Some(client) = self.clients.get(place).filter(|client| client.has_session()) else {
            return Ok(Task::OpenSession);
        };
        match client.sequence() {
            0 if place == 0 => return Ok(Task::CreateLedger),
            1 if place == 0 => return Ok(Task::Define),
            _ => {}
        }
        let view = if self.random.chance(500) { LASTING } else { SHORT_LIVED };
        let count = 1 + self.random.below(4);
        let rows = (0..count).map(|_| self.next_row()).collect();
        Ok(match self.random.below(10) {
            0..7 => Task::Push { view, rows },
            7..9 => Task::Load { view, rows },
            _ => Task::Train { name: commands::name(&format!("t{}", self.next_number()))? },
        })
    }

    fn next_row(&mut self) -> Row {
        let age_us = self.random.below(1_000_000) as i64;
        let event_time = TimestampUs(real_time(self.schedule.now_us()).0 - age_us);
        Row { number: self.next_number() as i64, event_time, commit_time: TimestampUs(0) }
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Sends the current request of a client to the leader, or to any node if the leader is not known.
    fn send_request(&mut self, place: usize) {
        let any = self.random.below(self.nodes.len() as u64) as usize;
        let Some(client) = self.clients.get_mut(place) else { return };
        let leader = client.leader();
        let Some(request) = client.attempt() else { return };
        let attempt = request.attempt.number;
        let node = leader.and_then(|leader| self.node_of(leader)).unwrap_or(any);
        for delay_us in self.network.delays(&mut self.random) {
            self.schedule.add(delay_us, Event::Request { node, request: request.clone() });
        }
        let patience_us = 700_000 + self.random.below(700_000) as i64;
        self.schedule.add(patience_us, Event::Timeout { client: place, attempt });
    }

    fn take_answer(&mut self, place: usize, attempt: u64, outcome: Outcome) -> Result<()> {
        let Some(client) = self.clients.get_mut(place) else { return Ok(()) };
        match client.take(attempt, outcome, &mut self.random, &mut self.acknowledged)? {
            Next::Wait => {}
            Next::SendAgain => {
                let pause_us = 5_000 + self.random.below(50_000) as i64;
                self.schedule.add(pause_us, Event::Client(place));
            }
            Next::Done => {
                let pause_us = 20_000 + self.random.below(150_000) as i64;
                self.schedule.add(pause_us, Event::Client(place));
                self.note_done(place);
            }
        }
        Ok(())
    }

    /// Notes that a client is done with a request. When the views are defined, the faults begin.
    fn note_done(&mut self, place: usize) {
        let Some(client) = self.clients.get(place) else { return };
        self.trace.add("done", format_args!("request {} of client {place}", client.sequence()));
        if self.phase == Phase::Founding && client.sequence() == 2 {
            self.phase = Phase::Faults;
            self.schedule.add(0, Event::Fault);
            self.faults.end_us = self.schedule.now_us() + i64::from(self.settings.seconds) * 1_000_000;
        }
    }
}

/// The end.
impl Simulation {
    /// All faults are over. From now on, the cluster must recover.
    pub(crate) fn begin_recovery(&mut self) {
        let now_us = self.schedule.now_us();
        self.trace.add("recovery", format_args!("all faults are over"));
        self.network.heal();
        for (place, node) in self.nodes.iter_mut().enumerate() {
            (node.ahead_us, node.faults) = (0, Default::default());
            if node.process.is_none() {
                self.schedule.add(0, Event::Start(place));
            }
        }
        self.phase = Phase::Recovery { since_us: now_us };
    }

    /// Checks whether everything is done, and then compares the store with what was acknowledged.
    fn look(&mut self) -> Result<()> {
        self.schedule.add(100_000, Event::Look);
        let now_us = self.schedule.now_us();
        let since_us = match self.phase {
            Phase::Founding => 0,
            Phase::Recovery { since_us } => since_us,
            Phase::Faults | Phase::Over => return Ok(()),
        };
        if now_us > since_us + PATIENCE_US {
            let idle = self.clients.iter().filter(|client| client.is_idle()).count();
            let status: Vec<_> =
                self.nodes.iter().map(|node| node.process.as_ref().map(Process::status)).collect();
            return Err(Error::broken(format!(
                "the cluster does not recover: {idle} of {CLIENTS} clients got all answers, nodes {status:?}"
            )));
        }
        let is_recovering = matches!(self.phase, Phase::Recovery { .. });
        if !is_recovering || now_us < since_us + AFTERWARDS_US || !self.clients.iter().all(Client::is_idle) {
            return Ok(());
        }
        let Some(leader) =
            self.leader().filter(|_| self.has_converged()).and_then(|place| self.nodes.get(place))
        else {
            return Ok(());
        };
        if let Some(process) = &leader.process {
            self.acknowledged.check(process.state(), &leader.disk.files)?;
        }
        self.phase = Phase::Over;
        Ok(())
    }

    /// Whether all members belong to the log, have applied the same, and have all files.
    fn has_converged(&self) -> bool {
        let position = |place: &usize| {
            let process = self.nodes.get(*place)?.process.as_ref()?;
            Some(process.position())
        };
        let positions: Vec<_> = self.members.iter().map(position).collect();
        let is_same = |first: &Option<LogPosition>| {
            first.is_some() && positions.iter().all(|position| position == first)
        };
        positions.first().is_some_and(is_same) && self.is_complete()
    }
}

/// How long something takes.
fn delay(timer: Timer, is_disk_slow: bool, random: &mut SeededRng) -> i64 {
    let (least_us, most_us): (i64, i64) = match timer {
        Timer::Round { after_us } => (after_us + 1, after_us + 2_000),
        Timer::Written { after_us } if is_disk_slow => (after_us + 50_000, after_us + 3_000_000),
        Timer::Written { after_us } => (after_us + 100, after_us + 3_000),
        // Sometimes it is busy with a large command.
        Timer::Applied if random.chance(5) => (10_000, 300_000),
        Timer::Applied => (20, 1_000),
        Timer::Task => (1_000, 50_000),
        Timer::Upkeep => (100_000, 500_000),
        Timer::Resend => (500_000, 510_000),
        Timer::Copy => (500_000, 1_500_000),
        Timer::Checkpoint => (300_000, 3_000_000),
    };
    least_us + random.below((most_us - least_us) as u64) as i64
}
