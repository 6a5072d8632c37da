//! The sources of views: what they are doing, waiting for them, and steering them. `lineate-sources` does the work.

use std::time::{Duration, Instant};

use lineate_node::{
    Error as NodeError,
    api::{OnProgress, Progress, SourceState, SourceStatus},
};
use lineate_proto::v1::{
    self, ListSourcesRequest, PauseSourceRequest, ResumeSourceRequest, ResumedSource, RetriedMessages,
    RetrySourceEvent, RetrySourceRequest, SourceListing, WaitForSourceEvent, WaitForSourceRequest,
    retry_source_event, wait_for_source_event,
};
use lineate_sources::commit::{ReplayOptions, ReplayedRows};
use lineate_state::{
    catalog::sources::{Changes, Origin, Source},
    command::SourceMode,
};
use lineate_types::{Action, DurationUs, ErrorKind, Name, Phrase, Problem, TimestampUs, phrase};
use tokio::time::{sleep, timeout};

use crate::{
    App, Error, Result,
    catalog::{self, sources::NEEDS_SERVER},
    messages::parse,
    streams::{Events, work},
    trace,
};

/// How often a caller that waits gets progress.
const PROGRESS_PAUSE: Duration = Duration::from_secs(1);
/// How long a resumed source has to show whether it stops again, and how often that is looked at.
const RESUME_TIMEOUT: Duration = Duration::from_secs(20);
const RESUME_PAUSE: Duration = Duration::from_millis(20);

/// The sources of a view, of a project, or all that the caller may see, as the leader knows them.
///
/// # Errors
/// The project does not exist, the view has no source, or the leader cannot be reached.
pub async fn list(app: &App, request: &ListSourcesRequest) -> Result<SourceListing> {
    if !request.view.is_empty() {
        let (project, view) = named(app, &request.view)?;
        return Ok(SourceListing { sources: vec![message(app, status(app, &project, &view).await?)] });
    }
    let project = (!request.project.is_empty()).then(|| Name::new(request.project.as_str()));
    let project = project.transpose().map_err(|cause| Error::Invalid(format!("project {cause}")))?;
    if let Some(project) = &project {
        app.check_project(project)?;
        if !catalog::has_project(app, project) {
            return Err(NodeError::NotFound(format!("project `{project}` does not exist")).into());
        }
    }
    let all = app.node().sources().known_to_leader(project.as_ref(), None).await?;
    let visible = all.into_iter().filter(|status| app.may_use(&status.project));
    Ok(SourceListing { sources: visible.map(|status| message(app, status)).collect() })
}

/// Waits until all that a source has now is committed or rejected. Streams progress, then its status.
///
/// # Errors
/// The view has no source, or the store is embedded. Other errors end the stream.
pub fn wait(app: &App, request: &WaitForSourceRequest) -> Result<Events<WaitForSourceEvent>> {
    use wait_for_source_event::Event;
    let (project, view) = named(app, &request.view)?;
    if app.is_embedded() {
        return Err(needs_server("wait"));
    }
    let (app, limit) = (app.clone(), request.timeout_us.map_or(Duration::MAX, Duration::from_micros));
    // Waiting is no work, so it takes no permit.
    Ok(work::stream(
        None,
        move |progress| async move { wait_at_most(&app, &project, &view, limit, progress).await },
        |progress| WaitForSourceEvent { event: Some(Event::Progress(progress)) },
        |report| WaitForSourceEvent { event: Some(Event::Report(report)) },
    ))
}

/// Stops reading a source until it is resumed.
///
/// # Errors
/// The view has no source, or the caller lacks the role in its project.
pub async fn pause(app: &App, request: &PauseSourceRequest) -> Result<v1::SourceStatus> {
    let (project, view) = named(app, &request.view)?;
    app.sources().pause(app.node(), app.principal(), &project, &view).await?;
    Ok(message(app, status(app, &project, &view).await?))
}

/// Lets a paused or stopped source go on.
///
/// # Errors
/// The view has no source, the caller lacks the role in its project, or what has stopped it is still there. Only operators accept a gap.
pub async fn resume(app: &App, request: &ResumeSourceRequest) -> Result<ResumedSource> {
    let (project, view) = named(app, &request.view)?;
    if request.accept_gap {
        app.check_operator(&project, "accepting a gap can lose or repeat rows")?;
    }
    let was_stopped =
        matches!(app.node().sources().stored(&project, &view)?.mode, SourceMode::Stopped { .. });
    if was_stopped {
        app.node().sources().forget(&project, &view);
    }
    let resumed =
        app.sources().resume(app.node(), app.principal(), &project, &view, request.accept_gap).await?;
    if was_stopped && !request.accept_gap && !app.is_embedded() {
        check_going_on(app, &project, &view).await?;
    }
    Ok(ResumedSource { source: Some(message(app, status(app, &project, &view).await?)), gap: resumed.gap })
}

