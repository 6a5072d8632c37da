//! Loads of the histories of W1 until they can be looked up, beside DuckDB, which sorts the same files into Parquet.

use std::time::Instant;

use super::{Bench, bytes_of, tell};
use crate::{
    Error, Result,
    data::{Job, file, histories::Histories, history_rows::LastRow},
    embedded::Embedded,
    load::{CpuTime, PeakMemory, Spread},
    peer::python::{self, Answer},
    report::{Goal, Section, Table, cell, figure, ratio, whole},
};

/// All histories, loaded one after the other.
struct Loaded {
    seconds: f64,
    cpu_s: f64,
    peak_mb: f64,
    stored_mb: f64,
    segments: u64,
}

/// The seconds of each run, and what else was taken.
#[derive(Default)]
struct Taken {
    served: Vec<Loaded>,
    commands_s: Vec<f64>,
    sorted: Vec<Answer>,
    floor_s: Vec<f64>,
}

/// Rows of one history, to see how its load grows.
const GROWING_ROWS: [u64; 2] = [4_000_000, 40_000_000];

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let (_, job) = bench.generate("W1", &Histories::W1)?;
    let mut taken = Taken::default();
    for run in 1..=bench.scale.runs {
        tell(&format!("loads of histories, run {run}"));
        let start = Instant::now();
        for log in &job.logs {
            file::recode(&log.path)?;
        }
        taken.floor_s.push(start.elapsed().as_secs_f64());
        taken.served.push(load(bench, &job).await?);
        taken.commands_s.push(Embedded::new(&bench.lineate, &bench.scratch, &job)?.load(&job)?);
        taken.sorted.push(sort_with_duckdb(bench, &job)?);
    }
    let sorted_s = Spread::of(taken.sorted.iter().map(Answer::total_s));
    let goal = |how: &str, ours_s: Spread| {
        let what = format!("loads of the histories of W1{how}: times as fast as DuckDB sorts them");
        Goal::at_least(0.85, "x", what, sorted_s.over(ours_s))
    };
    let mut goals = vec![
        goal("", Spread::of(taken.served.iter().map(|loaded| loaded.seconds))),
        goal(" with commands", Spread::of(taken.commands_s.iter().copied())),
    ];
    let mut tables = vec![table(&job, &taken)?];
    let (growth, of_growth) = growth(bench).await?;
    tables.push(growth);
    goals.extend(of_growth);
    Ok(Section {
        title: "Loads of histories".into(),
        paragraphs: vec![
            "All histories of W1, one after the other, into an empty store: from the first byte sent to lookups that \
             answer with the last row of each. *Commands* are one process for each history, without a server. **DuckDB** \
             reads the same files, sorts each by key and time, and writes it as Parquet, not synced. *Floor*: \
             decoding and encoding them in memory, and hashing the files, the values and the result."
                .into(),
        ],
        goals,
        tables,
        ..Section::default()
    })
}

/// Lets DuckDB sort the histories into new files, and removes these.
pub(super) fn sort_with_duckdb(bench: &Bench, job: &Job) -> Result<Answer> {
    let place = tempfile::tempdir_in(&bench.scratch).map_err(Error::file(&bench.scratch))?;
    python::run(&bench.root, bench.python()?, python::SORT, job, &place.path().join("sorted"))
}

/// Loads one history of each size.
async fn growth(bench: &Bench) -> Result<(Table, Vec<Goal>)> {
    let mut table = Table::new("One history", &["rows", "seconds", "CPU seconds", "peak MB"]);
    let mut sizes = Vec::new();
    for rows in GROWING_ROWS {
        let (histories, job) = bench.generate("W4", &Histories::W4.with_rows(rows))?;
        let mut runs = Vec::new();
        for _ in 0..bench.scale.runs {
            runs.push(load(bench, &job).await?);
        }
        let spread = |figure: fn(&Loaded) -> f64| Spread::of(runs.iter().map(figure));
        let used = [spread(|run| run.cpu_s), spread(|run| run.peak_mb)].map(|used| figure(used.median));
        table.row([whole(histories.history_rows()), cell(spread(|run| run.seconds))].into_iter().chain(used));
        sizes.push([spread(|run| run.seconds), spread(|run| run.peak_mb)]);
    }
    let both = sizes.last().into_iter().flatten().zip(sizes.first().into_iter().flatten());
    // The smaller history is sorted at once, and does not reach the limit of the memory.
    let goals =
        [("time", 11.0), ("memory", 2.0)].into_iter().zip(both).map(|((what, most), (after, before))| {
            Goal::at_most(
                most,
                "x",
                format!("ten times as many rows: {what} of the load, times that before"),
                after.over(*before),
            )
        });
    Ok((table, goals.collect()))
}

