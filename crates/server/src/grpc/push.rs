//! Streams rows into a view. Batches are written and answered in the order in which they arrive.

use std::collections::BTreeSet;

use arrow::{array::RecordBatch, compute::concat_batches};
use axum::{Extension, body::Body, extract::Request, response::Response};
use bytes::{BufMut, Bytes};
use futures::{Stream, StreamExt};
use lineate_node::{
    InputRows, Push, Pusher, Written,
    api::{Notice, Reading},
    spawn_computation,
};
use lineate_proto::v1::{
    PushAck, PushBatch, PushRequest, RequestPosition, Session, push_batch::Rows,
    push_request::Request as Step,
};
use lineate_segment::ipc::{IpcLimits, decode_ipc_stream};
use lineate_types::limits;
use prost::Message;
use tonic::{
    Code, Status, Streaming,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    server::Grpc,
};
use tower::service_fn;

use super::{
    store,
    work::Events,
    writer::{self, AckLayout},
};
use crate::{Error, Result, access::CLOSED_MEANWHILE, app::App, reader, trace};

/// How many batches are prepared ahead of the one that is being written.
pub(crate) const READY_AHEAD: usize = 2;
/// How many batches of a session are in flight. Without a session it is one, since a batch after a rejected one would
/// still be written.
const IN_FLIGHT: usize = 8;

/// The view and the session of a push.
struct Target {
    app: App,
    pusher: Pusher,
    session: Option<Session>,
    layout: AckLayout,
}

/// The codec of `Push`. Acknowledgements are encoded before, because their layout depends on the session.
struct PushCodec;

/// Answers the request of a push, which was admitted.
pub(super) async fn answer(Extension(app): Extension<App>, request: Request) -> Response {
    let push = service_fn(move |request: tonic::Request<Streaming<PushRequest>>| {
        std::future::ready(Ok::<_, Status>(tonic::Response::new(acks(app.clone(), request.into_inner()))))
    });
    let most = Some(limits::MESSAGE_BYTES);
    let mut grpc = Grpc::new(PushCodec).apply_max_message_size_config(most, most);
    grpc.streaming(push, request).await.map(Body::new)
}

/// The encoded answers to a push. The stream ends with the first batch that is rejected.
fn acks(app: App, requests: Streaming<PushRequest>) -> Events<Vec<u8>> {
    let opened = futures::stream::once(async move {
        match open(app, requests).await {
            Ok((target, batches)) => answers(target, batches).boxed(),
            Err(error) => futures::stream::once(async { Err(Status::from(error)) }).boxed(),
        }
    });
    opened.flatten().boxed()
}

async fn open(app: App, mut requests: Streaming<PushRequest>) -> Result<(Target, Streaming<PushRequest>)> {
    let first = match requests.next().await {
        Some(Ok(PushRequest { request: Some(Step::Open(open)) })) => open,
        Some(Err(status)) => return Err(cut_short(&status)),
        _ => return Err(Error::Invalid("the first message of a push must name the view".into())),
    };
    trace::about("view", &first.view);
    let reading = Reading { columns: first.columns, is_strict: first.strict };
    let pusher = super::pusher(&app, &first.view, &reading)?;
    let (session_id, layout) = writer::session_of(first.session.unwrap_or_default().session_id);
    let session = first.session.map(|session| Session { session_id, ..session });
    Ok((Target { app, pusher, session, layout }, requests))
}

fn answers(
    target: Target,
    requests: Streaming<PushRequest>,
) -> impl Stream<Item = Result<Vec<u8>, Status>> + Send {
    let Target { app, pusher, session, layout } = target;
    let writer = pusher.clone();
    let ready = requests.map(move |request| prepare(pusher.clone(), session, request)).buffered(READY_AHEAD);
    let mut told = Told::default();
    in_order(ready, writer, if session.is_some() { IN_FLIGHT } else { 1 })
        .map(move |written| {
            written.map(|(sequence, written)| layout.encode(&acknowledge(&app, sequence, written, &mut told)))
        })
        .map(|answer| answer.map_err(Status::from))
}

