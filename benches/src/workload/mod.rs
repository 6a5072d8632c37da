//! What is measured, one module each: loads, pushes, lookups, training sets, queries, clusters, lineage, the Python package.

mod beside;
mod console;
mod data_frame;
mod day;
mod endure;
mod history_loads;
mod ingest;
mod lookup;
mod measure;
mod memory;
mod misses;
mod overhead;
mod push;
mod python_package;
mod replication;
mod scripts;
mod sql;
mod tpch;
mod training;
mod training_beside_pushes;
mod training_growth;
mod training_on_clusters;
mod variants;
mod watch;
mod windows;
mod withdrawal;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use clap::ValueEnum;

use crate::{
    Error, Result,
    data::{Job, histories::Histories},
    lineage,
    report::{Part, Section},
    scale::Scale,
    server::Server,
};

/// What workloads run with.
#[derive(Debug)]
pub struct Bench {
    /// The root of the checkout.
    pub root: PathBuf,
    /// A directory for everything that a workload writes, on the disk to be measured.
    pub scratch: PathBuf,
    /// The server's program.
    pub lineate: PathBuf,
    /// This program, which is also the echo server.
    pub own_program: PathBuf,
    /// How much is measured.
    pub scale: Scale,
    /// Generated histories and labels.
    pub payments: Job,
    /// The flights of 2013; or why they are left out.
    pub flights: std::result::Result<Job, Skip>,
    /// The directory for generated files. Those that are there already are used again.
    pub generated: PathBuf,
    /// Whether all generated files are kept. They take more of the disk than most workloads.
    pub keeps_generated: bool,
    /// A Python with the peers' packages; or why there is none.
    pub python: std::result::Result<PathBuf, Skip>,
    /// The version of Redis; or why there is none.
    pub redis: std::result::Result<String, Skip>,
    /// The version of etcd; or why there is none.
    pub etcd: std::result::Result<String, Skip>,
}

/// Why something does not run: an id listed in `docs/testing.md`, and the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skip {
    /// The report of it, as the gate reads it.
    pub report: &'static str,
}

/// A workload. They run in this order: first what matters most, and those with the same generated files together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// A training set of a million labels and 5 histories of 4 million rows.
    W1,
    /// Many features, vectors, many entities, and entities without rows; beside Redis.
    Wide,
    /// Features of some entities, now.
    Lookup,
    /// Lookups with a signed token in a governed project, beside those with a plain token.
    SignIn,
    /// Writes and reads of a cluster beside etcd, and lookups with more nodes.
    Replication,
    /// A production day on three nodes: lookups and pushes beside loads, a withdrawal, an erasure, an `apply` and restarts.
    Day,
    /// The same day on one node, without the restarts.
    DayOneNode,
    /// Keys that are not in memory beside those that are, and a start after 30 daily snapshots.
    Misses,
    /// Windows of 30 million events with busy keys: their memory, a start, lookups with a tenth of the memory, and moving bounds.
    MissesWindows,
    /// `apply` beside thousands of views, and the memory of rows beside what the cache counts.
    Overhead,
    /// W1 while 5,000 rows a second are pushed.
    W6,
    /// Loading the histories of W1, beside DuckDB, which sorts them.
    Loads,
    /// Loads and W1 with other keys, features and files.
    Variants,
    /// The training set of W1 as a pandas data frame.
    DataFrame,
    /// Training sets of payments, and of the flights of 2013.
    Training,
    /// Small requests beside large pushes.
    Beside,
    /// Lookups with the Python package, beside redis-py and Feast.
    PythonLookups,
    /// Training sets of flights with the Python package, beside Feast.
    PythonFlights,
    /// Training sets as data frames with the Python package.
    PythonFrames,
    /// Queries of a row and of a training set.
    Sql,
    /// A ledger with 10 million edges, and traces in it.
    Lineage,
    /// Proving the join of a training set.
    Certificate,
    /// Late rows against a thousand training sets.
    Recall,
    /// W1 on clusters of one, three and five nodes.
    Clusters,
    /// A training set of aggregates over 10 million events, beside Polars and DuckDB.
    Windows,
    /// The same with 100 million events.
    WindowsGrowth,
    /// Lookups of aggregates, the memory of their events, and pushes of events.
    WindowsOnline,
    /// Withdrawing a load of 20 million rows.
    Withdrawal,
    /// The pages of the console, with 10,000 views and a year of loads.
    Console,
    /// Profiles beside DuckDB, drift beside Evidently, loads with rules, and a monitor with a year of predictions.
    Watch,
    /// W1 with two texts as keys.
    W7,
    /// A training set of 100,000 labels and 20 histories of 2 million rows.
    W2,
    /// The queries of TPC-H at scale 1, beside DataFusion on the same files.
    Tpch,
    /// A training set of a thousand labels and a history of 100 million rows.
    W4,
    /// Training sets of more and more labels, and of longer and longer histories.
    Growth,
    /// The memory of 10 million entities with 50 features, beside Redis.
    Memory,
    /// Files in bulk.
    Ingest,
    /// Rows in a stream.
    Push,
    /// Kills of the leader of a cluster.
    Outages,
    /// Ten minutes of pushes to many views, a million pushes of one row, and a start after a crash.
    Endure,
    /// From the wheel to a verified model.
    PythonInstall,
    /// A training set of a million labels and 50 histories of a million rows.
    W3,
    /// A training set for each kind of aggregate, beside Polars and DuckDB.
    RankingFeatures,
    /// Features over orders and their articles, beside Polars and DuckDB.
    RelatedTables,
    /// A source that reads JSON from Kafka, beside consumers in Python.
    KafkaSource,
    /// The same with Debezium and Protobuf.
    KafkaFormats,
    /// Comparing a table of PostgreSQL with its view.
    TableComparison,
    /// Finding the changed ones among a million predictions.
    ChangedPredictions,
    /// A training set in parts, on one node and on three.
    SparkParts,
    /// Three years of a governed store.
    Ageing,
    /// Stores with many erasures, results of checks, and predictions.
    AgeingRecords,
    /// A store with 100,000 loads.
    AgeingLoads,
}