/// Converts the rejected messages of a source again. Streams progress, then the report.
///
/// # Errors
/// The view has no source, or there are too many heavy requests. Other errors end the stream.
pub fn retry(app: &App, request: &RetrySourceRequest) -> Result<Events<RetrySourceEvent>> {
    use retry_source_event::Event;
    let ((project, view), worker) = (named(app, &request.view)?, app.clone());
    work::run(
        app,
        move |progress| async move {
            progress(Progress { phase: "converting rejected messages", ..Progress::default() });
            let retried = worker.sources().retry(worker.node(), worker.principal(), &project, &view).await?;
            // It holds the permit.
            drop(progress);
            Ok(RetriedMessages { repaired: retried.repaired, still_rejected: retried.still_rejected })
        },
        |progress| RetrySourceEvent { event: Some(Event::Progress(progress)) },
        |report| RetrySourceEvent { event: Some(Event::Report(report)) },
    )
}

/// Reads what a source still has, and repairs its view. Streams progress, then the report.
///
/// # Errors
/// The view has no source, the store is embedded, or the project is governed and the caller is no operator. Other errors end the stream.
pub fn replay(app: &App, request: &v1::ReplaySourceRequest) -> Result<Events<v1::ReplaySourceEvent>> {
    use v1::replay_source_event::Event;
    let (project, view) = named(app, &request.view)?;
    crate::writes::governed::check_replay(app, &project, &view)?;
    if app.is_embedded() {
        return Err(needs_server("replay it"));
    }
    let options = ReplayOptions {
        since: parse::time(request.since_us),
        is_plan: request.plan,
        is_confirmed: request.confirmed,
    };
    let worker = app.clone();
    work::run(
        app,
        move |progress| async move {
            let replaying = worker.sources().replay(
                worker.node(),
                worker.principal(),
                (&project, &view),
                options,
                progress,
            );
            let rows = tokio::select! {
                rows = Box::pin(replaying) => rows?,
                () = worker.stop().cancelled() => return Err(Error::Stopping),
            };
            let source = worker.node().sources().stored(&project, &view)?.source;
            Ok(replay_report(&project, &source, &rows, options))
        },
        |progress| v1::ReplaySourceEvent { event: Some(Event::Progress(progress)) },
        |report| v1::ReplaySourceEvent { event: Some(Event::Report(report)) },
    )
}

fn replay_notices(source: &Source, rows: &ReplayedRows) -> Vec<Phrase> {
    let is_table = matches!(source.origin, Origin::Table { .. } | Origin::Delta { .. });
    let is_mirror = source.changes == Some(Changes::Mirror);
    let mut notices = Vec::new();
    if rows.replaced > 0 && (is_table || is_mirror) {
        notices.push(
            "the source has only today's values, and they count from when their rows were known; if a column that was not read has \
             changed since then, earlier labels see its later value",
        );
    }
    if rows.kept > 0 {
        notices
            .push("kept rows stay as they are: the source no longer has them, or they were not read again");
    }
    if rows.outdated > 0 && rows.load.is_some() {
        notices.push(
            "labels from before a row was updated or deleted still get its old values, and null for an added feature; a model can learn \
             from that which rows change later",
        );
    }
    if rows.rewrites {
        notices.push("earlier loads and pushes are rewritten, and can then only be withdrawn together");
    }
    let mut notices: Vec<Phrase> = notices.into_iter().map(Phrase::from).collect();
    if !rows.empty_features.is_empty() {
        let names = rows.empty_features.join("`, `");
        notices.push(phrase!("the source has no value for `{names}`; check the name or `from` in the view"));
    }
    if rows.rejected > 0 {
        notices.push(phrase!(
            "the source has rejected messages or files ({}); {retry} reads them again",
            rows.rejected;
            retry = Action::retry_source(&source.view)
        ));
    }
    notices
}

