//! Uploads, loads and pushes, and the number of rows.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use lineate_node::{
    Node,
    api::{Filled, FilledSource, LoadFile, LoadReport, LoadRequest, Notice, NoticeKind, Reading, UploadInfo},
};
use lineate_proto::v1::{
    self, CountRowsRequest, FillEvent, FillReport, FillRequest, HoldUploadsRequest, IngestEvent,
    IngestRequest, LinkDeltaTableRequest, LinkedDeltaTable, OpenSessionRequest, OpenWriterRequest, PushAck,
    PushRequest, RowCounts, Session, UploadHold, UploadReply, UploadRequest, Writer, fill_event, fill_report,
    ingest_event::Event, load_report::Source, notice::Kind, store_server::Store,
};
use lineate_types::{NameError, SessionId, VersionedName, limits};
use tonic::{Code, Status, Streaming};

use super::{
    Service, delta_tables, row_counts, upload_hold,
    work::{self, Events},
    writer,
};
use crate::{Error, Result, app::App, reader, service::service, trace};

/// How long an upload may pause.
const UPLOAD_PAUSE: Duration = Duration::from_secs(60);

service! {
    impl Store for Service, |Service(app), request| {
        type HoldUploadsStream = Events<UploadHold>;
        type IngestStream = Events<IngestEvent>;
        type FillStream = Events<FillEvent>;
        type PushStream = Events<PushAck>;

        fn upload(Streaming<UploadRequest>) -> UploadReply = {
            let hold = upload_hold::named_in(request.metadata());
            upload(app.node(), hold, chunks(request.into_inner())).await?
        };
        fn hold_uploads(HoldUploadsRequest) -> Events<UploadHold> = upload_hold::begin(app);
        fn ingest(IngestRequest) -> Events<IngestEvent> = ingest(app, request.into_inner())?;
        fn fill(FillRequest) -> Events<FillEvent> = fill(app, request.into_inner())?;
        fn open_session(OpenSessionRequest) -> Session = open_session(app, request.into_inner()).await?;
        fn open_writer(OpenWriterRequest) -> Writer = writer::open(app, request.into_inner()).await?;
        fn push(Streaming<PushRequest>) -> Events<PushAck> =
            Err(Status::internal("a push has a route of its own"))?;
        fn count_rows(CountRowsRequest) -> RowCounts = {
            let CountRowsRequest { view, ranges } = request.into_inner();
            row_counts::count(app, &view, &ranges).await?
        };
        fn link_delta_table(LinkDeltaTableRequest) -> LinkedDeltaTable =
            delta_tables::link(app, request.into_inner()).await?;
    }
}

/// Loads files. Streams progress, then the report.
fn ingest(app: &App, request: IngestRequest) -> Result<Events<IngestEvent>> {
    let IngestRequest { view, files, again, position, run, columns, strict } = request;
    let requester = reader::requester(app.principal(), position)?;
    let reference = reader::reference("view", &view)?;
    trace::about("view", &view);
    let files = files.iter().map(load_file).collect::<Result<Vec<_>>>()?;
    let (project, view, run) = (app.project(reference.project)?, reference.name, app.run(&run)?);
    let reading = Reading { columns, is_strict: strict };
    let request = LoadRequest { project, view, files, again, run, reading };
    let worker = app.clone();
    work::run(
        app,
        |progress| async move {
            let report = worker.node().ingest(requester, request, progress).await?;
            worker.metrics().rows_written(if report.repeated { 0 } else { report.rows });
            Ok(message(&worker, report))
        },
        |progress| IngestEvent { event: Some(Event::Progress(progress)) },
        |report| IngestEvent { event: Some(Event::Report(report)) },
    )
}

/// Fills a view with rows of its earlier versions or of another view. Streams progress, then the report.
fn fill(app: &App, request: FillRequest) -> Result<Events<FillEvent>> {
    let FillRequest { view, from_version, from_view } = request;
    let reference = reader::reference("view", &view)?;
    trace::about("view", &view);
    let (project, view) = (app.project(reference.project)?, reference.name);
    let from = match from_view.as_str() {
        "" => {
            (from_version > 0).then(|| VersionedName { name: view.name.clone(), version: Some(from_version) })
        }
        other => Some(other.parse().map_err(|cause: NameError| Error::Invalid(format!("view {cause}")))?),
    };
    let worker = app.clone();
    work::run(
        app,
        |progress| async move {
            let (node, principal) = (worker.node(), worker.principal());
            let filled = node.fill(principal, project.as_ref(), &view, from.as_ref(), progress).await?;
            worker.metrics().rows_written(filled.sources.iter().map(|source| source.rows).sum());
            Ok(filled_message(&worker, filled))
        },
        |progress| FillEvent { event: Some(fill_event::Event::Progress(progress)) },
        |report| FillEvent { event: Some(fill_event::Event::Report(report)) },
    )
}

