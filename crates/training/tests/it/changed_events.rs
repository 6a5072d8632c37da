//! What late and erased events mean for stored training sets with aggregates and keys from features.

use arrow::util::display::array_value_to_string;
use lineate_node::{Node, api::Freshness};
use lineate_training::{Corrections, DatasetRows, recall, verify};
use lineate_types::{EntityKey, KeyValue, TimestampUs, VersionedName};
use serde_json::json;

use crate::store::{create_named, erase_rows, ingest, open, quiet, tester};

/// Card `c` has no home, and `d` no row.
const LABELS: &str = "event_timestamp,card_id\n2020-01-01T12:00:00Z,a\n2020-01-01T12:00:00Z,b\n\
                      2020-01-01T12:00:00Z,c\n2020-01-01T12:00:00Z,d\n";

fn payment(id: u32, card: &str, merchant: i64, hour: u32, amount: i64) -> String {
    let at = format!("2020-01-01T{hour:02}:00:00Z");
    format!("{}\n", json!({"id": id, "card_id": card, "merchant_id": merchant, "at": at, "amount": amount}))
}

fn home(card: &str, merchant: Option<i64>, hour: u32) -> String {
    format!(
        "{}\n",
        json!({"card_id": card, "home": merchant, "limit": null, "at": format!("2020-01-01T{hour:02}:00:00Z")})
    )
}

/// A store with the training set `set`.
async fn bank(directory: &tempfile::TempDir) -> Node {
    let node = open(directory.path()).await;
    let int = |name: &str| json!({"name": name, "type": "int64"});
    let stats = |name: &str, entity: &str| {
        json!({"name": name, "entity": entity, "events": "payments", "aggregates": [
            {"name": "spent", "sum": "amount", "over": ["1d"]},
            {"name": "favourite", "max": "merchant_id", "over": ["1d"]},
        ]})
    };
    let definitions = json!({
        "project": "bank",
        "entities": [
            {"name": "card", "keys": [{"name": "card_id", "type": "string"}]},
            {"name": "merchant", "keys": [int("merchant_id")]},
        ],
        "views": [
            {"name": "payments", "entity": "card", "event_time": "at", "identity": ["id"],
             "features": [int("id"), int("merchant_id"), int("amount")]},
            {"name": "cards", "entity": "card", "event_time": "at", "features": [int("home"), int("limit")]},
            stats("by_card", "card"),
            stats("by_merchant", "merchant"),
        ],
        "services": [{"name": "fraud", "features": [
            "by_card.spent_1d",
            "cards.limit",
            {"view": "by_merchant", "as": "home", "features": ["spent_1d"], "keys": {"merchant_id": "cards.home"}},
            {"view": "by_merchant", "as": "liked", "features": ["spent_1d"], "keys": {"merchant_id": "by_card.favourite_1d"}},
        ]}],
    });
    let definitions = serde_json::from_value(definitions).expect("valid definitions");
    node.definitions().apply(&tester(), &definitions, false).await.expect("applies");
    let payments = [payment(1, "a", 1, 9, 1), payment(2, "b", 2, 9, 10), payment(3, "c", 1, 9, 100)];
    ingest(&node, "payments", &payments.concat()).await.expect("loads");
    let homes = [home("a", Some(1), 1), home("b", Some(1), 1), home("c", None, 1)];
    ingest(&node, "cards", &homes.concat()).await.expect("loads");
    create_named(&node, "set", "fraud", LABELS, None, None).await.expect("joins");
    node
}

fn name() -> VersionedName {
    "set@v1".parse().expect("a name")
}

/// The rows of the training set, without their times.
fn rows(node: &Node) -> Vec<String> {
    let dataset = node.records().dataset(&"bank".parse().expect("a name"), &name()).expect("exists");
    let mut rows = Vec::new();
    for batch in DatasetRows::new(node, &dataset).expect("is stored") {
        let batch = batch.expect("is readable");
        for row in 0..batch.num_rows() {
            let values = batch.columns()[1..].iter().map(|column| array_value_to_string(column, row));
            rows.push(values.collect::<Result<Vec<_>, _>>().expect("shows").join(","));
        }
    }
    rows
}

