//! History counts from its own times, and the rows of a live view from their arrival.

use std::{collections::BTreeSet, sync::Arc};

use lineate_node::{
    AllLoads, Error, InputRows, Node,
    api::{LoadReport, LoadWithOptions, LookupRequest, OnProgress},
};
use lineate_types::{
    CountsFrom, ErrorCode, HasKind, MatchMode, Past, PastTime, Requester, TimestampUs, limits,
};
use tempfile::TempDir;

use crate::store::{
    definitions, eventually, load, load_request, lookup_request, open, push, tester, values, view,
};

const DAY_US: i64 = 86_400_000_000;

async fn store() -> (TempDir, Node) {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    (directory, node)
}

fn row(id: &str, happened: TimestampUs, value: i64) -> String {
    format!("{{\"id\": \"{id}\", \"happened\": \"{happened}\", \"value\": {value}, \"label\": null}}\n")
}

fn days_ago(node: &Node, days: i64) -> TimestampUs {
    TimestampUs(node.time().now().0 - days * DAY_US)
}

/// A row that has happened after the first write.
async fn fresh_row(node: &Node) -> String {
    let view = view(node);
    let first_write = node.rows().read().liveness(&view).expect("was written").first_write;
    eventually("a later time", || node.time().now() > first_write).await;
    row("fresh", node.time().now(), 0)
}

fn is_live(node: &Node) -> bool {
    let view = view(node);
    node.rows().read().liveness(&view).is_some_and(|liveness| liveness.live_since.is_some())
}

/// What a label of some days ago gets.
async fn label(node: &Node, id: &str, days: i64) -> Option<i64> {
    let at = Some(PastTime { time: days_ago(node, days), mode: Some(MatchMode::Known) });
    let request = LookupRequest { at, ..lookup_request(&[id.to_owned()], None) };
    values(&node.lookups().lookup(&request).await.expect("answers"))[0]
}

async fn served(node: &Node, id: &str) -> Option<i64> {
    values(&node.lookups().lookup(&lookup_request(&[id.to_owned()], None)).await.expect("answers"))[0]
}

async fn load_saying(
    node: &Node,
    lines: String,
    past: Option<Past>,
    counts_from: Option<CountsFrom>,
) -> Result<LoadReport, Error> {
    let request = LoadWithOptions::from(load_request(node, lines).await);
    node.writes()
        .ingest(&tester(), request.with_past(past).with_counts_from(counts_from), Arc::new(|_| ()))
        .await
}

