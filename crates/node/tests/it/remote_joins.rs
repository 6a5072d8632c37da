//! Training sets of clusters whose nodes hold some of the segments each, and match labels for each other.

use std::{fmt::Write as _, sync::Arc};

use lineate_harness::Deadline;
use lineate_ledger::Commitment;
use lineate_node::{CompactionBounds, Error, Node, api::LoadRequest};
use lineate_state::{catalog::authored::Definitions, command::Command};
use lineate_training::DatasetRequest;
use lineate_types::{DurationUs, ErrorKind, HasKind, Hash, MatchMode, VersionedName, limits};
use serde_json::json;

use crate::{
    cluster::{Cluster, Fault},
    store::{happened, line, load_request, push_as, tester, view, view_named},
};

/// Enough for every range of buckets.
const KEYS: i64 = 60;
const MINUTE: i64 = 60_000_000;
const MODES: [Option<MatchMode>; 4] =
    [None, Some(MatchMode::Event), Some(MatchMode::Known), Some(MatchMode::Served)];

fn id(key: i64) -> String {
    format!("key-{key}")
}

/// A view with texts, created times and a time to live, and a service that also reads the counters.
fn definitions() -> Definitions {
    serde_json::from_value(json!({
        "project": "p",
        "views": [{
            "name": "marks", "entity": "thing", "event_time": "happened", "created_time": "created", "ttl": "2m",
            "features": [{"name": "text", "type": "string"}, {"name": "flag", "type": "bool"}]
        }],
        "services": [{"name": "all", "features": ["counters.*", "marks.*"]}]
    }))
    .expect("valid definitions")
}

/// Rows of each key. Some were not known at once, and some are tombstones.
fn marks(minute: i64) -> String {
    let mark = |key: i64| {
        let created = (key % 3 > 0).then(|| happened(minute * MINUTE + MINUTE / 2).to_string());
        let row = json!({
            "id": id(key), "happened": happened(minute * MINUTE).to_string(), "created": created,
            "text": format!("{key} at {minute}"), "flag": (key + minute) % 2 == 0,
            "__deleted": (key + minute) % 7 == 0,
        });
        format!("{row}\n")
    };
    (0..KEYS).map(mark).collect()
}

/// Writes rows. Each view has one large segment, and the counters also a small one.
async fn fill(cluster: &Cluster) {
    cluster.lead(async |node: Node| node.definitions().apply(&tester(), &definitions(), false).await).await;
    for minute in 0..3 {
        cluster.load((0..KEYS).map(|key| line(&id(key), minute)).collect()).await;
        let load = async |node: Node| {
            let view = "marks".parse().expect("a name");
            let request = LoadRequest { view, ..load_request(&node, marks(minute)).await };
            node.writes().ingest(&tester(), request, Arc::new(|_| ())).await
        };
        cluster.lead(load).await;
    }
    for name in ["counters", "marks"] {
        let bounds = CompactionBounds::down_to(1);
        let compact =
            async |node: Node| node.maintenance().compact(view_named(&node, name).history, &bounds).await;
        while cluster.lead(&compact).await {}
    }
    let push =
        async |node: Node| push_as(&node, &tester(), &view(&node), line(&id(0), 9), None).await.map(drop);
    cluster.lead(push).await;
}

/// Labels before all rows, between them, when some have expired, and long after the rows were committed.
fn labels() -> String {
    let mut labels = "event_timestamp,id\n".to_owned();
    for key in 0..KEYS {
        for time in [-1, MINUTE + 10_000_000, 3 * MINUTE] {
            writeln!(labels, "{},{}", happened(time), id(key)).expect("memory");
        }
        writeln!(labels, "2200-01-01T00:00:00Z,{}", id(key)).expect("memory");
    }
    labels
}

async fn create(cluster: &Cluster, mode: Option<MatchMode>) -> (VersionedName, Vec<Hash>) {
    create_of(cluster, "all", &labels(), mode).await
}

/// Creates a training set. Returns its name and the hashes of its columns.
pub(crate) async fn create_of(
    cluster: &Cluster,
    service: &str,
    labels: &str,
    mode: Option<MatchMode>,
) -> (VersionedName, Vec<Hash>) {
    let create = async |node: Node| {
        let mut sink = node.writes().upload().await?;
        sink.write(labels.to_owned().into()).await?;
        let request = DatasetRequest {
            project: None,
            name: "d".parse().expect("a name"),
            service: service.parse().expect("a name"),
            spine: sink.finish().await?.id,
            spine_path: "labels.csv".into(),
            time_column: "event_timestamp".into(),
            mode,
            snapshot: None,
            run: None,
            window_rows: limits::TRAINING_WINDOW_ROWS,
        };
        let created =
            lineate_training::create(&node, &tester(), request, Default::default(), Arc::new(|_| ())).await;
        let created = created.map_err(|error| match error {
            lineate_training::Error::Node(error) => error,
            error => Error::Internal(error.to_string()),
        })?;
        let hashes = node.texts().open_hashes(Commitment(created.draft.hashes))?.expect("are kept");
        let name = VersionedName { name: created.versioned.name, version: Some(created.versioned.version) };
        Ok::<_, Error>((name, hashes[..created.draft.columns.len()].to_vec()))
    };
    cluster.lead(create).await
}

