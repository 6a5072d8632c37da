//! Loads and training sets of W1 on other data, with commands and no server.

use std::{collections::BTreeMap, fs};

use super::{Bench, history_loads::sort_with_duckdb, tell, training::remove_output};
use crate::{
    Error, Result,
    data::{Job, file::Summary, histories::Histories},
    embedded::Embedded,
    load::Spread,
    peer::python,
    report::{Goal, Section, Table, cell, figure, ratio},
};

/// There are many variants, and each run of the peers takes long.
const MOST_RUNS: usize = 3;
/// The variants that are slowest to load. The others run once.
const REPEATED: [&str; 2] = ["2 million keys", "365 daily files"];
/// The peer that the goals name.
const DUCKDB: &str = "DuckDB";

/// The seconds of each run.
#[derive(Default)]
struct Taken {
    loads: Vec<f64>,
    sorts: Vec<f64>,
    sets: Vec<f64>,
    /// By engine.
    peers: BTreeMap<String, Vec<f64>>,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let columns = [
        "data",
        "runs",
        "loads",
        "DuckDB sorts",
        "ratio",
        "training set",
        "DuckDB",
        "ratio",
        "Polars, streaming",
    ];
    let mut table = Table::new("Seconds, and times as fast as DuckDB", &columns);
    let (mut of_loads, mut beside_duckdb, mut beside_polars) = (Vec::new(), Vec::new(), Vec::new());
    for (name, histories) in &Histories::VARIANTS {
        let (_, job) = bench.generate("variant", histories)?;
        let runs = if REPEATED.contains(name) { bench.scale.runs.min(MOST_RUNS) } else { 1 };
        let Taken { loads, sorts, sets, mut peers } = take(bench, name, &job, runs)?;
        let [loads, sorts, sets, joins] =
            [loads, sorts, sets, peers.remove(DUCKDB).unwrap_or_default()].map(Spread::of);
        let beside = |ours: Spread, theirs: Spread| {
            [cell(ours), figure(theirs.median), ratio(theirs.median, ours.median)]
        };
        let polars = peers.pop_first().map(|(_, seconds)| Spread::of(seconds));
        let cells = [(*name).to_owned(), runs.to_string()]
            .into_iter()
            .chain(beside(loads, sorts))
            .chain(beside(sets, joins));
        table.row(cells.chain([polars.map_or("fails".to_owned(), |seconds| figure(seconds.median))]));
        let what = format!("loads with {name}: times as fast as DuckDB sorts them");
        of_loads.push(Goal::at_least(1.0, "x", what, sorts.over(loads)));
        beside_duckdb.push((*name, joins.over(sets)));
        beside_polars.extend(polars.map(|seconds| (*name, seconds.over(sets))));
        bench.forget("variant")?;
        // Lets a signal or the deadline end the workload.
        tokio::task::yield_now().await;
    }
    let worst = [worst_data(DUCKDB, 4.0, beside_duckdb), worst_data("Polars, streaming", 1.0, beside_polars)];
    Ok(Section {
        title: "W1 on other data".into(),
        paragraphs: vec![
            "[Loads](#loads-of-histories) and [W1](#training-set-w1) with commands. Rows, nulls and \
             sums of floats are held against the peers'. Polars runs again only if it beats DuckDB."
                .into(),
        ],
        goals: of_loads.into_iter().chain(worst.into_iter().flatten()).collect(),
        tables: vec![table],
        ..Section::default()
    })
}

/// The goal for the data with the least ratio to a peer.
fn worst_data(peer: &str, wanted: f64, ratios: Vec<(&str, Spread)>) -> Option<Goal> {
    let (name, ratio) = ratios.into_iter().min_by(|(_, a), (_, b)| a.median.total_cmp(&b.median))?;
    Some(Goal::at_least(wanted, "x", format!("W1 on the worst data, {name}: times as fast as {peer}"), ratio))
}

fn take(bench: &Bench, name: &str, job: &Job, runs: usize) -> Result<Taken> {
    let (mut taken, output) = (Taken::default(), bench.scratch.join("set.parquet"));
    let mut scripts = vec![python::DUCKDB_JOIN, python::POLARS_STREAMING];
    for run in 1..=runs {
        tell(&format!("W1 with {name}, run {run}"));
        let store = Embedded::new(&bench.lineate, &bench.scratch, job)?;
        taken.loads.push(store.load(job)?);
        taken.sorts.push(sort_with_duckdb(bench, job)?.total_s());
        taken.sets.push(store.create(job, &output)?);
        let ours = Summary::of(&output)?;
        remove_output(&output)?;
        let mut seconds = Vec::new();
        for script in &scripts {
            let answer = match python::run(&bench.root, bench.python()?, script, job, &output) {
                Err(error) if *script != python::DUCKDB_JOIN => {
                    tell(&error.to_string());
                    fs::remove_file(&output).ok();
                    continue;
                }
                answer => answer?,
            };
            if Summary::of(&output)? != ours {
                return Err(Error::Wrong(format!("with {name}, {} has other values", answer.engine)));
            }
            remove_output(&output)?;
            seconds.push(answer.total_s());
            taken.peers.entry(answer.engine.clone()).or_default().push(answer.total_s());
        }
        if run == 1 && seconds.is_sorted() {
            scripts.truncate(1);
        }
    }
    Ok(taken)
}
