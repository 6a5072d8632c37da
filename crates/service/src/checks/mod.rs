//! Checks and monitors: running them for a caller or on their schedules, and their results.

pub(crate) mod definitions;
mod examples;
pub mod gates;
mod system;

use std::collections::BTreeSet;

use lineate_ledger::Commitment;
use lineate_node::api::{OnProgress, Progress};
use lineate_proto::v1::{
    self, CheckFinding, CheckReport, ListChecksRequest, RunChecksEvent, RunChecksRequest,
    run_checks_event::Event,
};
use lineate_state::catalog::watches::{DefinedWatch, Watch};
use lineate_types::{Name, NodeKind, NodeRef, Phrase, TimestampUs};
use lineate_watch::{CheckResult, Distributions, Finding, Outputs, State, Store, views_read};

pub use self::{
    examples::{list_with_examples, name_examples},
    system::overdue_erasures,
};
use crate::{
    App, Error, Result, blocking, catalog,
    messages::parse,
    reads::Action,
    streams::{Events, work},
    trace,
};

/// Runs checks. Streams progress, then the report.
///
/// # Errors
/// There are too many heavy requests. Other errors end the stream.
pub fn run(app: &App, request: RunChecksRequest) -> Result<Events<RunChecksEvent>> {
    trace::about("node", &request.node);
    let worker = app.clone();
    work::run(
        app,
        |progress| async move { run_selected(&worker, request, progress).await },
        |progress| RunChecksEvent { event: Some(Event::Progress(progress)) },
        |report| RunChecksEvent { event: Some(Event::Report(report)) },
    )
}

async fn run_selected(app: &App, request: RunChecksRequest, progress: OnProgress) -> Result<CheckReport> {
    let (store, at) = (store(app).await, request.at_us.map(TimestampUs));
    let watches = match request.node.as_str() {
        "" => defined(app, &request.project)?,
        node => match node.parse() {
            Ok(NodeRef::Named { kind: NodeKind::Model, name, .. }) if name.version.is_some() => {
                return gates::try_all(app, node.trim_start_matches("model:")).await;
            }
            _ => selected(app, &store, node).await?,
        },
    };
    let mut results = Vec::new();
    for defined in &watches {
        progress(Progress {
            phase: "checking",
            done: results.len() as u64,
            total: Some(watches.len() as u64),
            unit: "checks",
            rows: 0,
        });
        // Its findings, and the cause of an error, can quote values.
        app.record_query(&defined.project, app.owners_read_by(&defined.project), &title(defined)).await?;
        let mut result = app.watcher().run(&store, defined, at).await?;
        if at.is_none() && app.for_writing().is_ok_and(|writer| writer.may_use(&defined.project)) {
            // The caller gets its result even if the disk is full.
            match app.watcher().record(&store, defined, result.clone()).await {
                Ok(recorded) => result = recorded,
                Err(error) => {
                    tracing::warn!(%error, check = result.check, "failed to record the result of a check")
                }
            }
        }
        results.push(with_definition(app, message(result), defined).await?);
    }
    if request.node.is_empty() && at.is_none() {
        results.extend(system::failures(app, &request.project).await?);
    } else if request.node.starts_with("view:") && at.is_none() {
        let (_, project, view) = definitions::parse_name(app, &request.node)?;
        results.extend(system::skipping_schedules(app, project.as_str(), Some(view)).await);
    }
    Ok(CheckReport { results })
}

/// What the record of reads calls a watch.
fn title(defined: &DefinedWatch) -> String {
    format!("check:{}/{}", defined.project, defined.watch.name())
}

/// The watches with results of a project, or of all that the caller may see.
fn defined(app: &App, project: &str) -> Result<Vec<DefinedWatch>> {
    if !project.is_empty() {
        let project = Name::new(project).map_err(|cause| Error::Invalid(format!("project {cause}")))?;
        app.check_project(&project)?;
        if !catalog::has_project(app, &project) {
            return Err(lineate_node::Error::NotFound(format!("project `{project}` does not exist")).into());
        }
    }
    let catalog = app.catalog();
    let is_wanted = |defined: &&DefinedWatch| {
        (project.is_empty() || defined.project.as_str() == project)
            && app.may_use(&defined.project)
            && defined.watch.has_results()
    };
    Ok(catalog.watches().filter(is_wanted).cloned().collect())
}

