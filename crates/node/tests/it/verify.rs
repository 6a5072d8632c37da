//! Verifies a store while it accepts commands.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use lineate_node::{
    Node,
    api::{Fault, Progress},
};
use lineate_state::catalog::authored::Definitions;
use lineate_types::limits;
use tokio::runtime::Handle;

use crate::store::{compact, definitions, line, load, open, open_with, push, seal, tester, view};

/// How many entries may be checked while no command is applied.
const AT_ONCE: u64 = 1_024;

/// A view with this many tags. Each tag has its own record.
pub(crate) fn tagged(view: &str, tags: u64) -> Definitions {
    let tags: serde_json::Map<String, serde_json::Value> =
        (0..tags).map(|tag| (format!("t{tag}"), tag.to_string().into())).collect();
    serde_json::from_value(serde_json::json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [{
            "name": view, "entity": "thing", "event_time": "happened", "tags": tags,
            "features": [{"name": "value", "type": "int64"}]
        }]
    }))
    .expect("valid definitions")
}

/// Verification reads the ledger in slices. If it locked the state for all of it, writes would time out.
#[tokio::test(flavor = "multi_thread")]
async fn verification_ignores_records_that_are_added_meanwhile() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 0).await;
    for view in 0..60 {
        node.definitions().apply(&tester(), &tagged(&format!("v{view}"), 40), false).await.expect("applies");
    }
    let (size, root) = {
        let meta = node.meta().read();
        (meta.ledger().size(), meta.ledger().tree().root())
    };
    assert!(size > 2 * AT_ONCE, "{size}");
    let (seen, appended) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let (writer, runtime) = (node.clone(), Handle::current());
    let (last, count) = (seen.clone(), appended.clone());
    let progress = move |progress: Progress| {
        if progress.unit != "entries" {
            return;
        }
        assert_eq!(progress.total, Some(size));
        assert!(progress.done - last.swap(progress.done, Ordering::Relaxed) <= AT_ONCE);
        // This would wait forever if the ledger were locked.
        let later = tagged(&format!("later{}", count.fetch_add(1, Ordering::Relaxed)), 1);
        runtime.block_on(writer.definitions().apply(&tester(), &later, false)).expect("applies");
    };
    let check = node.maintenance().verify_store(Arc::new(progress)).await.expect("checks");
    assert_eq!((check.entries, check.root), (size, root));
    assert_eq!(check.faults, []);
    assert!(appended.load(Ordering::Relaxed) >= size / AT_ONCE);
    assert!(size - seen.load(Ordering::Relaxed) <= AT_ONCE);
    assert!(node.meta().read().ledger().size() > size);
    node.shutdown().await.expect("closes");
}

pub(crate) async fn faults(node: &Node) -> Vec<Fault> {
    node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks").faults
}

/// Flips bytes of a file in place, so that a process that has it open is affected. Returns the original bytes.
pub(crate) fn damage(path: &Path, is_hit: impl Fn(usize, u8) -> bool) -> Vec<(u64, u8)> {
    let bytes = fs::read(path).expect("reads").into_iter().enumerate();
    let hit: Vec<(u64, u8)> =
        bytes.filter(|(at, byte)| is_hit(*at, *byte)).map(|(at, byte)| (at as u64, byte)).collect();
    assert!(!hit.is_empty());
    write(path, hit.iter().map(|(at, byte)| (*at, byte ^ 0x55)));
    hit
}

pub(crate) fn write(path: &Path, bytes: impl IntoIterator<Item = (u64, u8)>) {
    let file = File::options().write(true).open(path).expect("opens");
    for (at, byte) in bytes {
        file.write_all_at(&[byte], at).expect("writes");
    }
}

fn only_file(directory: &Path) -> PathBuf {
    let files = fs::read_dir(directory).expect("lists").map(|entry| entry.expect("an entry").path());
    let [file] = &files.collect::<Vec<_>>()[..] else { unreachable!("one file") };
    file.clone()
}

/// Verification must read the files. The log and the state in memory would look intact.
#[tokio::test(flavor = "multi_thread")]
async fn damage_under_a_running_node_is_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    // After a restart, the stored state is not empty.
    let node = open(path, limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    node.shutdown().await.expect("stops");
    drop(node);
    let node = open(path, limits::CACHE_BYTES).await;
    assert_eq!(faults(&node).await, []);

    let parts = [("the Raft log", only_file(&path.join("log"))), ("the stored state", path.join("kv/db"))];
    for (subject, file) in parts {
        // There is always some data after the header of the file.
        let before = damage(&file, |at, byte| (1_024..8_192).contains(&at) && at % 64 == 0 && byte != 0);
        let found = faults(&node).await;
        let subjects: Vec<&str> = found.iter().map(|fault| &fault.subject[..]).collect();
        assert_eq!(subjects, [subject], "{found:?}");
        write(&file, before);
        assert_eq!(faults(&node).await, []);
    }
    let format = path.join("FORMAT");
    let before = damage(&format, |at, _| at == 0);
    let found = faults(&node).await;
    assert!(found.len() == 1 && found[0].to_string().contains("FORMAT is corrupt"), "{found:?}");
    write(&format, before);
    push(&node, &view(&node), line("a", 2)).await;
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_texts_are_reported_with_their_records() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    assert_eq!(faults(&node).await, []);
    let texts: Vec<_> = node.meta().read().texts().blobs().map(|(blob, _)| *blob).collect();
    for blob in &texts {
        node.files().blobs().delete(blob).expect("removes");
    }
    // The node still has the earlier content of the files in memory.
    let found = faults(&node).await;
    assert_eq!(found.len(), texts.len(), "{found:?}");
    assert!(found.iter().all(|fault| fault.problem.contains("it is missing")), "{found:?}");
    assert!(
        found.iter().any(|fault| fault.needed_by.iter().any(|title| title.starts_with("source:"))),
        "{found:?}"
    );
    node.shutdown().await.expect("stops");
    drop(node);
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    assert!(faults(&node).await.len() >= texts.len());
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_finds_no_faults_in_a_busy_store() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open_with(directory.path(), limits::CACHE_BYTES, 512 * 1024).await.expect("opens");
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    let is_done = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn({
        let (node, is_done) = (node.clone(), is_done.clone());
        async move {
            let view = view(&node);
            for value in 0.. {
                push(&node, &view, (0..40).map(|id| line(&format!("key-{id}"), value)).collect()).await;
                if value % 10 == 0 {
                    load(&node, line("a", value)).await;
                    seal(&node).await;
                    compact(&node).await;
                }
                if is_done.load(Ordering::Relaxed) {
                    break;
                }
            }
        }
    });
    let mut checks = 0;
    while checks < 10 || node.health().log().checkpoint.is_none() {
        assert_eq!(faults(&node).await, [], "check {checks}");
        checks += 1;
        assert!(!writing.is_finished(), "the writer failed");
    }
    is_done.store(true, Ordering::Relaxed);
    writing.await.expect("ends well");
    node.shutdown().await.expect("stops");
}
