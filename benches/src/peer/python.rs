//! Peers in Python: DuckDB and Polars, from `.venv` at the root of the checkout.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    Error, Result,
    data::{Job, Log},
};

/// The scripts in `benches/peers` that make a training set.
pub const SCRIPTS: [&str; 3] = [DUCKDB_JOIN, "polars_asof.py", POLARS_STREAMING];
pub(crate) const DUCKDB_JOIN: &str = "duckdb_asof.py";
pub(crate) const POLARS_STREAMING: &str = "polars_streaming.py";
/// Sorts histories.
pub const SORT: &str = "duckdb_sort.py";
/// Makes a data frame of a training set.
const PULL: &str = "data_frame.py";
/// Answers queries.
const QUERIES: &str = "datafusion_queries.py";
/// Opens the page of an archive.
const PAGE: &str = "evidence_page.py";
/// The ways in which a data frame is made.
pub const PULLS: [&str; 2] = ["flight", "package"];

/// What a peer did.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Answer {
    /// The engine: `DuckDB`.
    pub engine: String,
    /// Its version.
    pub version: String,
    /// Rows of its training set.
    pub rows: u64,
    /// Seconds by step: read, join, write.
    pub seconds: BTreeMap<String, f64>,
    /// Processor seconds of all its threads in these steps.
    pub cpu_seconds: f64,
    /// Megabytes of memory that it used at most until then.
    pub peak_megabytes: f64,
    /// Nulls by feature column.
    pub nulls: BTreeMap<String, u64>,
}

/// A page of evidence in a browser.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Shown {
    /// How long it took to check everything in it.
    pub checked_ms: Option<f64>,
    /// How long it took until everything was shown.
    pub complete_ms: Option<f64>,
    /// Why it was not opened; empty if it was.
    pub skipped: String,
}

impl Answer {
    /// Seconds of all steps.
    pub fn total_s(&self) -> f64 {
        self.seconds.values().sum()
    }
}

/// The interpreter, its environment made if it is missing; none if there is no Python for it.
///
/// # Errors
/// The environment cannot be made.
pub fn prepare(root: &Path) -> Result<Option<PathBuf>> {
    if !xtask::python::exists(root) {
        return Ok(None);
    }
    xtask::python::prepare(root)?;
    Ok(Some(interpreter(root)))
}

/// The versions of the engines, as `DuckDB 1.0`; empty if they cannot be asked.
pub fn versions(interpreter: &Path) -> Vec<String> {
    const ASK: &str =
        "import duckdb, polars; print('DuckDB', duckdb.__version__); print('Polars', polars.__version__)";
    let output = Command::new(interpreter).args(["-c", ASK]).stdin(Stdio::null()).output();
    let text = output.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()
}

fn interpreter(root: &Path) -> PathBuf {
    root.join(".venv/bin/python")
}

/// Runs a peer once, in a process of its own.
///
/// # Errors
/// It fails, or answers something else than it should.
pub fn run(root: &Path, interpreter: &Path, script: &str, job: &Job, output: &Path) -> Result<Answer> {
    let mut command = command(root, interpreter, script);
    command.arg("--definitions").arg(&job.definitions).args(["--service", job.service]);
    command.arg("--spine").arg(&job.spine).arg("--output").arg(output);
    for log in &job.logs {
        let files = if log.path.is_dir() { log.path.join("*.parquet") } else { log.path.clone() };
        command.arg("--log").arg(format!("{}={}", log.view, files.display()));
    }
    answer(command, script)
}

/// Makes a data frame of a training set once, in one of the [`PULLS`].
///
/// # Errors
/// It fails.
pub fn pull(root: &Path, interpreter: &Path, way: &str, address: &str, dataset: &str) -> Result<Answer> {
    let mut command = command(root, interpreter, PULL);
    command.args(["--way", way, "--address", address, "--dataset", dataset]);
    answer(command, PULL)
}

/// Answers the statements in a directory once, about tables in files. It fails if the rows are not those beside each statement.
///
/// # Errors
/// It fails.
pub fn query(root: &Path, interpreter: &Path, tables: &[Log], statements: &Path) -> Result<Answer> {
    let mut command = command(root, interpreter, QUERIES);
    command.arg("--statements").arg(statements);
    for table in tables {
        command.arg("--table").arg(format!("{}={}", table.view, table.path.display()));
    }
    answer(command, QUERIES)
}

/// Opens the page of an archive from `lineate evidence` in a browser, without network.
///
/// # Errors
/// The page says that something is wrong.
pub fn show(root: &Path, interpreter: &Path, archive: &Path) -> Result<Shown> {
    let mut command = command(root, interpreter, PAGE);
    command.arg(archive);
    answer(command, PAGE)
}

/// The command that runs a script of `benches/peers`.
pub fn command(root: &Path, interpreter: &Path, script: &str) -> Command {
    let mut command = Command::new(interpreter);
    command.env("PYTHONPATH", root.join("python")).arg(root.join("benches/peers").join(script));
    command
}

/// The command that runs a module of `python`.
pub fn module(root: &Path, interpreter: &Path, name: &str) -> Command {
    let mut command = Command::new(interpreter);
    command.env("PYTHONPATH", root.join("python")).args(["-m", name]);
    command
}

/// Runs a peer and reads what it prints.
///
/// # Errors
/// It fails, or prints something else.
pub(crate) fn answer<T: DeserializeOwned>(mut command: Command, script: &str) -> Result<T> {
    let done = command.stdin(Stdio::null()).output().map_err(Error::run(script))?;
    if !done.status.success() {
        return Err(Error::program(script, String::from_utf8_lossy(&done.stderr).trim()));
    }
    serde_json::from_slice(&done.stdout).map_err(|cause| Error::program(script, cause))
}
