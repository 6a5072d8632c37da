//! The record of the reads of a governed project.

use std::{collections::BTreeMap, path::Path};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::{Int64Type, TimestampMicrosecondType},
};
use lineate_node::{
    Error, Node,
    api::EntityKeys,
    read_log::{Action, Read},
};
use lineate_state::{level::Level, rows::ReadLog};
use lineate_types::{EntityKey, KeyValue, Name, NodeRef, Principal, Requester, limits};

use crate::{
    cluster::{Cluster, until},
    store::{erase, eventually, lookup_request, open, open_with, tester},
};

const DAY_US: i64 = 86_400_000_000;

fn project() -> Name {
    Name::new("p").expect("a name")
}

fn keys(id: &str) -> EntityKeys {
    let key = EntityKey::encode(&[KeyValue::String(id)]).expect("short");
    [((project(), Name::new("thing").expect("a name")), [key].into())].into()
}

async fn govern(node: &Node, keep_us: Option<i64>) -> Result<(), Error> {
    node.access().govern(Requester::from(&tester()), project(), keep_us).await
}

async fn reopen(node: Node, path: &Path) -> Node {
    node.shutdown().await.expect("stops");
    drop(node);
    open_with(path, 0, limits::LOG_BYTES).await.expect("opens")
}

fn look_up(node: &Node, caller: &str, ids: &[String]) {
    let request = lookup_request(ids, None);
    let plan = node.lookups().lookup_plan(None, &request.service).expect("is defined");
    let keys = plan.keys_of(&request.entities).expect("fit");
    node.read_recorder().note_lookup(&Principal(caller.into()), &plan, Some(&keys));
}

async fn scan(node: &Node, caller: &str) {
    let (caller, project) = (Principal(caller.into()), project());
    let read =
        Read { caller: &caller, action: Action::Query, project: &project, object: "view:p/counters@v1" };
    node.read_recorder().record_scan(read).await.expect("is committed");
}

/// All reads, or those about an id, each with the sum of its requests: an interval can end at any time.
async fn reads(node: &Node, about: Option<&str>) -> Vec<String> {
    let (recorded, keys) = (node.read_recorder().recorded().await.expect("has a leader"), about.map(keys));
    let reading = tokio::task::spawn_blocking(move || {
        let mut sums: BTreeMap<String, i64> = BTreeMap::new();
        let mut take = |batch: RecordBatch| -> Result<(), Error> {
            for row in 0..batch.num_rows() {
                let mut words =
                    [1, 2, 4, 5].map(|at| batch.column(at).as_string::<i32>().value(row)).to_vec();
                let certain = batch.column_by_name("certain").map(|certain| certain.as_boolean().value(row));
                words.extend(certain.map(|certain| if certain { "certain" } else { "possible" }));
                *sums.entry(words.join(" ")).or_default() +=
                    batch.column(6).as_primitive::<Int64Type>().value(row);
            }
            Ok(())
        };
        let read = match keys {
            Some(keys) => recorded.about(&keys, &mut take),
            None => recorded.read(&project(), None, &mut take),
        };
        read.expect("reads");
        sums.into_iter().map(|(read, requests)| format!("{read} {requests}")).collect::<Vec<String>>()
    });
    reading.await.expect("ends")
}