/// Repeats the join on a node, and fails if anything differs.
async fn verify(node: &Node, name: &VersionedName) {
    let deadline = Deadline::start();
    let verify = async || {
        node.cluster().include_acknowledged().await?;
        lineate_training::verify(node, None, name, Arc::new(|_| ())).await
    };
    loop {
        match verify().await {
            Ok(report) => return assert!(report.verified, "node {}: {report:?}", node.cluster().peer()),
            // Another node is about to lead.
            Err(error) => {
                let is_temporary = matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::NotLeader);
                assert!(is_temporary, "node {}: {error}", node.cluster().peer());
                deadline.pause_async(format!("node {}: {error}", node.cluster().peer())).await;
            }
        }
    }
}

/// Repeats the joins on all nodes that can be reached. One of them may be gone afterwards.
pub(crate) async fn verify_everywhere(cluster: &Cluster, names: &[VersionedName]) {
    for node in &cluster.nodes {
        for name in names {
            if cluster.reaches(node) {
                verify(node, name).await;
            }
        }
    }
}

pub(crate) fn remote_joins(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(|node| node.cluster().remote_joins()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn training_sets_are_the_same_from_any_number_of_nodes_and_when_one_dies() {
    let mut expected: Option<Vec<Vec<Hash>>> = None;
    for nodes in [1, 3, 4, 5] {
        let cluster = Cluster::of(nodes, limits::CACHE_BYTES, None).await;
        fill(&cluster).await;
        let (mut names, mut hashes) = (Vec::new(), Vec::new());
        for mode in MODES {
            let (name, columns) = create(&cluster, mode).await;
            names.push(name);
            hashes.push(columns);
        }
        assert_eq!(*expected.get_or_insert_with(|| hashes.clone()), hashes, "{nodes} nodes");
        if nodes > 1 {
            // Two nodes hold each large segment. The first one that another node asks dies while it answers.
            cluster.set_fault(Fault::Dies);
            verify_everywhere(&cluster, &names).await;
            assert!(!cluster.nodes.iter().all(|node| cluster.reaches(node)), "{nodes} nodes");
            assert_eq!(create(&cluster, None).await.1, hashes[0], "{nodes} nodes without one");
        }
        let joined = remote_joins(&cluster);
        assert_eq!(joined > 0, nodes > 1, "{nodes} nodes");

        // From now on, every answer is wrong.
        cluster.set_fault(Fault::Lies);
        verify_everywhere(&cluster, &names).await;
        assert_eq!(remote_joins(&cluster), joined, "{nodes} nodes: no wrong answer is used");
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outputs_are_reused_only_for_the_same_rows_and_never_to_verify() {
    let cluster = Cluster::of(2, limits::CACHE_BYTES, None).await;
    fill(&cluster).await;
    let reused = || {
        cluster
            .nodes
            .iter()
            .filter_map(|node| node.cluster().kept_outputs())
            .map(|kept| kept.counts().reused)
            .sum()
    };
    let mut expected = Vec::new();
    for mode in MODES {
        expected.push(create(&cluster, mode).await.1);
    }
    assert_eq!(cluster.asked_to_match(), 0, "both nodes have all files");

    cluster.spread_joins();
    for (mode, expected) in MODES.into_iter().zip(&expected) {
        assert_eq!(create(&cluster, mode).await.1, *expected, "{mode:?}");
    }
    let before: u64 = reused();
    assert_eq!(create(&cluster, None).await.1, expected[0]);
    assert!(reused() > before, "a later snapshot has the same rows");

    cluster.load((0..KEYS).map(|key| line(&id(key), 20)).collect()).await;
    let (name, hashes) = create(&cluster, None).await;
    assert_ne!(hashes, expected[0]);
    let before = reused();
    verify_everywhere(&cluster, &[name]).await;
    assert_eq!(reused(), before);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_is_asked_to_match_labels_as_before_a_correction_of_the_clock() {
    let cluster = Cluster::of(4, limits::CACHE_BYTES, None).await;
    fill(&cluster).await;
    let (name, _) = create(&cluster, None).await;
    verify_everywhere(&cluster, std::slice::from_ref(&name)).await;
    let asked = cluster.asked_to_match();
    assert!(asked > 0);

    let correct = async |node: Node| {
        let time = node.time().now().saturating_sub(DurationUs(1_000_000));
        node.propose(&tester(), Command::CorrectClock { time }).await.map(drop)
    };
    cluster.lead(correct).await;
    verify_everywhere(&cluster, &[name]).await;
    assert_eq!(cluster.asked_to_match(), asked, "they would refuse");
    cluster.stop().await;
}
