//! Traces mention streamed rows that are not recorded yet.

use std::collections::BTreeMap;

use lineate_ledger::{
    graph::{At, Direction, WalkOptions, WalkPage},
    record::{Kind, Record, Seal},
    render::Unsealed,
};
use lineate_node::Node;
use lineate_types::{Hash, Principal, TimestampUs, limits};

use crate::store::{definitions_with, line, load, open, push, push_as, seal, tester, view};

/// Runs a trace and finds the unsealed rows for it, in the same way as the server.
fn trace(node: &Node, start: &str, trace: &WalkOptions) -> (WalkPage, BTreeMap<Hash, Unsealed>) {
    let runs = node.records().unsealed_runs();
    let walk = {
        let meta = node.meta().read();
        let graph = meta.ledger().graph();
        let start = graph.resolve(&start.parse().expect("a node"), None, trace.at).expect("there").id;
        graph.walk(start, trace).expect("walks")
    };
    let unsealed = runs.beside(&walk).expect("are read");
    (walk, unsealed)
}

fn down() -> WalkOptions {
    WalkOptions { direction: Direction::Down, ..WalkOptions::default() }
}

fn recorded(walk: &WalkPage) -> u64 {
    let of_rows = walk.nodes.iter().filter(|found| matches!(found.node.word(), "seal" | "load"));
    of_rows.filter_map(|found| found.node.rows).sum()
}

async fn push_rows(node: &Node, rows: i64) {
    let lines: String = (0..rows).map(|row| line(&format!("k{row}"), row)).collect();
    push(node, &view(node), lines).await;
}

#[tokio::test]
async fn every_pushed_row_is_either_unsealed_or_recorded() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    assert!(trace(&node, "view:counters", &down()).1.is_empty());
    push_rows(&node, 100).await;
    let (walk, unsealed) = trace(&node, "view:counters", &down());
    let rows = *unsealed.get(&walk.start).expect("unsealed rows");
    assert_eq!((rows.rows, rows.at_most), (100, false));
    assert!(rows.since <= node.time().now());
    assert_eq!(trace(&node, "view:counters", &WalkOptions::default()).1.get(&walk.start), Some(&rows));

    load(&node, line("loaded", 1)).await;
    let (walk, unsealed) = trace(&node, "view:counters", &down());
    assert_eq!((recorded(&walk), unsealed.get(&walk.start)), (1, Some(&rows)), "a load is never unsealed");

    node.shutdown().await.expect("ends");
    drop(node);
    let node = open(place.path(), limits::CACHE_BYTES).await;
    let (walk, unsealed) = trace(&node, "view:counters", &down());
    assert_eq!(unsealed.get(&walk.start), Some(&rows), "a restart changes nothing");

    seal(&node).await;
    push_rows(&node, 3).await;
    let (walk, unsealed) = trace(&node, "view:counters", &down());
    assert_eq!(recorded(&walk), 101);
    assert_eq!(unsealed.get(&walk.start).map(|rows| rows.rows), Some(3));
    assert!(unsealed.get(&walk.start).expect("rows").since > rows.since);
    node.shutdown().await.expect("ends");
}

#[tokio::test]
async fn traces_omit_unsealed_rows_that_are_irrelevant() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    push_rows(&node, 10).await;
    assert!(trace(&node, "service:s", &WalkOptions::default()).1.is_empty());
    node.shutdown().await.expect("ends");
}

#[tokio::test]
async fn traces_of_the_past_show_rows_as_unsealed() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    let before = node.time().now();
    push_rows(&node, 10).await;
    let between = node.time().now();
    push_rows(&node, 10).await;
    seal(&node).await;
    let at = |time: TimestampUs| WalkOptions { at: At::Time(time), ..down() };
    assert!(trace(&node, "view:counters", &at(before)).1.is_empty(), "nothing was pushed by then");
    let (walk, unsealed) = trace(&node, "view:counters", &at(between));
    let rows = unsealed.get(&walk.start).expect("unsealed then, though recorded since");
    assert_eq!((rows.rows, rows.at_most), (20, true));
    assert_eq!(recorded(&walk), 0);
    assert!(trace(&node, "view:counters", &at(node.time().now())).1.is_empty());
    node.shutdown().await.expect("ends");
}

#[tokio::test]
async fn rows_of_one_run_belong_to_all_their_view_versions() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    let first = view(&node);
    push(&node, &first, line("a", 1)).await;
    let wider = definitions_with(&[("extra", "int64")]);
    node.definitions().apply(&tester(), &wider, false).await.expect("applies");
    let second = view(&node);
    assert_eq!((second.version, second.history), (2, first.history));
    push(&node, &second, line("a", 2).replace("\"label\"", "\"extra\": 7, \"label\"")).await;
    // A client still uses the first version.
    push(&node, &first, line("a", 3)).await;

    for (name, at_most) in [("view:counters@v1", true), ("view:counters@v2", false)] {
        let (walk, unsealed) = trace(&node, name, &WalkOptions::default());
        let rows = unsealed.get(&walk.start).expect("unsealed rows");
        assert_eq!((rows.rows, rows.at_most), (3, at_most), "{name}");
    }
    seal(&node).await;
    let views = [first.id, second.id].map(|view| node.meta().read().view_record(view).expect("recorded"));
    let (record, reached) = only_seal(&node);
    assert_eq!((record.view, record.earlier_views), (views[1], [views[0]].into()));
    assert!(views.iter().all(|view| reached.contains(view)));
    node.shutdown().await.expect("ends");
}

#[tokio::test]
async fn a_seal_counts_the_rows_of_each_agent_across_a_restart() {
    let place = tempfile::tempdir().expect("a directory");
    let write = async |node: &Node, name: &str, rows: i64| {
        let lines: String = (0..rows).map(|row| line(name, row)).collect();
        push_as(node, &Principal(name.into()), &view(node), lines, None).await.expect("is written");
    };
    let node = open(place.path(), limits::CACHE_BYTES).await;
    for (name, rows) in [("ada", 1), ("bea", 2), ("ada", 4)] {
        write(&node, name, rows).await;
    }
    node.shutdown().await.expect("ends");
    drop(node);
    let node = open(place.path(), limits::CACHE_BYTES).await;
    write(&node, "bea", 8).await;
    seal(&node).await;
    let (record, _) = only_seal(&node);
    let mut rows: Vec<(String, u64)> =
        record.agents.iter().map(|(agent, rows)| (node.texts().shown_text(*agent), *rows)).collect();
    rows.sort();
    assert_eq!(rows, [("ada".to_owned(), 5), ("bea".to_owned(), 10)]);
    node.shutdown().await.expect("ends");
}

/// The record of the only sealed run, and the nodes of an upward trace from it.
fn only_seal(node: &Node) -> (Seal, Vec<Hash>) {
    let meta = node.meta().read();
    let mut seals = meta.ledger().entries_of(Kind::Seal);
    let seal = seals.next().expect("one run").record;
    assert_eq!(seals.count(), 0);
    let record = match meta.ledger().record(&seal).expect("is read") {
        Some(Record::Seal(record)) => Some(record),
        _ => None,
    };
    let walk = meta.ledger().graph().walk(seal, &WalkOptions::default()).expect("walks");
    (record.expect("a seal"), walk.nodes.iter().map(|found| found.node.id).collect())
}
