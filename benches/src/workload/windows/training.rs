//! Training sets of aggregates: beside Polars and DuckDB, and with fewer and more events.

use std::{path::Path, time::Instant};

use super::{agreement::Agreement, is_measured, settle};
use crate::{
    Result,
    data::{Job, events::Events},
    load::{CpuTime, PeakMemory, Spread},
    peer::python::{self, Answer},
    report::{Goal, Section, Table, cell, figure, percent, ratio, whole},
    server::{self, Server},
    workload::{
        Bench, tell,
        training::{create, download, reference, remove_output},
    },
};

const NAME: &str = "windows";
/// The most runs with ten times the events.
const LARGE_RUNS: usize = 3;
/// Ten times the work may take so many times as long, and still count as linear. Sorting grows a little faster.
const LINEAR: f64 = 12.0;

const PEERS: [Peer; 3] = [
    Peer { name: "Polars with `rolling`", script: "polars_rolling.py", most_runs: 3, wanted: 3.0 },
    Peer {
        name: "Polars tuned by hand",
        script: "polars_prefix_sums.py",
        most_runs: usize::MAX,
        wanted: 1.0,
    },
    Peer { name: "DuckDB tuned by hand", script: "duckdb_prefix_sums.py", most_runs: 2, wanted: 1.0 },
];

/// Another way to compute the same features.
struct Peer {
    name: &'static str,
    script: &'static str,
    /// Slow peers run less often.
    most_runs: usize,
    /// How many times as fast Lineate should be.
    wanted: f64,
}

/// What one training set took.
#[derive(Clone, Copy)]
struct Cost {
    seconds: f64,
    cpu_s: f64,
    peak_mb: f64,
}

/// What the runs of one way took.
#[derive(Default)]
struct Costs(Vec<Cost>);

/// A server that has loaded some events.
struct Loaded {
    events: Events,
    job: Job,
    server: Server,
    costs: Costs,
}

pub(in crate::workload) async fn run(bench: &Bench) -> Result<Section> {
    let events = Events::at_scale(bench.scale.histories);
    let mut tenth = match is_measured(bench) {
        true => Some(Loaded::new(bench, events.resized(events.events / 10, events.labels / 10)).await?),
        false => None,
    };
    let mut full = Loaded::new(bench, events).await?;
    let (ours, theirs) = (bench.scratch.join("ours.parquet"), bench.scratch.join("theirs.parquet"));
    let mut peers = PEERS.map(|peer| (peer, Costs::default(), Agreement::default()));
    for run in 0..bench.scale.runs {
        tell(&format!("windows, run {}", run + 1));
        full.make(&ours).await?;
        for (peer, costs, agreement) in peers.iter_mut().filter(|(peer, ..)| run < peer.most_runs) {
            let Ok(interpreter) = &bench.python else { break };
            costs.0.push(peer.run(bench, interpreter, &full.job, &theirs)?);
            if run == 0 {
                *agreement = Agreement::of(&ours, &theirs)?;
            }
            remove_output(&theirs)?;
        }
        remove_output(&ours)?;
        if let Some(tenth) = &mut tenth {
            tenth.make(&ours).await?;
            remove_output(&ours)?;
        }
    }
    let mut section = beside_peers(&full, &peers);
    if let Some(tenth) = &tenth {
        add_growth(&mut section, "ten times the events and labels", tenth, &full);
    }
    section.skipped.extend(bench.python.as_ref().err().map(|skip| skip.of("windows in DuckDB and Polars")));
    Ok(section)
}

pub(in crate::workload) async fn run_growth(bench: &Bench) -> Result<Section> {
    let events = Events::at_scale(bench.scale.histories);
    let mut large = Loaded::new(bench, events.resized(events.events * 10, events.labels)).await?;
    let mut full = Loaded::new(bench, events).await?;
    let (output, runs) = (bench.scratch.join("ours.parquet"), bench.scale.runs.min(LARGE_RUNS));
    for run in 1..=runs {
        tell(&format!("windows with ten times the events, run {run}"));
        for loaded in [&mut full, &mut large] {
            loaded.make(&output).await?;
            remove_output(&output)?;
        }
    }
    let mut section = Section {
        title: "Windows: ten times the events".into(),
        paragraphs: vec![format!(
            "The training set of [Windows](#windows), and the same with ten times the events of each card. Runs of each: {runs}."
        )],
        ..Section::default()
    };
    add_growth(&mut section, "ten times the events", &full, &large);
    Ok(section)
}

impl Loaded {
    async fn new(bench: &Bench, events: Events) -> Result<Self> {
        tell(&format!("windows, generating and loading {} events", whole(events.events)));
        let job = events.write(NAME, &bench.directory_for(NAME)?)?;
        let server = bench.server(&job).await?;
        server::ingest(server.client(), &job).await?;
        settle(bench, &server).await?;
        // So that the peak does not include memory that the load has left with the allocator.
        let server = server.restart(&bench.lineate, &[]).await?;
        settle(bench, &server).await?;
        Ok(Self { events, job, server, costs: Costs::default() })
    }

