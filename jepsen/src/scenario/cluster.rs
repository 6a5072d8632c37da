//! A cluster of three nodes that lose each other at random moments: one of them or all are killed, or the network is cut.
//!
//! After each fault the nodes that are left are checked, with or without the one that was lost. Nodes that come back have to
//! catch up, from the log or, since it is truncated often, from a checkpoint.

mod operation;
mod upgrade;

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use lineate_client::{Client, v1::StatusReply};
use lineate_harness::{Cluster, Partition, program};
use tempfile::TempDir;

use super::{answered, say};
use crate::{
    Error, Result,
    check::{self, Depth, Findings},
    history::{Fate, Shared},
    nodes,
    random::Random,
    request::ask,
    watch,
    workload::{Workload, windows},
};

pub use upgrade::TOO_EARLY;

const NODES: u16 = 3;
/// The smallest allowed size limit of the Raft log.
const LOG_BYTES: &str = "512KiB";
/// How long nodes may take to elect a leader, and to apply the same entries.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(20);
/// How long clients work while the network is cut, in milliseconds: shorter than an election, and longer.
const CUT_MS: (u64, u64) = (200, 4_000);
/// By then a leader has carried out what it had received before the network was cut.
const SETTLED: Duration = Duration::from_millis(500);
/// Rounds between two full checks.
const ROUNDS_BETWEEN_FULL_CHECKS: u32 = 20;

/// The options of a run.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// How often something is broken.
    pub faults: u32,
    /// What decides when and which.
    pub seed: u64,
    /// How long the cluster works before a fault, at most, in milliseconds.
    pub longest_life_ms: u64,
}

/// What a run did.
#[derive(Debug, Clone, Copy, Default)]
pub struct Summary {
    /// Nodes that were killed while they led.
    pub leaders: u32,
    /// Nodes that were killed while they followed.
    pub followers: u32,
    /// Times all nodes were killed at once.
    pub all: u32,
    /// Times the network was cut around one node.
    pub apart: u32,
    /// Times the network was cut so that each node heard only one other.
    pub rings: u32,
    /// Nodes that restarted from a checkpoint of another one.
    pub checkpoints: usize,
    /// The longest time that a check waited for a leader.
    pub longest_wait_for_leader: Duration,
    /// Rows acknowledged.
    pub rows: u64,
    /// Loads acknowledged.
    pub loads: u64,
    /// Training sets acknowledged.
    pub trainings: u64,
    /// Lookups answered.
    pub lookups: u64,
    /// Totals of windows that were found right.
    pub windows: u64,
    /// What the checks found out.
    pub findings: Findings,
}

struct Run {
    options: Options,
    // Dropped before the directory, because its processes use that.
    cluster: Cluster,
    directory: TempDir,
    /// Nodes that are down.
    down: Vec<usize>,
    /// Nodes that do not hear the others.
    apart: Vec<usize>,
    history: Shared,
    random: Random,
    summary: Summary,
    /// How often the nodes were operated. `None` if they are killed instead.
    operations: Option<usize>,
}

/// Kills nodes of a cluster under load or cuts them off, and checks what is left each time.
///
/// # Errors
/// A guarantee is violated. The directory is kept then.
pub async fn run(options: Options) -> Result<Summary> {
    run_with(options, None).await
}

/// Pauses, restarts, replaces and removes nodes of a cluster under load, fills a disk and sets a clock, and checks what is left each time.
///
/// # Errors
/// A guarantee is violated. The directory is kept then.
pub async fn operate(options: Options) -> Result<Summary> {
    run_with(options, Some(0)).await
}

/// Upgrades the nodes of a cluster under load, one after the other. `next` is the program of the next release.
///
/// # Errors
/// A guarantee is violated. The directory is kept then.
pub async fn upgrade(options: Options, next: &Path) -> Result<Summary> {
    let mut run = Run::new(options, None)?;
    let upgraded = run.upgrade(next).await;
    run.end(upgraded)
}

/// As [`upgrade()`], to a release that uses its new command before all nodes can read it.
///
/// # Errors
/// The mistake was detected, as it must be.
pub async fn upgrade_too_early(options: Options, next: &Path) -> Result<()> {
    let mut run = Run::new(options, None)?;
    for number in run.cluster.numbers() {
        run.cluster.command(number).env(TOO_EARLY, "true");
    }
    let upgraded = run.upgrade(next).await;
    // Anything can fail first when the others have ended.
    run.wait_for_all().await.and(upgraded)
}

