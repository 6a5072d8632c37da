//! Nodes whose disk is lost, swapped or damaged.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use lineate_harness::Deadline;
use lineate_storage::{
    Founding, Member,
    kv::{KvBatch, OrderedKv, SledKv, SledOptions},
};
use serde_json::Value;

use super::{DEADLINE, Three, row};
use crate::program::{run_in, spawn_in};

#[test]
fn a_node_that_lost_its_disk_is_refused_and_then_replaced() {
    let mut three = Three::founded();
    let rows: String = (0..500).map(row).collect();
    three.place.write("rows.ndjson", &rows);
    three.run(&["ingest", "v", "rows.ndjson"]).json();
    let leader = three.leader();
    let lost = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    three.wait_for_metrics(leader, 2, "lineate_follower_reached{", "1.0");
    let lag = |unit: &str| format!("lineate_replication_lag_{unit}{{node=\"{lost}\"}}");
    let caught_up = Instant::now();
    three.wait_for_metric(leader, &lag("entries"), |entries| entries == 0.0);
    three.cluster.stop(lost).expect("stops");
    three.wait_for_metrics(leader, 1, &format!("lineate_follower_reached{{node=\"{lost}\"}}"), "0.0");
    let pushed = Instant::now();
    three.run_on(&three.cluster.addresses(), &["push", "v"], &row(500)).json();
    // Both times grow, from a moment that the test knows.
    let is_time_since =
        |start: Instant| move |seconds: f64| (0.1..start.elapsed().as_secs_f64()).contains(&seconds);
    three.wait_for_metric(leader, "lineate_newest_row_age_seconds{view=\"p/v\"}", is_time_since(pushed));
    three.wait_for_metric(leader, &lag("seconds"), is_time_since(caught_up));
    let entries = three.wait_for_metric(leader, &lag("entries"), |entries| entries > 0.0);
    let committed = three.status(leader)["log"]["committed_index"].as_f64().expect("a number");
    assert!(entries < committed, "it lacks {entries} of {committed} entries");

    check_that_another_node_refuses_the_disk(&three, lost);
    check_that_a_disk_of_another_cluster_is_refused(&mut three, lost, leader);
    fs::remove_dir_all(three.cluster.data_dir(lost)).expect("removes");
    three.cluster.start(lost).expect("starts");
    let found = three.run_on(three.cluster.address(lost), &["cluster", "found"], "");
    let (_, message) = found.error();
    assert!(message.contains(&format!("lineate cluster replace {lost}")), "{message}");
    let written = three.run_on(&three.cluster.addresses(), &["push", "v"], &row(501)).json();
    assert_eq!(written["rows"], 1);
    let status = three.status(three.leader());
    assert_eq!(status["cluster"]["state"], "degraded", "{status}");
    let member = &status["members"][lost - 1];
    assert!(member["problem"].as_str().is_some_and(|problem| problem.contains("disk")), "{member}");

    let number = lost.to_string();
    assert_eq!(three.run(&["cluster", "replace", &number]).json()["changed"], true);
    assert_eq!(three.run(&["cluster", "replace", &number]).json()["changed"], false);
    three.wait_for_rows(lost, 502);
    three.wait_until_fine();
    // The new disk counts: without one of the others, it is needed for everything.
    let leader = three.leader();
    three.wait_for_metrics(leader, 2, "lineate_replication_lag_seconds{", "0.0");
    three.cluster.kill(leader).expect("did not panic");
    let written = three.run_on(&three.cluster.addresses(), &["push", "v"], &row(502)).json();
    assert_eq!(written["rows"], 1);
    three.wait_for_rows(lost, 503);
}

/// Starts node 9 with the disk of a node that is stopped.
fn check_that_another_node_refuses_the_disk(three: &Three, stopped: usize) {
    let directory = three.cluster.data_dir(stopped).display().to_string();
    let serve = [
        "serve",
        "--data-dir",
        &directory,
        "--listen",
        "127.0.0.1:0",
        "--node",
        "9",
        "--nodes",
        "9=127.0.0.1:0",
    ];
    let mut process = spawn_in(three.place.path(), &[&serve[..], &["--format", "json"]].concat());
    assert!(!process.wait(DEADLINE).expect("waits").expect("ends").success());
    let output = process.output().expect("reads");
    assert!(output.contains(&format!("belongs to node {stopped}, and this is node 9")), "{output}");
    assert!(output.contains("`lineate cluster replace 9`"), "{output}");
}

