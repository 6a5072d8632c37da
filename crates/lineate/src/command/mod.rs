//! The commands: what each takes, does and prints. One file per command.

mod accept_clock;
mod access;
mod apply;
mod approve;
mod artifact;
mod backdate;
mod backup;
mod check;
mod cluster;
mod completions;
mod confirm;
mod dataset;
mod default_project;
mod demo;
mod diff;
mod erase;
mod erase_rows;
mod evidence;
mod explain;
mod export;
mod fill;
mod foreign_metadata;
mod get;
mod get_batch;
mod health;
mod infer;
mod ingest;
mod init;
mod interruption;
mod ledger;
mod link;
mod model;
mod model_evaluate;
mod model_pull;
mod preview;
mod push;
mod reading;
mod recall;
mod recall_predictions;
mod refresh;
mod rehash;
mod remove;
mod report;
mod restore;
mod retire;
mod run;
mod schema;
mod search;
mod serve;
mod served_model;
mod shares;
mod show;
mod signals;
mod source;
mod sql;
mod trace;
mod trace_column;
mod transfer;
mod tutorial;
mod ui;
mod upgrade;
mod verify;
mod withdraw;

pub(crate) use interruption::INTERRUPTED;
pub(crate) use push::Written;

use std::path::PathBuf;

use clap::Subcommand;
use lineate_client::ConnectOptions;
use lineate_types::Name;

use self::interruption::Interrupts;
use crate::{
    cli::{Cli, Global},
    connection,
    error::Error,
    output::{
        Format, Output, failure, progress,
        silence::{Claim, Watch},
    },
    remote,
    session::Session,
    target::Target,
    telemetry,
};

/// The subcommand.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the whole workflow on generated data
    Demo(demo::Arguments),
    /// Open a notebook that shows the Python package
    Tutorial(tutorial::Arguments),
    /// Create a store
    Init(init::Arguments),
    /// Start a server for a store
    Serve(serve::Arguments),
    /// Open the console of a store in a browser
    Ui(ui::Arguments),
    /// Print a definition for data files, ready for `apply`
    Infer(infer::Arguments),
    /// Define entities, feature views and feature services
    Apply(apply::Arguments),
    /// Compute features for some labels without applying their definitions
    Preview(preview::Arguments),
    /// Print the JSON Schema of definition files, for editors
    Schema(schema::Arguments),
    /// Choose the project of names that are written without one
    DefaultProject(default_project::Arguments),
    /// Show definitions, or the record of one node
    Show(show::Arguments),
    /// Find views, features and models by name, description, tag or owner
    Search(search::Arguments),
    /// Load files into a feature view, atomically
    Ingest(ingest::Arguments),
    /// Fill a view from earlier versions, another view or files, or release held rows
    Fill(fill::Arguments),
    /// Compute the rows of a derived view with its query
    Refresh(refresh::Arguments),
    /// Take back a load, or the rows that were pushed within some time
    Withdraw(withdraw::Arguments),
    /// Let history that has come into a live view count from its own times
    Backdate(backdate::Arguments),
    /// Stream rows into a feature view
    Push(push::Arguments),
    /// Watch and steer the topics, files and tables that keep views current
    #[command(subcommand)]
    Source(source::Command),
    /// Write the whole history of a view to a file or a Delta table
    Export(export::Arguments),
    /// Look up features, now or as of a past time
    Get(get::Arguments),
    /// Run a query in SQL, on everything in the store
    Sql(sql::Arguments),
    /// Create, list, show, download and verify training sets
    #[command(subcommand)]
    Dataset(dataset::Command),
    /// Register, list, evaluate, promote and download models
    #[command(subcommand)]
    Model(model::Command),
    /// Run checks and monitors, or try the gate for a model
    Check(check::Arguments),
    /// Record runs of jobs, such as trainings and imports
    #[command(subcommand)]
    Run(run::Command),
    /// Record that one node came from another
    Link(link::Arguments),
    /// Show what a node was made from, or what was made from it
    Trace(trace::Arguments),
    /// Compare what two nodes were made from
    Diff(diff::Arguments),
    /// Show which training sets and models late rows would change, or which predictions used a load
    Recall(recall::Arguments),
    /// Show what a model got for a prediction, and the files that it came from
    Explain(explain::Arguments),
    /// Approve a model, a training set or any other node
    Approve(approve::Arguments),
    /// Export everything that the store has about one person
    Report(report::Arguments),
    /// Erase personal text, such as owners, paths and names, or all rows of a person
    Erase(erase::Arguments),
    /// Hash the rows that earlier erasures left, for certificates
    Rehash(rehash::Arguments),
    /// Remove training sets, models, services, views, entities and empty projects
    #[command(alias = "delete")]
    Remove(remove::Arguments),
    /// Stop old services, so that loads need not feed them
    Retire(retire::Arguments),
    /// Check every hash and proof of a node, or of the whole store
    Verify(verify::Arguments),
    /// Write an archive with everything that proves what a node was made from
    Evidence(evidence::Arguments),
    /// Sign the ledger, and prove what is in it
    #[command(subcommand)]
    Ledger(ledger::Command),
    /// Back up the whole store to a directory or a URL, while it is in use
    Backup(backup::Arguments),
    /// Make a new store from a backup, as it was at any time that the backup covers
    Restore(restore::Arguments),
    /// Convert a store of an earlier release, and keep the original beside it
    Upgrade(upgrade::Arguments),
    /// Run a cluster, and show the status of a store
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Check that a server is ready for requests
    Health(health::Arguments),
    /// Manage who may use the store, and for what
    #[command(subcommand)]
    Access(access::Command),
    /// Confirm that the system clock is right after it was changed
    AcceptClock(accept_clock::Arguments),
    /// Print a script that completes commands and options in a shell
    Completions(completions::Arguments),
    /// Copy files for the Python package
    #[command(subcommand, hide = true)]
    Transfer(transfer::Command),
}