/// What a caller must confirm.
fn replay_warnings(source: &Source, rows: &ReplayedRows) -> Vec<Phrase> {
    let ReplayedRows { returned, skipped, guessed, left_behind, doubled, outdated, emptied, removed, .. } =
        *rows;
    let view = &source.view;
    let mut warnings = Vec::new();
    if returned > 0 {
        warnings.push(phrase!("withdrawn rows would return (up to {returned})"));
    }
    if skipped > 0 {
        warnings.push(phrase!(
            "messages whose rows are not found would be skipped ({skipped}), because the topic has updates or deletions; to get them \
             all, define a new view with this source"
        ));
    }
    if guessed > 0 {
        warnings.push(phrase!(
            "events without an id would be replaced by messages that share only their keys and time ({guessed}); if these are other \
             events, the stored ones are lost"
        ));
    }
    if left_behind > 0 {
        warnings.push(phrase!(
            "rows that the source no longer has would stay in an earlier version ({left_behind}); to keep them, run \
             {fill} first";
            fill = Action::fill(view)
        ));
    }
    if doubled > 0 {
        warnings.push(phrase!(
            "rows would be added beside stored ones of the same period that were not found in the source ({doubled}); if those are the \
             same rows with another form of a key, id or time, they would count twice, so withdraw them first"
        ));
    }
    if rows.revived > 0 {
        warnings.push(phrase!(
            "rows would be added that may be earlier versions of events that were erased by a second key ({}); if so, remove all \
             versions of those events from the source first",
            rows.revived
        ));
    }
    if outdated > 0 {
        warnings.push(phrase!(
            "rows that were updated, deleted or not read again would keep their old values, and null for an added feature (up to \
             {outdated}); a model can learn from that which rows change later, so train on labels after the replay"
        ));
        if source.compare.is_some() {
            warnings.push("rows whose cursor is null are not read again".into());
        }
        if source.filter.is_some() {
            warnings
                .push("rows that `where` leaves out now stay in the past, unless you withdraw them".into());
        }
    }
    if emptied > 0 {
        warnings.push(phrase!(
            "rows would get nulls in place of values ({emptied}); check each `from` of the view"
        ));
    }
    if removed > 0 {
        warnings.push(phrase!("rows whose messages `where` leaves out now would be removed ({removed})"));
    }
    warnings
}

fn replay_report(
    project: &Name,
    source: &Source,
    rows: &ReplayedRows,
    options: ReplayOptions,
) -> v1::ReplayedSource {
    let must_ask = rows.needs_confirmation() && !options.is_confirmed;
    let notices = replay_notices(source, rows);
    let confirmation = must_ask.then(|| Phrase::join(replay_warnings(source, rows), "; "));
    v1::ReplayedSource {
        view: format!("{project}/{}", source.view),
        load: rows.load.map(|load| format!("load:l{}", load.0)),
        replaced: rows.replaced,
        added: rows.added,
        returned: rows.returned,
        unchanged: rows.unchanged,
        kept: rows.kept,
        left_behind: rows.left_behind,
        unfit: rows.unfit,
        rewrites: rows.rewrites,
        removed: rows.removed,
        skipped: rows.skipped,
        actions: lineate_proto::actions(notices.iter().chain(&confirmation).flat_map(Phrase::actions)),
        notices: notices.iter().map(ToString::to_string).collect(),
        confirmation: confirmation.as_ref().map(ToString::to_string),
    }
}

/// The status in a message of the leader. `None` if the message is invalid.
pub fn status_in(message: v1::SourceStatus) -> Option<SourceStatus> {
    let states = [SourceState::Following, SourceState::Retrying, SourceState::Paused, SourceState::Stopped];
    Some(SourceStatus {
        project: Name::new(message.project).ok()?,
        view: Name::new(message.view).ok()?,
        origin: message.origin,
        state: states.into_iter().find(|state| state.as_str() == message.state)?,
        is_observed: message.observed,
        position: message.position,
        behind: message.behind,
        lag: message.lag_us.map(DurationUs),
        rejected: message.rejected,
        error: message.error.map(|error| lineate_proto::phrase(&error, &message.actions)),
        retrying_for: message.retrying_for_us.map(DurationUs),
        doubt: message.doubt.map(|doubt| lineate_proto::phrase(&doubt, &message.actions)),
        notices: message
            .notices
            .iter()
            .map(|notice| lineate_proto::phrase(notice, &message.actions))
            .collect(),
        has_unmet_condition: message.has_unmet_condition,
        caught_up_at: message.caught_up_at_us.map(TimestampUs),
        modified_at: message.modified_at_us.map(TimestampUs),
    })
}

/// Waits until the task of a resumed source has reached it, or failed to. Only its reader can tell whether the cause of a stop is gone.
async fn check_going_on(app: &App, project: &Name, view: &Name) -> Result<()> {
    let since = Instant::now();
    loop {
        let is_observed = app.node().sources().observation(project, view).is_some();
        if let Some(why) = app.node().sources().stored(project, view)?.mode.why_stopped() {
            let refusal = phrase!("the source of `{view}` stays stopped: {why}"; why = why);
            return Err(Problem::new(ErrorKind::Conflict, refusal).into());
        }
        if is_observed || !app.leads() || since.elapsed() >= RESUME_TIMEOUT {
            return Ok(());
        }
        sleep(RESUME_PAUSE).await;
    }
}

