//! Training sets in parts: beginning one, joining and verifying a part, and recording all.

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use lineate_node::{Slot, api::OnProgress};
use lineate_proto::{
    match_mode,
    v1::{
        self, BeginDatasetRequest, BegunDataset, Column, CommitDatasetRequest, CreateDatasetEvent,
        JoinPartEvent, JoinPartRequest, PartListing, Piece, Progress, VerifyDatasetEvent, VerifyPartRequest,
        WaitForRefreshesEvent, begun_dataset::Holders, create_dataset_event, join_part_event::Event,
        verify_dataset_event, wait_for_refreshes_event,
    },
};
use lineate_training::{BegunParts, JoinedPart, Part, PartsRequest, PartsToCommit, Ticket};
use lineate_types::limits;
use tokio::time::timeout;
use tonic::Status;

use super::{created, find, names, record_features, report, snapshot, targets, waiting, warnings};
use crate::{
    App, Error, Result,
    app::HeldSlots,
    blocking,
    messages::{self, parse, pieces},
    reads::title_of_dataset,
    streams::{Events, read_ahead, receive, work},
    trace,
};

/// What a request with a part has beside its bytes, at most.
const ENVELOPE_BYTES: usize = 64 * 1024;

/// What happens before the bytes of a part.
enum Step {
    Progress(Progress),
    /// The callback holds the permit while the part is in memory.
    Joined(Box<(JoinedPart, OnProgress)>),
}

/// Waits for the scheduled refreshes that are due in the views of a request to [`begin`], whose labels are not known yet. Streams progress.
///
/// # Errors
/// The request is invalid, or the caller lacks the role in its project.
pub fn wait(app: &App, request: &BeginDatasetRequest) -> Result<Events<WaitForRefreshesEvent>> {
    use wait_for_refreshes_event::{End, Event};
    trace::about("dataset", &request.name);
    let (project, _, service) = names(app, &request.name, &request.service)?;
    let mode = match_mode("mode", &request.mode)?;
    let targets = targets::of_request(&request.targets, request.complete_until_us)?;
    let needed = lineate_training::due_refreshes(app.node(), project.as_ref(), &service, mode, &targets)?;
    let waiter =
        waiting::waiter(app, project, HeldSlots::default()).filter(|_| request.snapshot_us.is_none());
    let waiting = |progress| async move {
        if let Some(waiter) = waiter {
            waiter.wait(needed, progress).await?;
        }
        Ok(End {})
    };
    Ok(work::stream(
        None,
        waiting,
        |progress| WaitForRefreshesEvent { event: Some(Event::Progress(progress)) },
        |end| WaitForRefreshesEvent { event: Some(Event::End(end)) },
    ))
}

/// Takes a snapshot, and returns the ticket for joining at it.
///
/// # Errors
/// The request is invalid, the caller lacks the role in its project, or there are too many heavy requests.
pub async fn begin(app: &App, request: BeginDatasetRequest) -> Result<BegunDataset> {
    trace::about("dataset", &request.name);
    let (project, name, service) = names(app, &request.name, &request.service)?;
    let (_permit, mode) = (app.heavy_permit_for(project.clone())?, match_mode("mode", &request.mode)?);
    let request = PartsRequest {
        project,
        name,
        service,
        labels: request.labels,
        time_column: request.time_column,
        mode,
        snapshot: snapshot(app, request.snapshot_us),
        split: Some(request.split).filter(|rule| !rule.is_empty()),
        targets: targets::of_request(&request.targets, request.complete_until_us)?,
    };
    let BegunParts { ticket, plan, snapshot, time_column, part_rows, bucket_keys } =
        lineate_training::begin_parts(app.node(), request).await?;
    let bucket_keys = bucket_keys.into_iter().map(|(name, key_type)| Column {
        name: name.to_string(),
        r#type: key_type.to_string(),
        ..Column::default()
    });
    let holders = app.node().cluster().holders_of_ranges().into_iter();
    let holders =
        holders.map(|peers| Holders { nodes: peers.iter().map(|peer| peer.node().into()).collect() });
    Ok(BegunDataset {
        ticket: ticket.into(),
        snapshot_us: app.time_us(snapshot),
        time_column,
        part_rows,
        bucket_keys: bucket_keys.collect(),
        holders: holders.collect(),
        sample_rows: part_rows.min(limits::PARTS_SAMPLE_ROWS as u64),
        warnings: warnings(&plan, mode),
    })
}

/// Joins the labels of a part. Streams progress, then its file, then its receipt.
///
/// # Errors
/// The request is too large, the ticket is invalid, the caller lacks the role in its project, or there are too many heavy requests.
pub async fn join(
    app: &App,
    request: impl Stream<Item = Result<Piece, Status>>,
) -> Result<Events<JoinPartEvent>> {
    let (JoinPartRequest { ticket, labels }, permit) = admit(app, request, limits::PART_LABEL_BYTES).await?;
    let ticket = open(app, ticket).await?;
    record_features(app, Some(&ticket.project), &ticket.service()).await?;
    let (node, app) = (app.node().clone(), app.clone());
    let joining = |progress: OnProgress| async move {
        Ok(Box::new((lineate_training::join_part(&node, ticket, labels, progress.clone()).await?, progress)))
    };
    let steps = work::stream(Some(permit), joining, Step::Progress, Step::Joined);
    let events = steps.flat_map(move |step| match step {
        Ok(Step::Progress(progress)) => stream::iter([Ok(event(Event::Progress(progress)))]).boxed(),
        Ok(Step::Joined(joined)) => send(&app, *joined),
        Err(status) => stream::iter([Err(status)]).boxed(),
    });
    Ok(events.boxed())
}