/// How a command ended, unless it failed with an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Success.
    Done,
    /// The command found a problem, and did the rest.
    NotVerified,
}

/// What a command waits for at first. After a crash, an embedded store reads its log.
const OPENING: &str = "opening the store";
/// What a command waits for while the store finds out what a change would do.
const PLANNING: &str = "planning";
/// Like [`OPENING`], for a command that is run to make a store.
const CREATING: &str = "creating the store";

/// Runs a command line.
pub(crate) fn run(cli: Cli) -> Result<Outcome, Error> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let outcome = runtime.block_on(dispatch(cli));
    runtime.block_on(remote::finish());
    // A read of standard input cannot be interrupted; nothing else is left to wait for.
    runtime.shutdown_background();
    outcome
}

async fn dispatch(cli: Cli) -> Result<Outcome, Error> {
    let Cli { global, command } = cli;
    let with_own_formats = match command {
        Command::Show(_) => Some("show"),
        Command::Trace(_) => Some("trace"),
        _ => None,
    };
    let mut output = Output::standard(global.format, with_own_formats)?;
    match command {
        // These run until they are interrupted, so they handle that themselves.
        Command::Tutorial(arguments) => tutorial::run(arguments, &mut output),
        Command::Serve(arguments) => serve::run(arguments, &global, &mut output).await,
        Command::Ui(arguments) => ui::run(arguments, &global, &mut output).await,
        Command::Cluster(cluster::Command::Up(arguments)) => {
            cluster::run_up(arguments, &global, &mut output).await
        }
        other => run_interruptibly(other, global, &mut output).await,
    }
}

