//! `lineate run`.

use clap::{Args, Subcommand, ValueEnum};
use lineate_client::{
    Client,
    v1::{Run, RunEventRequest, RunInput, RunListing, StartRunRequest},
};
use lineate_ledger::record::InputRole;
use serde_json::{Value, json};

use super::{
    Outcome,
    foreign_metadata::ForeignArguments,
    model::{metric, pair, pairs, revision, unique},
};
use crate::{
    error::Error,
    output::{
        Format, Output, Page, Report, number,
        table::{Side, Table},
    },
};

const START_EXAMPLES: &str = "\
Examples:
  lineate run start train --input training=dataset:delays@v1 --code $(git rev-parse HEAD) --param trees=200
  lineate run start import --id 0191f0a1-2b3c-4d5e-8f90-a1b2c3d4e5f6
  lineate ingest weather weather.parquet --run import       records the run with the load

A run is JOB[@vN], where JOB alone means its newest run; its UUID; or b3:HEX.";

const EVENT_EXAMPLES: &str = "\
Examples:
  lineate run event train --metric loss=0.31 --metric epoch=12
  lineate run event train@v3 --input test=dataset:holdout --output model:late@v2

Loads, training sets and models that were created with `--run` need no --output.";

const FINISH_EXAMPLES: &str = "\
Examples:
  lineate run finish train --metric auc=0.741
  lineate run finish train@v3 --state failed";

/// Records runs of jobs: trainings, imports and other work
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Record that a run of a job has started
    #[command(after_help = START_EXAMPLES)]
    Start(Start),
    /// Record inputs, outputs, metrics or a new state of a run
    #[command(after_help = EVENT_EXAMPLES)]
    Event(Event),
    /// Record that a run has ended
    #[command(after_help = FINISH_EXAMPLES)]
    Finish(Finish),
    /// List runs
    List(List),
}

#[derive(Debug, Args)]
pub(crate) struct Start {
    /// The job: [project/]name; every call records a new run
    #[arg(value_name = "JOB")]
    job: String,
    /// The UUID of the run in another system [default: a new one]
    #[arg(long, value_name = "UUID", default_value = "", hide_default_value = true)]
    id: String,
    #[command(flatten)]
    origin: Origin,
    #[command(flatten)]
    read: Read,
    #[command(flatten)]
    foreign: ForeignArguments,
}

#[derive(Debug, Args)]
pub(crate) struct Event {
    /// The run: JOB[@vN], its UUID or b3:HEX
    #[arg(value_name = "RUN")]
    run: String,
    /// The new state
    #[arg(long, value_name = "STATE")]
    state: Option<State>,
    #[command(flatten)]
    origin: Origin,
    #[command(flatten)]
    read: Read,
    #[command(flatten)]
    made: Made,
    #[command(flatten)]
    foreign: ForeignArguments,
}

#[derive(Debug, Args)]
pub(crate) struct Finish {
    /// The run: JOB[@vN], its UUID or b3:HEX
    #[arg(value_name = "RUN")]
    run: String,
    /// How it ended
    #[arg(long, value_name = "STATE", default_value = "completed")]
    state: End,
    #[command(flatten)]
    made: Made,
    #[command(flatten)]
    foreign: ForeignArguments,
}

/// Lists the newest run of each job. `lineate show run:JOB` shows the details
#[derive(Debug, Args)]
pub(crate) struct List {
    /// List all runs
    #[arg(long)]
    all: bool,
}

/// The parent, the code and the environment of a run.
#[derive(Debug, Args)]
struct Origin {
    /// The parent run
    #[arg(long, value_name = "RUN", default_value = "", hide_default_value = true)]
    parent: String,
    /// The revision of the code
    #[arg(long, value_name = "REV")]
    code: Option<String>,
    /// The environment, such as an image
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    environment: String,
}

/// The inputs and parameters of a run.
#[derive(Debug, Args)]
struct Read {
    /// An input; ROLE is training, validation, test, base_model or input; can be repeated
    #[arg(long = "input", value_name = "[ROLE=]NODE", value_parser = input)]
    inputs: Vec<RunInput>,
    /// A parameter; can be repeated
    #[arg(long = "param", value_name = "KEY=VALUE", value_parser = pair)]
    parameters: Vec<(String, String)>,
}

/// The outputs and metrics of a run.
#[derive(Debug, Args)]
struct Made {
    /// An output; can be repeated
    #[arg(long = "output", value_name = "NODE")]
    outputs: Vec<String>,
    /// A metric; can be repeated
    #[arg(long = "metric", value_name = "KEY=NUMBER", value_parser = metric)]
    metrics: Vec<(String, String)>,
}

/// The state of a run.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum State {
    Running,
    Completed,
    Failed,
    Aborted,
}

/// How a run ended.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum End {
    Completed,
    Failed,
    Aborted,
}

