//! Training sets whose tasks run on other nodes.

use std::{fmt::Write as _, thread, time::Instant};

use serde_json::Value;

use super::{DEADLINE, PAUSE, Three, row};

const ROWS: u64 = 2_000;
const REUSED: &str = "lineate_reused_joins_total";
const KEPT: &str = "lineate_kept_joins_bytes";

/// Starts nodes that share the work of joins, with rows and labels in every range of buckets.
fn spreading(nodes: u16) -> Three {
    let settings = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&settings, "cluster: {spread_joins: true}\n").expect("writes");
    let cluster = Three::of(nodes, &[("LINEATE_CONFIG", settings.path().to_str().expect("text"))]).found();
    cluster.place.write("rows.ndjson", &(0..ROWS).map(row).collect::<String>());
    cluster.run(&["ingest", "v", "rows.ndjson"]).json();
    let mut labels = "event_timestamp,k\n".to_owned();
    // Some are before their row, and some have none.
    for key in (0..ROWS + 100).rev() {
        writeln!(labels, "{}-06-01T00:00:00Z,k{key}", 2023 + key % 3).expect("memory");
    }
    cluster.place.write("labels.csv", &labels);
    cluster.wait_until_fine();
    for number in cluster.cluster.numbers() {
        cluster.wait_for_rows(number, ROWS);
    }
    cluster
}

/// Creates a training set. Returns the logical hashes of its columns, and whether other nodes joined a part of it.
fn create(cluster: &Three) -> (Vec<String>, bool) {
    let made =
        cluster.run(&["dataset", "create", "d", "--spine", "labels.csv", "--service", "s", "--explain"]);
    let made = made.json();
    let hash = |column: &Value| column["logical_hash"].as_str().expect("a hash").to_owned();
    let hashes = made["columns"].as_array().expect("columns").iter().map(hash).collect();
    (hashes, !made["costs"][0]["ranges_elsewhere"].as_array().expect("a list").is_empty())
}

/// Kills the leader of three nodes, and waits for the next one. Returns the node that follows it.
fn kill_leader(three: &mut Three) -> usize {
    let killed = three.leader();
    three.cluster.kill(killed).expect("did not panic");
    let others: Vec<usize> = three.cluster.numbers().filter(|number| *number != killed).collect();
    let since = Instant::now();
    loop {
        for (leader, follower) in [(others[0], others[1]), (others[1], others[0])] {
            let status = three.run_on(three.cluster.address(leader), &["cluster", "status"], "");
            if status.code == Some(0) && status.json()["log"]["leads"] == true {
                return follower;
            }
        }
        assert!(since.elapsed() < DEADLINE, "no node leads");
        thread::sleep(PAUSE);
    }
}

#[test]
fn one_two_and_three_nodes_make_the_same_set_and_resume_after_a_kill() {
    let (expected, is_spread) = create(&spreading(1));
    assert!(!is_spread);
    assert_eq!(create(&spreading(2)), (expected.clone(), true), "two nodes");
    let mut three = spreading(3);
    assert_eq!(create(&three), (expected.clone(), true), "three nodes");

    // The new leader sends tasks to the dead node, and runs them again. The follower still has the outputs of its own.
    let follower = kill_leader(&mut three);
    assert_eq!(three.wait_for_metric(follower, REUSED, |_| true), 0.0);
    assert_eq!(create(&three), (expected, true), "three nodes without one");
    three.wait_for_metric(follower, REUSED, |reused| reused > 0.0);
}

#[test]
fn an_erasure_drops_the_kept_outputs_of_tasks() {
    let mut two = spreading(2);
    create(&two);
    let follower = 3 - two.leader();
    two.wait_for_metric(follower, KEPT, |bytes| bytes > 0.0);
    two.run(&["erase", "--entity", "u=k7", "--order", "case-7", "--yes"]).json();
    two.wait_for_metric(follower, KEPT, |bytes| bytes == 0.0);
}