/// Runs a command that ends by itself. If it is interrupted, its error says what was done.
async fn run_interruptibly(command: Command, global: Global, output: &mut Output) -> Result<Outcome, Error> {
    let mut interrupts = Interrupts::catch(&command);
    let _watch = Watch::start();
    match command {
        // These write a few small files. They finish despite an interrupt, so that none is incomplete.
        Command::Cluster(cluster::Command::Certificates(arguments)) => {
            cluster::run_certificates(&arguments, output)
        }
        Command::Ledger(ledger::Command::NewKey(arguments)) => ledger::run_new_key(arguments, output),
        Command::Schema(arguments) => schema::run(&arguments, output),
        Command::Completions(arguments) => completions::run(&arguments, output),
        Command::Demo(arguments) => demo::run(arguments, &global, output, interrupts).await,
        Command::Init(arguments) => interrupts.run(init::run(arguments, &global, output)).await,
        Command::Cluster(cluster::Command::Grow(arguments)) => {
            interrupts.run(cluster::run_grow(arguments, &global, output)).await
        }
        Command::Cluster(cluster::Command::Recover(arguments)) => {
            interrupts.run(cluster::run_recover(arguments, &global, output)).await
        }
        Command::Infer(arguments) => {
            interrupts.run(infer::run(arguments, project(global.project)?, output)).await
        }
        Command::Health(health::Arguments {}) => interrupts.run(health::run(&global, output)).await,
        Command::Transfer(command) => interrupts.run(transfer::run(command, output)).await,
        Command::Backup(arguments) if arguments.is_local() => {
            interrupts.run(backup::run_locally(arguments, output)).await
        }
        Command::Restore(arguments) => {
            telemetry::quiet();
            interrupts.run(restore::run(arguments, &global, output)).await
        }
        Command::Upgrade(arguments) => {
            telemetry::quiet();
            interrupts.run(upgrade::run(arguments, &global, output)).await
        }
        other => run_in_session(other, global, output, interrupts).await,
    }
}

/// Runs a command that needs an open store or a server.
async fn run_in_session(
    mut command: Command,
    global: Global,
    output: &mut Output,
    mut interrupts: Interrupts,
) -> Result<Outcome, Error> {
    telemetry::quiet();
    if let Command::Apply(arguments) = &mut command {
        interrupts.run(arguments.read()).await?;
        // LINEATE_PROJECT is only a default, which a file overrides.
        if let Some(wanted) = &global.project {
            arguments.check_project(wanted)?;
        }
    }
    let environment = |name: &str| std::env::var(name).ok();
    let connection = connection::options(&global, &environment)?;
    let timeout = connection::timeout(&global, &environment)?;
    let (project, target) = (project(global.project.clone())?, target(global)?);
    if let (Command::Backup(arguments), Target::Directory(store)) = (&command, &target) {
        arguments.warn_if_inside(store, output.format());
    }
    let session = interrupts.run(open(&command, target, &connection, output.format())).await?;
    let session = session.in_project(project).with_timeout(timeout);
    let outcome = match command {
        // It says what it wrote until then.
        Command::Push(arguments) => push::run(arguments, session.client(), output, interrupts.wait()).await,
        Command::Source(command) => {
            interrupts.run(source::run(command, timeout, session.client(), output)).await
        }
        // An interrupt only stops a query.
        Command::Sql(arguments) if arguments.has_prompt() => {
            drop(interrupts);
            let _claim = Claim::take();
            sql::prompt::run(session.client(), output).await
        }
        other => interrupts.run(perform(other, &session, output)).await,
    };
    // Without a server, no alert is sent. This comes last, because the command may have run the sweep.
    if let Some(store) = session.embedded() {
        for warning in store.overdue_erasures() {
            failure::warn(&warning, output.format());
        }
    }
    session.close().await?;
    outcome
}

/// Opens the store of a command, or connects to its server.
async fn open(
    command: &Command,
    target: Target,
    connection: &ConnectOptions,
    format: Format,
) -> Result<Session, Error> {
    match command {
        Command::Apply(arguments) if arguments.plan => {
            progress::patiently(OPENING, Session::open_to_plan(target, connection, format)).await
        }
        Command::Ingest(_) | Command::Dataset(_) | Command::Export(_) | Command::Preview(_) => {
            progress::patiently(OPENING, Session::open_without_cache(target, connection)).await
        }
        // For any other command, a mistyped directory must not become a store.
        _ => {
            let create = matches!(command, Command::Apply(_));
            progress::patiently(OPENING, Session::open(target, connection, create)).await
        }
    }
}

