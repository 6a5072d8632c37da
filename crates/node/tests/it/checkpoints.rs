//! Answers do not depend on whether the state was restored from disk, from a checkpoint or from the log.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use lineate_consensus::GroupStatus;
use lineate_node::{Node, api::StoreCheck};
use lineate_types::{ErrorKind, HasKind, ViewDefinition, limits};

use crate::store::{line, load, look, open_with, push, seal, tester, values, view};

/// The smallest possible limit.
const LOG_BYTES: u64 = 512 * 1024;

async fn open(path: &Path) -> Node {
    open_with(path, limits::CACHE_BYTES, LOG_BYTES).await.expect("the store opens")
}

async fn make(path: &Path) -> Node {
    let node = open(path).await;
    node.definitions().apply(&tester(), &crate::store::definitions(), false).await.expect("applies");
    node
}

/// Stops the node and releases the directory lock.
async fn close(node: Node) {
    node.shutdown().await.expect("stops");
}

fn ids() -> Vec<String> {
    (0..40).map(|number| format!("key-{number}")).collect()
}

/// Writes until the log was truncated this many times.
async fn work(node: &Node, view: &ViewDefinition, cuts: usize) -> i64 {
    let mut seen: Vec<u64> = Vec::new();
    let mut value = 0;
    while seen.len() < cuts {
        value += 1;
        assert!(value < 20_000, "the log is not cut: {:?}", node.health().log());
        push(node, view, ids().iter().map(|id| line(id, value)).collect()).await;
        if value % 50 == 0 {
            load(node, ids().iter().map(|id| line(id, value)).collect()).await;
        }
        let log = node.health().log();
        if log.checkpoint.is_some() && seen.last() != Some(&log.cut) {
            seen.push(log.cut);
        }
        tokio::task::yield_now().await;
    }
    value
}

/// Everything that must be the same, however the state was restored.
async fn answers(node: &Node) -> (Vec<Option<i64>>, StoreCheck, Vec<u64>) {
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("can be read");
    let rows = node.health().status();
    (values(&look(node, &ids()).await), check, vec![rows.open_rows, rows.sealed_rows, rows.ledger_entries])
}

fn blob(path: &Path, log: &GroupStatus) -> PathBuf {
    let hex = log.checkpoint.expect("was cut").hash.to_hex();
    path.join("blobs").join(&hex[..2]).join(hex)
}

