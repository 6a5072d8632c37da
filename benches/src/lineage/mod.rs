//! Lineage at the size of a large company, beside the goals and beside peers: how long a ledger takes to open and what memory it needs, how
//! long traces take, how many records a server makes durable, and how long a browser takes to check them.

mod jobs;
mod records;
mod store;
mod traces;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use clap::Args;

use self::{
    records::Recorded,
    traces::{LONG, Opened, SHORT, Traces},
};
use crate::{
    Error, Result,
    load::Spread,
    peer::{
        graph::{Graph, MARQUEZ, SCRIPTS, Traced, trace},
        python,
    },
    report::{self, Goal, Section, Table, cell, ratio, whole},
    workload::{Bench, tell},
};

/// Edges of the graph, unless told otherwise.
const EDGES: u64 = 10_000_000;
/// Traces that peers make. They take longer.
const PEER_TRACES: usize = 20;

/// What to measure.
#[derive(Debug, Args)]
pub struct Lineage {
    /// Edges of the graph
    #[arg(long, default_value_t = EDGES)]
    edges: u64,
    /// Where the ledger is; it is made if there is none
    #[arg(long, value_name = "DIRECTORY")]
    ledger: PathBuf,
    /// The program to measure [default: LINEATE_BIN, or built from this checkout]
    #[arg(long, value_name = "PATH")]
    lineate: Option<PathBuf>,
    /// Ask another program for the same traces. It gets a file with the graph and the variables of a PostgreSQL server, and answers like
    /// the scripts in benches/peers
    #[arg(long, value_name = "PROGRAM")]
    peer: Vec<PathBuf>,
    /// Only open the ledger and trace (started by the command itself)
    #[arg(long, hide = true)]
    open: bool,
}

/// Makes the ledger if there is none, and measures. Prints a table of figures and goals, and one with peers.
///
/// # Errors
/// The disk or the server fails.
pub async fn run(lineage: &Lineage) -> Result<()> {
    if lineage.open {
        return traces::open(&lineage.ledger);
    }
    let lineate = match &lineage.lineate {
        Some(path) => path.canonicalize().map_err(Error::file(path))?,
        None => lineate_harness::program()?,
    };
    let root = xtask::tree::root();
    let section = measure(lineage, &root, &lineate, python::prepare(&root)?.as_deref()).await?;
    let goals = report::goals(&section);
    [&goals].into_iter().chain(&section.tables).for_each(|table| eprint!("{}", report::table(table)));
    section.skipped.iter().for_each(|skipped| eprintln!("not measured: {skipped}"));
    Ok(())
}

/// The section of the report: a ledger with 10 million edges.
pub(crate) async fn section(bench: &Bench) -> Result<Section> {
    let ledger = bench.scratch.join("ledger");
    let lineage = Lineage { edges: EDGES, ledger, lineate: None, peer: Vec::new(), open: false };
    measure(&lineage, &bench.root, &bench.lineate, bench.python.as_deref().ok()).await
}

async fn measure(
    Lineage { edges, ledger, peer, .. }: &Lineage,
    root: &Path,
    lineate: &Path,
    python: Option<&Path>,
) -> Result<Section> {
    if !ledger.exists() {
        tell("making the ledger");
        store::make(ledger, *edges)?;
    }
    tell("opening the ledger");
    let opened = traces::measure(ledger)?;
    check_size(&opened.short, SHORT)?;
    check_size(&opened.long, LONG)?;
    tell("recording in a server");
    let recorded = records::measure(lineate, ledger, root, python).await?;
    tell("asking peers");
    let names = SCRIPTS.into_iter().chain([MARQUEZ]);
    let scripts = names.filter_map(|script| Some(python::command(root, python?, script)));
    let peers = trace(&graph_of(&opened), scripts.chain(peer.iter().map(Command::new)));
    let page = recorded.page.iter().filter(|page| !page.skipped.is_empty());
    let mut skipped: Vec<String> =
        page.map(|page| format!("the page of an evidence archive: {}", page.skipped)).collect();
    let tables = match peers.and_then(|peers| beside(&opened, &peers)) {
        Ok(table) => vec![table],
        Err(error) => {
            tell(&error.to_string());
            skipped.push("traces beside peers: one of them failed, or found something else".to_owned());
            Vec::new()
        }
    };
    Ok(Section {
        title: "Lineage".into(),
        paragraphs: vec![format!(
            "A ledger of jobs that read what earlier ones made, with {} records and {} sealed texts. Each trace is made once, \
             and 200 of them are counted. Peers have the first {} jobs of the same graph, in their memory, and must find as \
             many as Lineate. Only the query of Marquez finds more, because it follows edges in both directions. \
             Opening includes opening the key-value store, verifying all its pairs, and restoring the state. It leaves out \
             the rest of a server's start: opening and replaying the log, and looking for unused files.",
            whole(opened.records),
            whole(opened.texts),
            whole(opened.few_jobs)
        )],
        goals: goals(&opened, &recorded),
        tables,
        skipped,
        ..Section::default()
    })
}

