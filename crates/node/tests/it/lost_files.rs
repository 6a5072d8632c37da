//! Parts of a store are missing, outdated or from another store. Opening it must not lose data.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use lineate_node::{Error, Node, api::Progress};
use lineate_types::{ErrorKind, HasKind, limits};

use crate::store::{
    blobs, definitions, eventually, line, load, load_request, look, open_with, push, tester, values, view,
};

/// The smallest possible limit, because the log is copied often.
const LOG_BYTES: u64 = 512 * 1024;

async fn try_open(path: &Path) -> Result<Node, Error> {
    open_with(path, limits::CACHE_BYTES, LOG_BYTES).await
}

async fn open(path: &Path) -> Node {
    let node = try_open(path).await.expect("the store opens");
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    node
}

async fn close(node: Node) {
    node.shutdown().await.expect("stops");
}

fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).expect("makes");
        for entry in fs::read_dir(from).expect("lists") {
            let name = entry.expect("an entry").file_name();
            copy(&from.join(&name), &to.join(name));
        }
    } else {
        match fs::copy(from, to) {
            // A temporary file that disappeared while the store was in use.
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
            copied => drop(copied.expect("copies")),
        }
    }
}

fn remove(path: &Path) {
    if path.is_dir() {
        fs::remove_dir_all(path).expect("removes");
    } else if path.exists() {
        fs::remove_file(path).expect("removes");
    }
}

/// Replaces parts of a store.
fn put(parts: &[&str], from: &Path, to: &Path) {
    for part in parts {
        remove(&to.join(part));
        copy(&from.join(part), &to.join(part));
    }
}

/// All files and directories except the lock, which changes whenever the store is opened.
fn content(path: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut directories = vec![path.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("lists") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                found.insert(path.clone(), None);
                directories.push(path);
            } else if !path.ends_with("LOCK") {
                let bytes = fs::read(&path).expect("reads");
                found.insert(path, Some(bytes));
            }
        }
    }
    found
}

async fn value(path: &Path) -> Option<i64> {
    let node = open(path).await;
    let found = values(&look(&node, &["a".into()]).await)[0];
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
    assert!(check.faults.is_empty(), "{:?}", check.faults);
    close(node).await;
    found
}

/// Two stores with different rows.
async fn two_stores(directory: &Path) -> [PathBuf; 2] {
    let stores = ["own", "other"].map(|name| directory.join(name));
    for (path, value) in stores.iter().zip(1..) {
        let node = open(path).await;
        load(&node, line("a", value)).await;
        close(node).await;
    }
    stores
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_its_own_log_is_not_opened_or_changed() {
    type Damage = fn(&Path, &Path);
    let damages: [(&str, Damage); 5] = [
        ("removed", |own, _| remove(&own.join("log"))),
        ("emptied", |own, _| {
            remove(&own.join("log"));
            fs::create_dir(own.join("log")).expect("makes");
        }),
        ("emptied, without its mark and its state", |own, _| {
            ["log", "kv", "HIGH_WATER"].iter().for_each(|part| remove(&own.join(part)));
            fs::create_dir(own.join("log")).expect("makes");
        }),
        ("replaced by another store's", |own, other| put(&["log"], other, own)),
        ("replaced with its state and its mark", |own, other| put(&["log", "kv", "HIGH_WATER"], other, own)),
    ];
    let directory = tempfile::tempdir().expect("a directory");
    let [own, other] = two_stores(directory.path()).await;
    fs::write(own.join("tmp/left"), b"by a crash").expect("writes");
    let whole = directory.path().join("whole");
    copy(&own, &whole);
    for (what, damage) in damages {
        damage(&own, &other);
        let before = content(&own);
        for _ in 0..2 {
            let refused = try_open(&own).await.err();
            let refused = refused.unwrap_or_else(|| panic!("{what}: it opens"));
            assert_eq!(refused.kind(), ErrorKind::Corrupt, "{what}: {refused}");
            assert!(content(&own) == before, "{what}: something was changed");
        }
        put(&["log", "kv", "HIGH_WATER"], &whole, &own);
        assert_eq!(value(&own).await, Some(1), "{what}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_log_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let [store, older, killed] = ["store", "older", "killed"].map(|name| directory.path().join(name));
    let node = open(&store).await;
    load(&node, line("a", 1)).await;
    close(node).await;
    copy(&store, &older);
    let node = open(&store).await;
    push(&node, &view(&node), line("a", 2)).await;
    // The stored state is older than the log, so only the log contains the row.
    copy(&store, &killed);
    close(node).await;
    put(&["log"], &older, &killed);
    let refused = try_open(&killed).await.err().expect("is refused");
    assert_eq!(refused.kind(), ErrorKind::Corrupt, "{refused}");
    assert!(refused.to_string().contains("HIGH_WATER"), "{refused}");
    put(&["log"], &store, &killed);
    assert_eq!(value(&killed).await, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn blobs_newer_than_the_state_are_not_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let [store, older, newer] = ["store", "older", "newer"].map(|name| directory.path().join(name));
    let node = open(&store).await;
    load(&node, line("a", 1)).await;
    close(node).await;
    let parts = ["log", "kv", "HIGH_WATER"];
    copy(&store, &older);
    let node = open(&store).await;
    load(&node, line("a", 2)).await;
    // The files as they would be if the process were killed right after the answer.
    copy(&store, &newer);
    close(node).await;
    remove(&store);
    copy(&newer, &store);
    put(&parts, &older, &store);
    assert_eq!(value(&store).await, Some(1));
    put(&parts, &newer, &store);
    assert_eq!(value(&store).await, Some(2), "its segment is there still");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_start_removes_the_remains_of_a_load() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, images) = (directory.path().join("store"), directory.path().join("images"));
    let node = open(&store).await;
    load(&node, line("a", 1)).await;
    let named = blobs(&node);
    let request = load_request(&node, line("a", 2)).await;
    let taken = Arc::new(Mutex::new(Vec::new()));
    let progress = {
        let (store, taken) = (store.clone(), taken.clone());
        move |progress: Progress| {
            let mut taken = taken.lock().expect("locks");
            let image = images.join(taken.len().to_string());
            copy(&store, &image);
            taken.push((format!("{progress:?}"), image));
        }
    };
    node.writes().ingest(&tester(), request, Arc::new(progress)).await.expect("loads");
    close(node).await;
    let taken = std::mem::take(&mut *taken.lock().expect("locks"));
    let mut left_over = 0;
    for (moment, image) in taken {
        left_over += fs::read_dir(image.join("blobs/pending")).expect("lists").count();
        let node = open(&image).await;
        let found = values(&look(&node, &["a".into()]).await)[0];
        assert!(found == Some(1) || found == Some(2), "{moment}");
        assert_eq!(blobs(&node), 2 * node.health().status().segments, "{moment}");
        assert!(found == Some(2) || blobs(&node) == named, "{moment}");
        let pending = || fs::read_dir(image.join("blobs/pending")).expect("lists").count();
        eventually("an end of all that was pending", || pending() == 0).await;
        close(node).await;
    }
    assert!(left_over > 0, "no image was taken while blobs were pending");
}
