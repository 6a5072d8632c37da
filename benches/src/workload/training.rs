//! Training sets: labels with features as they were known, beside DuckDB and Polars on the same files.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write,
    path::Path,
    time::Instant,
};

use arrow::array::Array;
use futures::TryStreamExt;
use lineate_client::v1::{CreateDatasetRequest, Dataset};

use super::{Bench, bytes_of, tell};
use crate::{
    Error, Result,
    data::{
        Job,
        file::{self, Summary},
        histories::Histories,
    },
    embedded::Embedded,
    load::{CpuTime, PeakMemory, Spread},
    peer::python::{self, Answer},
    report::{Bound, Goal, Section, Table, cell, figure, ratio, whole},
    server::Server,
};

/// The most runs of a long job.
const MOST_LONG_RUNS: usize = 3;
/// In a long job, a peer that takes so many times as long as the fastest one does not run again. Runs of one peer can differ by
/// almost as much, so a lower factor could drop the fastest.
const FAR_BEHIND: f64 = 1.5;

/// How a job is measured.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Usual,
    /// The set is also made by a command, in a store of its own.
    WithCommand,
    /// The peers take minutes, so there are fewer runs.
    Long,
}

/// Everything taken for one job, a figure for each run.
#[derive(Default)]
struct Taken {
    made: Vec<Made>,
    /// With a command instead of a running server.
    command_s: Vec<f64>,
    /// The commands that loaded its store, once.
    load_s: f64,
    decode_s: Vec<f64>,
    peers: BTreeMap<String, Vec<Answer>>,
    differences: Vec<String>,
    /// Scripts that failed, which did not run again.
    failed: Vec<&'static str>,
}

/// One training set of ours.
struct Made {
    created: Created,
    download_s: f64,
    pull_s: f64,
    pulled: Pulled,
}

/// How a training set of ours was created.
pub(super) struct Created {
    seconds: f64,
    pub(super) cpu_s: f64,
    pub(super) peak_mb: f64,
    pub(super) dataset: Dataset,
}

/// What came over Arrow Flight.
#[derive(Default)]
pub(super) struct Pulled {
    rows: u64,
    /// By feature, without the spine's columns.
    nulls: BTreeMap<String, u64>,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let mut section = section();
    for job in [Some(&bench.payments), bench.flights.as_ref().ok()].into_iter().flatten() {
        let method = if job.name == "flights" { Method::WithCommand } else { Method::Usual };
        let taken = take(bench, job, method).await?;
        if job.name == "flights" {
            section.goals.extend(taken.speed(job.name, 2.0));
            section.goals.extend(taken.speed_of_command(job.name));
            section.goals.extend(taken.speed_with_loads(job.name));
            section.goals.extend(taken.memory_beside_leanest_peer(job.name));
        }
        section.tables.push(table(job, &taken)?);
        section.notes.extend(notes(job, &taken));
    }
    section.skipped.extend(bench.flights.as_ref().err().map(|skip| skip.of("training sets of flights")));
    section.skipped.extend(bench.python.as_ref().err().map(|skip| skip.of("DuckDB and Polars")));
    Ok(section)
}

/// Measures a training set of generated histories, which should be made so many times as fast as by the fastest peer.
pub(super) async fn run_histories(
    bench: &Bench,
    name: &'static str,
    histories: &Histories,
    wanted: f64,
) -> Result<Section> {
    let (_, job) = bench.generate(name, histories)?;
    let method = if name == "W1" { Method::WithCommand } else { Method::Long };
    let taken = take(bench, &job, method).await?;
    let runs = match method {
        Method::Long => {
            format!(
                " Runs: {}, or one of the floor and of a peer that is far behind the fastest.",
                taken.made.len()
            )
        }
        _ => String::new(),
    };
    let goals = [
        taken.speed(name, wanted),
        taken.speed_of_command(name),
        taken.speed_with_loads(name),
        taken.memory(name),
        taken.memory_beside_leanest_peer(name),
    ];
    Ok(Section {
        title: format!("Training set {name}"),
        paragraphs: vec![format!("[Training sets](#training-sets) says what each row includes.{runs}")],
        goals: goals.into_iter().flatten().collect(),
        tables: vec![table(&job, &taken)?],
        notes: notes(&job, &taken),
        ..Section::default()
    })
}

