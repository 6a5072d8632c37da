//! Lookups in a cluster whose nodes have the rows of some entities in memory each, and ask each other for the rest.

use std::cell::Cell;

use lineate_harness::Deadline;
use lineate_node::{CompactionBounds, Node, api::LookupReply};
use lineate_types::{DurationUs, limits};
use proptest::{collection::vec, prelude::*, test_runner::TestRunner};
use serde_json::json;

use crate::{
    cluster::{Cluster, until},
    store::{erase, happened, line, look, look_at, push_as, tester, values, view, withdraw},
};

/// Enough for every range of buckets.
const KEYS: usize = 60;
/// How many nodes have each of them in memory.
const COPIES: usize = 2;

#[derive(Debug, Clone)]
struct Draft {
    key: usize,
    event: i64,
    value: i64,
    deleted: bool,
}

#[derive(Debug, Clone)]
enum Step {
    Push(Vec<Draft>),
    Load(Vec<Draft>),
    Seal,
    Compact,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let draft = (0..KEYS, 0..20_i64, 0..100_i64, prop::bool::weighted(0.2));
    let draft = draft.prop_map(|(key, event, value, deleted)| Draft { key, event, value, deleted });
    let rows = || vec(draft.clone(), 1..KEYS);
    let step = prop_oneof![
        4 => rows().prop_map(Step::Push),
        2 => rows().prop_map(Step::Load),
        1 => Just(Step::Seal),
        1 => Just(Step::Compact),
    ];
    vec(step, 3..8)
}

fn id(case: usize, key: usize) -> String {
    format!("case{case}-{key}")
}

fn lines(case: usize, drafts: &[Draft]) -> String {
    let line = |Draft { key, event, value, deleted }: &Draft| {
        let row = json!({
            "id": id(case, *key), "happened": happened(*event).to_string(), "value": value, "label": null,
            "__deleted": deleted,
        });
        format!("{row}\n")
    };
    drafts.iter().map(line).collect()
}

async fn push(cluster: &Cluster, lines: String) {
    cluster
        .lead(async |node: Node| push_as(&node, &tester(), &view(&node), lines.clone(), None).await.map(drop))
        .await;
}

async fn take(cluster: &Cluster, case: usize, step: &Step) {
    match step {
        Step::Push(rows) => push(cluster, lines(case, rows)).await,
        Step::Load(rows) => cluster.load(lines(case, rows)).await,
        Step::Seal => {
            let seal = async |node: Node| node.reads().snapshot(None, &[view(&node).history]).await.map(drop);
            cluster.lead(seal).await;
        }
        Step::Compact => {
            let bounds = CompactionBounds::down_to(1);
            cluster
                .lead(async |node: Node| {
                    node.maintenance().compact(view(&node).history, &bounds).await.map(drop)
                })
                .await;
        }
    }
}

/// Compares lookups of now on all nodes with lookups of the same time in the past, which read runs and segments.
async fn compare(cluster: &Cluster, case: usize) {
    let ids: Vec<String> = (0..KEYS).map(|key| id(case, key)).collect();
    for node in &cluster.nodes {
        let now = look(node, &ids).await;
        let then = look_at(node, &ids, Some(now.as_of)).await;
        let parts = |reply: &LookupReply| (reply.features.clone(), reply.statuses.clone());
        assert_eq!(parts(&now), parts(&then), "node {} as of {}", node.cluster().peer(), now.as_of);
    }
}

fn remote_hits(nodes: &[Node]) -> Vec<u64> {
    nodes.iter().map(|node| node.lookups().cache_stats().remote_hits).collect()
}