async fn open_session(app: &App, request: OpenSessionRequest) -> Result<Session> {
    let resume = request.session_id.map(SessionId);
    let (SessionId(session_id), epoch) = app.node().open_session(app.principal(), resume).await?;
    Ok(Session { session_id, epoch })
}

/// Stores an uploaded file, as part of a hold if there is one. An interrupted upload leaves nothing behind.
///
/// # Errors
/// The upload pauses for too long or is interrupted, there are too many uploads, or the disk is full.
pub(crate) async fn upload(
    node: &Node,
    hold: Option<u64>,
    parts: impl Stream<Item = Result<Bytes>>,
) -> Result<UploadReply> {
    let mut parts = pin!(parts);
    let mut sink = node.upload().await?;
    if let Some(hold) = hold {
        sink.hold_by(hold);
    }
    loop {
        let next = tokio::time::timeout(UPLOAD_PAUSE, parts.next());
        let part = next.await.map_err(|_| {
            Error::Invalid(format!("the upload paused for {} s and was aborted", UPLOAD_PAUSE.as_secs()))
        })?;
        match part {
            Some(part) => sink.write(part?).await?,
            None => {
                let UploadInfo { id, hash, bytes } = sink.finish().await?;
                return Ok(UploadReply { upload_id: id.to_string(), hash: hash.to_string(), bytes });
            }
        }
    }
}

/// The chunks of a file, up to the one marked as the last.
fn chunks(requests: Streaming<UploadRequest>) -> impl Stream<Item = Result<Bytes>> {
    stream::try_unfold(Some(requests), async |requests| {
        let Some(mut requests) = requests else { return Ok(None) };
        let UploadRequest { chunk, last, .. } = match requests.next().await {
            Some(Ok(request)) => request,
            Some(Err(status)) if status.code() == Code::Unavailable => return Err(Error::Stopping),
            _ => return Err(Error::Invalid("the upload was interrupted; send the file again".into())),
        };
        if chunk.len() > limits::CHUNK_BYTES {
            return Err(Error::Invalid(format!(
                "a chunk has {} bytes; the limit is {}",
                chunk.len(),
                limits::CHUNK_BYTES
            )));
        }
        Ok(Some((chunk, (!last).then_some(requests))))
    })
}

/// Parses the id of an upload.
///
/// # Errors
/// The text is not an id.
pub(crate) fn upload_id(text: &str) -> Result<u64> {
    text.parse().map_err(|_| Error::Invalid(format!("`{text}` is not the id of an upload")))
}

fn load_file(file: &v1::IngestFile) -> Result<LoadFile> {
    let hash = match file.hash.as_str() {
        "" => None,
        text => Some(lineate_proto::hash("hash", text)?),
    };
    Ok(LoadFile { path: file.name.clone(), upload: upload_id(&file.upload_id)?, hash })
}

fn message(app: &App, report: LoadReport) -> v1::LoadReport {
    v1::LoadReport {
        view: report.view,
        load_id: report.load.0,
        already_loaded: report.already_loaded,
        rows: report.rows,
        tombstones: report.tombstones,
        commit_time_us: app.time_us(report.commit_time),
        sources: report
            .files
            .into_iter()
            .map(|file| Source {
                name: file.path,
                hash: file.hash.to_string(),
                rows: file.rows,
                format: file.format.to_owned(),
                skipped: file.skipped,
                commit_time_us: app.time_us(file.commit_time),
                record: file.record.to_string(),
            })
            .collect(),
        segments: report.segments,
        segment_bytes: report.segment_bytes,
        record: report.record.to_string(),
        notices: notices(report.notices),
    }
}

fn filled_message(app: &App, filled: Filled) -> FillReport {
    let source = |source: FilledSource| fill_report::Source {
        from: source.from,
        rows: source.rows,
        left_out: source.left_out,
        commit_time_us: source.commit_time.map(|time| app.time_us(time)),
        record: source.record.map(|record| record.to_string()).unwrap_or_default(),
    };
    FillReport {
        view: filled.view,
        sources: filled.sources.into_iter().map(source).collect(),
        notices: notices(filled.notices),
    }
}

/// Notices as messages.
pub(crate) fn notices(notices: Vec<Notice>) -> Vec<v1::Notice> {
    let kind = |kind| match kind {
        NoticeKind::Ignored => Kind::Ignored,
        NoticeKind::Renamed => Kind::Renamed,
        NoticeKind::Converted => Kind::Converted,
        NoticeKind::Empty => Kind::Empty,
        NoticeKind::Replaced => Kind::Replaced,
        NoticeKind::Removed => Kind::Removed,
        NoticeKind::Unknown => Kind::Unspecified,
    };
    let message = |notice: Notice| v1::Notice {
        kind: kind(notice.kind).into(),
        file: notice.file,
        column: notice.column,
        message: notice.message,
        rows: notice.rows,
    };
    notices.into_iter().map(message).collect()
}
