//! `DoPut`. Each message with rows of a view is one batch, answered with a `PushAck`. A stream of labels is one upload,
//! answered with an `UploadReply`. What drivers send is answered as in Flight SQL, and commands of Feast as by its server.

use arrow_flight::{FlightData, PutResult, sql::Command};
use futures::{StreamExt, stream};
use lineate_node::{InputRows, Push, Pusher, api};
use lineate_proto::v1::RequestPosition;
use lineate_segment::ipc::IpcLimits;
use prost::Message;
use tonic::{Request, Status, Streaming};

use super::{
    feast,
    incoming::{Arrived, Incoming},
    named, spine, sql,
};
use crate::{
    Error, Result,
    app::App,
    grpc::{
        self, Events, push,
        writer::{AckLayout, session_of},
    },
    reader, trace,
};

/// The content of a stream.
enum Put {
    Rows(Pusher),
    Labels,
    Sql(Command),
    Feast(feast::Command),
}

/// Answers a `DoPut`. The stream ends with the first batch that is rejected.
pub(super) fn acks(app: App, request: Request<Streaming<FlightData>>) -> Events<PutResult> {
    let project = sql::project(request.metadata());
    let opened = stream::once(async move {
        match open(&app, request.into_inner()).await {
            Ok((Put::Rows(pusher), incoming)) => answers(app, pusher, incoming),
            Ok((Put::Labels, incoming)) => {
                stream::once(async move { spine::keep(&app, incoming).await.map_err(Status::from) }).boxed()
            }
            Ok((Put::Sql(command), incoming)) => {
                let put =
                    async move { sql::put(&app, command, project, incoming).await.map_err(Status::from) };
                stream::once(put).boxed()
            }
            Ok((Put::Feast(command), incoming)) => {
                stream::once(async move { command.put(&app, incoming).await.map_err(Status::from) }).boxed()
            }
            Err(error) => stream::once(async { Err(Status::from(error)) }).boxed(),
        }
    });
    opened.flatten().boxed()
}

async fn open(app: &App, messages: Streaming<FlightData>) -> Result<(Put, Incoming)> {
    let (descriptor, incoming) = Incoming::open(messages, IpcLimits::PUSH).await?;
    if let Some(command) = sql::command(&descriptor.cmd)? {
        return Ok((Put::Sql(command), incoming));
    }
    if let Some(command) = feast::Command::of(&descriptor)? {
        return Ok((Put::Feast(command), incoming));
    }
    let app = &app.for_writing()?;
    if descriptor.path == ["spine"] {
        return Ok((Put::Labels, incoming));
    }
    let view = named(&descriptor, "view")?;
    trace::about("view", view);
    Ok((Put::Rows(grpc::pusher(app, view, &api::Reading::default())?), incoming))
}

fn answers(app: App, pusher: Pusher, incoming: Incoming) -> Events<PutResult> {
    let start = Some((incoming, Sent::default()));
    let arrived = stream::unfold(start, |state| async move {
        let (mut incoming, sent) = state?;
        match incoming.next().await {
            Ok(Some(arrived)) => {
                let rows = sent.rows.saturating_add(arrived.batch.num_rows() as u64);
                let behind = Sent { batches: sent.batches + 1, rows };
                Some((Ok((arrived, sent)), Some((incoming, behind))))
            }
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    });
    let writer = pusher.clone();
    let ready = arrived.map(move |arrived| {
        let pusher = pusher.clone();
        async move {
            let (arrived, sent) = arrived?;
            prepare(&pusher, arrived, sent).await
        }
    });
    // One at a time: without positions, a batch after a rejected one would still be written.
    let mut told = push::Told::default();
    push::in_order(ready.buffered(push::READY_AHEAD), writer, 1)
        .map(move |written| {
            let ((sequence, layout), written) = written?;
            let ack = push::acknowledge(&app, sequence, written, &mut told);
            Ok(PutResult { app_metadata: layout.encode(&ack).into() })
        })
        .boxed()
}

/// What the stream has sent so far.
#[derive(Debug, Clone, Copy, Default)]
struct Sent {
    batches: u64,
    rows: u64,
}

/// Prepares a batch for writing. Returns its number, and how it is acknowledged.
async fn prepare(pusher: &Pusher, arrived: Arrived, sent: Sent) -> Result<((u64, AckLayout), Push)> {
    let Arrived { batch, metadata } = arrived;
    let (position, layout) = match metadata.is_empty() {
        true => (None, AckLayout::Session),
        false => {
            let position = RequestPosition::decode(metadata)
                .map_err(|_| Error::Invalid("app_metadata must be a lineate.v1.RequestPosition".into()))?;
            let (session_id, layout) = session_of(position.session_id);
            (Some(reader::position(&RequestPosition { session_id, ..position })?), layout)
        }
    };
    let sequence = position.map_or(sent.batches + 1, |position| position.sequence);
    Ok(((sequence, layout), pusher.prepare(InputRows::Arrow(batch), sent.rows, position).await?))
}