/// Writes batches in order, several at a time, and returns their results in the same order. Ends with the first batch
/// that is rejected; later ones are not sent. Each result has the label of its batch.
pub(crate) fn in_order<Label: Send>(
    ready: impl Stream<Item = Result<(Label, Push)>> + Send,
    writer: Pusher,
    in_flight: usize,
) -> impl Stream<Item = Result<(Label, Written)>> + Send {
    let queued = ready.then(move |ready| {
        let writer = writer.clone();
        async move {
            let (label, push) = ready?;
            let writing = writer.write(push).await?;
            Ok::<_, Error>(async move { Ok((label, writing.await?)) })
        }
    });
    let written = queued.map(|queued| async move { queued?.await }).buffered(in_flight);
    written.scan(false, |has_failed, written| {
        let is_over = std::mem::replace(has_failed, written.is_err());
        std::future::ready((!is_over).then_some(written))
    })
}

/// Arrow batches up to this size are decoded on the serving thread.
const SMALL_BYTES: usize = 16 * 1024;

/// Prepares a batch for writing, and returns its number.
async fn prepare(
    pusher: Pusher,
    session: Option<Session>,
    request: Result<PushRequest, Status>,
) -> Result<(u64, Push)> {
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
            Some(reader::position(&RequestPosition { session_id, epoch, sequence, fingerprint })?)
        }
        None => None,
    };
    let rows = match rows {
        Some(Rows::Ndjson(text)) => InputRows::Ndjson(text),
        Some(Rows::ArrowIpc(bytes)) => InputRows::Arrow(if bytes.len() <= SMALL_BYTES {
            arrow_ipc(&bytes)?
        } else {
            spawn_computation(bytes.len(), move || arrow_ipc(&bytes))
                .await
                .map_err(lineate_node::Error::from)??
        }),
        None => return Err(Error::Invalid("a batch has no rows".into())),
    };
    Ok((sequence, pusher.prepare(rows, first_row.saturating_sub(1), position).await?))
}

fn arrow_ipc(bytes: &Bytes) -> Result<RecordBatch> {
    let (schema, batches) = decode_ipc_stream(bytes, IpcLimits::PUSH)?;
    Ok(concat_batches(&schema, &batches).map_err(lineate_segment::Error::from)?)
}

/// The notices that a stream has sent. Most batches have the same ones.
#[derive(Default)]
pub(crate) struct Told(BTreeSet<Notice>);

impl Told {
    /// Those that were not sent before.
    fn new_ones(&mut self, mut notices: Vec<Notice>) -> Vec<Notice> {
        // Sending a notice twice is better than unbounded memory.
        if self.0.len() > limits::NOTICES {
            self.0.clear();
        }
        notices.retain(|notice| self.0.insert(notice.clone()));
        notices
    }
}

/// Counts a written batch and returns its answer.
pub(crate) fn acknowledge(app: &App, sequence: u64, written: Written, told: &mut Told) -> PushAck {
    let Written { commit_time, rows, repeated, notices } = written;
    app.metrics().rows_written(if repeated { 0 } else { rows });
    let (commit_time_us, notices) = (app.time_us(commit_time), store::notices(told.new_ones(notices)));
    PushAck { sequence, rows, duplicate: repeated, commit_time_us, notices }
}

impl Codec for PushCodec {
    type Encode = Vec<u8>;
    type Decode = PushRequest;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for PushCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, ack: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&ack);
        Ok(())
    }
}

impl Decoder for PushCodec {
    type Item = PushRequest;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<PushRequest>, Status> {
        // gRPC prescribes this status for messages that cannot be parsed.
        PushRequest::decode(buffer).map(Some).map_err(|cause| Status::internal(cause.to_string()))
    }
}

fn cut_short(status: &Status) -> Error {
    match status.code() {
        Code::Unavailable if status.message() == CLOSED_MEANWHILE => {
            Error::OutdatedCallers(CLOSED_MEANWHILE.to_owned())
        }
        Code::Unavailable => Error::Stopping,
        // The caller lost its access.
        Code::Unauthenticated => Error::Unauthenticated(status.message().to_owned()),
        _ => Error::Invalid(format!("the push was interrupted: {}", status.message())),
    }
}
