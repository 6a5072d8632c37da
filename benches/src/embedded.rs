//! The program under test without a server: each command is a process that opens and closes the store.

use std::{
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use tempfile::TempDir;

use crate::{Error, Result, data::Job, server::STORE};

/// A store for commands. Dropping it removes its data.
#[derive(Debug)]
pub struct Embedded<'a> {
    program: &'a Path,
    directory: TempDir,
}

impl<'a> Embedded<'a> {
    /// Makes an empty store inside `scratch`, with the definitions of a job.
    ///
    /// # Errors
    /// The program fails.
    pub fn new(program: &'a Path, scratch: &Path, job: &Job) -> Result<Self> {
        let store = Self { program, directory: tempfile::tempdir_in(scratch).map_err(Error::file(scratch))? };
        seconds(store.command().arg("apply").arg(&job.definitions))?;
        Ok(store)
    }

    /// Loads each history with one command, and returns the seconds of all.
    ///
    /// # Errors
    /// The program fails.
    pub fn load(&self, job: &Job) -> Result<f64> {
        job.logs.iter().map(|log| seconds(self.command().args(["ingest", &log.view]).arg(&log.path))).sum()
    }

    /// Makes the training set and writes it to a new Parquet file. Returns the seconds.
    ///
    /// # Errors
    /// The program fails.
    pub fn create(&self, job: &Job, output: &Path) -> Result<f64> {
        let mut command = self.command();
        command.args(["dataset", "create", "bench", "--service", job.service, "--spine"]).arg(&job.spine);
        seconds(command.arg("--output").arg(output))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.program);
        command.arg("--data-dir").arg(self.directory.path().join(STORE)).stdin(Stdio::null());
        command
    }
}

fn seconds(command: &mut Command) -> Result<f64> {
    let start = Instant::now();
    let output = command.output().map_err(Error::run("lineate"))?;
    match output.status.success() {
        true => Ok(start.elapsed().as_secs_f64()),
        false => Err(Error::program("lineate", String::from_utf8_lossy(&output.stderr))),
    }
}
