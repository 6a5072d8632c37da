//! Refreshes derived views: for a caller, and on their schedules.

use std::time::Instant;

use lineate_node::refresh::{Outdating, RefreshContext, RefreshTime, Refreshed, due_views};
use lineate_proto::v1::{
    RefreshEvent, RefreshOutdatedEvent, RefreshOutdatedReport, RefreshOutdatedRequest, RefreshReport,
    RefreshRequest, refresh_event::Event, refresh_outdated_event, refresh_report,
};
use lineate_types::{Name, TimestampUs, ViewDefinition};

use super::withdrawals::repeat_copies;
use crate::{
    App, Error, Result, blocking, catalog,
    messages::{self, parse},
    streams::{Events, work},
    trace,
};

/// Refreshes a derived view. Streams progress, then the report.
///
/// # Errors
/// The view does not exist, the caller lacks the role in its project, or `again` comes without a time.
pub fn refresh(app: &App, request: RefreshRequest) -> Result<Events<RefreshEvent>> {
    let RefreshRequest { view, at_us, again } = request;
    trace::about("view", &view);
    let view = catalog::view_named(app, &view)?;
    let time = match (at_us.map(TimestampUs), again) {
        (None, false) => RefreshTime::Now,
        (Some(at), false) => RefreshTime::At(at),
        (Some(at), true) => RefreshTime::Again(at),
        (None, true) => {
            return Err(Error::Invalid("`again` repeats the refresh for a time; name it with `at`".into()));
        }
    };
    let worker = app.clone();
    work::run_for(
        app,
        Some(view.project.clone()),
        |progress| async move {
            let (node, principal) = (worker.node().clone(), worker.principal().clone());
            let engine = worker.sql_engine().await?.clone();
            let done =
                run(&worker, &RefreshContext { node, engine, principal, progress }, &view, time).await?;
            let refreshes = done.into_iter().map(|refreshed| message(&worker, refreshed)).collect();
            Ok(RefreshReport { view: view.to_string(), refreshes })
        },
        |progress| RefreshEvent { event: Some(Event::Progress(progress)) },
        |report| RefreshEvent { event: Some(Event::Report(report)) },
    )
}

/// Computes the refreshes again that a withdrawal or late rows have outdated. Streams progress, then the report.
///
/// # Errors
/// The view or the project does not exist, or the caller lacks the role in it.
pub fn refresh_outdated(app: &App, request: &RefreshOutdatedRequest) -> Result<Events<RefreshOutdatedEvent>> {
    use refresh_outdated_event::Event;
    trace::about("view", &request.view);
    let (project, view) = match request.view.as_str() {
        "" => (project_named(app, &request.project)?, None),
        view if parse::reference("view", view)?.name.version.is_some() => {
            return Err(Error::Invalid(format!(
                "all versions of a view are brought up to date; write `{view}` without its version"
            )));
        }
        view => catalog::view_named(app, view).map(|view| (view.project, Some(view.name)))?,
    };
    let worker = app.clone();
    work::run_for(
        app,
        Some(project.clone()),
        |progress| async move {
            // A refresh may read these copies.
            let mut notices = repeat_copies(&worker, worker.principal(), &project, &progress).await.notices;
            let (node, principal) = (worker.node().clone(), worker.principal().clone());
            let context =
                RefreshContext { node, engine: worker.sql_engine().await?.clone(), principal, progress };
            let (done, of_refreshes) = worker
                .refreshes()
                .refresher
                .refresh_outdated(&context, &project, view.as_ref(), Outdating::All)
                .await?;
            notices.extend(of_refreshes);
            count_rows(&worker, &done);
            let refreshes = done.into_iter().map(|refreshed| message(&worker, refreshed)).collect();
            Ok(RefreshOutdatedReport { refreshes, notices: messages::notices(notices) })
        },
        |progress| RefreshOutdatedEvent { event: Some(Event::Progress(progress)) },
        |report| RefreshOutdatedEvent { event: Some(Event::Report(report)) },
    )
}

/// Refreshes one period of each view that is due, if this node leads. So a view with many past periods does not keep others waiting.
/// Returns whether any was refreshed.
pub(crate) async fn refresh_due_views(app: &App) -> bool {
    let (refreshes, node) = (app.refreshes(), app.node().clone());
    let due = match app.leads() {
        true => blocking(move || Ok(due_views(&node))).await.unwrap_or_default(),
        false => Vec::new(),
    };
    refreshes.forget(|failed| due.iter().all(|view| view.id != failed));
    let mut is_any_refreshed = false;
    for view in due.iter().filter(|view| !refreshes.is_paused(view.id, Instant::now())) {
        match next_period(app, view).await {
            Ok(done) => {
                refreshes.forget(|failed| failed == view.id);
                is_any_refreshed |= !done.is_empty();
            }
            Err(error) => {
                let pause = refreshes.fail(view.id, error.to_string(), Instant::now());
                // The error can quote rows, so only callers that may read the view get it.
                tracing::warn!(project = %view.project, %view, ?pause, "failed to refresh a view, will retry; `lineate show` says why");
            }
        }
    }
    is_any_refreshed
}

async fn next_period(app: &App, view: &ViewDefinition) -> Result<Vec<Refreshed>> {
    let context = RefreshContext::of_schedule(app.node().clone(), app.sql_engine().await?.clone());
    run(app, &context, view, RefreshTime::NextPeriod).await
}

async fn run(
    app: &App,
    context: &RefreshContext,
    view: &ViewDefinition,
    time: RefreshTime,
) -> Result<Vec<Refreshed>> {
    let done = app.refreshes().refresher.refresh(context, view, time).await?;
    count_rows(app, &done);
    Ok(done)
}

pub(super) fn count_rows(app: &App, done: &[Refreshed]) {
    app.metrics().rows_written(done.iter().map(|refreshed| refreshed.rows + refreshed.vanished).sum());
}

/// Returns a project in which the caller has the role; the default one for an empty text.
fn project_named(app: &App, text: &str) -> Result<Name> {
    let named = (!text.is_empty()).then(|| parse::unversioned("project", text)).transpose()?;
    let meta = app.node().meta().read();
    let project = meta.catalog().project(named.as_ref().map(|(_, name)| name))?;
    app.check_project(&project)?;
    meta.catalog().check_project(&project)?;
    Ok(project)
}

fn message(app: &App, refreshed: Refreshed) -> refresh_report::Refresh {
    let Refreshed { view, at, rows, vanished, commit_time, record } = refreshed;
    let (commit_time_us, record) = (app.time_us(commit_time), record.to_string());
    refresh_report::Refresh { view, at_us: at.0, rows, vanished, commit_time_us, record }
}