/// The watches that a node stands for, at least one.
async fn selected(app: &App, store: &Store, node: &str) -> Result<Vec<DefinedWatch>> {
    let (kind, project, name) = definitions::parse_name(app, node)?;
    let (all, mut selected) = (defined(app, project.as_str())?, Vec::new());
    for defined in &all {
        let is_selected = match (kind, &defined.watch) {
            ("check", Watch::Check(check)) => check.name.as_str() == name,
            ("view", Watch::View(watch)) => watch.view.as_str() == name,
            ("view" | "source", Watch::Source(source)) => source.view.as_str() == name,
            // A query that cannot be planned may be about the view.
            ("view", Watch::Check(check)) => {
                let views = views_read(store, &project, &check.fails).await;
                views.map_or(check.fails.contains(name), |views| {
                    views.iter().any(|view| view.as_str() == name)
                })
            }
            ("model" | "monitor", Watch::Monitor(monitor)) => {
                monitor.model.as_str() == name || format!("{}@{}", monitor.model, monitor.alias) == name
            }
            _ => false,
        };
        selected.extend(is_selected.then(|| defined.clone()));
    }
    if selected.is_empty() {
        let names: Vec<String> = all.iter().take(10).map(|defined| defined.watch.name()).collect();
        let instead = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        return Err(lineate_node::Error::NotFound(format!(
            "no check is about {node}; those of project {project}: {instead}"
        ))
        .into());
    }
    Ok(selected)
}

/// The last result of each check. One that has not run yet is unknown.
///
/// # Errors
/// The project does not exist, or the results cannot be read.
pub async fn list(app: &App, request: &ListChecksRequest) -> Result<CheckReport> {
    let (watches, mut results) = (defined(app, &request.project)?, Vec::new());
    for of_project in watches.chunk_by(|left, right| left.project == right.project) {
        let Some(DefinedWatch { project, .. }) = of_project.first() else { continue };
        let mut last = app.watcher().last(app.node(), project).await?;
        for defined in of_project {
            let check = defined.watch.name();
            let found = last.extract_if(.., |result| result.check == check).last().map(message);
            let result = found.unwrap_or_else(|| {
                let (state, detail) = (State::Unknown.as_str().to_owned(), "it has not run yet".to_owned());
                let summary = Some(CheckFinding { state, detail, ..CheckFinding::default() });
                v1::CheckResult { project: project.to_string(), check, summary, ..v1::CheckResult::default() }
            });
            results.push(with_definition(app, result, defined).await?);
        }
        results.extend(last.into_iter().map(message));
    }
    results.extend(system::failures(app, &request.project).await?);
    Ok(CheckReport { results })
}

/// The results of a monitor in its last windows, oldest first.
///
/// # Errors
/// The caller lacks the role in the project, or the results cannot be read.
pub async fn by_window(app: &App, project: &str, check: &str, windows: u32) -> Result<Vec<v1::CheckResult>> {
    let project = parse::reference("project", project)?.name.name;
    app.check_project(&project)?;
    let Some(Watch::Monitor(monitor)) =
        app.catalog().watch(&project, check).map(|defined| defined.watch.clone())
    else {
        return Ok(Vec::new());
    };
    let since = TimestampUs(app.now().0.saturating_sub(monitor.window.0.saturating_mul(windows.into())));
    let mut results = app.watcher().history(app.node(), &project, check.to_owned(), since).await?;
    results.reverse();
    results.dedup_by_key(|result| result.summary.window);
    Ok(results.into_iter().rev().filter(|result| result.summary.window.is_some()).map(message).collect())
}

/// A column in the training set, and in the window that a monitor judges at a time. `None` if there is nothing to compare.
///
/// # Errors
/// The caller lacks the role in the project of the monitor or of the training set, too much is being read, or the rows cannot be read.
pub async fn distributions(
    app: &App,
    project: &str,
    check: &str,
    column: &str,
    at: TimestampUs,
) -> Result<Option<Distributions>> {
    let project = parse::reference("project", project)?.name.name;
    app.check_project(&project)?;
    let Some(defined) = app.catalog().watch(&project, check).cloned() else { return Ok(None) };
    let (permit, reader, column) = (app.stream_permit()?, app.clone(), column.to_owned());
    app.record_scan(Action::Query, &project, &title(&defined)).await?;
    // The permit is held until the reading ends, also if the caller leaves.
    let reading = tokio::spawn(async move {
        let _permit = permit;
        reader.watcher().distributions(reader.node(), &defined, &column, at).await
    });
    let found = reading.await.map_err(lineate_node::Error::from)??;
    if let Some(found) = &found {
        app.check_project(&found.project)?;
    }
    Ok(found)
}