impl Workload {
    /// Those of the smoke test. The others do the same with other numbers, or take long without optimisation.
    pub const SMOKE: [Self; 26] = [
        Self::W1,
        Self::Variants,
        Self::Wide,
        Self::Lookup,
        Self::Replication,
        Self::Day,
        Self::DayOneNode,
        Self::Misses,
        Self::MissesWindows,
        Self::Overhead,
        Self::W6,
        Self::Loads,
        Self::DataFrame,
        Self::Training,
        Self::Beside,
        Self::PythonFrames,
        Self::Sql,
        Self::Recall,
        Self::Memory,
        Self::Ingest,
        Self::Push,
        Self::Outages,
        Self::Endure,
        Self::Windows,
        Self::WindowsOnline,
        Self::Console,
    ];

    /// Its name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// How often it takes its figures, unless its section says otherwise.
    pub const fn runs(self, scale: &Scale) -> usize {
        match self {
            Self::Day
            | Self::DayOneNode
            | Self::Lineage
            | Self::Certificate
            | Self::Memory
            | Self::Outages
            | Self::Endure
            | Self::PythonInstall
            | Self::TableComparison
            | Self::Ageing
            | Self::AgeingRecords
            | Self::AgeingLoads => 1,
            _ => scale.runs,
        }
    }

    /// The name of each workload, with its result among `parts`.
    pub fn with_parts(parts: &BTreeMap<Self, Part>) -> Vec<(String, Option<&Part>)> {
        Self::value_variants().iter().map(|workload| (workload.name(), parts.get(workload))).collect()
    }

    /// Runs it.
    ///
    /// # Errors
    /// The server or a peer fails, or answers wrongly.
    pub async fn run(self, bench: &Bench) -> Result<Section> {
        match self.measure(bench).await {
            Err(Error::Skipped(skip)) => {
                Ok(Section { skipped: vec![skip.of(&self.name())], ..Section::default() })
            }
            measured => measured,
        }
    }

