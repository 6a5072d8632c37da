//! The search for damaged files, and the hash of the state.

use std::{fs, os::unix::fs::FileExt};

use lineate_harness::Deadline;
use lineate_node::{
    Node,
    api::{FileStatus, StateHash},
};

use crate::store::{line, load, open};

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_is_reported_until_it_is_gone() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 0).await;
    load(&node, line("a", 1)).await;
    let intact = node.maintenance().scrub().await.expect("reads");
    assert_eq!((intact.damaged, intact.damage.len()), (0, 0), "{intact:?}");
    assert!(intact.read_bytes > 0);

    let segment = {
        let rows = node.rows().read();
        let mut sealed = rows.histories().flat_map(|(_, history)| history.sealed.values());
        sealed.next().expect("a segment").segment.segment
    };
    let hex = segment.to_hex();
    let path = directory.path().join("blobs").join(&hex[..2]).join(&hex);
    let byte = fs::read(&path).expect("reads")[40];
    let write = |byte: u8| {
        let file = fs::File::options().write(true).open(&path).expect("opens");
        file.write_all_at(&[byte], 40).expect("writes");
    };
    write(byte ^ 1);
    let FileStatus { damaged, damage, repaired, .. } = node.maintenance().scrub().await.expect("reads");
    assert_eq!((damaged, repaired), (1, 0), "there is no other node");
    assert!(damage[0].contains(&segment.to_string()), "{damage:?}");
    assert_eq!(node.health().file_status().damage, damage, "it stays known");

    write(byte);
    assert_eq!(node.maintenance().scrub().await.expect("reads").damaged, 0);
    node.shutdown().await.expect("stops");
}

/// Hashes the state after a log entry of its own.
pub(crate) async fn hashed(node: &Node) -> StateHash {
    let before = node.cluster().state_hash();
    node.cluster().compare_states().await.expect("is applied");
    let deadline = Deadline::start();
    loop {
        match node.cluster().state_hash() {
            Some(hashed) if Some(hashed) != before => return hashed,
            _ => deadline.pause_async("the state is not hashed").await,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_has_the_same_hash_until_it_changes() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 0).await;
    assert_eq!(node.cluster().state_hash(), None);
    load(&node, line("a", 1)).await;
    let (first, second) = (hashed(&node).await, hashed(&node).await);
    assert!(first.index < second.index && first.hash == second.hash, "{first:?} {second:?}");
    load(&node, line("a", 2)).await;
    assert_ne!(hashed(&node).await.hash, second.hash);
    node.shutdown().await.expect("stops");
}
