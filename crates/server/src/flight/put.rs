//! `DoPut`. Each message with rows of a view is one batch, answered with a `PushAck`. A stream of labels is one upload,
//! answered with an `UploadReply`. What drivers send is answered as in Flight SQL, and commands of Feast as by its server.

use std::future::ready;

use arrow_flight::{FlightData, PutResult, sql::Command};
use futures::{StreamExt, TryStreamExt, stream};
use lineate_compat::feast::offline;
use lineate_node::{InputRows, Pusher, api};
use lineate_proto::v1::RequestPosition;
use lineate_segment::ipc::IpcLimits;
use lineate_service::{
    App, Error, Result,
    messages::parse,
    streams::{Events, Incoming, IncomingBatch, paced},
    trace,
    writes::{
        labels,
        push::{self, DecodedBatch},
    },
};
use prost::Message;
use tonic::{Request, Status, Streaming};

use super::{flight_data, named, sql};

/// What comes before `keep` or `restate` in a path.
const PAST: &str = "past=";
/// What comes before `own_time` or `arrival` in a path.
const COUNTS_FROM: &str = "counts_from=";

/// The content of a stream.
enum Put {
    Rows(Pusher),
    Labels,
    Sql(Command),
    Feast(offline::Command),
}

/// Answers a `DoPut`. The stream ends with the first batch that is rejected.
pub(super) fn acks(app: App, request: Request<Streaming<FlightData>>) -> Events<PutResult> {
    let project = sql::project(request.metadata());
    let opened = stream::once(async move {
        match open(&app, flight_data(request).into_inner()).await {
            Ok((Put::Rows(pusher), incoming)) => answers(app, pusher, incoming),
            Ok((Put::Labels, incoming)) => {
                stream::once(async move { keep_labels(&app, incoming).await.map_err(Status::from) }).boxed()
            }
            Ok((Put::Sql(command), incoming)) => {
                let put =
                    async move { sql::put(&app, command, project, incoming).await.map_err(Status::from) };
                stream::once(put).boxed()
            }
            Ok((Put::Feast(command), incoming)) => {
                let put =
                    async move { Ok(command.put(&app, incoming).await.map(|()| PutResult::default())?) };
                stream::once(put).boxed()
            }
            Err(error) => stream::once(async { Err(Status::from(error)) }).boxed(),
        }
    });
    opened.flatten().boxed()
}

async fn open(app: &App, messages: Events<FlightData>) -> Result<(Put, Incoming)> {
    let (mut descriptor, incoming) = Incoming::open(messages, IpcLimits::PUSH).await?;
    if let Some(command) = sql::command(&descriptor.cmd)? {
        return Ok((Put::Sql(command), incoming));
    }
    if let Some(command) = offline::Command::of(&descriptor.cmd)? {
        return Ok((Put::Feast(command), incoming));
    }
    let app = &app.for_writing()?;
    if descriptor.path == ["spine"] {
        return Ok((Put::Labels, incoming));
    }
    let (past, counts_from) =
        (take_option(&mut descriptor.path, PAST), take_option(&mut descriptor.path, COUNTS_FROM));
    let view = named(&descriptor, "view")?;
    trace::about("view", view);
    let pusher = push::open(app, view, &api::Reading::default())?;
    Ok((Put::Rows(push::with_dating(app, pusher, &past, &counts_from)?), incoming))
}

/// Removes an option from the parts after `[view, NAME]`, and returns its value. That is empty if the path lacks the option.
fn take_option(path: &mut Vec<String>, prefix: &str) -> String {
    let position = (2..path.len()).find(|position| path[*position].starts_with(prefix));
    position.map(|position| path.remove(position).split_off(prefix.len())).unwrap_or_default()
}

/// Stores a stream of labels, and answers with its upload.
async fn keep_labels(app: &App, incoming: Incoming) -> Result<PutResult> {
    Ok(PutResult { app_metadata: labels::upload(app, incoming).await?.encode_to_vec().into() })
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
    let batches = arrived.map(|arrived| ready(arrived.and_then(|(arrived, sent)| decode(arrived, sent))));
    // Each batch may have a position or not.
    let acks = paced(batches, |batches| push::write_stream(app, pusher, batches, false));
    acks.map_ok(|ack| PutResult { app_metadata: ack.encode_to_vec().into() }).boxed()
}

/// What the stream has sent so far.
#[derive(Debug, Clone, Copy, Default)]
struct Sent {
    batches: u64,
    rows: u64,
}

fn decode(arrived: IncomingBatch, sent: Sent) -> Result<DecodedBatch> {
    let IncomingBatch { batch, metadata } = arrived;
    let position = match metadata.is_empty() {
        true => None,
        false => {
            let position = RequestPosition::decode(metadata)
                .map_err(|_| Error::Invalid("app_metadata must be a lineate.v1.RequestPosition".into()))?;
            Some(parse::position(&position)?)
        }
    };
    let sequence = position.map_or(sent.batches + 1, |position| position.sequence);
    Ok(DecodedBatch { sequence, rows: InputRows::Arrow(batch), rows_before: sent.rows, position })
}
