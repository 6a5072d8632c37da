//! The queries of TPC-H over histories and over views, beside DataFusion on the files that were loaded. If a query fails, or
//! DataFusion has other rows, the workload fails: a sum without that query would say nothing about the goal.

use std::{fs, path::Path, time::Instant};

use arrow::{array::RecordBatch, util::display::array_value_to_string};
use futures::TryStreamExt;

use super::{Bench, bytes_of, tell};
use crate::{
    Error, Result,
    data::{
        file,
        tpch::{Tables, of_histories, statements},
    },
    load::Spread,
    peer::python::{self, Answer},
    report::{Goal, Section, Table, cell, figure, ratio},
    server::Server,
};

/// The seconds that a query took.
struct Taken {
    /// For each run.
    histories: Vec<f64>,
    /// Of the first run.
    views: f64,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let scale = bench.scale.histories;
    tell(&format!("TPC-H at scale {scale}, generating and loading"));
    let tables = Tables::write(scale, &bench.directory_for("tpch")?)?;
    let server = Server::start(&bench.lineate, &bench.scratch, &tables.definitions).await?;
    for log in &tables.logs {
        let file = server.upload(&log.path).await?;
        server.load(log, file).await?;
    }
    server.settle().await?;
    let statements = statements(scale);
    let directory = bench.scratch.join("tpch");
    fs::create_dir_all(&directory).map_err(Error::file(&directory))?;
    let (mut taken, mut peer) = (Vec::new(), Vec::new());
    for (number, statement) in (1..).zip(&statements) {
        tell(&format!("TPC-H over views, query {number}"));
        let views = compare(&server, number, statement, &directory).await?;
        taken.push(Taken { histories: Vec::new(), views });
    }
    for run in 1..=bench.scale.runs {
        tell(&format!("TPC-H, run {run}"));
        for (statement, taken) in statements.iter().zip(&mut taken) {
            taken.histories.push(answer(&server, &of_histories(statement)).await?.0);
        }
        if let Ok(interpreter) = &bench.python {
            peer.push(python::query(&bench.root, interpreter, &tables.logs, &directory)?);
        }
    }
    let bytes = tables.logs.iter().map(|log| bytes_of(&log.path)).sum::<Result<u64>>()?;
    Ok(Section {
        title: "Queries of TPC-H".into(),
        paragraphs: vec![
            "Each query from the statement to its last row at the client, one after the other. *Histories* have all \
             versions of the rows, and *views* the latest one of each key; here both are the same rows. Views are asked \
             once, so their times include the first search for the latest rows. **DataFusion** reads the Parquet files that were loaded, in the process that asks, and its rows are compared \
             with ours."
                .into(),
        ],
        goals: vec![
            Goal::at_most(
                1.2,
                "x",
                "all queries of TPC-H over histories, times DataFusion on the same files",
                all_histories(&taken).over(all_of_peer(&peer)),
            ),
            Goal::at_most(
                2.0,
                "x",
                "all queries of TPC-H over views, times DataFusion on the same files",
                Spread::of([all_views(&taken)]).over(all_of_peer(&peer)),
            ),
        ],
        tables: vec![table(scale, bytes, &taken, &peer)],
        notes: Vec::new(),
        skipped: bench.python.as_ref().err().map(|skip| skip.of("DataFusion")).into_iter().collect(),
    })
}

/// Answers a query over views and over histories. Keeps the rows for the peer, and returns the seconds for views.
async fn compare(server: &Server, number: usize, statement: &str, directory: &Path) -> Result<f64> {
    let (_, rows) = answer(server, &of_histories(statement)).await?;
    let (seconds, latest) = answer(server, statement).await?;
    if sorted(&latest)? != sorted(&rows)? {
        return Err(Error::Wrong(format!("query {number} has other rows over views than over histories")));
    }
    keep(directory, number, statement, rows)?;
    Ok(seconds)
}

/// The rows of a statement, and the seconds until the last one came.
async fn answer(server: &Server, statement: &str) -> Result<(f64, Vec<RecordBatch>)> {
    let start = Instant::now();
    let rows = server.client().sql(statement).await?;
    let rows = rows.try_collect::<Vec<RecordBatch>>().await?;
    Ok((start.elapsed().as_secs_f64(), rows))
}

/// The rows as text, in ascending order.
fn sorted(batches: &[RecordBatch]) -> Result<Vec<Vec<String>>> {
    let mut rows: Vec<Vec<String>> = Vec::new();
    for batch in batches {
        for row in 0..batch.num_rows() {
            let values = batch.columns().iter().map(|column| array_value_to_string(column.as_ref(), row));
            rows.push(values.collect::<std::result::Result<Vec<String>, _>>()?);
        }
    }
    rows.sort();
    Ok(rows)
}

/// Writes a statement and its rows for the peer.
fn keep(directory: &Path, number: usize, statement: &str, rows: Vec<RecordBatch>) -> Result<()> {
    let path = directory.join(format!("q{number:02}.sql"));
    fs::write(&path, statement).map_err(Error::file(&path))?;
    file::write(&path.with_extension("parquet"), rows.into_iter().map(Ok))?;
    Ok(())
}

fn table(scale: f64, bytes: u64, taken: &[Taken], peer: &[Answer]) -> Table {
    let mut table = Table::new(
        format!("Scale {scale}, {:.0} MB of files", bytes as f64 / 1e6),
        &["query", "DataFusion, s", "histories, s", "times DataFusion", "views, s", "times DataFusion"],
    );
    let mut row = |name: String, theirs: Spread, histories: Spread, views: f64| {
        let of_theirs = |ours: f64| ratio(ours, theirs.median);
        let theirs = if peer.is_empty() { "-".to_owned() } else { cell(theirs) };
        let (of_histories, of_views) = (of_theirs(histories.median), of_theirs(views));
        table.row([name, theirs, cell(histories), of_histories, figure(views), of_views]);
    };
    for (number, taken) in (1..).zip(taken) {
        let name = format!("q{number:02}");
        let theirs = Spread::of(peer.iter().filter_map(|answer| answer.seconds.get(&name).copied()));
        row(name, theirs, Spread::of(taken.histories.iter().copied()), taken.views);
    }
    row("all".to_owned(), all_of_peer(peer), all_histories(taken), all_views(taken));
    table
}

/// The seconds of all queries over views.
fn all_views(taken: &[Taken]) -> f64 {
    taken.iter().map(|taken| taken.views).sum()
}

/// The seconds of all queries over histories.
fn all_histories(taken: &[Taken]) -> Spread {
    let runs = taken.iter().map(|taken| taken.histories.len()).max().unwrap_or(0);
    Spread::of((0..runs).map(|run| taken.iter().filter_map(|taken| taken.histories.get(run)).sum::<f64>()))
}

/// The seconds of all queries of the peer.
fn all_of_peer(peer: &[Answer]) -> Spread {
    Spread::of(peer.iter().map(Answer::total_s))
}
