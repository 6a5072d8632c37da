//! What a web page can send to a store on loopback: requests for the name of its own site, and forms.

use arrow_flight::{Criteria, flight_service_client::FlightServiceClient};
use bytes::Bytes;
use lineate_proto::v1::{
    GetFeaturesRequest, GrantAccessRequest, HealthRequest, StatusRequest, access_client::AccessClient,
    admin_client::AdminClient, online_client::OnlineClient,
};
use lineate_server::Bounds;
use lineate_types::Hash;
use tonic::{
    Code,
    transport::{Channel, Endpoint},
};

use crate::served::{Served, send, send_for};

const FOREIGN: &str = "site.test:7401";

/// A connection over HTTP/2 whose requests have this authority.
async fn connect_as(served: &Served, authority: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}", served.address)).expect("an address");
    endpoint.origin(format!("http://{authority}").parse().expect("a name")).connect().await.expect("connects")
}

#[tokio::test(flavor = "multi_thread")]
async fn no_page_of_an_open_store_is_served_for_a_foreign_host() {
    let served = Served::start(Bounds::default()).await;
    for (method, path) in [
        ("GET", "/"),
        ("GET", "/health"),
        ("GET", "/metrics"),
        ("GET", "/ledger/checkpoint"),
        ("GET", "/api/v1/namespaces"),
        ("GET", "/api/2.0/mlflow/registered-models/search"),
        ("PUT", "/api/2.0/mlflow-artifacts/artifacts/a"),
        ("POST", "/get-online-features"),
        ("POST", "/push"),
        ("GET", "/nowhere"),
    ] {
        let refusal = send_for(FOREIGN, &served.address, method, path, "", "").await;
        assert!(refusal.starts_with("HTTP/1.1 403"), "{path}: {refusal}");
        assert!(refusal.contains("`site.test`") && refusal.contains("--allowed-host"), "{path}: {refusal}");
        let answer = send_for(&served.address, &served.address, method, path, "", "").await;
        assert!(!answer.starts_with("HTTP/1.1 403"), "{path}: {answer}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_to_an_open_store_is_answered_for_a_foreign_authority() {
    let served = Served::start(Bounds::default()).await;
    let channel = connect_as(&served, FOREIGN).await;
    for answer in [
        AdminClient::new(channel.clone()).health(HealthRequest::default()).await.map(drop),
        OnlineClient::new(channel.clone()).get_features(GetFeaturesRequest::default()).await.map(drop),
        FlightServiceClient::new(channel).list_flights(Criteria::default()).await.map(drop),
    ] {
        let refusal = answer.expect_err("is refused");
        assert_eq!(refusal.code(), Code::PermissionDenied, "{refusal:?}");
        assert!(refusal.message().contains("--allowed-host"), "{refusal:?}");
    }
    AdminClient::new(connect_as(&served, "localhost:1").await)
        .status(StatusRequest {})
        .await
        .expect("answers");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_cannot_call_an_open_store_by_its_address() {
    let served = Served::start(Bounds::default()).await;
    for (origin, is_refused) in [("Origin: http://site.test\r\n", true), ("", false)] {
        let headers = format!("Content-Type: application/grpc\r\n{origin}");
        let answer = send(&served.address, "POST", "/lineate.v1.Admin/Status", &headers, "\0\0\0\0\0").await;
        assert_eq!(answer.contains("grpc-status: 7"), is_refused, "{answer}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_first_grant_the_token_decides_whatever_the_host() {
    let served = Served::start(Bounds::default()).await;
    let token_hash = Bytes::copy_from_slice(Hash::of(b"secret").as_bytes());
    let request = GrantAccessRequest {
        caller: "ann".into(),
        role: "operate".into(),
        token_hash,
        ..GrantAccessRequest::default()
    };
    AccessClient::new(served.channel.clone()).grant(request).await.expect("grants");
    for (headers, status) in [("", "HTTP/1.1 401"), ("Authorization: Bearer secret\r\n", "HTTP/1.1 200")] {
        let answer = send_for(FOREIGN, &served.address, "GET", "/metrics", headers, "").await;
        assert!(answer.starts_with(status), "{answer}");
    }
    served.stop().await;
}
