//! Running the program.

use std::{
    ffi::OsString,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::LazyLock,
};

use lineate_harness::{Process, Server};
use serde_json::Value;
use tempfile::TempDir;

/// What a run of the program gave.
pub(crate) struct Run {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Run {
    /// The JSON document on standard output.
    pub(crate) fn json(&self) -> Value {
        assert_eq!(self.code, Some(0), "{}", self.stderr);
        serde_json::from_str(&self.stdout).unwrap_or_else(|cause| panic!("{cause}: {}", self.stdout))
    }

    /// Standard output of a run that succeeded.
    pub(crate) fn text(self) -> String {
        assert_eq!(self.code, Some(0), "{}", self.stderr);
        self.stdout
    }

    /// Kind and message of the JSON error of a run that failed.
    pub(crate) fn error(&self) -> (String, String) {
        // An embedded store logs damage before.
        let last = self.stderr.lines().last().unwrap_or_default();
        let document: Value =
            serde_json::from_str(last).unwrap_or_else(|cause| panic!("{cause}: {}", self.stderr));
        let field = |name: &str| document["error"][name].as_str().unwrap_or_default().to_owned();
        (field("kind"), field("message"))
    }
}

/// Runs the program in a directory, without a server in the environment.
pub(crate) fn run_in(directory: &Path, arguments: &[&str], input: &str) -> Run {
    run_command(&mut command(directory, arguments), input)
}

/// Runs the program as it was prepared.
pub(crate) fn run_command(command: &mut Command, input: &str) -> Run {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts");
    // A program that fails early does not read its input.
    let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("ends");
    Run {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).expect("text"),
        stderr: String::from_utf8(output.stderr).expect("text"),
    }
}

/// Starts the program in a directory, without any input.
pub(crate) fn spawn_in(directory: &Path, arguments: &[&str]) -> Process {
    Process::spawn(&mut command(directory, arguments), &directory.join("command.log")).expect("starts")
}

/// The program with these arguments, to be started.
pub(crate) fn command(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(path());
    command.args(arguments).current_dir(directory);
    for name in [
        "LINEATE_ADDR",
        "LINEATE_PROJECT",
        "LINEATE_TIMEOUT",
        "LINEATE_TLS_CA",
        "LINEATE_TOKEN",
        "OTEL_EXPORTER_OTLP_ENDPOINT",
    ] {
        command.env_remove(name);
    }
    command
}

/// A directory with the files of a small job.
pub(crate) struct Place {
    pub(crate) directory: TempDir,
}

impl Place {
    /// The files: definitions, history, labels.
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().expect("temporary directory");
        let place = Self { directory };
        place.write("weather.yaml", DEFINITIONS);
        place.write("history.csv", HISTORY);
        place.write("labels.csv", LABELS);
        place
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path().join(name);
        std::fs::write(&path, text).expect("writes");
        path
    }

    pub(crate) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path().join(name)).expect("reads")
    }

    /// Runs the program on the store `store` here.
    pub(crate) fn embedded(&self, arguments: &[&str]) -> Run {
        self.embedded_with(arguments, "")
    }

    /// The same with standard input.
    pub(crate) fn embedded_with(&self, arguments: &[&str], input: &str) -> Run {
        let all: Vec<&str> = ["--data-dir", "store"].iter().chain(arguments).copied().collect();
        run_in(self.path(), &all, input)
    }

    /// Runs a line of arguments on the store here and expects JSON.
    pub(crate) fn json(&self, line: &str) -> Value {
        let arguments: Vec<&str> = line.split(' ').chain(["--format", "json"]).collect();
        self.embedded(&arguments).json()
    }

    /// Makes the store, with the definitions and the history.
    pub(crate) fn prepare(&self) {
        self.json("apply weather.yaml");
        self.json("ingest weather history.csv");
    }
}

/// Serves the store `store` in a directory.
pub(crate) fn serve(directory: &Path) -> Server {
    serve_with(directory, &["--data-dir", "store", "--listen", "127.0.0.1:0"])
}

/// Serves with these options.
pub(crate) fn serve_with(directory: &Path, options: &[&str]) -> Server {
    let mut command = command(directory, &[&["serve", "--format", "json"], options].concat());
    Server::start(&mut command, &directory.join("server.log")).expect("starts")
}

/// Serves with these options in a process that may have so many files open, and can get no more.
pub(crate) fn serve_limited(directory: &Path, options: &[&str], descriptors: u32) -> Server {
    let serve = command(directory, &[&["serve", "--format", "json"], options].concat());
    let mut shell = Command::new("bash");
    shell.args(["-c", &format!("ulimit -n {descriptors}; exec \"$0\" \"$@\"")]);
    shell.arg(serve.get_program()).args(serve.get_args()).current_dir(directory);
    shell.env_remove("LINEATE_ADDR").env_remove("OTEL_EXPORTER_OTLP_ENDPOINT");
    Server::start(&mut shell, &directory.join("server.log")).expect("starts")
}

const DEFINITIONS: &str = "\
project: flights
entities:
  - {name: airport, keys: [{name: origin, type: string}]}
views:
  - name: weather
    entity: airport
    event_time: event_timestamp
    created_time: created_timestamp
    ttl: 3h
    features: [{name: temp, type: float64}, {name: note, type: string}]
services:
  - name: delay_model
    features: [weather.temp, {view: weather, as: dest, features: [temp], keys: {origin: dest}}]
";

const HISTORY: &str = "\
origin,event_timestamp,created_timestamp,temp,note
JFK,2013-06-01T10:00:00Z,2013-06-01T10:15:00Z,20.5,calm
JFK,2013-06-01T11:00:00Z,2013-06-01T11:15:00Z,21.5,calm
JFK,2013-06-01T11:00:00Z,2013-06-02T09:00:00Z,99.5,corrected a day later
LGA,2013-06-01T11:00:00Z,2013-06-01T11:15:00Z,,
";

const LABELS: &str = "\
flight,origin,dest,event_timestamp,late
1,JFK,LGA,2013-06-01T11:30:00Z,true
2,LGA,JFK,2013-06-01T11:10:00Z,false
3,JFK,JFK,2013-06-01T15:00:00Z,
4,EWR,JFK,2013-06-03T00:00:00Z,true
";

/// The program under test: the one that `LINEATE_BIN` names, or else the one that was built with these tests.
pub(crate) fn path() -> &'static Path {
    static NAMED: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("LINEATE_BIN"));
    NAMED.as_ref().map_or(Path::new(env!("CARGO_BIN_EXE_lineate")), Path::new)
}