/// Starts a node that is stopped as the only member of another cluster, and stops it again. Its data is lost.
fn check_that_a_disk_of_another_cluster_is_refused(three: &mut Three, stopped: usize, asked: usize) {
    const OTHER: &str = "01234567-89ab-cdef-0123-456789abcdef";
    let directory = three.cluster.data_dir(stopped).to_owned();
    // It remains the same peer, so only the cluster differs.
    let peer = Member::read(&directory).expect("reads").expect("a member").peer;
    let founding = Founding { store_id: OTHER.parse().expect("an id"), voters: vec![peer], is_done: false };
    fs::remove_dir_all(&directory).expect("removes");
    Member { peer, cluster: Some(founding) }.write(&directory).expect("writes");
    three.cluster.start(stopped).expect("starts");
    let foreign = format!("belongs to cluster {OTHER}");
    let deadline = Deadline::start();
    let problem = loop {
        let problem = three.status(asked)["members"][stopped - 1]["problem"].to_string();
        if problem.contains(&foreign) {
            break problem;
        }
        deadline.pause(problem);
    };
    assert!(problem.contains(&format!("`lineate cluster replace {stopped}`")), "{problem}");
    let replace = ["cluster", "replace", &stopped.to_string()];
    let (_, message) = three.run_on(three.cluster.address(asked), &replace, "").error();
    assert!(message.contains(&foreign), "{message}");
    three.cluster.kill(stopped).expect("did not panic");
}

/// The largest file below a directory.
fn largest_file(directory: &Path) -> (u64, PathBuf) {
    let entries = fs::read_dir(directory).expect("lists").map(|entry| entry.expect("an entry").path());
    let size = |path: &Path| path.metadata().expect("is there").len();
    let files = entries.map(|path| if path.is_dir() { largest_file(&path) } else { (size(&path), path) });
    files.max().unwrap_or_default()
}

#[test]
fn a_damaged_file_is_replaced_and_a_state_that_differs_is_found() {
    let mut three = Three::founded();
    let rows: String = (0..500).map(row).collect();
    three.place.write("rows.ndjson", &rows);
    three.run(&["ingest", "v", "rows.ndjson"]).json();
    three.run_on(&three.cluster.addresses(), &["push", "v"], &row(500)).json();
    let leader = three.leader();
    let damaged = three.cluster.numbers().find(|number| *number != leader).expect("a follower");
    three.wait_for_rows(damaged, 501);
    three.wait_until_fine();
    let compared = three.run(&["cluster", "compare"]);
    assert_eq!(compared.json()["equal"], true, "{}", compared.stdout);
    let status = three.status(damaged);
    let hashes: Vec<&Value> =
        status["members"].as_array().expect("nodes").iter().map(|node| &node["state_hash"]).collect();
    assert!(hashes[0].is_string() && hashes.iter().all(|hash| *hash == hashes[0]), "{status}");

    three.cluster.stop(damaged).expect("stops");
    add_stray_pair(three.cluster.data_dir(damaged));
    let (_, file) = largest_file(&three.cluster.data_dir(damaged).join("blobs"));
    let intact = fs::read(&file).expect("reads");
    let mut bytes = intact.clone();
    bytes[intact.len() / 2] ^= 1;
    fs::write(&file, &bytes).expect("writes");
    three.cluster.start(damaged).expect("starts");
    three.wait_for_metrics(damaged, 1, "lineate_repaired_files_total", "1");
    assert_eq!(fs::read(&file).expect("reads"), intact);

    let addresses = three.cluster.addresses();
    let text_of = |command: &str| {
        run_in(three.place.path(), &["cluster", command, "--addr", &addresses, "--format", "text"], "")
    };
    let deadline = Deadline::start();
    // The leader may not reach the node yet.
    let different = loop {
        let run = text_of("compare");
        if !run.stdout.contains("not all nodes could be compared") {
            break run;
        }
        deadline.pause(run.stdout);
    };
    let named = format!("node {damaged} differs from the others");
    assert!(
        different.code != Some(0) && different.stdout.contains(&named),
        "{}{}",
        different.stdout,
        different.stderr
    );
    let shown = text_of("status").stdout;
    assert!(shown.contains("have different data"), "{shown}");
}

/// Adds a pair to the stored state of a node that is stopped. All checksums are right, so only a comparison can find it.
fn add_stray_pair(data_dir: &Path) {
    let kv = SledKv::open(&data_dir.join("kv"), &SledOptions::default()).expect("opens");
    let mut batch = KvBatch::new();
    batch.put("~", "stray");
    kv.apply("store", batch).expect("writes");
    kv.sync().expect("syncs");
}
