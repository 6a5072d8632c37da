//! One cluster that is broken again and again while clients work, and all that is checked in the end.

use std::{
    fs, mem,
    path::PathBuf,
    time::{Duration, Instant},
};

use lineate_client::Client;
use lineate_harness::{Cluster, Hosts, NodeFiles, program};

use super::{
    clients::Clients,
    disk::Disk,
    failures::{self, Cause},
    fault::Fault,
    operations::{Failure, Operations, Shared},
    registers, verdict,
};
use crate::{
    Error, Result,
    nodes::{self, PRELOAD},
    random::Random,
    request::ask,
    scenario::say,
    watch,
};

/// The smallest allowed size limit of the Raft log, so that it is truncated often.
const LOG_BYTES: &str = "512KiB";
/// The cache of every third seed. It holds only a few keys, so lookups evict them and read them again all the time.
const TINY_CACHE: &str = "2KiB";
/// How long nodes may take to elect a leader, to write again, or to have the same state. This allows for a busy machine.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
pub(super) const PAUSE: Duration = Duration::from_millis(20);
/// Training sets that every node verifies in the end.
const VERIFIED: usize = 3;

/// What a trial does.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) nodes: usize,
    /// They take turns.
    pub(super) faults: Vec<Fault>,
    pub(super) seed: u64,
    /// How long the cluster is broken. Each fault happens at least once.
    pub(super) length: Duration,
    /// How long one fault lasts, in milliseconds.
    pub(super) lasts_ms: (u64, u64),
    /// `None` puts all nodes on loopback.
    pub(super) hosts: Option<Hosts>,
    /// Whether a failed request can be a finding. Otherwise it is only listed.
    pub(super) checks_failures: bool,
}

/// What happened in a trial.
#[derive(Debug, Clone, Default)]
pub(super) struct Summary {
    pub(super) faults: u32,
    pub(super) writes: usize,
    pub(super) lookups: usize,
    pub(super) trainings: usize,
    /// The requests that failed, and why.
    pub(super) failures: Vec<(Cause, Failure)>,
    /// The longest time after a fault until something could be written, while a majority was left.
    pub(super) longest_outage: Duration,
}

/// A running trial.
pub(super) struct Trial {
    // Dropped first, because its processes use the disks.
    pub(super) cluster: Cluster,
    pub(super) disks: Vec<Disk>,
    pub(super) random: Random,
    pub(super) plan: Plan,
    pub(super) summary: Summary,
    /// Whether the current fault left no majority.
    pub(super) took_majority: bool,
}

impl Trial {
    /// Carries out a plan.
    ///
    /// # Errors
    /// A guarantee is violated. Then the logs of the nodes are kept, and their data if it is on ordinary disks.
    pub(super) async fn run(plan: Plan) -> Result<Summary> {
        let disks = (1..=plan.nodes).map(|node| Disk::of(node, &plan.faults)).collect::<Result<Vec<_>>>()?;
        let files: Vec<NodeFiles> = disks.iter().map(Disk::files).collect();
        let cluster = Cluster::with_files(&program()?, &files, plan.hosts)?;
        let (random, summary) = (Random::new(plan.seed), Summary::default());
        let mut trial = Self { cluster, disks, random, plan, summary, took_majority: false };
        let operations = Shared::default();
        match trial.work(&operations).await {
            Ok(()) => Ok(trial.summarize(&operations.lock())),
            Err(error) => {
                trial.keep(&operations.lock());
                Err(error)
            }
        }
    }

    async fn work(&mut self, operations: &Shared) -> Result<()> {
        self.begin().await?;
        let addresses: Vec<&str> = self.cluster.numbers().map(|node| self.cluster.address(node)).collect();
        let clients = Clients::start(operations, &addresses, &mut self.random).await?;
        let since = Instant::now();
        let faults = self.plan.faults.clone();
        for (turn, fault) in faults.iter().cycle().enumerate() {
            if turn >= faults.len() && since.elapsed() >= self.plan.length {
                break;
            }
            let begun = operations.lock().now();
            let done = self.inject(*fault).await?;
            self.summary.faults += 1;
            say(&format!("{fault}: {done}"));
            // The next fault must not take away the majority.
            for node in self.cluster.numbers() {
                nodes::wait_until_ready(&mut self.cluster, node).await?;
            }
            if mem::take(&mut self.took_majority) {
                let ended = operations.lock().now();
                operations.lock().without_majority.push(begun..ended);
            }
        }
        let datasets = clients.finish().await?;
        self.summary.trainings = datasets.len();
        self.check(operations, &datasets).await?;
        self.summary.failures = failures::explain(&operations.lock(), &faults);
        if self.plan.checks_failures {
            failures::check(&self.summary.failures).map_err(Error::Violation)?;
        }
        Ok(())
    }