/// Returns the name of a state, as written on the command line.
fn word(state: &impl ValueEnum) -> String {
    state.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

fn input(text: &str) -> Result<RunInput, String> {
    let Some((role, node)) = text.split_once('=') else {
        return Ok(RunInput { node: text.to_owned(), ..RunInput::default() });
    };
    if !InputRole::ALL.iter().any(|known| known.as_str() == role) {
        let all = InputRole::ALL.map(InputRole::as_str).join(", ");
        return Err(format!("`{role}` is not a role of an input; expected one of {all}"));
    }
    Ok(RunInput { node: node.to_owned(), role: role.to_owned(), ..RunInput::default() })
}

pub(crate) async fn run(command: Command, client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    let format = output.format();
    let run = match command {
        Command::Start(arguments) => client.start_run(start(arguments, format)?).await?,
        Command::Event(arguments) => client.record_run_event(event(arguments, format)?).await?,
        Command::Finish(Finish { run, state, made, foreign }) => {
            let event = RunEventRequest { run, state: word(&state), ..made.event(foreign)? };
            client.record_run_event(event).await?
        }
        Command::List(arguments) => {
            output.report(&client.list_runs("", arguments.all).await?)?;
            return Ok(Outcome::Done);
        }
    };
    output.report(&run)?;
    Ok(Outcome::Done)
}

fn start(arguments: Start, format: Format) -> Result<StartRunRequest, Error> {
    let Start { job, id, origin, read: Read { inputs, parameters }, foreign } = arguments;
    let Origin { parent, code, environment } = origin;
    Ok(StartRunRequest {
        job,
        run_id: id,
        parent,
        state: String::new(),
        inputs,
        code: revision(code, format),
        environment,
        parameters: unique(parameters, "--param")?,
        foreign: foreign.read()?,
        position: None,
    })
}

fn event(arguments: Event, format: Format) -> Result<RunEventRequest, Error> {
    let Event { run, state, origin, read: Read { inputs, parameters }, made, foreign } = arguments;
    let Origin { parent, code, environment } = origin;
    Ok(RunEventRequest {
        run,
        state: state.as_ref().map(word).unwrap_or_default(),
        inputs,
        parameters: unique(parameters, "--param")?,
        parent,
        code: revision(code, format),
        environment,
        ..made.event(foreign)?
    })
}

impl Made {
    fn event(self, foreign: ForeignArguments) -> Result<RunEventRequest, Error> {
        Ok(RunEventRequest {
            outputs: self.outputs,
            metrics: unique(self.metrics, "--metric")?,
            foreign: foreign.read()?,
            ..RunEventRequest::default()
        })
    }
}

/// `train@v3`.
fn name(run: &Run) -> String {
    format!("{}@v{}", run.job, run.version)
}

impl Report for Run {
    fn text(&self, page: &mut Page) {
        page.verdict(true, &format!("run {} {}", name(self), self.state), &self.project);
        let inputs = self.inputs.iter().map(|input| format!("{} ({})", input.node, input.role));
        page.facts([
            ("id", self.run_id.clone()),
            ("parent", self.parent.clone()),
            ("inputs", inputs.collect::<Vec<_>>().join(", ")),
            ("outputs", self.outputs.join(", ")),
            ("code", self.code.clone()),
            ("environment", super::show::first_line(&self.environment)),
            ("parameters", pairs(&self.parameters)),
            ("metrics", pairs(&self.metrics)),
            ("record", self.record.clone()),
        ]);
        if matches!(self.state.as_str(), "started" | "running") {
            page.note(&format!("to name it in other commands: --run {}", name(self)));
        }
    }

    fn json(&self) -> Value {
        let inputs = self.inputs.iter().map(|input| json!({"node": input.node, "role": input.role}));
        json!({
            "project": self.project,
            "job": self.job,
            "version": self.version,
            "id": self.run_id,
            "state": self.state,
            "parent": number::text_or_null(&self.parent),
            "inputs": inputs.collect::<Vec<_>>(),
            "outputs": self.outputs,
            "code": number::text_or_null(&self.code),
            "environment": number::text_or_null(&self.environment),
            "parameters": self.parameters,
            "metrics": self.metrics,
            "commit_time": number::time_or_null(self.commit_time_us),
            "record": self.record,
            "last_event": number::text_or_null(&self.last_event),
        })
    }
}

impl Report for RunListing {
    fn text(&self, page: &mut Page) {
        if self.runs.is_empty() {
            page.line("there are no runs; record one with `lineate run start`");
            return;
        }
        let columns = ["RUN", "STATE", "METRICS", "STARTED", "ID"];
        let mut table = Table::new(columns.map(|title| (title, Side::Left)));
        for run in &self.runs {
            table.row([
                format!("{}/{}", run.project, name(run)),
                run.state.clone(),
                pairs(&run.metrics),
                number::time(run.commit_time_us),
                run.run_id.clone(),
            ]);
        }
        page.table(&table);
    }

    fn json(&self) -> Value {
        json!({"runs": self.runs.iter().map(Report::json).collect::<Vec<_>>()})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_has_a_role_or_none() {
        let read = |text: &str| input(text).map(|input| (input.role, input.node));
        assert_eq!(read("dataset:d@v1"), Ok((String::new(), "dataset:d@v1".into())));
        assert_eq!(read("test=dataset:d"), Ok(("test".into(), "dataset:d".into())));
        assert!(read("tests=dataset:d").expect_err("no role").contains("base_model, input, test"));
    }

    #[test]
    fn every_state_is_written_as_in_records() {
        use lineate_ledger::record::RunState;
        let known = RunState::ALL.map(RunState::as_str);
        let words = State::value_variants().iter().map(word).chain(End::value_variants().iter().map(word));
        assert!(words.into_iter().all(|word| known.contains(&word.as_str())));
    }
}