async fn live_store() -> (TempDir, Node) {
    let (directory, node) = store().await;
    load(&node, row("first", days_ago(&node, 30), 1)).await;
    push(&node, &view(&node), fresh_row(&node).await).await;
    (directory, node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_counts_in_any_order_and_a_row_ahead_keeps_it_history() {
    let (_directory, node) = store().await;
    load(&node, row("a", days_ago(&node, 2), 1)).await;
    load(&node, row("b", days_ago(&node, 50), 2) + &row("ahead", days_ago(&node, -1), 0)).await;
    push(&node, &view(&node), row("c", days_ago(&node, 50), 3) + &row("ahead", days_ago(&node, -2), 0)).await;
    assert!(!is_live(&node));
    assert_eq!((label(&node, "b", 40).await, label(&node, "c", 40).await), (Some(2), Some(3)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_write_with_the_first_fresh_row_is_live_as_a_whole() {
    for is_push in [false, true] {
        let (_directory, node) = store().await;
        load(&node, row("a", days_ago(&node, 3), 1)).await;
        let lines = row("a", days_ago(&node, 2), 2) + &fresh_row(&node).await;
        if is_push {
            push(&node, &view(&node), lines).await;
        } else {
            load(&node, lines).await;
        }
        assert!(is_live(&node));
        assert_eq!((label(&node, "a", 1).await, served(&node, "a").await), (Some(1), Some(2)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_of_history_is_prepared_again_if_its_view_has_become_live() {
    let (_directory, node) = store().await;
    load(&node, row("first", days_ago(&node, 3), 1)).await;
    let pusher = node.writes().pusher(&tester(), &view(&node));
    let prepare = |lines: String| pusher.prepare(InputRows::Ndjson(lines.into()), 0, None);
    let late = prepare(row("late", days_ago(&node, 2), 2)).await.expect("fits");
    let fresh = prepare(fresh_row(&node).await).await.expect("fits");

    // The second batch is queued before the first one is answered, as in a stream.
    let first = pusher.write(fresh).await.expect("is queued");
    let second = pusher.write(late).await.expect("is queued");
    first.await.expect("is written");
    second.await.expect("is written");
    assert_eq!((label(&node, "late", 1).await, served(&node, "late").await), (None, Some(2)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_rows_for_a_live_view_need_counts_from_and_past_is_no_answer() {
    let (_directory, node) = live_store().await;
    let old = |id: &str| row(id, days_ago(&node, 20), 5);
    for past in [None, Some(Past::Keep), Some(Past::Restate)] {
        let error = load_saying(&node, old("a"), past, None).await.expect_err("is refused");
        assert_eq!(error.code(), Some(ErrorCode::NeedsCountsFrom));
    }
    assert_eq!(served(&node, "a").await, None);

    load_saying(&node, old("a"), None, Some(CountsFrom::OwnTime)).await.expect("loads");
    load_saying(&node, old("b"), None, Some(CountsFrom::Arrival)).await.expect("loads");
    push(&node, &view(&node), old("c")).await;
    for (id, expected) in [("a", Some(5)), ("b", None), ("c", None)] {
        assert_eq!((label(&node, id, 10).await, served(&node, id).await), (expected, Some(5)), "{id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_that_repeats_and_corrects_old_rows_is_not_asked() {
    let (_directory, node) = store().await;
    let then = days_ago(&node, 20);
    load(&node, row("a", then, 1) + &row("b", then, 1)).await;
    load(&node, row("a", then, 1) + &row("b", then, 2) + &fresh_row(&node).await).await;
    assert_eq!((label(&node, "b", 10).await, served(&node, "b").await), (Some(1), Some(2)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_of_a_view_decides_whether_it_is_live() {
    for (counts_from, expected) in [(CountsFrom::OwnTime, Some(1)), (CountsFrom::Arrival, None)] {
        let (_directory, node) = store().await;
        let mut file = definitions();
        file.views[0].counts_from = Some(counts_from);
        node.definitions().apply(&tester(), &file, false).await.expect("applies");
        load(&node, row("a", days_ago(&node, 20), 1)).await;
        load(&node, fresh_row(&node).await).await;
        load(&node, row("b", days_ago(&node, 20), 1)).await;
        assert_eq!(is_live(&node), counts_from == CountsFrom::Arrival);
        assert_eq!((label(&node, "a", 10).await, label(&node, "b", 10).await), (expected, expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_all_loads_starts_the_history_afresh() {
    let (_directory, node) = store().await;
    load(&node, row("a", days_ago(&node, 30), 1)).await;
    load(&node, fresh_row(&node).await).await;
    let loads = node.meta().read().loads().map(|(id, load)| (load.commit_time, id)).collect();
    let listed_at = node.replica().commands.read().await.expect("leads");
    let all = AllLoads {
        loads,
        pushed_rows: 0,
        views: Vec::new(),
        histories: BTreeSet::from([view(&node).history]),
        listed_at,
        reason: String::new(),
    };

    let lines = row("a", days_ago(&node, 30), 2) + &fresh_row(&node).await;
    let (request, progress): (_, OnProgress) = (load_request(&node, lines).await.into(), Arc::new(|_| ()));
    node.writes()
        .replace_all(Requester::from(&tester()), request, all, true, progress)
        .await
        .expect("replaces");
    load(&node, row("b", days_ago(&node, 30), 3)).await;
    assert!(!is_live(&node));
    assert_eq!((label(&node, "a", 20).await, label(&node, "b", 20).await), (Some(2), Some(3)));
}