    /// Makes the nodes a cluster with the view of the trials.
    async fn begin(&mut self) -> Result<()> {
        let clock = self.plan.faults.contains(&Fault::Clock).then(nodes::faketime).flatten();
        for node in self.cluster.numbers() {
            if let Some(library) = &clock {
                self.set_clock(node, "+0")?;
                let file = self.clock_file(node);
                // The file is read again every second. The monotonic clock goes on.
                let variables = [("FAKETIME_CACHE_DURATION", "1"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
                let command = self.cluster.command(node);
                command.env(PRELOAD, library).env("FAKETIME_TIMESTAMP_FILE", file).envs(variables);
            }
            let command = self.cluster.command(node);
            command.env("LINEATE_LOG_BYTES", LOG_BYTES).env("LINEATE_LOG", watch::LOG_FILTER);
            if self.plan.seed % 3 == 2 {
                command.env("LINEATE_CACHE_BYTES", TINY_CACHE);
            }
            self.cluster.start(node)?;
        }
        let client = nodes::client(&self.cluster).await?;
        ask("founding", client.found_cluster()).await?;
        for node in self.cluster.numbers() {
            nodes::wait_until_ready(&mut self.cluster, node).await?;
        }
        ask("defining", client.apply(registers::definitions())).await?;
        Ok(())
    }

    /// Sets the system clock of a node, as an offset that `faketime` understands.
    pub(super) fn set_clock(&self, node: usize, offset: &str) -> Result<()> {
        let (file, new) = (self.clock_file(node), self.clock_file(node).with_extension("new"));
        // Atomically, because the node may be reading it.
        let written = fs::write(&new, format!("{offset}\n")).and_then(|()| fs::rename(&new, &file));
        written.map_err(|cause| Error::io("write", &file, cause))
    }

    fn clock_file(&self, node: usize) -> PathBuf {
        let log = self.disks.get(node - 1).map(|disk| disk.files().log).unwrap_or_default();
        log.with_file_name("clock")
    }

    /// Checks everything that clients were told, and that all nodes have the same state.
    async fn check(&self, operations: &Shared, datasets: &[String]) -> Result<()> {
        let client = nodes::client(&self.cluster).await?;
        let stored = registers::stored(&client).await?;

        // Each request has a deadline. The analysis has none, because its speed says nothing about the store.
        let since = Instant::now();
        verdict::check(&operations.lock(), &stored).map_err(Error::Violation)?;
        say(&format!("one order explains all answers; finding that took {:.1?}", since.elapsed()));

        let since = Instant::now();
        for node in self.cluster.numbers() {
            let asked = ask("connecting", Client::connect(self.cluster.address(node))).await?;
            for dataset in datasets.iter().rev().take(VERIFIED) {
                let doing = || format!("verifying {dataset} on node {node}");
                let report = ask(doing(), asked.verify_dataset(dataset, |_| ())).await?;
                if !report.verified {
                    return Err(Error::violation(format!("{} failed: {:?}", doing(), report.findings)));
                }
            }
        }
        say(&format!("all nodes verify the last training sets; that took {:.1?}", since.elapsed()));
        self.compare_states(&client).await
    }

    /// All nodes have the same state after the same log entry.
    async fn compare_states(&self, client: &Client) -> Result<()> {
        let since = Instant::now();
        loop {
            let compared = ask("comparing the states", client.compare_states()).await?;
            let hashes: Vec<&str> = compared.nodes.iter().map(|node| node.hash.as_str()).collect();
            let known: Vec<&str> = hashes.iter().copied().filter(|hash| !hash.is_empty()).collect();
            if known.windows(2).any(|two| two.first() != two.last()) {
                return Err(Error::violation(format!("the states of the nodes differ: {compared:?}")));
            }
            if known.len() == self.plan.nodes {
                return Ok(());
            }
            if since.elapsed() > PATIENCE {
                return Err(Error::violation(format!("not all nodes tell their state: {compared:?}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn summarize(&self, operations: &Operations) -> Summary {
        let Operations { writes, reads, .. } = operations;
        let trainings = self.summary.trainings;
        Summary {
            writes: writes.iter().filter(|write| write.ack.is_some()).count(),
            lookups: reads.len() - trainings,
            ..self.summary.clone()
        }
    }

    /// Keeps what explains a finding.
    fn keep(self, operations: &Operations) {
        drop(self.cluster);
        for (node, disk) in (1..).zip(self.disks) {
            let directory = disk.keep();
            if node == 1 {
                let writes = operations.writes.iter().map(|write| format!("{write:?}\n"));
                let reads = operations.reads.iter().map(|read| format!("{read:?}\n"));
                let failed = operations.failures.iter().map(|failure| format!("{failure:?}\n"));
                let text: String = writes.chain(reads).chain(failed).collect();
                // If this fails, only the error message is left.
                let _ = fs::write(directory.join("operations.txt"), text);
            }
            say(&format!("the log of node {node} is kept in {}", directory.display()));
        }
    }
}