fn stored_rows(node: &Node) -> u64 {
    let rows = node.rows().read();
    let logs = rows.histories().filter(|(id, _)| ReadLog::owns(*id));
    let counts = logs.flat_map(|(_, history)| {
        let unsealed = history.unsealed().map(|(_, run)| run.rows.rows() as u64);
        unsealed.chain(history.sealed.values().map(|run| run.segment.rows))
    });
    counts.sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_outlast_a_restart_lose_what_is_erased_and_expire() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 0).await;
    let [a, b] = ["a", "b"].map(str::to_owned);
    look_up(&node, "early", std::slice::from_ref(&a));
    govern(&node, Some(DAY_US)).await.expect("governs");
    look_up(&node, "ann", &[a.clone(), a.clone(), b.clone()]);
    look_up(&node, "ann", &[b]);
    scan(&node, "bob").await;
    let (eve, project) = (Principal("eve".into()), project());
    let refused = Read { caller: &eve, action: Action::Lookup, project: &project, object: "card 4711" };
    node.read_recorder().note_refusal(refused);

    let node = reopen(node, directory.path()).await;
    let all = [
        "ann lookup service:p/s@v1 allowed 2",
        "bob query view:p/counters@v1 allowed 1",
        "eve lookup project:p refused 1",
    ];
    let scanned = "bob query view:p/counters@v1 allowed possible 1";
    assert_eq!(reads(&node, None).await, all);
    assert_eq!(reads(&node, Some("a")).await, ["ann lookup service:p/s@v1 allowed certain 1", scanned]);
    assert_eq!(reads(&node, Some("c")).await, [scanned]);

    // The second lookup is still in the buffer when its key is erased.
    look_up(&node, "ann", &[a]);
    assert!(node.erasures().row_eraser().count(&keys("a")).await.expect("counts").views.is_empty());
    erase(&node, "a").await;
    assert_eq!(reads(&node, Some("a")).await, [scanned]);
    assert_eq!(reads(&node, Some("b")).await, ["ann lookup service:p/s@v1 allowed certain 2", scanned]);

    // Likewise for the name, which no other record has.
    look_up(&node, "ann", &["c".to_owned()]);
    let ann = Principal("ann".into());
    let agent = NodeRef::Id(node.access().agent(&ann).expect("reads").expect("has read"));
    node.erasures().erase(&tester(), &agent, &["principal".to_owned()], None).await.expect("erases");
    assert_eq!(reads(&node, None).await, ["(erased) lookup service:p/s@v1 allowed 4", all[1], all[2]]);
    assert_eq!(node.access().agent(&ann).expect("reads"), None);

    // The last retention applies, also when the project is no longer governed.
    govern(&node, Some(1)).await.expect("governs");
    govern(&node, None).await.expect("stops");
    assert!(reads(&node, None).await.is_empty());
    let node = reopen(node, directory.path()).await;
    eventually("the removal of old reads", || stored_rows(&node) == 0).await;
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn uncertain_reads_are_one_row_for_each_caller_and_object() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 0).await;
    govern(&node, Some(DAY_US)).await.expect("governs");
    for caller in ["ann", "bob", "ann", "ann"] {
        scan(&node, caller).await;
    }
    let recorded = node.read_recorder().recorded().await.expect("has a leader");
    let reading = tokio::task::spawn_blocking(move || {
        let mut rows = Vec::new();
        let mut take = |batch: RecordBatch| -> Result<(), Error> {
            for row in 0..batch.num_rows() {
                let [first, last] =
                    [0, 8].map(|at| batch.column(at).as_primitive::<TimestampMicrosecondType>().value(row));
                rows.push((batch.column(6).as_primitive::<Int64Type>().value(row), first < last));
            }
            Ok(())
        };
        recorded.about(&keys("a"), &mut take).expect("reads");
        rows
    });
    assert_eq!(reading.await.expect("ends"), [(3, true), (1, false)]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_buffer_counts_requests_without_keys_and_is_remembered() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 0).await;
    govern(&node, Some(DAY_US)).await.expect("governs");
    assert!(!node.read_recorder().was_recently_full(&project()).await.expect("reads"));
    // Long keys take more of the buffer.
    let many: Vec<String> = (0..4_200).map(|id| format!("{id:04000}")).collect();
    while node.read_recorder().recently_full().is_empty() {
        look_up(&node, "ann", &many);
    }

    let node = reopen(node, directory.path()).await;
    assert!(node.read_recorder().was_recently_full(&project()).await.expect("reads"));
    assert_eq!(reads(&node, Some("a")).await, ["ann lookup service:p/s@v1 allowed possible 1"]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reads_of_a_follower_count_once_and_are_sent_when_it_stops() {
    let mut cluster = Cluster::of(3, 1 << 20, None).await;
    until("level 12", || cluster.nodes.iter().all(|node| node.meta().read().level() >= Level::GOVERNANCE))
        .await;
    cluster.lead(async |node| govern(&node, Some(DAY_US)).await).await;
    let follower = cluster.nodes.iter().find(|node| !node.health().log().leads).expect("a follower").clone();
    until("the governing", || follower.read_recorder().records(&project())).await;
    scan(&follower, "bob").await;
    assert_eq!(reads(&follower, None).await, ["bob query view:p/counters@v1 allowed 1"]);
    look_up(&follower, "ann", &["a".to_owned()]);
    cluster.stop_node(follower.cluster().peer()).await;
    let expected =
        ["ann lookup service:p/s@v1 allowed certain 1", "bob query view:p/counters@v1 allowed possible 1"];
    for node in &cluster.nodes {
        assert_eq!(reads(node, Some("a")).await, expected);
    }
    cluster.stop().await;
}
