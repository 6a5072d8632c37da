//! Training sets whose tasks run on other nodes.

use std::{fmt::Write as _, thread};

use lineate_harness::{Deadline, Signal};
use serde_json::Value;

use super::{Three, row};
use crate::program::run_in;

const ROWS: u64 = 2_000;
const REUSED: &str = "lineate_reused_joins_total";
const KEPT: &str = "lineate_kept_joins_bytes";
const FAILED: &str = "lineate_failed_joins_total";
const CREATE: [&str; 8] = ["dataset", "create", "d", "--spine", "labels.csv", "--service", "s", "--explain"];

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
    outcome(&cluster.run(&CREATE).json())
}

fn outcome(made: &Value) -> (Vec<String>, bool) {
    let hash = |column: &Value| column["logical_hash"].as_str().expect("a hash").to_owned();
    let hashes = made["columns"].as_array().expect("columns").iter().map(hash).collect();
    (hashes, !made["costs"][0]["ranges_elsewhere"].as_array().expect("a list").is_empty())
}

/// The sum of a metric over some nodes.
fn total(three: &mut Three, nodes: &[usize], name: &str) -> f64 {
    nodes.iter().map(|node| three.wait_for_metric(*node, name, |_| true)).sum()
}

/// Kills the leader of three nodes, and waits for the next one. Returns the node that follows it.
fn kill_leader(three: &mut Three) -> usize {
    let killed = three.leader();
    three.cluster.kill(killed).expect("did not panic");
    let others: Vec<usize> = three.cluster.numbers().filter(|number| *number != killed).collect();
    let deadline = Deadline::start();
    loop {
        for (leader, follower) in [(others[0], others[1]), (others[1], others[0])] {
            let status = three.run_on(three.cluster.address(leader), &["cluster", "status"], "");
            if status.code == Some(0) && status.json()["log"]["leads"] == true {
                return follower;
            }
        }
        deadline.pause("no node leads");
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
fn the_tasks_of_a_worker_that_dies_are_run_again() {
    let (expected, _) = create(&spreading(1));
    let mut three = spreading(3);
    let lost = three.leader() % 3 + 1;
    // Either of them may lead later, so their metrics are added up.
    let others: Vec<usize> = three.cluster.numbers().filter(|number| *number != lost).collect();
    let addresses: Vec<&str> = others.iter().map(|number| three.cluster.address(*number)).collect();
    let addresses = addresses.join(",");
    assert_eq!(total(&mut three, &others, FAILED), 0.0);

    // A paused node keeps its connections, so it is sent tasks, but finishes none.
    three.cluster.server(lost).expect("runs").process.signal(Signal::STOP).expect("runs");
    let (directory, to) = (three.place.path().to_owned(), addresses.clone());
    let creating = thread::spawn(move || {
        run_in(&directory, &[&CREATE[..], &["--addr", to.as_str(), "--format", "json"]].concat(), "")
    });
    // The tasks of both workers are sent at the same time, and the other one has finished one.
    let deadline = Deadline::start();
    while !creating.is_finished() && total(&mut three, &others, KEPT) == 0.0 {
        deadline.pause("no task was run");
    }
    three.cluster.kill(lost).expect("did not panic");

    assert_eq!(outcome(&creating.join().expect("ends").json()), (expected, true));
    assert!(total(&mut three, &others, FAILED) > 0.0, "no task failed");
    assert_eq!(three.run_on(&addresses, &["dataset", "verify", "d"], "").json()["verified"], true);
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
