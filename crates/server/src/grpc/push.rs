//! The method `Push`: decodes batches, and sends their acknowledgements.

use arrow::{array::RecordBatch, compute::concat_batches};
use bytes::Bytes;
use futures::StreamExt;
use lineate_node::{InputRows, Pusher, RequestMemory, api::Reading, spawn_computation};
use lineate_proto::v1::{
    PushAck, PushBatch, PushRequest, RequestPosition, Session, push_batch::Rows,
    push_request::Request as Step,
};
use lineate_segment::ipc::{IpcLimits, decode_ipc_stream};
use lineate_service::{
    App, Error, Result,
    messages::parse,
    streams::{Events, paced, unavailable},
    trace,
    writes::push::{self, DecodedBatch},
};
use lineate_types::Problem;
use prost::Name;
use tonic::{Code, Request, Status, Streaming};

use super::messages;

/// The view and the session of a push.
struct Target {
    app: App,
    pusher: Pusher,
    session: Option<Session>,
}

/// The answers to a push. The stream ends with the first batch that is rejected.
pub(super) fn acks(app: App, request: Request<Streaming<PushRequest>>) -> Events<PushAck> {
    let requests = messages::streamed(request, PushRequest::full_name).into_inner();
    let opened = futures::stream::once(async move {
        match open(app, requests).await {
            Ok((target, batches)) => answers(target, batches),
            Err(error) => futures::stream::once(async { Err(Status::from(error)) }).boxed(),
        }
    });
    opened.flatten().boxed()
}

async fn open(app: App, mut requests: Events<PushRequest>) -> Result<(Target, Events<PushRequest>)> {
    let first = match requests.next().await {
        Some(Ok(PushRequest { request: Some(Step::Open(open)) })) => open,
        Some(Err(status)) => return Err(cut_short(&status)),
        _ => return Err(Error::Invalid("the first message of a push must name the view".into())),
    };
    trace::about("view", &first.view);
    let reading = Reading { columns: first.columns, is_strict: first.strict };
    let options = parse::file_options(first.file_options)?;
    let pusher = push::open(&app, &first.view, &reading)?.with_options(&options, first.allow_absent);
    let pusher = push::with_dating(&app, pusher, &first.past, &first.counts_from)?;
    Ok((Target { app, pusher, session: first.session }, requests))
}

fn answers(target: Target, requests: Events<PushRequest>) -> Events<PushAck> {
    let Target { app, pusher, session } = target;
    let batches = requests.map(move |request| decode(session, request));
    paced(batches, |batches| push::write_stream(app, pusher, batches, session.is_some()))
}

/// Arrow batches up to this size are decoded on the serving thread.
const SMALL_BYTES: usize = 16 * 1024;

async fn decode(session: Option<Session>, request: Result<PushRequest, Status>) -> Result<DecodedBatch> {
    let batch = match request {
        Ok(PushRequest { request: Some(Step::Batch(batch)) }) => batch,
        Ok(_) => {
            return Err(Error::Invalid("after its first message, a push can only contain batches".into()));
        }
        Err(status) => return Err(cut_short(&status)),
    };
    let PushBatch { sequence, rows, first_row, fingerprint } = batch;
    let position = match session {
        Some(Session { session_id, epoch }) => {
            Some(parse::position(&RequestPosition { session_id, epoch, sequence, fingerprint })?)
        }
        None => None,
    };
    let rows = match rows {
        Some(Rows::Ndjson(text)) => InputRows::Ndjson(text),
        Some(Rows::ArrowIpc(bytes)) => InputRows::Arrow(if bytes.len() <= SMALL_BYTES {
            arrow_ipc(&bytes)?
        } else {
            large_arrow_ipc(bytes).await?
        }),
        None => return Err(Error::Invalid("a batch has no rows".into())),
    };
    Ok(DecodedBatch { sequence, rows, rows_before: first_row.saturating_sub(1), position })
}

/// Decodes a batch on another thread. Many long ones can be decoded at once, and any can be compressed, so each reserves the limit.
async fn large_arrow_ipc(bytes: Bytes) -> Result<RecordBatch> {
    let memory = RequestMemory::default();
    if bytes.len() > RequestMemory::FREE_BYTES {
        memory.try_reserve(bytes.len())?;
        memory.reserve(IpcLimits::PUSH.bytes).await?;
    }
    let decoding = spawn_computation(bytes.len(), move || {
        let _memory = memory;
        arrow_ipc(&bytes)
    });
    decoding.await.map_err(lineate_node::Error::from)?
}

fn arrow_ipc(bytes: &Bytes) -> Result<RecordBatch> {
    let (schema, batches) = decode_ipc_stream(bytes, IpcLimits::PUSH)?;
    Ok(concat_batches(&schema, &batches).map_err(lineate_segment::Error::from)?)
}

fn cut_short(status: &Status) -> Error {
    let why = format!("the push was interrupted: {}", status.message());
    match status.code() {
        Code::Unavailable => unavailable(status),
        // The caller lost its access.
        Code::Unauthenticated => Error::Unauthenticated(status.message().into()),
        // This is how tonic reports a connection that broke.
        Code::Cancelled | Code::Unknown | Code::Internal => Problem::interrupted(why).into(),
        _ => Error::Invalid(why),
    }
}
