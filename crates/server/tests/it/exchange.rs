//! Lookups over one stream that goes on.

use arrow::{array::RecordBatch, ipc::reader::StreamReader};
use arrow_flight::{
    FlightData, FlightDescriptor, decode::FlightRecordBatchStream,
    flight_service_client::FlightServiceClient, utils::batches_to_flight_data,
};
use futures::{StreamExt, TryStreamExt, stream};
use lineate_proto::v1::{
    GetFeaturesReply, GetFeaturesRequest, get_features_request::Entities, online_client::OnlineClient,
    push_batch::Rows,
};
use lineate_server::Bounds;
use prost::Message;
use tokio::time::timeout;

use crate::{
    resp::{grant, served},
    served::{DEADLINE, Served, batch, ipc, lines, push},
};

/// Lookups of some batches of entities.
fn messages(lookups: Vec<RecordBatch>) -> Vec<FlightData> {
    let schema = batch(0).project(&[0]).expect("a column").schema();
    let mut messages = batches_to_flight_data(&schema, &lookups).expect("encodes");
    let descriptor = FlightDescriptor::new_path(vec!["service".into(), "shelf".into()]);
    messages.first_mut().expect("a schema").flight_descriptor = Some(descriptor);
    messages
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exchange_returns_what_a_lookup_returns() {
    let served = served(3, Bounds::default()).await;
    // Two of them have no rows.
    let entities = batch(5).project(&[0]).expect("a column");
    let mut flight = FlightServiceClient::new(served.channel.clone());
    let exchange = flight.do_exchange(stream::iter(messages(vec![entities.clone()]))).await;
    let answers: Vec<FlightData> =
        exchange.expect("answers").into_inner().try_collect().await.expect("answers");
    let beside = answers.last().expect("an answer").app_metadata.clone();
    let beside = GetFeaturesReply::decode(beside).expect("a reply");
    let exchanged = FlightRecordBatchStream::new_from_flight_data(stream::iter(answers).map(Ok));
    let exchanged: Vec<RecordBatch> = exchanged.try_collect().await.expect("reads");

    let entities = Some(Entities::ArrowIpc(ipc(&entities).into()));
    let request = GetFeaturesRequest { service: "shelf".into(), entities, ..GetFeaturesRequest::default() };
    let reply = OnlineClient::new(served.channel.clone()).get_features(request).await;
    let reply = reply.expect("answers").into_inner();
    let looked_up = StreamReader::try_new(&reply.features[..], None).expect("Arrow");
    let looked_up: Vec<RecordBatch> = looked_up.collect::<Result<_, _>>().expect("reads");
    assert_eq!(exchanged, looked_up);
    assert_eq!((beside.statuses, beside.views), (reply.statuses, reply.views));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_grant_ends_an_exchange_that_began_before() {
    let served = served(3, Bounds::default()).await;
    let entities = batch(3).project(&[0]).expect("a column");
    let mut early = messages(vec![entities.clone(), entities]);
    let late = early.pop().expect("a lookup");
    let (sender, later) = futures::channel::mpsc::unbounded();
    let mut flight = FlightServiceClient::new(served.channel.clone());
    let answers = flight.do_exchange(stream::iter(early).chain(later)).await.expect("answers").into_inner();
    let mut answers = FlightRecordBatchStream::new_from_flight_data(answers.map_err(Into::into));
    timeout(DEADLINE, answers.try_next()).await.expect("in time").expect("the store is open");

    grant(&served, "admin", "operate", &[]).await;
    sender.unbounded_send(late).expect("sends");
    let refusal = timeout(DEADLINE, answers.try_next()).await.expect("in time").expect_err("is refused");
    assert!(refusal.to_string().contains("the first access was granted"), "{refusal}");
    drop((sender, answers));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_batch_of_an_exchange_is_answered_however_many_came_before() {
    const LOOKUPS: usize = 300;
    let served = Served::start(Bounds::default()).await;
    let pushed = served.store().push(push(Rows::Ndjson(lines(5).into()), stream::empty())).await;
    let acks: Vec<_> = pushed.expect("answers").into_inner().collect().await;
    assert!(acks.iter().all(Result::is_ok), "{acks:?}");
    let entities = batch(5).project(&[0]).expect("a column");
    // Each lookup asks for another number of entities.
    let lookups = (0..LOOKUPS).map(|lookup| entities.slice(0, 1 + lookup % 5)).collect();
    let mut client = FlightServiceClient::new(served.channel.clone());
    let answers = client.do_exchange(stream::iter(messages(lookups))).await.expect("answers").into_inner();
    let answers = FlightRecordBatchStream::new_from_flight_data(answers.map_err(Into::into));
    let answers: Vec<_> = answers.try_collect().await.expect("answers all");
    let rows: Vec<usize> = answers.iter().map(|answer| answer.num_rows()).collect();
    let asked: Vec<usize> = (0..LOOKUPS).map(|lookup| 1 + lookup % 5).collect();
    assert_eq!(rows, asked);
    served.stop().await;
}
