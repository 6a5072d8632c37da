//! Opens a ledger and traces, in a process of its own, so that its memory can be measured.

use std::{
    io,
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use lineate_ledger::{
    graph::{At, Graph, WalkOptions, Walker},
    record::Kind,
};
use lineate_types::Hash;
use serde::{Deserialize, Serialize};

use super::{failed, jobs, store};
use crate::{Error, Result, load::PeakMemory};

/// Nodes of a short trace.
pub(super) const SHORT: usize = 1_000;
/// Nodes of a long trace.
pub(super) const LONG: usize = 20_000;

/// What the process measured.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Opened {
    pub(super) records: u64,
    /// The sealed texts to which they commit.
    pub(super) texts: u64,
    /// How long it took to open and verify the key-value store, and to restore the state.
    pub(super) seconds: f64,
    /// The most memory until then.
    pub(super) megabytes: f64,
    /// Traces of up to [`SHORT`] nodes.
    pub(super) short: Traces,
    /// Traces of up to [`LONG`] nodes.
    pub(super) long: Traces,
    /// Traces of some steps among the first jobs.
    pub(super) few: Traces,
    /// How many jobs these are.
    pub(super) few_jobs: u64,
}

/// Traces, one after the other.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Traces {
    pub(super) milliseconds: Vec<f64>,
    /// How many jobs each has.
    pub(super) jobs: Vec<u64>,
    /// How many nodes each has.
    nodes: Vec<usize>,
}

impl Traces {
    /// The nodes of the smallest trace.
    pub(super) fn fewest_nodes(&self) -> usize {
        self.nodes.iter().copied().min().unwrap_or_default()
    }
}

/// What a trace has found.
#[derive(Default)]
struct Found {
    nodes: usize,
    jobs: u64,
}

/// Starts the process and waits for its figures.
///
/// # Errors
/// It fails.
pub(super) fn measure(ledger: &Path) -> Result<Opened> {
    let own_program = std::env::current_exe().map_err(Error::file("this program"))?;
    let mut command = Command::new(own_program);
    command.args(["lineage", "--open", "--ledger"]).arg(ledger).stderr(Stdio::inherit());
    let done = command.output().map_err(Error::run("lineate-bench"))?;
    match done.status.success() {
        true => serde_json::from_slice(&done.stdout).map_err(failed),
        false => Err(Error::program("lineate-bench lineage --open", done.status)),
    }
}

/// What the process does.
///
/// # Errors
/// The ledger cannot be read.
pub(super) fn open(directory: &Path) -> Result<()> {
    let memory = PeakMemory::watch(std::process::id());
    let began = Instant::now();
    // The key-value store stays open, as in a node. Its cache counts as memory.
    let (_kv, meta) = store::open(directory)?;
    let ledger = meta.ledger();
    let (seconds, megabytes) = (began.elapsed().as_secs_f64(), memory.megabytes()?);

    let no_runs = || Error::Wrong("the ledger has no runs".to_owned());
    let first = ledger.entries_of(Kind::Run).next().ok_or_else(no_runs)?.seq;
    let all_jobs = (ledger.size() - first) / 2;
    let few_jobs = all_jobs.min(jobs::FEW);
    let trace_from = |count: u64, options: &WalkOptions, nodes: usize| {
        let mut traces = Traces::default();
        for job in jobs::starts(count) {
            // Each job has two entries, and others read what the second one reports.
            let start = ledger.entry_at(first + 2 * job + 1).ok_or_else(no_runs)?;
            let began = Instant::now();
            let found = trace(ledger.graph(), start.record, options, nodes)?;
            traces.milliseconds.push(began.elapsed().as_secs_f64() * 1e3);
            traces.jobs.push(found.jobs);
            traces.nodes.push(found.nodes);
        }
        Ok::<_, Error>(traces)
    };
    let (all, at) = (WalkOptions::default(), At::Size(first + 2 * few_jobs));
    let opened = Opened {
        records: ledger.size(),
        texts: meta.texts().blobs().map(|(_, texts)| texts as u64).sum(),
        seconds,
        megabytes,
        short: trace_from(all_jobs, &WalkOptions { limit: SHORT, ..all }, SHORT)?,
        long: trace_from(all_jobs, &all, LONG)?,
        // From the end of a run to its beginning, and on to the ends that it read.
        few: trace_from(few_jobs, &WalkOptions { depth: Some(2 * jobs::STEPS + 1), at, ..all }, usize::MAX)?,
        few_jobs,
    };
    serde_json::to_writer(io::stdout().lock(), &opened).map_err(failed)
}

/// Traces until there are so many nodes, or no more.
fn trace(graph: &Graph, start: Hash, options: &WalkOptions, nodes: usize) -> Result<Found> {
    let mut walker = Walker::begin(graph, start, options).map_err(failed)?;
    let mut found = Found::default();
    while found.nodes < nodes {
        walker.advance(graph, usize::MAX);
        let page = walker.page();
        found.nodes += page.nodes.len();
        found.jobs += page.nodes.iter().filter(|one| one.node.kind == Some(Kind::Run)).count() as u64;
        if page.is_complete() {
            break;
        }
    }
    Ok(found)
}
