//! A program without an engine for SQL, on a store of one that has it.

use std::sync::Arc;

use lineate_client::Client;
use lineate_server::{Embedded, SigningOptions};

use crate::program::Place;

const DEFINITIONS: &str = "\
project: p
entities: [{name: u, keys: [{name: k, type: string}]}]
views: [{name: v, entity: u, event_time: ts, features: [{name: x, type: int64}]}]
services: [{name: s, features: [\"v.*\"], on_demand: [{name: twice, expression: 2 * v__x}]}]
";

#[test]
fn a_model_that_cannot_be_checked_is_not_reported_as_damaged() {
    let place = Place::new();
    place.write("v.yaml", DEFINITIONS);
    place.write("rows.csv", "k,ts,x\na,2024-01-01T00:00:00Z,1\n");
    place.write("spine.csv", "k,event_timestamp\na,2024-01-02T00:00:00Z\n");
    place.json("apply v.yaml");
    place.json("ingest v rows.csv");
    place.json("dataset create d --spine spine.csv --service s --mode event");
    place.json("model register m --dataset d");
    let refusal = tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let (directory, signing) = (place.path().join("store"), SigningOptions::default());
        let opening = Embedded::open(directory, false, &signing, None, None, |_| (), None);
        let embedded = Arc::new(opening.await.expect("opens"));
        let pipes = embedded.clone();
        let client = Client::over(move || {
            let pipes = pipes.clone();
            async move { pipes.connect().await }
        });
        let refusal = client.verify(Some("model:m"), None, |_| ()).await.expect_err("has no report");
        embedded.close().await.expect("closes");
        refusal.to_string()
    });
    assert!(refusal.contains("`twice`") && refusal.contains("cargo install"), "{refusal}");
    assert_eq!(place.json("verify model:m")["verified"], true);
}
