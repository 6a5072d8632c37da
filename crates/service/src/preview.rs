//! Previews of definitions that are not applied. They change nothing, so the role to read is enough, and every node answers them.

use std::{collections::BTreeMap, sync::Arc};

use arrow::array::RecordBatch;
use futures::{Stream, StreamExt, stream};
use lineate_intake::ForeignFile;
use lineate_node::{
    api::{Freshness, OnProgress},
    refresh::plan_queries,
};
use lineate_proto::{
    file_options, match_mode,
    v1::{
        Column, DefinitionFile, Piece, PreviewEvent, PreviewRequest, Progress, RunInput,
        preview_event::{End, Event, Header},
    },
};
use lineate_state::catalog::{Revising, authored::Definitions};
use lineate_training::{Preview, PreviewLabels, PreviewPlan};
use lineate_types::{Name, Notice, NoticeCode, limits};
use tokio::time::timeout;
use tonic::Status;

use crate::{
    App, Error, Result,
    app::HeldSlots,
    blocking,
    catalog::{self, yaml},
    datasets::{self, targets, waiting},
    lookup,
    messages::{self, parse, pieces},
    streams::{Events, read_ahead, receive, work},
    trace,
};

/// What happens before the first rows.
enum Step {
    Progress(Progress),
    Opened(Box<Opened>),
}

struct Opened {
    preview: Preview,
    /// Without what only the preview knows.
    header: Header,
    warnings: Vec<Notice>,
    /// Holds the permit, and keeps the work listed.
    progress: OnProgress,
}

/// Streams the rows that a training set would have after the definitions of a request were applied.
///
/// # Errors
/// The request is too large or invalid, the caller lacks the role in its project, the store lacks the rows of a view, or there are too many
/// heavy requests. If the labels do not fit, the stream ends with an error.
pub async fn run(
    app: &App,
    request: impl Stream<Item = Result<Piece, Status>>,
) -> Result<Events<PreviewEvent>> {
    let (permit, waited) = (app.heavy_permit()?, app.bounds().send_timeout);
    let receiving = timeout(waited, receive(request, limits::PREVIEW_BYTES));
    let request: Option<PreviewRequest> = receiving.await.map_err(|_| Error::TimedOut { waited })??;
    let mut request = request.ok_or_else(|| {
        let limit = limits::PREVIEW_BYTES >> 20;
        Error::Invalid(format!(
            "the labels and definitions of a preview have at most {limit} MiB; take a sample"
        ))
    })?;
    let labels = labels(&mut request)?;
    let planned = plan(app, request.clone()).await?;
    if labels.files.is_empty() {
        return Ok(only(Ok(event(Event::Header(header(&planned)?)))));
    }
    let service = &planned.service().service;
    trace::about("service", service.name.as_str());
    let listed =
        app.node().tasks().list_work("preview", Some(service.project.clone()), service.name.to_string());
    let (slots, project) = (HeldSlots::new(permit), Some(service.project.clone()));
    let waiter = waiting::waiter(app, project, slots.clone()).filter(|_| !request.no_wait);
    let (opener, app) = (app.clone(), app.clone());
    let opening = move |progress: OnProgress| async move {
        let (mut planned, progress) = (planned, listed.following(slots.held_by(progress)));
        if let Some(waiter) = waiter {
            let needed = planned.needed_refreshes(opener.node(), labels.clone(), progress.clone()).await?;
            if !needed.is_empty() {
                waiter.wait(needed, progress.clone()).await?;
                // The first plan has a read point before these refreshes.
                planned = plan(&opener, request).await?;
            }
        }
        open(&opener, planned, labels, progress).await.map(Box::new)
    };
    let steps = work::stream(None, opening, Step::Progress, Step::Opened);
    let events = steps.flat_map(move |step| match step {
        Ok(Step::Progress(progress)) => only(Ok(event(Event::Progress(progress)))),
        Ok(Step::Opened(opened)) => rows(&app, *opened),
        Err(status) => only(Err(status)),
    });
    Ok(events.boxed())
}

/// Records the read, and opens the rows.
async fn open(app: &App, plan: PreviewPlan, labels: PreviewLabels, progress: OnProgress) -> Result<Opened> {
    let header = header(&plan)?;
    let mut warnings = plan.warnings.clone();
    let of_mode = datasets::warnings(plan.service(), labels.mode).into_iter();
    warnings.extend(of_mode.map(|message| Notice::new(NoticeCode::KnownLater, message)));
    // The service need not be applied, so it has no version.
    let service = &plan.service().service;
    let owners = plan.service().views.iter().map(|view| view.view.project.clone()).collect();
    app.record_query(&service.project, owners, &format!("service:{}/{}", service.project, service.name))
        .await?;
    let preview = plan.open(app.node(), labels, progress.clone()).await?;
    Ok(Opened { preview, header, warnings, progress })
}