#[test]
fn divided_lookups_answer_like_runs_and_segments() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let cluster = runtime.block_on(Cluster::start(limits::CACHE_BYTES));
    let mut runner = TestRunner::new(ProptestConfig { cases: 6, max_shrink_iters: 20, ..Default::default() });
    let case = Cell::new(0);
    let result = runner.run(&steps(), |steps| {
        case.set(case.get() + 1);
        runtime.block_on(async {
            for step in &steps {
                take(&cluster, case.get(), step).await;
                compare(&cluster, case.get()).await;
            }
        });
        Ok(())
    });
    let asked = remote_hits(&cluster.nodes);
    runtime.block_on(cluster.stop());
    result.expect("all nodes give the same answers");
    assert!(asked.iter().all(|rows| *rows > 0), "every node asks others: {asked:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_entity_is_in_the_memory_of_two_nodes_also_when_one_is_gone() {
    let cluster = Cluster::start(limits::CACHE_BYTES).await;
    let ids: Vec<String> = (0..KEYS).map(|key| id(0, key)).collect();
    cluster.load(ids.iter().map(|id| line(id, 1)).collect()).await;
    let cached = |nodes: &[&Node]| nodes.iter().map(|node| node.lookups().cache_stats().entries).sum::<u64>();
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    until("two copies of each row", || cached(&all) == (COPIES * KEYS) as u64).await;
    push(&cluster, ids.iter().map(|id| line(id, 2)).collect()).await;
    for node in &all {
        assert_eq!(values(&look(node, &ids).await), vec![Some(2); KEYS], "node {}", node.cluster().peer());
    }
    let asked = remote_hits(&cluster.nodes);
    assert!(asked.iter().all(|rows| *rows > 0), "{asked:?}");

    let rest = cluster.take_out_a_follower().await;
    for node in &rest {
        assert_eq!(values(&look(node, &ids).await), vec![Some(2); KEYS], "node {}", node.cluster().peer());
    }
    until("two copies of each row on fewer nodes", || cached(&rest) == (COPIES * KEYS) as u64).await;
    push(&cluster, line(&ids[0], 3)).await;
    cluster.silence();
    let mut expected = vec![Some(2); KEYS];
    expected[0] = Some(3);
    for node in &rest {
        assert_eq!(values(&look(node, &ids).await), expected, "node {} reads files", node.cluster().peer());
    }
    cluster.stop().await;
}

/// Looks up some ids on all nodes until none of them asks another one or reads a file. Every answer must have these values.
async fn expect_from_copies(cluster: &Cluster, ids: &[String], expected: &[Option<i64>]) {
    let deadline = Deadline::start();
    let not_in_memory = || {
        let stats = cluster.nodes.iter().map(|node| node.lookups().cache_stats());
        stats.map(|stats| stats.remote_hits + stats.misses).sum::<u64>()
    };
    loop {
        let before = not_in_memory();
        for node in &cluster.nodes {
            assert_eq!(values(&look(node, ids).await), expected, "node {}", node.cluster().peer());
        }
        if not_in_memory() == before {
            return;
        }
        deadline.pause_async("the nodes still ask each other").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_other_nodes_are_kept_until_they_change() {
    let cluster = Cluster::start(limits::CACHE_BYTES).await;
    let ids: Vec<String> = (0..KEYS).map(|key| id(0, key)).collect();
    let all = |value: i64| ids.iter().map(|id| line(id, value)).collect::<String>();
    let expect = async |value: Option<i64>| expect_from_copies(&cluster, &ids, &[value; KEYS]).await;
    expect(None).await;
    push(&cluster, all(1)).await;
    expect(Some(1)).await;
    cluster.load(all(2)).await;
    expect(Some(2)).await;
    assert!(remote_hits(&cluster.nodes).iter().all(|rows| *rows > 0));

    let leader = cluster.lead(async |node: Node| Ok(node)).await;
    let loaded = leader.meta().read().loads().map(|(_, load)| load.commit_time).max().expect("a load");
    withdraw(&leader, loaded).await;
    expect(Some(1)).await;
    erase(&leader, &ids[0]).await;
    let mut expected = vec![Some(1); KEYS];
    expected[0] = None;
    expect_from_copies(&cluster, &ids, &expected).await;

    // No write tells a node when these rows become visible.
    let soon = look(&leader, &ids).await.as_of.saturating_add(DurationUs(1_000_000));
    let future = |id: &String| {
        format!("{}\n", json!({"id": id, "happened": soon.to_string(), "value": 3, "label": null}))
    };
    push(&cluster, ids.iter().map(future).collect()).await;
    let deadline = Deadline::start();
    while look(&leader, &ids).await.as_of < soon {
        compare(&cluster, 0).await;
        deadline.pause_async("the rows are not visible yet").await;
    }
    expect(Some(3)).await;
    cluster.stop().await;
}