    async fn measure(self, bench: &Bench) -> Result<Section> {
        match self {
            Self::W1 => training::run_histories(bench, "W1", &Histories::W1, 7.0).await,
            Self::Wide => lookup::run_wide(bench).await,
            Self::Lookup => lookup::run(bench).await,
            Self::SignIn => lookup::run_signed(bench).await,
            Self::Replication => replication::run(bench).await,
            Self::Day => day::run(bench, 3).await,
            Self::DayOneNode => day::run(bench, 1).await,
            Self::Misses => misses::run(bench).await,
            Self::MissesWindows => misses::windows::run(bench).await,
            Self::Overhead => overhead::run(bench).await,
            Self::W6 => training_beside_pushes::run(bench).await,
            Self::Loads => history_loads::run(bench).await,
            Self::Variants => variants::run(bench).await,
            Self::DataFrame => data_frame::run(bench).await,
            Self::Training => training::run(bench).await,
            Self::Beside => beside::run(bench).await,
            Self::PythonLookups => python_package::run(bench, "lookups"),
            Self::PythonFlights => python_package::run(bench, "flights"),
            Self::PythonFrames => python_package::run(bench, "frames"),
            Self::Sql => sql::run(bench).await,
            Self::Lineage => lineage::section(bench).await,
            Self::Certificate => python_package::run(bench, "certificate"),
            Self::Recall => python_package::run(bench, "recall"),
            Self::Clusters => training_on_clusters::run(bench).await,
            Self::Windows => windows::run(bench).await,
            Self::WindowsGrowth => windows::run_growth(bench).await,
            Self::WindowsOnline => windows::run_online(bench).await,
            Self::Withdrawal => withdrawal::run(bench).await,
            Self::Console => console::run(bench).await,
            Self::Watch => watch::run(bench),
            Self::W7 => training::run_histories(bench, "W7", &Histories::W7, 5.0).await,
            Self::W2 => training::run_histories(bench, "W2", &Histories::W2, 10.0).await,
            Self::Tpch => tpch::run(bench).await,
            Self::W4 => training::run_histories(bench, "W4", &Histories::W4, 70.0).await,
            Self::Growth => training_growth::run(bench).await,
            Self::Memory => memory::run(bench).await,
            Self::Ingest => ingest::run(bench).await,
            Self::Push => push::run(bench).await,
            Self::Outages => replication::run_outages(bench).await,
            Self::Endure => endure::run(bench).await,
            Self::PythonInstall => python_package::run(bench, "install"),
            Self::W3 => training::run_histories(bench, "W3", &Histories::W3, 5.0).await,
            Self::RankingFeatures
            | Self::RelatedTables
            | Self::KafkaSource
            | Self::KafkaFormats
            | Self::TableComparison
            | Self::ChangedPredictions
            | Self::SparkParts
            | Self::Ageing
            | Self::AgeingRecords
            | Self::AgeingLoads => scripts::run(bench, &self.name()),
        }
    }
}

impl Bench {
    /// Starts a server on an empty directory, with the definitions of a job.
    ///
    /// # Errors
    /// It does not start.
    pub async fn server(&self, job: &Job) -> Result<Server> {
        Server::start(&self.lineate, &self.scratch, &job.definitions).await
    }

    /// Generates histories and labels at the scale of the report, unless they are there already.
    fn generate(&self, name: &'static str, histories: &Histories) -> Result<(Histories, Job)> {
        let directory = self.directory_for(name)?;
        tell(&format!("generating the histories of {name}"));
        let histories = histories.scaled(self.scale.histories);
        let job = histories.write(&self.root, self.python()?, name, &directory)?;
        Ok((histories, job))
    }

    /// Removes generated files, unless all are to be kept.
    fn forget(&self, name: &str) -> Result<()> {
        let directory = self.generated.join(name);
        if self.keeps_generated {
            Ok(())
        } else {
            fs::remove_dir_all(&directory).map_err(Error::file(directory))
        }
    }

    /// The Python that a workload cannot do without.
    fn python(&self) -> Result<&Path> {
        self.python.as_deref().map_err(|skip| Error::Skipped(skip.clone()))
    }

    /// A directory for generated files. Before it is made, those with other names are removed if they are not to be kept.
    /// That of W1 stays, because many workloads use it.
    fn directory_for(&self, name: &str) -> Result<PathBuf> {
        let directory = self.generated.join(name);
        if !self.keeps_generated && !directory.exists() && self.generated.exists() {
            for entry in fs::read_dir(&self.generated).map_err(Error::file(&self.generated))? {
                let other = entry.map_err(Error::file(&self.generated))?.path();
                if !other.ends_with("W1") {
                    fs::remove_dir_all(&other).map_err(Error::file(&other))?;
                }
            }
        }
        fs::create_dir_all(&directory).map_err(Error::file(&directory))?;
        Ok(directory)
    }
}

impl Skip {
    /// A skip, given as it is reported: the word, the id in brackets, a colon, the reason.
    pub const fn new(report: &'static str) -> Self {
        Self { report }
    }

    /// What does not run, and why, for the page.
    pub fn of(&self, what: &str) -> String {
        let reason = self.report.split_once("]: ").map_or(self.report, |(_, reason)| reason);
        format!("{what}: {reason}")
    }
}

/// Tells what is being done.
pub(crate) fn tell(what: &str) {
    eprintln!("bench: {what}");
}

/// Bytes of a file.
fn bytes_of(path: &Path) -> Result<u64> {
    Ok(path.metadata().map_err(Error::file(path))?.len())
}