async fn perform(command: Command, session: &Session, output: &mut Output) -> Result<Outcome, Error> {
    let client = session.client();
    match command {
        Command::Apply(arguments) => apply::run(arguments, client, output).await,
        Command::Preview(arguments) => preview::run(arguments, client, output).await,
        Command::DefaultProject(arguments) => default_project::run(arguments, client, output).await,
        Command::Show(arguments) => show::run(arguments, client, output).await,
        Command::Search(arguments) => search::run(arguments, client, output).await,
        Command::Ingest(arguments) => ingest::run(arguments, client, session.embedded(), output).await,
        Command::Export(arguments) => export::run(arguments, client, output).await,
        Command::Fill(arguments) => fill::run(arguments, client, output).await,
        Command::Backdate(arguments) => backdate::run(arguments, client, output).await,
        Command::Withdraw(arguments) => withdraw::run(arguments, client, output).await,
        Command::Refresh(arguments) => refresh::run(arguments, client, output).await,
        Command::Get(arguments) => get::run(arguments, client, output).await,
        Command::Sql(arguments) => sql::run(arguments, client, output).await,
        Command::Dataset(command) => dataset::run(command, client, output).await,
        Command::Model(command) => model::run(command, client, output).await,
        Command::Check(arguments) => check::run(arguments, client, output).await,
        Command::Run(command) => run::run(command, client, output).await,
        Command::Link(arguments) => link::run(arguments, client, output).await,
        Command::Trace(arguments) => trace::run(arguments, client, output).await,
        Command::Diff(arguments) => diff::run(arguments, client, output).await,
        Command::Recall(arguments) => recall::run(arguments, client, output).await,
        Command::Explain(arguments) => explain::run(arguments, client, output).await,
        Command::Approve(arguments) => approve::run(arguments, client, output).await,
        Command::Report(arguments) => report::run(arguments, client, output).await,
        Command::Erase(arguments) => erase::run(arguments, client, output).await,
        Command::Rehash(arguments) => rehash::run(arguments, client, output).await,
        Command::Remove(arguments) => remove::run(arguments, client, output).await,
        Command::Retire(arguments) => retire::run(arguments, client, output).await,
        Command::Verify(arguments) => verify::run(arguments, client, output).await,
        Command::Evidence(arguments) => evidence::run(arguments, client, output).await,
        Command::Ledger(command) => ledger::run(command, client, output).await,
        Command::Cluster(command) => cluster::run(command, client, output).await,
        Command::Access(command) => access::run(command, client, output).await,
        Command::Backup(arguments) => backup::run(arguments, client, output).await,
        Command::AcceptClock(arguments) => accept_clock::run(arguments, client, output).await,
        // They were run before there was a session.
        Command::Demo(_)
        | Command::Tutorial(_)
        | Command::Init(_)
        | Command::Serve(_)
        | Command::Ui(_)
        | Command::Health(_)
        | Command::Infer(_)
        | Command::Schema(_)
        | Command::Completions(_)
        | Command::Push(_)
        | Command::Source(_)
        | Command::Restore(_)
        | Command::Transfer(_)
        | Command::Upgrade(_) => Ok(Outcome::Done),
    }
}

/// The directory of a command that only works on an embedded store.
fn required_directory(global: &Global, command: &str) -> Result<PathBuf, Error> {
    let target = Target::resolve(global.data_dir.clone(), global.addr.clone(), None)?;
    match target {
        Target::Directory(directory) => Ok(directory),
        Target::Address(_) => Err(Error::Usage(format!("`lineate {command}` needs --data-dir DIR"))),
    }
}

/// The project of names without one: an option overrides the environment.
fn project(option: Option<Name>) -> Result<Option<Name>, Error> {
    let environment = || std::env::var("LINEATE_PROJECT").ok().filter(|name| !name.is_empty());
    match (option, environment()) {
        (Some(name), _) => Ok(Some(name)),
        (None, Some(name)) => {
            Name::new(name).map(Some).map_err(|cause| Error::Usage(format!("LINEATE_PROJECT: {cause}")))
        }
        (None, None) => Ok(None),
    }
}

fn target(global: Global) -> Result<Target, Error> {
    Target::resolve(global.data_dir, global.addr, std::env::var("LINEATE_ADDR").ok())
}
