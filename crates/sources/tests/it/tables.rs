//! What the snapshots of a table do to lookups and to earlier labels.

use serde_json::json;

use crate::{
    script::ScriptStep::{BrokenSnapshot, Snapshot},
    store::{ScriptedStore, order},
};

async fn mirrored_table() -> ScriptedStore {
    ScriptedStore::create(
        |table| json!({"source": {"connection": "database", "table": table, "every": "1h"}}),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_and_vanished_rows_count_from_their_snapshot() {
    let store = mirrored_table().await;
    let after_first = store.play([Snapshot(vec![order(1, 100), order(2, 20), order(3, 30)])]).await;
    let after_second = store.play([Snapshot(vec![order(1, 70), order(3, 30)])]).await;

    assert_eq!(store.served(&[1, 2, 3]).await, [Some(70), None, Some(30)]);
    assert_eq!(store.labelled(1, &[after_first, after_second]).await, [Some(100), Some(70)]);
    assert_eq!(store.labelled(2, &[after_first, after_second]).await, [Some(20), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_breaks_off_writes_and_deletes_nothing() {
    let store = mirrored_table().await;
    store.play([Snapshot(vec![order(1, 100), order(2, 20)])]).await;

    store.play([BrokenSnapshot(vec![order(1, 70)])]).await;
    assert_eq!(store.served(&[1, 2]).await, [Some(100), Some(20)]);

    store.play([Snapshot(vec![order(1, 50), order(2, 20)])]).await;
    assert_eq!(store.served(&[1, 2]).await, [Some(50), Some(20)]);
}
