//! Records in a real server: how many it makes durable in a second, and how long a browser takes to show and check them.

use std::{
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use lineate_client::{
    Client,
    v1::{DefinitionFile, RunEventRequest, RunInput, StartRunRequest},
};
use lineate_harness::Node;
use tokio::task::JoinSet;

use crate::{
    Error, Result,
    peer::python::{self, Shown},
    server,
};

/// A page has at least so many.
const RECORDS: u64 = 100_000;
const CONNECTIONS: usize = 16;
/// Each has one request under way. A client keeps as many sessions.
const WRITERS_PER_CONNECTION: usize = 8;
const DEFINITIONS: &str = "project: p\nentities: [{name: thing, keys: [{name: id, type: string}]}]\n";

/// What was measured.
pub(super) struct Recorded {
    /// Records that were acknowledged in a second.
    pub(super) per_second: f64,
    /// The page with all of them; none without Python.
    pub(super) page: Option<Shown>,
}

/// Records runs from many clients at the same time, and opens the evidence for all of them in a browser.
///
/// # Errors
/// The server or the browser fails.
pub(super) async fn measure(
    lineate: &Path,
    above: &Path,
    root: &Path,
    interpreter: Option<&Path>,
) -> Result<Recorded> {
    let directory = tempfile::tempdir_in(above).map_err(Error::file(above))?;
    let place = |name: &str| directory.path().join(name);
    let serving = Node::new(lineate, &place("server"), &place("lineate.log")).start()?;
    let clients = server::clients(&serving.address, CONNECTIONS).await?;
    let client = Client::connect(&serving.address).await?;
    client.apply(vec![DefinitionFile { name: "p".to_owned(), yaml: DEFINITIONS.to_owned() }]).await?;

    let count = CONNECTIONS * WRITERS_PER_CONNECTION;
    let runs = RECORDS.div_ceil(2 * count as u64);
    let began = Instant::now();
    let mut writers = JoinSet::new();
    for (number, client) in (0..count).zip(clients.iter().cycle()) {
        writers.spawn(write(client.clone(), format!("j{number}"), runs));
    }
    let mut ends = Vec::with_capacity(count);
    while let Some(end) = writers.join_next().await {
        ends.push(end.map_err(|cause| Error::program("a writer", cause))??);
    }
    let per_second = 2.0 * (count as u64 * runs) as f64 / began.elapsed().as_secs_f64();

    let Some(interpreter) = interpreter else { return Ok(Recorded { per_second, page: None }) };
    let inputs = ends.into_iter().map(input).collect();
    let last =
        client.start_run(StartRunRequest { job: "last".to_owned(), inputs, ..Default::default() }).await?;
    let archive = place("evidence.zip");
    let mut evidence = Command::new(lineate);
    evidence.args(["evidence", &last.record, "--addr", &serving.address, "--output"]).arg(&archive);
    let status = evidence.stdout(Stdio::null()).status().map_err(Error::run("lineate evidence"))?;
    if !status.success() {
        return Err(Error::program("lineate evidence", status));
    }
    Ok(Recorded { per_second, page: Some(python::show(root, interpreter, &archive)?) })
}

/// Records runs of a job, each of which reads what the one before made. Returns the record of the end of the last one.
async fn write(client: Client, job: String, runs: u64) -> Result<String> {
    let mut end = None;
    for _ in 0..runs {
        let inputs = end.into_iter().map(input).collect();
        let run =
            client.start_run(StartRunRequest { job: job.clone(), inputs, ..Default::default() }).await?;
        let event = RunEventRequest { run: run.run_id, state: "completed".to_owned(), ..Default::default() };
        end = Some(client.record_run_event(event).await?.last_event);
    }
    Ok(end.unwrap_or_default())
}

fn input(node: String) -> RunInput {
    RunInput { node, ..RunInput::default() }
}