async fn take(bench: &Bench, job: &Job, method: Method) -> Result<Taken> {
    let (by_command, is_long) = (method == Method::WithCommand, method == Method::Long);
    let runs = if is_long { bench.scale.runs.min(MOST_LONG_RUNS) } else { bench.scale.runs };
    tell(&format!("training sets of {}, loading", job.name));
    let server = bench.server(job).await?;
    server.ingest(job).await?;
    let store = by_command.then(|| Embedded::new(&bench.lineate, &bench.scratch, job)).transpose()?;
    let load_s = store.as_ref().map(|store| store.load(job)).transpose()?.unwrap_or_default();
    let (mut taken, mut scripts) = (Taken { load_s, ..Taken::default() }, python::SCRIPTS.to_vec());
    for run in 1..=runs {
        tell(&format!("training sets of {}, run {run}", job.name));
        if run == 1 || !is_long {
            let start = Instant::now();
            for path in job.files() {
                file::decode(path)?;
            }
            taken.decode_s.push(start.elapsed().as_secs_f64());
        }
        let made = make(&server, job).await?;
        let mut of_command = None;
        if let Some(store) = &store {
            let output = server.beside().join("created.parquet");
            taken.command_s.push(store.create(job, &output)?);
            of_command = (job.name == "W1").then_some(Summary::of(&output)?);
            remove_output(&output)?;
        }
        if let Ok(interpreter) = &bench.python {
            let mut answered = Vec::new();
            for script in scripts {
                let output = server.beside().join("peer.parquet");
                match python::run(&bench.root, interpreter, script, job, &output) {
                    Ok(answer) => {
                        if of_command.is_some() && of_command != Some(Summary::of(&output)?) {
                            return Err(Error::Wrong(format!("{} has other values", answer.engine)));
                        }
                        remove_output(&output)?;
                        taken.compare(&made.pulled, &answer);
                        answered.push((script, answer.total_s()));
                        taken.peers.entry(answer.engine.clone()).or_default().push(answer);
                    }
                    // Large histories can be too much for its memory.
                    Err(error) => {
                        tell(&error.to_string());
                        taken.failed.push(script);
                    }
                }
            }
            if let Some((_, fastest)) = taken.fastest_peer().filter(|_| is_long && run == 1) {
                answered.retain(|(_, seconds)| *seconds < fastest.median * FAR_BEHIND);
            }
            scripts = answered.into_iter().map(|(script, _)| script).collect();
        }
        taken.made.push(made);
    }
    Ok(taken)
}

async fn make(server: &Server, job: &Job) -> Result<Made> {
    let created = create(server, job).await?;
    let reference = reference(&created.dataset);
    let output = server.beside().join("downloaded.parquet");
    let downloading = Instant::now();
    download(server, &reference, &output).await?;
    let downloaded = Instant::now();
    let pulled = pull(server, &reference, &created.dataset).await?;
    let (download_s, pull_s) = ((downloaded - downloading).as_secs_f64(), downloaded.elapsed().as_secs_f64());
    remove_output(&output)?;
    Ok(Made { created, download_s, pull_s, pulled })
}

/// Removes the output of a run, so that the next run writes a new file. To replace a file takes longer: its pages are freed first, and
/// ext4 begins to write the new ones to the disk when the file is closed.
pub(super) fn remove_output(path: &Path) -> Result<()> {
    fs::remove_file(path).map_err(Error::file(path))
}

/// Uploads the labels of a job, and creates a training set.
pub(super) async fn create(server: &Server, job: &Job) -> Result<Created> {
    let process_id = server.serving.process.id();
    let (cpu, memory) = (CpuTime::watch(process_id)?, PeakMemory::watch(process_id));
    let start = Instant::now();
    let spine = server.upload(&job.spine).await?;
    let request = CreateDatasetRequest {
        name: "bench".into(),
        service: job.service.into(),
        ..CreateDatasetRequest::default()
    };
    let dataset = server.client().create_dataset(request, spine, |_| ()).await?;
    Ok(Created {
        seconds: start.elapsed().as_secs_f64(),
        cpu_s: cpu.used_s()?,
        peak_mb: memory.megabytes()?,
        dataset,
    })
}

/// The name and the version of a training set.
pub(super) fn reference(dataset: &Dataset) -> String {
    format!("{}@v{}", dataset.name, dataset.version)
}

/// Writes the set to one Parquet file. Like the peers, and unlike a command, it does not sync the file.
pub(super) async fn download(server: &Server, reference: &str, path: &Path) -> Result<()> {
    let mut output = File::create(path).map_err(Error::file(path))?;
    let mut file = server.client().download_dataset(reference).await?;
    while let Some(bytes) = file.next().await? {
        output.write_all(&bytes).map_err(Error::file(path))?;
    }
    Ok(())
}

