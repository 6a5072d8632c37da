//! Pushes of a client of format 2. Its messages are written out here, so that a change of `proto/` cannot change them.

use arrow_flight::{
    FlightDescriptor, flight_service_client::FlightServiceClient, utils::batches_to_flight_data,
};
use bytes::{Buf, BufMut, Bytes};
use futures::{TryStreamExt, stream};
use lineate_proto::v1::OpenSessionRequest;
use lineate_server::Bounds;
use prost::Message;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
};

use crate::served::{Served, batch, lines};

#[derive(Clone, PartialEq, Message)]
struct OpenWriterRequest {
    #[prost(uint64, optional, tag = "1")]
    writer_id: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Writer {
    #[prost(uint64, tag = "1")]
    writer_id: u64,
    #[prost(uint32, tag = "2")]
    epoch: u32,
}

/// One of the two is set.
#[derive(Clone, PartialEq, Message)]
struct PushRequest {
    #[prost(message, optional, tag = "1")]
    open: Option<PushOpen>,
    #[prost(message, optional, tag = "2")]
    batch: Option<PushBatch>,
}

#[derive(Clone, PartialEq, Message)]
struct PushOpen {
    #[prost(string, tag = "1")]
    view: String,
    #[prost(message, optional, tag = "2")]
    writer: Option<Writer>,
}

#[derive(Clone, PartialEq, Message)]
struct PushBatch {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(bytes = "vec", tag = "3")]
    ndjson: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct PushPosition {
    #[prost(uint64, tag = "1")]
    writer_id: u64,
    #[prost(uint32, tag = "2")]
    epoch: u32,
    #[prost(uint64, tag = "3")]
    sequence: u64,
}

#[derive(Clone, PartialEq, Message)]
struct PushAck {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(uint64, tag = "2")]
    rows: u64,
    #[prost(bool, tag = "3")]
    duplicate: bool,
    #[prost(message, repeated, tag = "4")]
    shards: Vec<ShardResult>,
}

#[derive(Clone, PartialEq, Message)]
struct ShardResult {
    #[prost(uint64, tag = "2")]
    rows: u64,
    #[prost(int64, tag = "3")]
    commit_time_us: i64,
    #[prost(bytes = "vec", optional, tag = "4")]
    error: Option<Vec<u8>>,
}

/// Sends and receives encoded messages.
struct Encoded;

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Sends messages to a method, and returns all answers.
async fn call<Answer: Message + Default>(
    served: &Served,
    path: &'static str,
    sent: Vec<impl Message>,
) -> Result<Vec<Answer>, Status> {
    let mut grpc = Grpc::new(served.channel.clone());
    grpc.ready().await.expect("is connected");
    let sent: Vec<Vec<u8>> = sent.iter().map(Message::encode_to_vec).collect();
    let answers = grpc.streaming(Request::new(stream::iter(sent)), PathAndQuery::from_static(path), Encoded);
    answers.await?.into_inner().map_ok(|answer| Answer::decode(answer).expect("decodes")).try_collect().await
}

async fn open_writer(served: &Served, writer_id: Option<u64>) -> Result<Writer, Status> {
    Ok(call(served, "/lineate.v1.Store/OpenWriter", vec![OpenWriterRequest { writer_id }]).await?[0])
}

/// Pushes batches with these numbers. Each has as many rows as its number says.
async fn push(served: &Served, writer: Writer, sequences: &[u64]) -> Result<Vec<PushAck>, Status> {
    let open =
        PushRequest { open: Some(PushOpen { view: "sales".into(), writer: Some(writer) }), batch: None };
    let batches = sequences.iter().map(|&sequence| {
        let batch = PushBatch { sequence, ndjson: lines(sequence as usize) };
        PushRequest { open: None, batch: Some(batch) }
    });
    call(served, "/lineate.v1.Store/Push", [open].into_iter().chain(batches).collect()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_gets_acknowledgements_that_its_client_decodes() {
    let served = Served::start(Bounds::default()).await;
    let writer = open_writer(&served, None).await.expect("opens");
    let first = push(&served, writer, &[1]).await.expect("writes").remove(0);
    let [ShardResult { rows: 1, commit_time_us, error: None }] = first.shards[..] else {
        panic!("{first:?}")
    };
    assert_eq!((first.sequence, first.rows, first.duplicate), (1, 1, false));
    assert!(commit_time_us > 0);

    let again = push(&served, writer, &[1, 2]).await.expect("writes");
    assert_eq!(again[0], PushAck { duplicate: true, ..first });
    assert!(again[1].shards[0].commit_time_us > commit_time_us, "{again:?}");
    assert_eq!(served.rows().await, 3);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reopened_writer_fences_its_earlier_epoch_and_no_session() {
    let served = Served::start(Bounds::default()).await;
    let earlier = open_writer(&served, None).await.expect("opens");
    let later = open_writer(&served, Some(earlier.writer_id)).await.expect("reopens");
    assert_eq!(later, Writer { epoch: 2, ..earlier });
    push(&served, earlier, &[1]).await.expect_err("is fenced");
    push(&served, later, &[1]).await.expect("writes");
    assert_eq!(served.rows().await, 1);

    let session =
        served.store().open_session(OpenSessionRequest::default()).await.expect("opens").into_inner();
    let refusal = open_writer(&served, Some(session.session_id)).await.expect_err("is no writer");
    assert_eq!(refusal.code(), Code::NotFound, "{refusal:?}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_gets_the_same_acknowledgements_over_flight() {
    let served = Served::start(Bounds::default()).await;
    let Writer { writer_id, epoch } = open_writer(&served, None).await.expect("opens");
    let mut messages = batches_to_flight_data(&batch(2).schema(), vec![batch(2), batch(2)]).expect("encodes");
    messages[0].flight_descriptor = Some(FlightDescriptor::new_path(vec!["view".into(), "sales".into()]));
    for message in &mut messages[1..] {
        message.app_metadata = PushPosition { writer_id, epoch, sequence: 1 }.encode_to_vec().into();
    }
    let results = FlightServiceClient::new(served.channel.clone()).do_put(stream::iter(messages)).await;
    let results: Vec<_> = results.expect("answers").into_inner().try_collect().await.expect("writes");
    let acks = results.into_iter().map(|result| PushAck::decode(result.app_metadata).expect("decodes"));
    let seen: Vec<_> = acks.map(|ack| (ack.duplicate, ack.shards[0].rows)).collect();
    assert_eq!((seen, served.rows().await), (vec![(false, 2), (true, 2)], 2));
    served.stop().await;
}
