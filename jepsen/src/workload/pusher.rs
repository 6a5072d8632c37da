//! Streams rows with session positions that we choose, and with several batches in flight.

use std::collections::VecDeque;

use lineate_client::v1::{
    PushAck, PushBatch, PushOpen, PushRequest, Session, push_batch, push_request::Request,
};
use lineate_types::Fingerprint;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::Context;
use crate::{
    Error, Result,
    history::{Push, View},
    random::Random,
    request::ask,
    table,
};

/// The maximum number of batches in flight.
const WINDOW: u64 = 6;

pub(super) async fn run(context: Context, mut random: Random) -> Result<()> {
    let worked = work(&context, &mut random).await;
    context.forgive(worked)
}

async fn work(context: &Context, random: &mut Random) -> Result<()> {
    let session = ask("opening a session", context.client.open_session(None)).await?;
    let (requests, mut acks) = open(context.store().await?, Some(session)).await?;
    let mut under_way: VecDeque<(u64, usize)> = VecDeque::new();
    let mut window = random.between(1, WINDOW);
    for sequence in 1.. {
        let (index, request) = begin(context, session, sequence, random)?;
        under_way.push_back((sequence, index));
        requests.send(request).await.map_err(|_| Error::Harness("the push was closed".into()))?;
        let is_last = !context.goes_on();
        while is_last || under_way.len() as u64 >= window {
            let Some((sequence, index)) = under_way.pop_front() else { return Ok(()) };
            take(context, sequence, index, next(&mut acks).await?)?;
        }
        if random.percent(10) {
            window = random.between(1, WINDOW);
            tokio::time::sleep(random.pause_ms(0, 20)).await;
        }
    }
    Ok(())
}

/// Opens a push.
pub(crate) async fn open(
    mut store: lineate_proto::v1::store_client::StoreClient<tonic::transport::Channel>,
    session: Option<Session>,
) -> Result<(mpsc::Sender<PushRequest>, Streaming<PushAck>)> {
    let (sender, receiver) = mpsc::channel(16);
    let open = PushOpen { view: View::Pushed.name().into(), session, ..PushOpen::default() };
    let sent = sender.try_send(PushRequest { request: Some(Request::Open(open)) });
    sent.map_err(|_| Error::Harness("a new queue is full".into()))?;
    let acks = ask("opening a push", store.push(ReceiverStream::new(receiver))).await?;
    Ok((sender, acks.into_inner()))
}

/// The next answer.
pub(crate) async fn next(acks: &mut Streaming<PushAck>) -> Result<PushAck> {
    let ack = ask("pushing", acks.message()).await?;
    ack.ok_or_else(|| Error::Harness("the server ended the push".into()))
}

/// The batch of a push, as it was sent and as it is sent again.
pub(crate) fn request(push: &Push) -> PushRequest {
    // JSON begins with a brace, Arrow with a marker.
    let rows = match push.payload.first() {
        Some(b'{') => push_batch::Rows::Ndjson(push.payload.clone()),
        _ => push_batch::Rows::ArrowIpc(push.payload.clone()),
    };
    let fingerprint = Fingerprint::of(&[7; 32], &push.payload).0.to_vec().into();
    let batch = PushBatch { sequence: push.sequence, rows: Some(rows), first_row: 0, fingerprint };
    PushRequest { request: Some(Request::Batch(batch)) }
}

fn begin(
    context: &Context,
    session: Session,
    sequence: u64,
    random: &mut Random,
) -> Result<(usize, PushRequest)> {
    let count = if random.percent(5) { random.between(200, 2_000) } else { random.between(1, 60) };
    let mut history = context.history.lock();
    let rows = history.new_rows(count, random);
    let payload = if random.percent(50) { table::ndjson(&rows) } else { table::arrow(&rows)? };
    let index = history.begin_push(session, sequence, rows, payload);
    let request = history.pushes.get(index).map(request);
    Ok((index, request.ok_or_else(|| Error::Harness("a push was not entered".into()))?))
}

fn take(context: &Context, sequence: u64, index: usize, ack: PushAck) -> Result<()> {
    if ack.sequence != sequence || ack.duplicate {
        let PushAck { sequence: answered, duplicate, .. } = ack;
        return Err(Error::violation(format!(
            "batch {sequence} was sent for the first time and is answered as {answered}, repeated: {duplicate}"
        )));
    }
    context.history.lock().push_done(index, Some(ack));
    Ok(())
}