/// Reads the whole set back, and counts.
pub(super) async fn pull(server: &Server, reference: &str, dataset: &Dataset) -> Result<Pulled> {
    let features = || dataset.columns.iter().filter(|column| !column.from_spine);
    let mut pulled = Pulled::default();
    let mut rows = server.client().pull_dataset(reference).await?;
    while let Some(batch) = rows.try_next().await? {
        pulled.rows += batch.num_rows() as u64;
        for feature in features() {
            let nulls = batch.column_by_name(&feature.name).map_or(0, |column| column.null_count() as u64);
            *pulled.nulls.entry(feature.name.clone()).or_default() += nulls;
        }
    }
    if pulled.rows != dataset.rows {
        return Err(Error::Wrong(format!("{} rows pulled of {}", pulled.rows, dataset.rows)));
    }
    Ok(pulled)
}

impl Created {
    /// Seconds from the first byte of the labels on.
    pub(super) fn total_s(&self) -> f64 {
        self.seconds
    }
}

impl Made {
    /// Seconds until the client has the set as a Parquet file.
    fn to_file_s(&self) -> f64 {
        self.created.total_s() + self.download_s
    }
}

impl Taken {
    /// Holds a peer's training set against ours: rows, and nulls of each feature.
    fn compare(&mut self, ours: &Pulled, theirs: &Answer) {
        let same = (ours.rows, &ours.nulls) == (theirs.rows, &theirs.nulls);
        if !same && !self.differences.contains(&theirs.engine) {
            self.differences.push(theirs.engine.clone());
        }
    }

    /// The goal for the time with a running server.
    fn speed(&self, name: &str, wanted: f64) -> Option<Goal> {
        self.beside_peers(name, Bound::AtLeast(wanted), Spread::of(self.made.iter().map(Made::to_file_s)))
    }

    /// The ratio for the time of a command, if it was taken. It has no goal, because the peers neither sync nor hash.
    fn speed_of_command(&self, name: &str) -> Option<Goal> {
        let name = format!("{name} with one command and no server");
        self.beside_peers(&name, Bound::MoreIsBetter, Spread::of(self.command_s.iter().copied()))
    }

    /// The same for a single join, which starts from the files as the peers do.
    fn speed_with_loads(&self, name: &str) -> Option<Goal> {
        self.beside_peers(&format!("{name} including its loads"), Bound::MoreIsBetter, self.with_loads_s())
    }

    fn with_loads_s(&self) -> Spread {
        Spread::of(self.command_s.iter().map(|seconds| self.load_s + seconds))
    }

    /// The fastest of the peers that agree with ours, and its seconds.
    fn fastest_peer(&self) -> Option<(&String, Spread)> {
        self.best_peer(Answer::total_s)
    }

    /// Of the peers that agree with ours, the one with the least cost, and that cost.
    fn best_peer(&self, cost: fn(&Answer) -> f64) -> Option<(&String, Spread)> {
        let agreeing = self.peers.iter().filter(|(engine, _)| !self.differences.contains(engine));
        let peers = agreeing.map(|(engine, answers)| (engine, Spread::of(answers.iter().map(cost))));
        peers.min_by(|(_, left), (_, right)| left.median.total_cmp(&right.median))
    }

    /// The goal for a time of ours, beside the fastest peer.
    fn beside_peers(&self, name: &str, bound: Bound, ours: Spread) -> Option<Goal> {
        let (engine, theirs) = self.fastest_peer()?;
        let what = format!("training set {name}: times as fast as {engine}, the fastest peer");
        Some(Goal::ratio(bound, what, theirs.over(ours)))
    }

    /// The goal for the memory, beside DuckDB.
    fn memory(&self, name: &str) -> Option<Goal> {
        let ours = Spread::of(self.made.iter().map(|made| made.created.peak_mb));
        let theirs = Spread::of(self.peers.get("DuckDB")?.iter().map(|answer| answer.peak_megabytes));
        let what = format!("training set {name}: memory, times DuckDB");
        (name == "W1").then(|| Goal::at_most(0.25, "x", what, ours.over(theirs)))
    }

    /// The goal for the memory, beside the peer that agrees with ours and needs the least.
    fn memory_beside_leanest_peer(&self, name: &str) -> Option<Goal> {
        let ours = Spread::of(self.made.iter().map(|made| made.created.peak_mb));
        let (engine, theirs) = self.best_peer(|answer| answer.peak_megabytes)?;
        let what = format!("training set {name}: memory, times {engine}, the peer with the least");
        Some(Goal::at_most(1.0, "x", what, ours.over(theirs)))
    }
}

