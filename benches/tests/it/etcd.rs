//! etcd, where it is installed.

use std::io::Write;

use lineate_bench::peer::etcd::{self, Etcd};
use lineate_harness::Deadline;

const NODES: usize = 3;

/// Waits for a node that leads.
async fn leader(cluster: &Etcd) -> usize {
    let deadline = Deadline::start();
    loop {
        for number in 1..=NODES {
            let Ok(connection) = cluster.connect(number).await else { continue };
            if connection.leads().await.is_ok_and(|leads| leads) {
                return number;
            }
        }
        deadline.pause_async("no node leads").await;
    }
}

#[tokio::test]
async fn etcd_keeps_what_was_written_when_its_leader_is_killed() {
    if etcd::version().is_none() {
        let _ = writeln!(std::io::stderr(), "skip[no-etcd-server]: etcd is not installed");
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = Etcd::new(directory.path(), NODES).expect("free ports");
    for number in 1..=NODES {
        cluster.start(number).expect("starts");
    }
    let first = leader(&cluster).await;
    let connection = cluster.connect(first).await.expect("it runs");
    connection.fill(100).await.expect("writes");
    connection.read(99, false).await.expect("it was written");
    assert!(connection.read(100, false).await.is_err());
    connection.write_together(100..1_100).await.expect("writes");
    connection.read(1_099, true).await.expect("the leader has it");

    cluster.kill(first).expect("it ran");
    let second = leader(&cluster).await;
    assert_ne!(second, first);
    let connection = cluster.connect(second).await.expect("it runs");
    connection.read(1_099, false).await.expect("it is still there");
}