/// The header, without what only the opened preview knows.
fn header(plan: &PreviewPlan) -> Result<Header> {
    let inputs = plan.inputs()?.into_iter().map(|(name, data_type)| Column {
        name: name.to_string(),
        r#type: data_type.to_string(),
        ..Column::default()
    });
    let features = plan.service().output.fields().len() as u32;
    let views = plan.stored_views.iter().map(|view| RunInput {
        node: view.node.clone(),
        up_to_us: view.up_to.map(|time| time.0),
        ..RunInput::default()
    });
    Ok(Header { features, inputs: inputs.collect(), views: views.collect(), ..Header::default() })
}

/// Takes what a request says about its labels.
fn labels(request: &mut PreviewRequest) -> Result<PreviewLabels> {
    if request.labels.len() > limits::LOAD_FILES {
        let (files, limit) = (request.labels.len(), limits::LOAD_FILES);
        return Err(Error::Invalid(format!(
            "the labels are in {files} files, but the limit is {limit}; join some"
        )));
    }
    let files =
        request.labels.drain(..).map(|file| ForeignFile::from_bytes(&file.name, file.content)).collect();
    Ok(PreviewLabels {
        files,
        options: file_options(request.file_options.take())?,
        time_column: std::mem::take(&mut request.time_column),
        mode: match_mode("mode", &request.mode)?,
    })
}

async fn plan(app: &App, request: PreviewRequest) -> Result<PreviewPlan> {
    let targets = targets::of_request(&request.targets, request.complete_until_us)?;
    let (project, service) = match request.service.as_str() {
        "" => (None, None),
        named => parse::reference("service", named).map(|named| (named.project, Some(named.name)))?,
    };
    // First, so that the catalog has all that was applied before the request.
    let read_point = lookup::time(app, None, Freshness::default()).await?.read_point();
    let mut file = definitions(app, request.definitions, project).await?;
    // Unlike `apply`, this must not raise the level of the store.
    let level = app.node().meta().read().level();
    let revising = Revising::at(level, false);
    let has_queries = file.views.iter().any(|view| view.sql.is_some());
    let mut of_queries = BTreeMap::new();
    if has_queries {
        (file, of_queries) = plan_queries(app.node(), app.sql_engine().await?, file, revising).await?;
    }
    let node = app.node().clone();
    let mut plan =
        blocking(move || Ok(PreviewPlan::new(&node, file, revising, service, &targets, read_point)?)).await?;
    for (view, warnings) in of_queries {
        // A preview needs the rows of a derived view, so the view is unchanged, and its plan leaves out this warning.
        let warnings = warnings.into_iter().filter(|warning| warning.code != NoticeCode::OnlyKeptRows);
        plan.warnings.extend(warnings.map(|warning| warning.after(&format!("view `{view}`: "))));
    }
    Ok(plan)
}

/// Reads definitions, without their checks and monitors. `project` is that of the service, if the request names one.
async fn definitions(app: &App, files: Vec<DefinitionFile>, project: Option<Name>) -> Result<Definitions> {
    let files = match files.is_empty() {
        true => {
            let project = catalog::project(app, project.clone())?;
            vec![DefinitionFile { name: String::new(), yaml: format!("project: \"{project}\"") }]
        }
        false => files,
    };
    let mut file = blocking(move || yaml::read(&files)).await?;
    app.check_project(&file.project)?;
    if let Some(other) = project.filter(|project| *project != file.project) {
        return Err(Error::Invalid(format!(
            "the service is in project `{other}`, but the definitions are in `{}`; preview one project at a time",
            file.project
        )));
    }
    file.checks.clear();
    file.monitors.clear();
    file.check_counts()?;
    Ok(file)
}

fn rows(app: &App, Opened { preview, header, warnings, progress }: Opened) -> Events<PreviewEvent> {
    let reader = app.clone();
    read_ahead(app, progress, move |send| {
        let schema = pieces::encode(&RecordBatch::new_empty(Arc::clone(preview.schema())))?;
        send(event(Event::Header(Header { schema, as_of_us: preview.as_of().0, ..header })))?;
        let mut notices = preview.run(&mut |rows: RecordBatch| -> lineate_training::Result<()> {
            reader.metrics().rows_read(rows.num_rows() as u64);
            for part in pieces::parts(&rows) {
                for piece in pieces::cut(pieces::encode(&part)?) {
                    send(event(Event::Rows(piece)))?;
                }
            }
            Ok(())
        })?;
        notices.extend(warnings);
        Ok(send(event(Event::End(End { notices: messages::notices(notices) })))?)
    })
}

fn event(event: Event) -> PreviewEvent {
    PreviewEvent { event: Some(event) }
}

fn only(event: Result<PreviewEvent, Status>) -> Events<PreviewEvent> {
    stream::iter([event]).boxed()
}