/// The late rows of a view, the labels that they change, and those of each column.
async fn recalled(node: &Node, view: &str) -> String {
    let up_to = node.lookups().lookup_time(None, Freshness::default()).await.expect("leads").read_point();
    let (project, view) = ("bank".parse().expect("a name"), view.parse().expect("a name"));
    let dataset = node.records().dataset(&project, &name()).expect("exists");
    let corrections = Corrections { project, view, after: TimestampUs::MIN, up_to };
    let found = recall(node, corrections, vec![dataset], quiet()).await.expect("compares");
    let changed = found.changed.iter().map(|changed| format!("{} {:?}", changed.labels, changed.columns));
    format!("{}: {}", found.rows, changed.collect::<String>())
}

#[tokio::test(flavor = "multi_thread")]
async fn recall_follows_late_events_and_late_keys() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = bank(&directory).await;
    assert_eq!(rows(&node), ["a,1,,101,101", "b,10,,101,10", "c,100,,,101", "d,0,,,"]);
    // A duplicate, and an event after the labels.
    ingest(&node, "payments", &[payment(1, "a", 1, 9, 1), payment(4, "a", 1, 13, 5)].concat())
        .await
        .expect("loads");
    assert_eq!(recalled(&node, "payments").await, "2: ");
    ingest(&node, "payments", &payment(5, "d", 2, 10, 7)).await.expect("loads");
    let by_events = r#"3: 2 [("by_card__spent_1d", 1), ("liked__spent_1d", 2)]"#;
    assert_eq!(recalled(&node, "payments").await, by_events);
    ingest(&node, "cards", &home("a", Some(2), 2)).await.expect("loads");
    assert_eq!(recalled(&node, "cards").await, r#"1: 1 [("home__spent_1d", 1)]"#);
    let by_both = r#"3: 3 [("by_card__spent_1d", 1), ("home__spent_1d", 1), ("liked__spent_1d", 2)]"#;
    assert_eq!(recalled(&node, "payments").await, by_both, "the late key leads to the late event");
    assert!(verify(&node, None, &name(), quiet()).await.expect("repeats the join").verified);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_finds_keys_from_features_and_is_named_by_verification() {
    let erase = async |node: &Node, entity: &str, key: KeyValue<'_>| {
        let entity = ("bank".parse().expect("a name"), entity.parse().expect("a name"));
        let keys = [(entity, [EntityKey::encode(&[key]).expect("short")].into())].into();
        erase_rows(node, &tester(), keys, "order".into(), quiet()).await.expect("erases");
    };
    let directory = tempfile::tempdir().expect("a directory");
    let node = bank(&directory).await;
    // Only the erased events tell that `b` liked this merchant. Its label stays, without the value of the merchant.
    erase(&node, "merchant", KeyValue::Int64(2)).await;
    assert_eq!(rows(&node), ["a,1,,101,101", "b,10,,101,", "c,100,,,101", "d,0,,,"]);

    let labels = "event_timestamp,card_id\n2020-01-01T12:00:00Z,a\n";
    create_named(&node, "later", "fraud", labels, None, None).await.expect("joins");
    let later = "later@v1".parse().expect("a name");
    assert!(verify(&node, None, &later, quiet()).await.expect("repeats the join").verified);
    erase(&node, "card", KeyValue::String("c")).await;
    let report = verify(&node, None, &later, quiet()).await.expect("hashes its files");
    assert!(report.verified && report.files.len() == 1, "{report:?}");
    assert_eq!(report.skipped.as_deref(), Some("an erasure removed events that view by_merchant@v1 reads"));
    report.refuse_skipped_columns().expect_err("a column was not compared");
    node.shutdown().await.expect("stops");
}
