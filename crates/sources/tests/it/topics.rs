//! What the messages of a topic do to lookups and to earlier labels.

use serde_json::{Value, json};

use crate::{
    script::{ScriptStep, TopicMessage},
    store::{ScriptedStore, order},
};

async fn plain_topic() -> ScriptedStore {
    ScriptedStore::create(|topic| json!({"source": {"connection": "bus", "topic": topic}})).await
}

/// Messages without keys that are sent now.
fn batch(store: &ScriptedStore, values: impl IntoIterator<Item = Value>) -> ScriptStep {
    let messages = values.into_iter().map(|value| TopicMessage { key: None, value }).collect();
    ScriptStep::Batch { sent_at: store.now(), messages }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_under_the_old_created_time_counts_from_its_message() {
    let store = plain_topic().await;
    let after_order = store.play([batch(&store, [order(1, 100)])]).await;
    assert_eq!(store.served(&[1]).await, [Some(100)]);

    let after_correction = store.play([batch(&store, [order(1, 70)])]).await;
    assert_eq!(store.served(&[1]).await, [Some(70)]);
    assert_eq!(store.labelled(1, &[after_order, after_correction]).await, [Some(100), Some(70)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_goes_on_behind_the_committed_messages() {
    let store = plain_topic().await;
    store.play([batch(&store, [order(1, 100), order(2, "many")])]).await;

    let store = store.restart().await;
    store.play([batch(&store, [order(3, 30)])]).await;
    assert_eq!(store.served(&[1, 2, 3]).await, [Some(100), None, Some(30)]);
    let status = store.status().await;
    assert_eq!((status.position.as_str(), status.rejected), ("step 2", 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_ends_a_key_only_for_later_labels() {
    let store = ScriptedStore::create(|topic| {
        json!({"from": {"id": "__key.id"}, "source": {"connection": "bus", "topic": topic, "changes": "upsert"}})
    })
    .await;
    let upsert = |value| ScriptStep::Batch {
        sent_at: store.now(),
        messages: vec![TopicMessage { key: Some(json!({"id": 1})), value }],
    };

    let after_order = store.play([upsert(order(1, 100))]).await;
    let after_deletion = store.play([upsert(Value::Null)]).await;
    assert_eq!(store.served(&[1]).await, [None]);
    assert_eq!(store.labelled(1, &[after_order, after_deletion]).await, [Some(100), None]);
}