async fn wait_at_most(
    app: &App,
    project: &Name,
    view: &Name,
    limit: Duration,
    progress: OnProgress,
) -> Result<v1::SourceStatus> {
    let is_complete = tokio::select! {
        waited = timeout(limit, app.sources().wait(app.node(), project, view)) => waited.ok().transpose()?.is_some(),
        error = report_progress(app, project, view, &progress) => return Err(error),
        () = app.stop().cancelled() => return Err(Error::Stopping),
    };
    let status = status(app, project, view).await?;
    if is_complete {
        return Ok(message(app, status));
    }
    let doing = match (status.state, status.is_observed) {
        (SourceState::Following, false) => "has not been reached yet".to_owned(),
        (state, _) => format!("is {}", state.as_str()),
    };
    let behind = status.behind.filter(|behind| *behind > 0).map(|behind| format!(", {behind} behind"));
    let why = status.error.map(|error| phrase!(": {error}"; error = error));
    let why = why.or_else(|| {
        status.notices.first().map(|notice| phrase!("; its status notes: {notice}"; notice = notice))
    });
    Err(Error::SourceBehind(phrase!(
        "the source of {view} has not caught up in time; it {doing}{}{why}",
        behind.unwrap_or_default();
        why = why.unwrap_or_default()
    )))
}

/// Says how far a source is, again and again, until this node cannot tell any more.
async fn report_progress(app: &App, project: &Name, view: &Name, progress: &OnProgress) -> Error {
    let mut most_behind = 0;
    loop {
        sleep(PROGRESS_PAUSE).await;
        if !app.leads() {
            return NodeError::NotReady.into();
        }
        let SourceStatus { state, behind, .. } = match status(app, project, view).await {
            Ok(status) => status,
            Err(error) => return error,
        };
        most_behind = behind.unwrap_or(0).max(most_behind);
        progress(Progress {
            phase: if state == SourceState::Retrying { "retrying the source" } else { "reading the source" },
            done: behind.map_or(0, |behind| most_behind - behind),
            total: behind.map(|_| most_behind).filter(|total| *total > 0),
            ..Progress::default()
        });
    }
}

/// The project and the name of a view that has a source, if the caller has the role there.
fn named(app: &App, text: &str) -> Result<(Name, Name)> {
    trace::about("view", text);
    if parse::reference("view", text)?.name.version.is_some() {
        return Err(Error::Invalid(format!(
            "a source feeds all versions of its view; write `{text}` without its version"
        )));
    }
    let view = catalog::view_named(app, text)?;
    if catalog::has_source(app, &view) { Ok((view.project, view.name)) } else { Err(no_source(&view.name)) }
}

async fn status(app: &App, project: &Name, view: &Name) -> Result<SourceStatus> {
    let all = app.node().sources().known_to_leader(Some(project), Some(view)).await?;
    all.into_iter().find(|status| status.view == *view).ok_or_else(|| no_source(view))
}

fn no_source(view: &Name) -> Error {
    let why = phrase!("view `{view}` has no `source`; {list} lists those that have one"; list = Action::list_sources());
    Problem::new(ErrorKind::NotFound, why).into()
}

/// Refuses what an embedded store cannot do with a source.
fn needs_server(task: &str) -> Error {
    Problem::invalid(
        phrase!("{NEEDS_SERVER}, and {task} there with {option}"; option = Action::option_address()),
    )
    .into()
}

fn message(app: &App, status: SourceStatus) -> v1::SourceStatus {
    let mut notices = status.notices;
    notices.extend(app.is_embedded().then(|| Phrase::from(NEEDS_SERVER)));
    let texts = Phrase::join(status.error.iter().chain(&status.doubt).chain(&notices), " ");
    v1::SourceStatus {
        actions: lineate_proto::actions(texts.actions()),
        project: status.project.to_string(),
        view: status.view.to_string(),
        origin: status.origin,
        state: status.state.as_str().to_owned(),
        observed: status.is_observed,
        position: status.position,
        behind: status.behind,
        lag_us: status.lag.map(|lag| lag.0),
        rejected: status.rejected,
        error: status.error.as_deref().map(str::to_owned),
        retrying_for_us: status.retrying_for.map(|duration| duration.0),
        doubt: status.doubt.as_deref().map(str::to_owned),
        notices: notices.iter().map(ToString::to_string).collect(),
        has_unmet_condition: status.has_unmet_condition,
        caught_up_at_us: status.caught_up_at.map(|time| time.0),
        modified_at_us: status.modified_at.map(|time| time.0),
    }
}