fn send(app: &App, (joined, permit): (JoinedPart, OnProgress)) -> Events<JoinPartEvent> {
    let JoinedPart { part, content, receipt, notices } = joined;
    app.metrics().rows_read(part.0.rows);
    read_ahead(app, permit, move |send| {
        pieces::cut(content).try_for_each(|piece| send(event(Event::Data(piece.data))))?;
        let (file, receipt, notices) = (Some(message(part)), receipt.into(), messages::notices(notices));
        Ok(send(event(Event::Part(v1::JoinedPart { file, receipt, notices })))?)
    })
}

/// Records parts as a new version of a training set. Streams progress, then the result.
///
/// # Errors
/// The request is invalid, the caller lacks the role in its project, or there are too many heavy requests.
pub async fn commit(app: &App, request: CommitDatasetRequest) -> Result<Events<CreateDatasetEvent>> {
    let CommitDatasetRequest { ticket, receipts, location, sample_upload_id, position, run } = request;
    let (ticket, requester) = (open(app, ticket).await?, parse::requester(app.principal(), position)?);
    let (sample, run) = (parse::upload_id(&sample_upload_id)?, app.checked_run(&run)?);
    let (worker, project) = (app.clone(), Some(ticket.project.clone()));
    work::run_for(
        app,
        project,
        |progress| async move {
            let recorded = record_features(&worker, Some(&ticket.project), &ticket.service()).await;
            recorded.inspect_err(|_| drop(worker.node().writes().uploads().take(sample)))?;
            let parts = PartsToCommit { ticket, receipts, location, sample, run };
            let made = lineate_training::commit_parts(worker.node(), requester, parts, progress).await?;
            // The costs are those of the sample.
            Ok(v1::Dataset { costs: Vec::new(), ..created(&worker, made)? })
        },
        |progress| CreateDatasetEvent { event: Some(create_dataset_event::Event::Progress(progress)) },
        |dataset| CreateDatasetEvent { event: Some(create_dataset_event::Event::Dataset(dataset)) },
    )
}

/// Lists the parts of a training set.
///
/// # Errors
/// It does not exist or is not in parts, the caller lacks the role in its project, or the hashes were erased.
pub async fn list(app: &App, named: String) -> Result<PartListing> {
    trace::about("dataset", &named);
    let app = app.clone();
    blocking(move || {
        let state = find(&app, &named)?;
        let parts = lineate_training::list_parts(app.node(), &state)?.into_iter().map(message).collect();
        let location = state.draft.parts.as_ref().and_then(|parts| app.node().texts().text(parts.location));
        let dataset = format!("{}/{}@v{}", state.draft.project, state.draft.name, state.version);
        Ok(PartListing { dataset, location: location.unwrap_or_default(), parts })
    })
    .await
}

/// Verifies a part. Streams progress, then the report.
///
/// # Errors
/// The request is too large, the training set does not exist, the caller lacks the role in its project, or there are too many heavy requests.
pub async fn verify(
    app: &App,
    request: impl Stream<Item = Result<Piece, Status>>,
) -> Result<Events<VerifyDatasetEvent>> {
    let (VerifyPartRequest { dataset, part, content }, permit) =
        admit(app, request, limits::PART_BYTES + ENVELOPE_BYTES).await?;
    trace::about("dataset", &dataset);
    let (finder, worker) = (app.clone(), app.clone());
    let state = blocking(move || find(&finder, &dataset)).await?;
    let verifying = |progress| async move {
        worker.note_summary(&state.draft.project, &title_of_dataset(&state));
        let found =
            lineate_training::verify_part(worker.node(), state, part as usize, content, progress).await?;
        let name = found.dataset.draft.files.iter().map(|file| Part(*file).name()).collect::<String>();
        let mut report = report(found);
        for finding in &mut report.findings {
            // Only a column has a recorded hash.
            let is_of_column = finding.expected.is_some();
            finding.subject =
                if is_of_column { format!("{name}, {}", finding.subject) } else { name.clone() };
        }
        Ok(report)
    };
    Ok(work::stream(
        Some(permit),
        verifying,
        |progress| VerifyDatasetEvent { event: Some(verify_dataset_event::Event::Progress(progress)) },
        |report| VerifyDatasetEvent { event: Some(verify_dataset_event::Event::Report(report)) },
    ))
}

/// Receives a request in pieces. The permit comes first, because it bounds the memory of all such requests.
async fn admit<Request: prost::Name + Default>(
    app: &App,
    request: impl Stream<Item = Result<Piece, Status>>,
    most_bytes: usize,
) -> Result<(Request, Slot)> {
    let (permit, waited) = (app.heavy_permit()?, app.bounds().send_timeout);
    let request =
        timeout(waited, receive(request, most_bytes)).await.map_err(|_| Error::TimedOut { waited })??;
    let too_large = || {
        lineate_training::Error::PartTooLarge(format!("the request has more than {} MiB", most_bytes >> 20))
    };
    Ok((request.ok_or_else(too_large)?, permit))
}

/// Reads a ticket, and checks the role of the caller in its project.
async fn open(app: &App, signed: Bytes) -> Result<Ticket> {
    let node = app.node().clone();
    let ticket = blocking(move || Ok(Ticket::open(&node, &signed)?)).await?;
    app.check_project(&ticket.project)?;
    trace::about("dataset", ticket.name.as_str());
    Ok(ticket)
}

fn message(part: Part) -> v1::Part {
    v1::Part { name: part.name(), hash: part.0.physical.to_string(), bytes: part.0.bytes, rows: part.0.rows }
}

fn event(event: Event) -> JoinPartEvent {
    JoinPartEvent { event: Some(event) }
}