    /// Makes the training set, and writes it to a Parquet file.
    async fn make(&mut self, output: &Path) -> Result<()> {
        let process_id = self.server.serving.process.id();
        let (cpu, memory, start) =
            (CpuTime::watch(process_id)?, PeakMemory::watch(process_id), Instant::now());
        let created = create(&self.server, &self.job).await?;
        download(&self.server, &reference(&created.dataset), output).await?;
        let seconds = start.elapsed().as_secs_f64();
        self.costs.0.push(Cost { seconds, cpu_s: cpu.used_s()?, peak_mb: memory.megabytes()? });
        Ok(())
    }

    fn size(&self) -> String {
        format!("{} events, {} labels", whole(self.events.events), whole(self.events.labels))
    }
}

impl Peer {
    fn run(&self, bench: &Bench, interpreter: &Path, job: &Job, output: &Path) -> Result<Cost> {
        let mut command = python::command(&bench.root, interpreter, self.script);
        command.arg("--events").args(job.logs.iter().map(|log| &log.path));
        command.arg("--labels").arg(&job.spine).arg("--output").arg(output);
        let answer: Answer = python::answer(command, self.script)?;
        Ok(Cost { seconds: answer.total_s(), cpu_s: answer.cpu_seconds, peak_mb: answer.peak_megabytes })
    }
}

impl Costs {
    fn seconds(&self) -> Spread {
        Spread::of(self.0.iter().map(|cost| cost.seconds))
    }

    fn cpu_s(&self) -> Spread {
        Spread::of(self.0.iter().map(|cost| cost.cpu_s))
    }

    fn peak_mb(&self) -> Spread {
        Spread::of(self.0.iter().map(|cost| cost.peak_mb))
    }

    /// A name, followed by the runs, seconds, processor seconds and megabytes.
    fn cells(&self, name: &str) -> [String; 5] {
        let (runs, peak_mb) = (whole(self.0.len() as u64), figure(self.peak_mb().median));
        [name.to_owned(), runs, cell(self.seconds()), cell(self.cpu_s()), peak_mb]
    }
}

fn beside_peers(ours: &Loaded, peers: &[(Peer, Costs, Agreement)]) -> Section {
    let caption = format!("{}, {} cards, 16 features", ours.size(), whole(ours.events.cards()));
    let columns =
        ["what", "runs", "seconds", "CPU seconds", "peak MB", "Lineate takes", "other sums", "by at most"];
    let (mut table, seconds) = (Table::new(caption, &columns), ours.costs.seconds());
    table.row(ours.costs.cells("**Lineate**").into_iter().chain(["-"; 3].map(str::to_owned)));
    let mut goals = vec![Goal::at_most(3.0, " s", "windows: processor time", ours.costs.cpu_s())];
    let mut notes = Vec::new();
    for (peer, costs, agreement) in peers.iter().filter(|(_, costs, _)| !costs.0.is_empty()) {
        table.row(costs.cells(peer.name).into_iter().chain([
            ratio(seconds.median, costs.seconds().median),
            percent(agreement.other_sums as f64 / agreement.sums.max(1) as f64),
            format!("{:.0e}", agreement.worst),
        ]));
        if agreement.wrong > 0 {
            let (name, wrong) = (peer.name, whole(agreement.wrong));
            notes.push(format!(
                "**{name} does not agree with ours** in {wrong} values; its figures compare nothing."
            ));
            continue;
        }
        notes.push(format!("{} agrees with ours.", peer.name));
        let what = format!("training set of windows: times as fast as {}", peer.name);
        goals.push(Goal::at_least(peer.wanted, "x", what, costs.seconds().over(seconds)));
    }
    Section {
        title: "Windows".into(),
        paragraphs: vec![
            "Count, sum, average and maximum of the payments of a card in the hour, day, week and 30 days before each label. The \
             payments cover 60 days. Cards have text keys and a Zipf skew of 1.05. Each label has the card and the time of a payment."
                .into(),
            "**Lineate** has loaded the events before. It is timed from the upload of the labels to the Parquet file of the client, with \
             all that [Training sets](#training-sets) lists. Processor time and memory are those of the whole server."
                .into(),
            "The peers take turns with it. They read both Parquet files, and write one in the order of the labels, with as many threads \
             as they like. The hand-tuned ones number the keys and subtract running totals. No peer handles late, repeated or \
             corrected events."
                .into(),
            "All values are compared. Counts and maxima must be equal, and sums and averages within 1e-5. Lineate's sums are exact; \
             *other sums* is the share of a peer's sums that are another float, with the greatest relative difference."
                .into(),
        ],
        goals,
        tables: vec![table],
        notes,
        skipped: Vec::new(),
    }
}

fn add_growth(section: &mut Section, what: &str, small: &Loaded, large: &Loaded) {
    let mut table = Table::new("Growth", &["size", "runs", "seconds", "CPU seconds", "peak MB"]);
    for loaded in [small, large] {
        table.row(loaded.costs.cells(&loaded.size()));
    }
    section.tables.push(table);
    let times = large.costs.cpu_s().over(small.costs.cpu_s());
    section.goals.push(Goal::at_most(LINEAR, "x", format!("processor time with {what}"), times));
    let memory = ratio(large.costs.peak_mb().median, small.costs.peak_mb().median);
    section.notes.push(format!("peak memory with {what}: {memory}"));
}
