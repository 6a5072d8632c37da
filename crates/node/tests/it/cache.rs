//! Tests which operations cause cache misses.

use std::sync::Arc;

use lineate_node::{Node, api::Status};
use lineate_types::{TimestampUs, limits};
use serde_json::json;

use crate::store::{
    compact, erase, folded, happened, line, load, load_request, look, look_at, open, open_with, push, seal,
    tester, values, view, withdraw,
};

fn ids(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("key-{number}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_and_background_work_cause_no_cache_misses() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let view = view(&node);
    let ids = ids(20);
    load(&node, ids.iter().map(|id| line(id, 1)).collect()).await;
    folded(&node).await;
    assert_eq!(values(&look(&node, &ids).await), vec![Some(1); 20]);
    let stats = node.lookups().cache_stats();
    assert_eq!((stats.hits, stats.misses, stats.entries), (20, 0, 20));

    for value in 2..6 {
        push(&node, &view, ids.iter().map(|id| line(id, value)).collect()).await;
        assert_eq!(values(&look(&node, &ids).await), vec![Some(value); 20]);
        seal(&node).await;
        assert_eq!(values(&look(&node, &ids).await), vec![Some(value); 20]);
        compact(&node).await;
        assert_eq!(values(&look(&node, &ids).await), vec![Some(value); 20]);
    }
    // A small load into a history with cached keys. All of them remain cached.
    load(&node, ids.iter().take(3).map(|id| line(id, 9)).collect()).await;
    folded(&node).await;
    let expected: Vec<Option<i64>> = (0..20).map(|key| Some(if key < 3 { 9 } else { 5 })).collect();
    assert_eq!(values(&look(&node, &ids).await), expected);
    assert_eq!((node.lookups().cache_stats().misses, node.lookups().cache_stats().evictions), (0, 0));
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_without_rows_cause_no_misses() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    folded(&node).await;
    let ids = ids(2);
    assert_eq!(values(&look(&node, &ids).await), [None, None]);
    push(&node, &view(&node), line(&ids[1], 7)).await;
    assert_eq!(values(&look(&node, &ids).await), [None, Some(7)]);
    assert_eq!((node.lookups().cache_stats().hits, node.lookups().cache_stats().misses), (4, 0));
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_is_hot_again_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let ids = ids(30);
    load(&node, ids.iter().map(|id| line(id, 1)).collect()).await;
    push(&node, &view(&node), ids.iter().take(10).map(|id| line(id, 2)).collect()).await;
    node.shutdown().await.expect("stops");
    drop(node);
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    // The readiness probe waits for this.
    node.lookups().hot().await;
    assert_eq!(node.lookups().cache_stats().folding, 0, "everything is in memory");
    folded(&node).await;
    let expected: Vec<Option<i64>> = (0..30).map(|key| Some(if key < 10 { 2 } else { 1 })).collect();
    assert_eq!(values(&look(&node, &ids).await), expected);
    let stats = node.lookups().cache_stats();
    assert_eq!((stats.hits, stats.misses, stats.entries), (30, 0, 30));
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn caching_a_load_never_evicts_used_entries() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 16 * 1_024).await;
    let hot = ids(10);
    load(&node, hot.iter().map(|id| line(id, 1)).collect()).await;
    folded(&node).await;
    assert_eq!(values(&look(&node, &hot).await), vec![Some(1); 10]);
    let before = node.lookups().cache_stats();
    assert_eq!((before.hits, before.misses), (10, 0));
    let many: Vec<String> = (0..500).map(|number| format!("other-{number}")).collect();
    load(&node, many.iter().map(|id| line(id, 2)).collect()).await;
    folded(&node).await;
    assert_eq!(values(&look(&node, &hot).await), vec![Some(1); 10]);
    let after = node.lookups().cache_stats();
    assert!(after.entries > before.entries, "{after:?}");
    assert_eq!((after.hits, after.misses, after.evictions), (20, 0, 0), "{after:?}");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_cache_only_causes_misses() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 16 * 1_024).await;
    let ids = ids(300);
    load(&node, ids.iter().map(|id| line(id, 3)).collect()).await;
    folded(&node).await;
    let stats = node.lookups().cache_stats();
    assert!(stats.entries > 0 && stats.evictions == 0 && stats.bytes <= stats.capacity_bytes, "{stats:?}");
    for chunk in ids.chunks(30).chain(ids.chunks(70)) {
        assert_eq!(values(&look(&node, chunk).await), vec![Some(3); chunk.len()]);
        let stats = node.lookups().cache_stats();
        assert!(stats.bytes <= stats.capacity_bytes && stats.capacity_bytes <= 16 * 1_024, "{stats:?}");
    }
    assert!(node.lookups().cache_stats().evictions > 0);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn past_answers_do_not_depend_on_sealing_or_compaction() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let ids = ids(4);
    for value in 1..4 {
        push(&node, &view(&node), ids.iter().map(|id| line(id, value)).collect()).await;
    }
    let times = [Some(happened(0)), Some(happened(2)), Some(happened(9)), Some(node.time().now())];
    let mut in_memory = Vec::new();
    for at in times {
        in_memory.push(values(&look_at(&node, &ids, at).await));
    }
    seal(&node).await;
    for (at, in_memory) in times.into_iter().zip(in_memory) {
        assert_eq!(values(&look_at(&node, &ids, at).await), in_memory, "at {at:?}");
    }
    assert_eq!(
        (node.lookups().cache_stats().hits, node.lookups().cache_stats().misses),
        (0, 0),
        "the hot table is not asked"
    );
    node.shutdown().await.expect("stops");
}