async fn load(bench: &Bench, job: &Job) -> Result<Loaded> {
    let last_rows = job.logs.iter().map(LastRow::of).collect::<Result<Vec<_>>>()?;
    let server = bench.server(job).await?;
    let process_id = server.serving.process.id();
    let (cpu, memory) = (CpuTime::watch(process_id)?, PeakMemory::watch(process_id));
    let start = Instant::now();
    let (mut stored_bytes, mut segments) = (0, 0);
    for log in &job.logs {
        let file = server.upload(&log.path).await?;
        let report = server.load(log, file).await?;
        stored_bytes += report.segment_bytes;
        segments += report.segments;
    }
    for (log, LastRow { key, time_us }) in job.logs.iter().zip(&last_rows) {
        let answer = server.client().get_features_of(job.service, key, None).await?;
        let found = answer.views.iter().find(|part| part.alias == log.view);
        let found = found.and_then(|part| part.event_times_us.first());
        if found != Some(time_us) {
            let view = &log.view;
            return Err(Error::Wrong(format!("the last row of `{view}` is of {time_us}, found {found:?}")));
        }
    }
    Ok(Loaded {
        seconds: start.elapsed().as_secs_f64(),
        cpu_s: cpu.used_s()?,
        peak_mb: memory.megabytes()?,
        stored_mb: stored_bytes as f64 / 1e6,
        segments,
    })
}

fn table(job: &Job, taken: &Taken) -> Result<Table> {
    let Taken { served: ours, commands_s, sorted, floor_s } = taken;
    let file_bytes = job.logs.iter().map(|log| bytes_of(&log.path)).sum::<Result<u64>>()?;
    let mut table = Table::new(
        format!("{} views in {:.0} MB of files", job.logs.len(), file_bytes as f64 / 1e6),
        &["what", "seconds", "Lineate takes", "CPU seconds", "peak MB", "stored MB", "segments"],
    );
    let spread = |figure: fn(&Loaded) -> f64| Spread::of(ours.iter().map(figure));
    let seconds = spread(|loaded| loaded.seconds);
    let mut row = |what: &str, taken: Spread, rest: [String; 4]| {
        let first = [what.to_owned(), cell(taken), ratio(seconds.median, taken.median)];
        table.row(first.into_iter().chain(rest));
    };
    let none = || "-".to_owned();
    let rest = [
        figure(spread(|loaded| loaded.cpu_s).median),
        figure(spread(|loaded| loaded.peak_mb).median),
        figure(spread(|loaded| loaded.stored_mb).median),
        whole(ours.last().map_or(0, |loaded| loaded.segments)),
    ];
    row("**Lineate**, upload, load and look up", seconds, rest);
    row("**Lineate**, commands", Spread::of(commands_s.iter().copied()), [none(), none(), none(), none()]);
    let spread = |figure: fn(&Answer) -> f64| Spread::of(sorted.iter().map(figure));
    let used = [spread(|answer| answer.cpu_seconds), spread(|answer| answer.peak_megabytes)];
    let [cpu, peak] = used.map(|spread| figure(spread.median));
    row("**DuckDB**, read, sort and write", spread(Answer::total_s), [cpu, peak, none(), none()]);
    row("floor, in one thread", Spread::of(floor_s.iter().copied()), [none(), none(), none(), none()]);
    Ok(table)
}
