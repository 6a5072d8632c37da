//! Values and filters of aggregates in SQL: an event for which one fails is skipped, in lookups and in training sets alike.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use lineate_harness::eventually_async;
use lineate_node::api::LookupRequest;
use lineate_types::TimestampUs;
use serde_json::json;

use crate::store::{Store, lines_of, name, query};

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_skipped_where_its_value_or_filter_fails() {
    let store = Store::open().await;
    let definitions = json!({
        "project": "shop",
        "entities": [{"name": "customer", "keys": [{"name": "customer", "type": "int64"}]}],
        "views": [
            {
                "name": "orders", "entity": "customer", "event_time": "at", "identity": "row",
                "features": [{"name": "items", "type": "int64"}, {"name": "code", "type": "string"}]
            },
            {
                "name": "stats", "entity": "customer", "events": "orders",
                "aggregates": [
                    {"name": "orders", "count": "*", "over": ["1d"]},
                    {"name": "parts", "sum": "100 / items", "over": ["1d"]},
                    {"name": "codes", "sum": "CAST(code AS BIGINT)", "over": ["1d"]},
                    {"name": "small", "count": "*", "where": "100 / items > 10", "over": ["1d"]},
                    {"name": "tiny", "count": "*", "where": "items = 0 OR 100 / items > 30", "over": ["1d"]}
                ]
            }
        ],
        "services": [{"name": "risk", "features": ["stats.*"]}]
    });
    store.apply(definitions).await.expect("applies");
    eventually_async!(!store.node.lookups().is_filling_tables(), "the table takes pushes");
    let at = TimestampUs(store.now().await.0 - 1).to_string();
    let orders = [(Some(2), "7"), (Some(0), "x"), (Some(4), "1e99"), (None, "30"), (Some(50), "")];
    let orders = orders.map(|(items, code)| json!({"customer": 1, "at": at, "items": items, "code": code}));
    store.push("shop", "orders", &orders).await;

    let expected = [["5", "77", "37", "2", "2"]];
    let customers: ArrayRef = Arc::new(Int64Array::from(vec![1]));
    let entities = RecordBatch::try_from_iter([("customer", customers)]).expect("a table");
    let request = LookupRequest {
        project: Some(name("shop")),
        service: "risk".parse().expect("a name"),
        entities,
        at: None,
    };
    let now = store.node.lookups().lookup(&request).await.expect("answers");
    assert_eq!(lines_of(&now.features, "NULL"), expected);
    assert_eq!(store.node.lookups().cache_stats().misses, 0);
    let past = store.node.lookups().lookup(&LookupRequest { at: Some(now.as_of.into()), ..request }).await;
    assert_eq!(lines_of(&past.expect("answers").features, "NULL"), expected);

    store.create("shop", "risks", "risk", format!("happened,customer\n{},1\n", now.as_of)).await;
    let rows =
        store.lines(query("SELECT * EXCLUDE (happened, customer) FROM shop.risks__dataset"), "NULL").await;
    assert_eq!(rows.expect("answers")[1..], expected);
}