/// Looks up keys, some at a time, and returns how many of them missed.
async fn misses_of(node: &Node, ids: &[String]) -> u64 {
    let before = node.lookups().cache_stats().misses;
    for some in ids.chunks(25) {
        look(node, some).await;
    }
    node.lookups().cache_stats().misses - before
}

/// Loads a row for each id, and returns the commit time and the notices.
async fn load_at(node: &Node, ids: &[String], time: TimestampUs) -> (TimestampUs, Vec<String>) {
    let line =
        |id| format!("{}\n", json!({"id": id, "happened": time.to_string(), "value": 1, "label": "text"}));
    let request = load_request(node, ids.iter().map(line).collect()).await;
    let report = node.writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads");
    folded(node).await;
    (report.commit_time, report.notices.into_iter().map(|notice| notice.message.to_string()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_withdrawal_or_an_erasure_are_read_anew_before_their_next_lookup() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let ids = ids(4);
    load(&node, ids[..3].iter().map(|id| line(id, 7)).collect()).await;
    let (wrong, _) = load_at(&node, &ids[2..], happened(9)).await;
    assert_eq!(values(&look(&node, &ids).await), [Some(7), Some(7), Some(1), Some(1)]);
    withdraw(&node, wrong).await;
    erase(&node, &ids[0]).await;
    folded(&node).await;
    assert_eq!(values(&look(&node, &ids).await), [None, Some(7), Some(7), None]);
    let stats = node.lookups().cache_stats();
    assert_eq!((stats.misses, stats.entries), (0, 4), "a table that was filled again would have two entries");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn active_keys_stay_in_a_full_cache_while_others_come_and_go() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 128 * 1_024).await;
    let ids = ids(3_000);
    assert_eq!(node.lookups().memory_warning(), None);
    let (_, notices) = load_at(&node, &ids, happened(1)).await;
    let warning = node.lookups().memory_warning().expect("they do not fit");
    assert!(warning.contains("raise `cache_bytes`") && notices.contains(&warning), "{notices:?}");
    let (active, others) = ids.split_at(150);
    assert!(misses_of(&node, active).await > 50);
    let mut misses = 0;
    for once in others.chunks(100) {
        misses_of(&node, once).await;
        misses += misses_of(&node, active).await;
    }
    assert!(node.lookups().cache_stats().evictions > 2_000);
    assert!(misses <= 150 * 29 / 50, "{misses} misses");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn live_rows_displace_expired_ones_which_still_have_their_status() {
    const DAY: i64 = 86_400_000_000;
    let directory = tempfile::tempdir().expect("a directory");
    let node = open_with(directory.path(), 128 * 1_024, limits::LOG_BYTES).await.expect("the store opens");
    let definitions = json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [{
            "name": "counters", "entity": "thing", "event_time": "happened", "ttl": "2d",
            "features": [{"name": "value", "type": "int64"}, {"name": "label", "type": "string"}]
        }],
        "services": [{"name": "s", "features": ["counters.value"]}]
    });
    let definitions = serde_json::from_value(definitions).expect("valid definitions");
    node.definitions().apply(&tester(), &definitions, false).await.expect("applies");
    let (ids, now) = (ids(2_400), node.time().now());
    let (expired, live) = ids.split_at(2_000);
    let (loaded, pushed) = live.split_at(200);
    for (ids, time) in [(expired, now.0 - 3 * DAY), (loaded, now.0 - DAY)] {
        let (_, notices) = load_at(&node, ids, TimestampUs(time)).await;
        assert!(!notices.iter().any(|notice| notice.contains("cache_bytes")), "{notices:?}");
    }
    let line =
        |id| format!("{}\n", json!({"id": id, "happened": now.to_string(), "value": 1, "label": "text"}));
    push(&node, &view(&node), pushed.iter().map(line).collect()).await;
    assert_eq!(misses_of(&node, live).await, 0);
    assert_eq!(node.lookups().memory_warning(), None);
    assert_eq!(look(&node, expired).await.statuses, [vec![Status::Expired; expired.len()]]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_warns_of_its_live_vectors_also_beside_expired_ones() {
    const HOUR: i64 = 3_600_000_000;
    let directory = tempfile::tempdir().expect("a directory");
    let node = open_with(directory.path(), 128 * 1_024, limits::LOG_BYTES).await.expect("the store opens");
    let definitions = json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [{
            "name": "counters", "entity": "thing", "event_time": "happened", "ttl": "2d",
            "features": [{"name": "value", "type": "int64"}, {"name": "point", "type": "vector<float32,256>"}]
        }],
        "services": [{"name": "s", "features": ["counters.value"]}]
    });
    let definitions = serde_json::from_value(definitions).expect("valid definitions");
    node.definitions().apply(&tester(), &definitions, false).await.expect("applies");
    let now = node.time().now();
    // Half of them have expired.
    let line = |(number, id): (i64, &String)| {
        let happened = TimestampUs(now.0 - number % 96 * HOUR).to_string();
        format!("{}\n", json!({"id": id, "happened": happened, "value": 1, "point": vec![0.5; 256]}))
    };
    let request = load_request(&node, (0..).zip(&ids(480)).map(line).collect()).await;
    let report = node.writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads");
    assert!(
        report.notices.iter().any(|notice| notice.message.contains("cache_bytes")),
        "{:?}",
        report.notices
    );
    node.shutdown().await.expect("stops");
}