fn failed(error: impl std::error::Error) -> Error {
    Error::program("the ledger", error)
}

/// Checks that all traces are as large as their goal says. Smaller ones would meet it too easily.
fn check_size(traces: &Traces, nodes: usize) -> Result<()> {
    let fewest = traces.fewest_nodes();
    if fewest < nodes {
        let text =
            format!("a trace of {nodes} nodes ends after {fewest}; make a new ledger with more `--edges`");
        return Err(Error::Wrong(text));
    }
    Ok(())
}

/// The part of the graph that peers get.
fn graph_of(opened: &Opened) -> Graph {
    let mut starts = jobs::starts(opened.few_jobs);
    starts.truncate(PEER_TRACES);
    Graph { edges: jobs::sources().take(opened.few_jobs as usize).collect(), starts, steps: jobs::STEPS }
}

fn goals(opened: &Opened, recorded: &Recorded) -> Vec<Goal> {
    let once = |figure: f64| Spread::of([figure]);
    let p99 = |traces: &Traces| {
        let mut sorted = traces.milliseconds.clone();
        sorted.sort_by(f64::total_cmp);
        once(sorted.get(sorted.len() * 99 / 100).copied().unwrap_or_default())
    };
    let opening = format!("opening a ledger with {} records", whole(opened.records));
    let among = format!("trace of {} steps among {} jobs, p99", jobs::STEPS, whole(opened.few_jobs));
    let shown = recorded.page.as_ref().and_then(|page| page.complete_ms);
    vec![
        Goal::at_most(5.0, " s", opening, once(opened.seconds)),
        Goal::at_most(1_000.0, " MB", "memory after that", once(opened.megabytes)),
        Goal::at_most(10.0, " ms", "trace of 1,000 nodes, p99", p99(&opened.short)),
        Goal::at_most(50.0, " ms", "trace of 20,000 nodes, p99", p99(&opened.long)),
        Goal::at_most(10.0, " ms", among, p99(&opened.few)),
        Goal::at_least(10_000.0, "", "durable records/s", once(recorded.per_second)),
        Goal::at_most(
            2.0,
            " s",
            "a browser shows and checks the evidence for 100,000 records",
            once(shown.unwrap_or_default() / 1e3),
        ),
    ]
}

/// The same traces by peers, which must find as many jobs.
fn beside(opened: &Opened, peers: &[Traced]) -> Result<Table> {
    let ours = Spread::of(opened.few.milliseconds.iter().take(PEER_TRACES).copied());
    let title = format!("{} steps up among {} jobs, ms in the engine", jobs::STEPS, whole(opened.few_jobs));
    let mut table = Table::new(title, &["what", "median (least–most)", "times Lineate"]);
    table.row(["Lineate".to_owned(), cell(ours), ratio(1.0, 1.0)]);
    for peer in peers {
        let expected = opened.few.jobs.iter().take(PEER_TRACES);
        if let Some(found) = &peer.found
            && !found.iter().eq(expected)
        {
            let text = format!("{} finds {found:?} jobs, and Lineate {:?}", peer.engine, opened.few.jobs);
            return Err(Error::Wrong(text));
        }
        let spread = Spread::of(peer.milliseconds.iter().copied());
        table.row(match &peer.skipped {
            Some(why) => [peer.engine.clone(), why.clone(), String::new()],
            None => [peer.engine.clone(), cell(spread), ratio(spread.median, ours.median)],
        });
    }
    Ok(table)
}