async fn run_with(options: Options, operations: Option<usize>) -> Result<Summary> {
    let mut run = Run::new(options, operations)?;
    let done = run.rounds().await;
    run.end(done)
}

impl Run {
    /// Describes a cluster. None of its nodes runs yet.
    fn new(options: Options, operations: Option<usize>) -> Result<Self> {
        let made = tempfile::Builder::new().prefix("lineate-jepsen-").tempdir();
        let directory =
            made.map_err(|cause| Error::io("make", PathBuf::from("a temporary directory"), cause))?;
        let mut cluster = Cluster::with_network(&program()?, directory.path(), NODES)?;
        for number in cluster.numbers() {
            let command = cluster.command(number);
            command.env("LINEATE_LOG_BYTES", LOG_BYTES).env("LINEATE_LOG", watch::LOG_FILTER);
        }
        let down = cluster.numbers().collect();
        let (history, random) = (Shared::default(), Random::new(options.seed));
        let (apart, summary) = (Vec::new(), Summary::default());
        Ok(Self { options, cluster, directory, down, apart, history, random, summary, operations })
    }

    /// The summary, if all went well.
    fn end(self, done: Result<()>) -> Result<Summary> {
        match done {
            Ok(()) => self.summarize(),
            Err(error) => {
                say(&format!("the nodes are kept in {}", self.directory.keep().display()));
                Err(error)
            }
        }
    }

    async fn rounds(&mut self) -> Result<()> {
        self.begin().await?;
        for round in 1..=self.options.faults {
            let is_full = round % ROUNDS_BETWEEN_FULL_CHECKS == 0;
            let were_apart = self.apart.clone();
            // Half of the time the others have to do without the one that was lost.
            if self.down.len() + self.apart.len() > 1 || self.random.percent(50) {
                self.restore()?;
            }
            let depth = if is_full { Depth::All } else { Depth::Recent };
            answered(&format!("the check after fault {}", round - 1), self.check(depth)).await?;
            self.restore()?;
            // A node that was cut off for long refuses at once until it hears the others again, and not every client retries.
            for number in were_apart {
                nodes::wait_until_ready(&mut self.cluster, number).await?;
            }
            let broken = self.work_and_break().await?;
            say(&format!("fault {round}: {broken}; {}", self.progress()));
        }
        self.finish().await
    }

    /// Starts the nodes, and makes them a cluster with some views.
    async fn begin(&mut self) -> Result<()> {
        self.restore()?;
        let any = nodes::client(&self.cluster).await?;
        ask("founding", any.found_cluster()).await?;
        let (client, _) = answered("electing a leader", self.leader()).await?;
        windows::define_views(&client, &self.history).await
    }

    /// Checks everything on all nodes.
    async fn finish(&mut self) -> Result<()> {
        self.restore()?;
        answered("the last check", self.check(Depth::All)).await?;
        answered("comparing the nodes", self.agree()).await
    }

    /// Heals the network, and starts what is down.
    fn restore(&mut self) -> Result<()> {
        self.cluster.partition(Partition::None)?;
        self.apart.clear();
        for number in std::mem::take(&mut self.down) {
            self.cluster.start(number)?;
        }
        Ok(())
    }