/// What the version that a monitor watches has predicted in its newest windows.
///
/// # Errors
/// The caller lacks the role in the project, too much is being read, or the log cannot be read.
pub async fn outputs(app: &App, project: &str, check: &str) -> Result<Outputs> {
    let project = parse::reference("project", project)?.name.name;
    app.check_project(&project)?;
    let Some(defined) = app.catalog().watch(&project, check).cloned() else { return Ok(Outputs::default()) };
    let (permit, reader) = (app.stream_permit()?, app.clone());
    app.record_scan(Action::Query, &project, &title(&defined)).await?;
    // The permit is held until the reading ends, also if the caller leaves.
    let reading = tokio::spawn(async move {
        let _permit = permit;
        reader.watcher().outputs(reader.node(), &defined).await
    });
    Ok(reading.await.map_err(lineate_node::Error::from)??)
}

/// Runs and records the checks that are due, one at a time, if this node leads. Returns whether it could tell which are due.
pub(crate) async fn run_due(app: &App) -> bool {
    let watcher = app.watcher();
    let due = watcher
        .due(app.node())
        .await
        .inspect_err(|error| tracing::warn!(%error, "failed to read the results of checks, will retry"));
    let is_done = due.is_ok();
    for defined in due.into_iter().flatten() {
        let recording = async {
            let store = store(app).await;
            watcher.record(&store, &defined, watcher.run(&store, &defined, None).await?).await
        };
        if let Err(error) = recording.await {
            tracing::warn!(%error, project = %defined.project, check = defined.watch.name(), "failed to record the result of a check, will retry");
        }
    }
    is_done
}

async fn store(app: &App) -> Store {
    Store { node: app.node().clone(), engine: app.sql_engine().await.ok().cloned() }
}

async fn with_definition(
    app: &App,
    result: v1::CheckResult,
    defined: &DefinedWatch,
) -> Result<v1::CheckResult> {
    // The names of approvers are read from disk.
    let (node, watch) = (app.node().clone(), defined.watch.clone());
    let definition =
        blocking(move || Ok(watch.lines(|agent| node.texts().shown_text(Commitment(agent))))).await?;
    Ok(v1::CheckResult { record: defined.record.to_string(), definition, ..result })
}

fn message(result: CheckResult) -> v1::CheckResult {
    let CheckResult { project, check, checked_at, since, summary, findings, models, query } = result;
    let findings: Vec<Finding> = findings.into_iter().map(Finding::with_example).collect();
    let texts =
        findings.iter().chain([&summary]).flat_map(|finding| finding.detail.iter().chain(&finding.cause));
    let actions: BTreeSet<_> = texts.flat_map(Phrase::actions).cloned().collect();
    v1::CheckResult {
        project: project.to_string(),
        check,
        summary: Some(finding_message(summary)),
        findings: findings.into_iter().map(finding_message).collect(),
        actions: lineate_proto::actions(&actions),
        models,
        query,
        checked_at_us: Some(checked_at.0),
        since_us: since.map(|since| since.0),
        ..v1::CheckResult::default()
    }
}

fn finding_message(finding: Finding) -> CheckFinding {
    let is_uncompared = finding.is_uncompared();
    let Finding { column, state, statistic, value, limit, window, detail, cause, .. } = finding;
    let mut message = CheckFinding {
        column,
        state: state.as_str().to_owned(),
        statistic: statistic.unwrap_or_default(),
        value,
        limit,
        window_us: window.map(|window| window.0),
        detail: detail.unwrap_or_default().to_string(),
        cause: String::new(),
        is_uncompared,
    };
    add_cause(&mut message, cause);
    message
}

/// The caller may read the rows that a cause can quote. It also ends the detail, so that the detail alone is a whole answer.
fn add_cause(finding: &mut CheckFinding, cause: Option<Phrase>) {
    if let Some(cause) = cause {
        finding.detail = format!("{}: {cause}", finding.detail);
        finding.cause = cause.to_string();
    }
}
