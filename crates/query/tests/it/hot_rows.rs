//! A selection by one key is answered from the hot table, with the same rows as from runs and segments.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::TryStreamExt;
use lineate_harness::eventually_async;
use lineate_node::{
    api::{EntityKeys, ErasureTerm},
    sql::Query,
};
use lineate_training::erase_entities;
use lineate_types::{DurationUs, EntityKey, KeyValue, Principal, TimestampUs, VersionedName};
use serde_json::{Value, json};

use crate::store::{Store, name, query};

const HOUR_US: i64 = 3_600_000_000;
const CARD: &str = "0f8fad5b-d9cb-469f-a165-70867728950e";

/// A view with values of many types, and a service that keeps its rows in the hot table.
fn definitions(with_extra: bool) -> Value {
    let types = [
        ("amount", "int64"),
        ("label", "string"),
        ("flag", "bool"),
        ("cost", "decimal(10,2)"),
        ("card", "uuid"),
        ("tags", "list<string>"),
        ("point", "vector<float32,2>"),
    ];
    let types = types.into_iter().chain(with_extra.then_some(("extra", "int32")));
    let features: Vec<Value> =
        types.map(|(name, data_type)| json!({"name": name, "type": data_type})).collect();
    json!({
        "project": "shop",
        "entities": [{"name": "item", "keys": [{"name": "shelf", "type": "string"}, {"name": "id", "type": "int64"}]}],
        "views": [{
            "name": "items", "entity": "item", "event_time": "happened", "created_time": "known", "ttl": "1d",
            "features": features
        }],
        "services": [{"name": "amounts", "features": ["items.amount"]}]
    })
}

/// Waits until the hot table has merged all rows.
async fn filled(store: &Store) {
    eventually_async!(
        store.node.lookups().cache_stats().folding == 0,
        "{:?}",
        store.node.lookups().cache_stats()
    );
}

async fn batches(store: &Store, statement: &str, up_to: Option<TimestampUs>) -> Vec<RecordBatch> {
    let rows = store.engine.run(Query { up_to, ..query(statement) }).await.expect(statement);
    rows.batches.try_collect().await.expect(statement)
}

/// Compares a selection with the same one that is planned. Returns the number of rows.
async fn compare(store: &Store, select: &str, id: i64, up_to: Option<TimestampUs>) -> usize {
    let condition = format!("id = {id} AND shelf = 'top'");
    let direct = batches(store, &format!("SELECT {select} WHERE {condition}"), up_to).await;
    let mut planned = batches(store, &format!("SELECT {select} WHERE ({condition})"), up_to).await;
    planned.retain(|batch| batch.num_rows() > 0);
    assert_eq!(direct, planned, "{select} of {id}");
    direct.iter().map(RecordBatch::num_rows).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hot_table_returns_the_same_row_as_a_scan() {
    let store = Store::open().await;
    store.apply(definitions(false)).await.expect("applies");
    filled(&store).await;
    let before = store.now().await;
    let ago = |hours: i64| before.saturating_sub(DurationUs(hours * HOUR_US)).to_string();
    let row = |id: i64, hours: i64, known: Option<i64>| {
        json!({
            "shelf": "top", "id": id, "happened": ago(hours), "known": known.map(ago), "amount": hours,
            "label": "tea", "flag": true, "cost": "1.50", "card": CARD, "tags": ["a", null], "point": [1.5, 2.0]
        })
    };
    let rows = [
        // Followed by a late row, and by one that is not known yet.
        row(1, 2, Some(1)),
        row(1, 3, Some(1)),
        row(1, 1, Some(-1)),
        json!({
            "shelf": "top", "id": 2, "happened": ago(1), "known": null, "amount": null,
            "label": null, "flag": null, "cost": null, "card": null, "tags": null, "point": null
        }),
        // Deleted, expired, and in the future.
        row(3, 2, None),
        json!({"shelf": "top", "id": 3, "happened": ago(1), "known": null, "__deleted": true}),
        row(4, 25, None),
        row(5, -1, None),
    ];
    store.push("shop", "items", &rows).await;
    store.apply(definitions(true)).await.expect("adds a feature");
    filled(&store).await;
    for select in ["* FROM shop.items", "* FROM shop.items@v1", "extra, id, known, label FROM shop.items"] {
        for (id, rows) in [(1, 1), (2, 1), (3, 0), (4, 0), (5, 0), (6, 0)] {
            let hits = store.node.lookups().cache_stats().hits;
            assert_eq!(compare(&store, select, id, None).await, rows, "{select} of {id}");
            assert_eq!(store.node.lookups().cache_stats().hits, hits + 1, "{select} of {id}");
        }
    }
    // A ticket of Flight SQL reads up to the commit time at which it was made.
    let first = store.now().await;
    let mut newer = row(1, 0, None);
    newer["extra"] = json!(7);
    store.push("shop", "items", &[newer]).await;
    for (up_to, rows) in [(Some(before), 0), (Some(first), 1), (None, 1)] {
        assert_eq!(compare(&store, "* FROM shop.items", 1, up_to).await, rows);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_row_is_not_returned_while_the_hot_table_still_has_it() {
    // The table hashes all its keys to find the erased one, so it has the row for a while.
    const KEYS: i64 = 10_000;
    let store = Store::open().await;
    store.apply(definitions(false)).await.expect("applies");
    filled(&store).await;
    let happened = store.now().await.to_string();
    let row = |id: i64| {
        json!({
            "shelf": "top", "id": id, "happened": happened, "known": null, "amount": id,
            "label": null, "flag": null, "cost": null, "card": null, "tags": null, "point": null
        })
    };
    store.push("shop", "items", &(0..KEYS).map(row).collect::<Vec<Value>>()).await;
    let (node, before) = (&store.node, store.now().await);
    let items = VersionedName { name: name("items"), version: None };
    let view = node.catalog().view(&name("shop"), &items).expect("is defined").clone();
    let key = EntityKey::encode(&[KeyValue::String("top"), KeyValue::Int64(1)]).expect("a key");
    let hot_rows =
        || node.lookups().hot_row(&view, &key, before, &[0]).expect("reads").map(|rows| rows.num_rows());
    assert_eq!(hot_rows(), Some(1));

    let keys = EntityKeys::from([((name("shop"), name("item")), [key.clone()].into())]);
    let operator = Principal("local:operator".into());
    let erase = async {
        erase_entities(
            node,
            None,
            &operator,
            keys,
            ErasureTerm::Ordinary,
            "a request".to_owned(),
            Arc::new(|_| ()),
        )
        .await
        .expect("erases");
    };
    let is_erased = || node.rows().read().history(view.history).is_some_and(|rows| rows.erased.is_some());
    let read = async {
        while !is_erased() {
            tokio::task::yield_now().await;
        }
        assert_ne!(hot_rows(), Some(1));
    };
    tokio::join!(erase, read);
    for up_to in [None, Some(before)] {
        assert_eq!(compare(&store, "* FROM shop.items", 1, up_to).await, 0);
        assert_eq!(compare(&store, "* FROM shop.items", 2, up_to).await, 1);
    }
}