    /// Waits for a leader. Returns its number, and a client that asks it first.
    async fn leader(&self) -> Result<(Client, usize)> {
        let since = Instant::now();
        loop {
            let is_lost = |number: &usize| self.down.contains(number) || self.apart.contains(number);
            for number in self.cluster.numbers().filter(|number| !is_lost(number)) {
                let Ok(client) = Client::connect(self.cluster.address(number)).await else { continue };
                let status = match ask(format!("the status of node {number}"), client.status()).await {
                    Ok(status) => status,
                    Err(Error::Request { .. }) => continue,
                    Err(hangs) => return Err(hangs),
                };
                if status.log.is_some_and(|log| log.leads) {
                    let others = self.cluster.numbers();
                    let others = others.filter(|other| *other != number && !self.apart.contains(other));
                    let addresses: Vec<&str> = std::iter::once(number)
                        .chain(others)
                        .map(|number| self.cluster.address(number))
                        .collect();
                    let client = ask("connecting", Client::connect(&addresses.join(","))).await?;
                    return Ok((client, number));
                }
            }
            if since.elapsed() > PATIENCE {
                return Err(Error::violation(format!(
                    "no leader after {PATIENCE:?}; {:?} are down, and {:?} are cut off",
                    self.down, self.apart
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Checks the cluster through its leader.
    async fn check(&mut self, depth: Depth) -> Result<()> {
        let since = Instant::now();
        let (client, leader) = self.leader().await?;
        self.summary.longest_wait_for_leader = self.summary.longest_wait_for_leader.max(since.elapsed());
        // The check decides for good what became of requests without an answer.
        nodes::wait_until_idle(&mut self.cluster, leader).await?;
        let found = Box::pin(check::check(&client, &self.history, &mut self.random, depth)).await?;
        let findings = &mut self.summary.findings;
        findings.unknown_done += found.unknown_done;
        findings.unknown_void += found.unknown_void;
        findings.repeated += found.repeated;
        Ok(())
    }

    /// Lets clients work, and breaks something meanwhile. Returns a description of the fault.
    async fn work_and_break(&mut self) -> Result<&'static str> {
        if let Some(before) = self.operations {
            self.operations = Some(before + 1);
            return self.operate(before).await;
        }
        let (client, leader) = self.leader().await?;
        // Not always through the leader.
        let asked = 1 + self.random.below(NODES.into()) as usize;
        let workload = Workload::start(&self.history, &client, self.cluster.address(asked), &mut self.random);
        tokio::time::sleep(self.random.pause_ms(20, self.options.longest_life_ms)).await;
        workload.expect_the_end();
        let follower = leader % usize::from(NODES) + 1;
        let summary = &mut self.summary;
        let (what, count, killed, apart) = match self.random.below(10) {
            0 => ("killed all nodes", &mut summary.all, self.cluster.numbers().collect(), vec![]),
            1..=2 => ("killed a follower", &mut summary.followers, vec![follower], vec![]),
            3..=5 => ("killed the leader", &mut summary.leaders, vec![leader], vec![]),
            6 => ("cut off a follower", &mut summary.apart, vec![], vec![follower]),
            7..=8 => ("cut off the leader", &mut summary.apart, vec![], vec![leader]),
            _ => {
                ("let each node hear one other", &mut summary.rings, vec![], self.cluster.numbers().collect())
            }
        };
        *count += 1;
        for number in killed {
            self.cluster.kill(number)?;
            self.down.push(number);
        }
        if let Some(first) = apart.first().copied() {
            let is_ring = apart.len() > 1;
            let partition = if is_ring { Partition::Ring(NODES.into()) } else { Partition::apart(first) };
            self.cluster.partition(partition)?;
            self.apart = apart;
            tokio::time::sleep(self.random.pause_ms(CUT_MS.0, CUT_MS.1)).await;
        }
        workload.join().await?;
        if !self.apart.is_empty() {
            tokio::time::sleep(SETTLED).await;
        }
        Ok(what)
    }

    /// Every node has the same rows and records in the end.
    async fn agree(&self) -> Result<()> {
        let since = Instant::now();
        loop {
            let mut seen = Vec::new();
            for number in self.cluster.numbers() {
                let client = ask("connecting", Client::connect(self.cluster.address(number))).await?;
                let status = ask(format!("the status of node {number}"), client.status()).await?;
                let StatusReply { open_rows, sealed_rows, segments, ledger_entries, .. } = status;
                seen.push([open_rows + sealed_rows, segments, ledger_entries]);
            }
            if seen.windows(2).all(|two| two[0] == two[1]) {
                return Ok(());
            }
            if since.elapsed() > PATIENCE {
                return Err(Error::violation(format!(
                    "rows, segments and records of the nodes differ: {seen:?}"
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn progress(&self) -> String {
        let history = self.history.lock();
        format!("{} rows sent, {} known to be there", history.entered_rows(), history.present_rows())
    }

    fn summarize(&self) -> Result<Summary> {
        let mut summary = self.summary;
        for number in self.cluster.numbers() {
            let log = self.directory.path().join(format!("node-{number}.log"));
            let text = fs::read_to_string(&log).map_err(|cause| Error::io("read", &log, cause))?;
            summary.checkpoints += text.matches("opening the store again").count();
        }
        let history = self.history.lock();
        summary.rows = history.present_rows();
        summary.loads = history.loads.iter().filter(|load| load.fate == Fate::Done).count() as u64;
        summary.trainings =
            history.trainings.iter().filter(|training| training.fate == Fate::Done).count() as u64;
        summary.lookups = history.lookups;
        summary.windows = history.windows.checked;
        Ok(summary)
    }
}