fn damage(file: &Path) {
    let mut bytes = fs::read(file).expect("is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).expect("written");
}

fn log_bytes(path: &Path) -> u64 {
    let files = fs::read_dir(path.join("log")).expect("listed");
    files.map(|file| file.expect("listed").metadata().expect("there").len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_are_the_same_after_a_restore_from_a_checkpoint() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let node = make(path).await;
    let view = view(&node);
    work(&node, &view, 3).await;
    assert!(log_bytes(path) < 4 * LOG_BYTES, "{} bytes of log", log_bytes(path));
    // Some rows are sealed and some are not. Some are only in the log after the cut.
    seal(&node).await;
    push(&node, &view, ids().iter().map(|id| line(id, 30_000)).collect()).await;
    let expected = answers(&node).await;
    assert_eq!(expected.0, vec![Some(30_000); 40]);
    assert_eq!(expected.1.faults, []);
    close(node).await;

    let node = open(path).await;
    assert_eq!(answers(&node).await.0, expected.0);
    assert_eq!(answers(&node).await.1.root, expected.1.root);
    close(node).await;

    fs::remove_dir_all(path.join("kv")).expect("removed");
    let node = open(path).await;
    let rebuilt = answers(&node).await;
    assert_eq!((&rebuilt.0, &rebuilt.2), (&expected.0, &expected.2));
    assert_eq!((rebuilt.1.root, rebuilt.1.faults), (expected.1.root, Vec::new()));
    // The restored store can write, truncate its log and restart again.
    let last = work(&node, &view, 2).await;
    assert!(last > 0);
    close(node).await;

    damage(&path.join("kv/db"));
    let node = open(path).await;
    assert_eq!(answers(&node).await.0, vec![Some(30_000); 40]);
    assert_eq!(answers(&node).await.1.faults, []);
    assert!(path.join("quarantine-1").exists() || path.join("quarantine-0").exists());
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_unreferenced_checkpoints_are_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let node = make(path).await;
    work(&node, &view(&node), 4).await;
    close(node).await;
    let [left_over, unknown] = ["ab", "cd"].map(|fan| {
        let name = format!("{fan}{}", "0".repeat(62));
        let stray = path.join("blobs").join(fan).join(&name);
        fs::create_dir_all(stray.parent().expect("has one")).expect("made");
        fs::write(&stray, b"LINECKPT").expect("written");
        (stray, path.join("blobs/pending").join(name))
    });
    // The first one looks like a checkpoint whose cut was never committed. The second one is unknown.
    fs::write(&left_over.1, b"").expect("written");
    let node = open(path).await;
    assert!(!left_over.0.exists() && !left_over.1.exists());
    assert!(unknown.0.exists());
    assert!(blob(path, &node.health().log()).exists());
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("can be read");
    assert_eq!((check.unnamed_blobs, check.unnamed_bytes, check.faults), (1, 8, Vec::new()));
    assert_eq!(walk(&path.join("blobs")), check.blobs as usize + 1, "nothing else is there");
    close(node).await;
}

fn walk(blobs: &Path) -> usize {
    let files = |path: PathBuf| fs::read_dir(path).expect("listed").count();
    fs::read_dir(blobs).expect("listed").map(|directory| files(directory.expect("listed").path())).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_checkpoint_matters_only_if_it_is_needed() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let node = make(path).await;
    work(&node, &view(&node), 1).await;
    let expected = answers(&node).await.0;
    node.shutdown().await.expect("stops");
    let log = node.health().log();
    drop(node);
    let checkpoint = blob(path, &log);
    let whole = fs::read(&checkpoint).expect("is there");
    damage(&checkpoint);

    // The stored state is intact, so the checkpoint is not needed. Only verification reports it.
    let node = open(path).await;
    let (found, check, _) = answers(&node).await;
    assert_eq!(found, expected);
    let name = log.checkpoint.expect("was cut").hash.to_string();
    assert!(check.faults.iter().any(|fault| fault.subject.contains(&name)), "{:?}", check.faults);
    close(node).await;

    fs::remove_dir_all(path.join("kv")).expect("removed");
    for damaged in [true, false] {
        if !damaged {
            fs::remove_file(&checkpoint).expect("removed");
        }
        let error = open_with(path, limits::CACHE_BYTES, LOG_BYTES).await.err().expect("is refused");
        assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
        let text = error.to_string();
        assert!(text.contains(&name) && text.contains("backup"), "{text}");
    }
    // When the blob is back, the interrupted rebuild is repeated.
    fs::write(&checkpoint, whole).expect("written");
    let node = open(path).await;
    assert_eq!(answers(&node).await.0, expected);
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_of_another_store_is_replaced_from_the_log() {
    let [own, other] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    for (path, pushes) in [(own.path(), 20), (other.path(), 5)] {
        let node = make(path).await;
        let view = view(&node);
        for value in 0..pushes {
            push(&node, &view, ids().iter().map(|id| line(id, value)).collect()).await;
        }
        close(node).await;
    }
    fs::rename(own.path().join("kv"), own.path().join("kv-of-its-own")).expect("renamed");
    fs::rename(other.path().join("kv"), own.path().join("kv")).expect("renamed");
    let node = open(own.path()).await;
    let (found, check, _) = answers(&node).await;
    assert_eq!((found, check.faults), (vec![Some(19); 40], Vec::new()));
    close(node).await;
}
