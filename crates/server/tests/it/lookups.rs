//! Lookups over gRPC: who may send them, what is counted of them, and large ones.

use std::{future::poll_fn, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, FixedSizeListArray, Float64Array, RecordBatch},
    datatypes::{Float32Type, Float64Type},
    ipc::reader::StreamReader,
};
use axum::body::Body;
use futures::{StreamExt, stream};
use lineate_proto::v1::{
    ApplyRequest, DefinitionFile, EntityColumn, EntityColumns, FeatureStatus, GetFeaturesRequest,
    RevokeAccessRequest,
    access_client::AccessClient,
    catalog_client::CatalogClient,
    entity_column::{Texts, Values},
    get_features_request::Entities,
    online_client::OnlineClient,
    push_batch::Rows,
};
use lineate_server::Bounds;
use lineate_types::limits;
use prost::Message;
use tokio::time::timeout;
use tonic::{
    Code, Request,
    codegen::{Service, http},
    transport::Channel,
};

use crate::{
    resp::{by_admin, command, grant, served, talk},
    served::{DEADLINE, batch, connect, ipc, page, push_to},
};

/// A lookup of the entities with these numbers.
fn lookup(service: &str, entities: impl Iterator<Item = usize>) -> GetFeaturesRequest {
    let values = Some(Values::Texts(Texts { values: entities.map(|number| format!("s{number}")).collect() }));
    let columns = vec![EntityColumn { name: "sku".into(), values }];
    let entities = Some(Entities::Columns(EntityColumns { columns }));
    GetFeaturesRequest { service: service.into(), entities, ..GetFeaturesRequest::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_needs_the_role_to_read_for_each_lookup() {
    let served = served(1, Bounds::default()).await;
    let look_up = async |caller: &str| {
        let mut request = Request::new(lookup("shelf", 0..1));
        if !caller.is_empty() {
            let token = format!("Bearer {caller}").parse().expect("a header");
            request.metadata_mut().insert("authorization", token);
        }
        let answer = OnlineClient::new(served.channel.clone()).get_features(request).await;
        answer.map(drop).map_err(|refusal| refusal.code())
    };
    assert_eq!(look_up("").await, Ok(()), "the store is open");
    grant(&served, "admin", "operate", &[]).await;
    grant(&served, "buyer", "read", &["shop"]).await;
    grant(&served, "stranger", "read", &["elsewhere"]).await;
    for (caller, expected) in [
        ("", Err(Code::Unauthenticated)),
        ("wrong", Err(Code::Unauthenticated)),
        ("stranger", Err(Code::PermissionDenied)),
        ("buyer", Ok(())),
    ] {
        assert_eq!(look_up(caller).await, expected, "{caller}");
    }
    let revoked = RevokeAccessRequest { caller: "buyer".to_owned(), position: None };
    AccessClient::new(served.channel.clone()).revoke(by_admin(revoked)).await.expect("revokes");
    assert_eq!(look_up("buyer").await, Err(Code::Unauthenticated));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_counted_by_their_status_in_every_protocol() {
    let served = served(1, Bounds::default()).await;
    OnlineClient::new(served.channel.clone()).get_features(lookup("shelf", 0..2)).await.expect("answers");
    talk(&served, &command(&["HMGET", "shelf:s0", "sales__sold", "sales__note"])).await;
    talk(&served, &command(&["HGET", "shelf:s0", "sales__sold"])).await;
    let counted = page(&served.address, "/metrics").await;
    for (status, count) in [("present", 3), ("null", 2), ("absent", 2), ("expired", 0)] {
        let line = format!(
            "lineate_values_looked_up_total{{project=\"shop\",service=\"shelf@v1\",status=\"{status}\"}} {count}\n"
        );
        assert!(counted.contains(&line), "{line}: {counted}");
    }
    served.stop().await;
}

/// The features of the view `wide` besides its vector.
const FEATURES: usize = 1_000;
const VECTOR_LENGTH: i32 = 768;
/// Its entities.
const KEYS: usize = 20;

fn wide_definitions() -> DefinitionFile {
    let features: String =
        (0..FEATURES).map(|number| format!("{{name: f{number}, type: float64}}, ")).collect();
    let vector = format!("{{name: point, type: \"vector<float32,{VECTOR_LENGTH}>\"}}");
    let yaml = format!(
        "project: shop\nentities: [{{name: thing, keys: [{{name: sku, type: string}}]}}]\nviews:\n  \
         - {{name: wide, entity: thing, event_time: at, features: [{features}{vector}]}}\n\
         services: [{{name: all, features: [\"wide.*\"]}}]\n"
    );
    DefinitionFile { name: "wide.yaml".into(), yaml }
}

fn value(key: usize, feature: usize) -> f64 {
    (key * FEATURES + feature) as f64
}

fn wide_rows() -> RecordBatch {
    let small = batch(KEYS);
    let mut columns: Vec<(String, ArrayRef)> =
        vec![("sku".to_owned(), small.column(0).clone()), ("at".to_owned(), small.column(1).clone())];
    for feature in 0..FEATURES {
        let values = Float64Array::from_iter_values((0..KEYS).map(|key| value(key, feature)));
        columns.push((format!("f{feature}"), Arc::new(values)));
    }
    let points = (0..KEYS).map(|key| Some(vec![Some(key as f32); VECTOR_LENGTH as usize]));
    let points = FixedSizeListArray::from_iter_primitive::<Float32Type, _, _>(points, VECTOR_LENGTH);
    columns.push(("point".to_owned(), Arc::new(points)));
    RecordBatch::try_from_iter(columns).expect("a batch")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_features_and_a_vector_of_500_entities_are_looked_up_at_once() {
    let served = served(1, Bounds::default()).await;
    let request = ApplyRequest { files: vec![wide_definitions()], ..ApplyRequest::default() };
    CatalogClient::new(served.channel.clone()).apply(request).await.expect("applies");
    let rows = Rows::ArrowIpc(ipc(&wide_rows()).into());
    let pushed = served.store().push(push_to("wide", rows, stream::empty())).await;
    pushed.expect("answers").into_inner().next().await.expect("an answer").expect("is written");

    let mut online =
        OnlineClient::new(served.channel.clone()).max_decoding_message_size(limits::MESSAGE_BYTES);
    // The same few entities again and again, and some that do not exist.
    let wanted = |entity: usize| entity % (KEYS + 5);
    // Replies are made in three ways, which depend on their size.
    for entities in [10, 40, 500] {
        let asked = lookup("all", (0..entities).map(wanted));
        let reply = online.get_features(asked).await.expect("answers").into_inner();
        let mut batches = StreamReader::try_new(&reply.features[..], None).expect("Arrow");
        let features = batches.next().expect("a batch").expect("reads");
        assert_eq!((features.num_rows(), features.num_columns()), (entities, FEATURES + 1));
        for feature in [0, FEATURES - 1] {
            let column = features.column_by_name(&format!("wide__f{feature}")).expect("a column");
            let found: Vec<Option<f64>> = column.as_primitive::<Float64Type>().iter().collect();
            let value = |key: usize| (key < KEYS).then(|| value(key, feature));
            assert_eq!(found, (0..entities).map(|entity| value(wanted(entity))).collect::<Vec<_>>());
        }
        let points = features.column_by_name("wide__point").expect("a column").as_fixed_size_list();
        assert_eq!(points.value(7).as_primitive::<Float32Type>().value(767), 7.0);

        let asked = lookup("all", KEYS..KEYS + entities);
        let missing = online.get_features(asked).await.expect("answers").into_inner();
        assert_eq!(missing.statuses, vec![FeatureStatus::Absent as u8; (FEATURES + 1) * entities]);
    }
    let answer = talk(&served, &command(&["HGETALL", "all:s3"])).await;
    assert!(answer.starts_with(&format!("*{}\r\n", 2 * (FEATURES + 1))), "{}", &answer[..100]);
    served.stop().await;
}

/// Sends a lookup, and returns the answer without its body, which stays unread.
async fn head_of(channel: &mut Channel, request: &GetFeaturesRequest) -> http::Response<tonic::body::Body> {
    let message = request.encode_to_vec();
    let length = u32::try_from(message.len()).expect("short").to_be_bytes();
    let body = [&[0][..], &length, &message].concat();
    let request = http::Request::post("/lineate.v1.Online/GetFeatures")
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(Body::from(body)))
        .expect("a request");
    poll_fn(|context| channel.poll_ready(context)).await.expect("connected");
    channel.call(request).await.expect("answers")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_no_answers_does_not_delay_others() {
    const UNREAD: usize = 50;
    let served = served(1, Bounds::default()).await;
    let mut silent = connect(&served.address).await;
    let large = lookup("shelf", 0..limits::LOOKUP_ENTITIES);
    let mut unread = Vec::new();
    for _ in 0..UNREAD {
        unread.push(timeout(DEADLINE, head_of(&mut silent, &large)).await.expect("in time"));
    }
    let mut other = OnlineClient::new(connect(&served.address).await);
    let answered = timeout(DEADLINE, other.get_features(lookup("shelf", 0..1))).await;
    answered.expect("in time").expect("answers");
    drop((unread, silent, other));
    served.stop().await;
}