fn section() -> Section {
    Section {
        title: "Training sets".into(),
        paragraphs: vec![
            "All labels joined with the newest row that was known by each label's time, for every view of the service. \
             Seconds of the whole, and labels per second of that."
                .into(),
            "**Lineate** includes: upload of the spine over the loopback device, storing it synced before matching, \
             the join at a snapshot with every tie decided, output in spine order, a logical hash of every column, \
             the store's files written and synced, and the record in the ledger. Its histories were loaded before. \
             *Download* writes the finished set to one Parquet file of the client, which is not synced. Instead, *pull* reads \
             it over Arrow Flight. *One command* is a process that also opens and closes the store, and syncs that file."
                .into(),
            "**DuckDB** and **Polars** include: reading the same Parquet files, one ASOF JOIN or \
             join_asof per use of a view, and writing one Parquet file, not synced, rows in any order, nothing \
             hashed. DuckDB and *streaming* Polars do all this in one query; Polars is told which histories are sorted. \
             Starting Python is not included. They use as many threads as they like. Each run is a process \
             of its own, in turns with ours, and its rows and nulls per feature are held against ours."
                .into(),
            "*Decode floor*: reading and decoding the same files, histories and spine, in one thread.".into(),
        ],
        ..Section::default()
    }
}

fn table(job: &Job, taken: &Taken) -> Result<Table> {
    let labels = taken.made.last().map_or(0, |made| made.pulled.rows);
    let caption = format!(
        "{}: {} labels, {} {} in {:.1} MB of files, {} features",
        job.name,
        whole(labels),
        job.logs.len(),
        if job.logs.len() == 1 { "view" } else { "views" },
        megabytes(job.files())?,
        taken.made.last().map_or(0, |made| made.pulled.nulls.len())
    );
    let mut table =
        Table::new(caption, &["what", "seconds", "labels/s", "Lineate takes", "CPU seconds", "peak MB"]);
    let ours = |figure: fn(&Made) -> f64| Spread::of(taken.made.iter().map(figure));
    let whole_s = ours(Made::to_file_s);
    let mut row = |what: &str, seconds: Spread, used: Option<[f64; 2]>| {
        let used = used.map_or_else(|| ["-"; 2].map(str::to_owned), |used| used.map(figure));
        let seconds =
            [cell(seconds), figure(labels as f64 / seconds.median), ratio(whole_s.median, seconds.median)];
        table.row([what.to_owned()].into_iter().chain(seconds).chain(used));
    };
    let used = [ours(|made| made.created.cpu_s).median, ours(|made| made.created.peak_mb).median];
    row("**Lineate**, upload, create and download", whole_s, None);
    row("- of it upload and create", ours(|made| made.created.total_s()), Some(used));
    row("- of it download", ours(|made| made.download_s), None);
    row("- or pull instead", ours(|made| made.pull_s), None);
    if !taken.command_s.is_empty() {
        row("**Lineate**, one command", Spread::of(taken.command_s.iter().copied()), None);
        row("- including its loads, which ran once", taken.with_loads_s(), None);
    }
    for (engine, answers) in &taken.peers {
        let spread = |figure: &dyn Fn(&Answer) -> f64| Spread::of(answers.iter().map(figure));
        let used =
            [spread(&|answer| answer.cpu_seconds).median, spread(&|answer| answer.peak_megabytes).median];
        row(&format!("**{engine}**, read, join and write"), spread(&Answer::total_s), Some(used));
        let joins: Vec<f64> =
            answers.iter().filter_map(|answer| answer.seconds.get("join").copied()).collect();
        if !joins.is_empty() {
            row("- of it join", Spread::of(joins), None);
        }
    }
    row("decode floor", Spread::of(taken.decode_s.iter().copied()), None);
    Ok(table)
}

fn notes(job: &Job, taken: &Taken) -> Vec<String> {
    let agreement = match (taken.peers.is_empty(), taken.differences.is_empty()) {
        (true, _) => None,
        (false, true) => Some("All peers agree with ours in rows and nulls per feature.".to_owned()),
        (false, false) => Some(format!(
            "**{} does not agree with ours** in rows or nulls per feature; its figures compare nothing.",
            taken.differences.join(", ")
        )),
    };
    let failed = taken.failed.iter().map(|script| format!("`{script}` failed, and did not run again."));
    agreement.into_iter().chain(failed).map(|note| format!("{}: {note}", job.name)).collect()
}

fn megabytes<'a>(files: impl Iterator<Item = &'a Path>) -> Result<f64> {
    files.map(|path| bytes_of(path).map(|bytes| bytes as f64 / 1e6)).sum()
}
