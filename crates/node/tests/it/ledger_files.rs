//! Old ledger entries and commitments to sealed texts in files of a real store. `crates/state` tests the files themselves.

use std::{
    fs,
    path::{Path, PathBuf},
};

use lineate_node::{Node, OpenedText, api::RunRequest};
use lineate_state::meta::SpillWriter;
use lineate_types::{ErrorKind, HasKind, Hash, NodeRef, limits};

use crate::{
    erasable_texts::model,
    scrub::hashed,
    sessions::bare_run,
    store::{eventually, open, open_with, tester},
    verify::{damage, faults, tagged, write},
};

/// Each tag is a ledger entry, and a file has 65,536.
const TAGS: u64 = 22_000;

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_a_ledger_file_is_named_until_the_file_is_back() {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, other_path) = (directory.path().join("store"), directory.path().join("other"));
    let (other, other_file) = store_with_file(&other_path).await;
    other.shutdown().await.expect("stops");
    let (node, file) = store_with_file(&path).await;
    let stored = path_of(&path, file);
    assert_eq!(faults(&node).await, []);

    let intact = fs::read(&stored).expect("reads");
    let bytes = intact.len();
    // The records are the last part of it.
    let before = damage(&stored, |at, _| at > bytes / 2 && at.is_multiple_of(4_096));
    let found = faults(&node).await;
    assert_eq!(found.len(), 2, "{:?}", found.iter().take(3).collect::<Vec<_>>());
    assert!(found[0].subject.ends_with(" records"), "{}", found[0]);
    assert_eq!(found[1].subject, format!("ledger file {file}"));
    write(&stored, before);

    // The index is at its start. The node has read it, but the next start needs it. A file never changes, so it has no older copy.
    let ways = [
        ("flipped", flipped(&intact, 100)),
        ("cut", intact[..100].to_vec()),
        ("empty", Vec::new()),
        ("reordered", [&intact[bytes / 2..], &intact[..bytes / 2]].concat()),
        ("of another ledger", fs::read(path_of(&other_path, other_file)).expect("reads")),
    ];
    for (way, content) in &ways {
        fs::write(&stored, content).expect("writes");
        assert_named(&node, file, way).await;
    }
    fs::remove_file(&stored).expect("removes");
    assert_named(&node, file, "deleted").await;
    fs::write(&stored, &intact).expect("writes");
    assert_eq!(faults(&node).await, []);
    let root = node.meta().read().ledger().tree().root();
    node.shutdown().await.expect("stops");
    drop(node);

    for (way, content) in &ways {
        fs::write(&stored, content).expect("writes");
        assert_refused(&path, file, way).await;
    }
    fs::remove_file(&stored).expect("removes");
    assert_refused(&path, file, "deleted").await;

    // A start does not read the last records, so only `verify` finds their damage.
    let mut reordered = intact.clone();
    reordered[bytes - 1_000..].rotate_left(500);
    let ways = [
        ("last record flipped", flipped(&intact, bytes - 1)),
        ("last record cut", intact[..bytes - 1].to_vec()),
        ("last records reordered", reordered),
    ];
    for (way, content) in &ways {
        fs::write(&stored, content).expect("writes");
        let node = open_with(&path, 0, limits::LOG_BYTES).await.expect("opens");
        assert_named(&node, file, way).await;
        node.shutdown().await.expect("stops");
    }
    fs::write(&stored, &intact).expect("writes");
    let node = open_with(&path, 0, limits::LOG_BYTES).await.expect("opens");
    assert_eq!(node.meta().read().ledger().tree().root(), root);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn storing_the_state_spills_commitments_and_texts_stay_erasable() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 0).await;
    let request = RunRequest { code: Some("revision".to_owned()), ..bare_run() };
    let run = node.records().start_run(&tester(), request).await.expect("is recorded");
    let texts = node.meta().read().texts_of(&run).expect("is read");
    let code = texts.iter().find(|text| text.what == "code").expect("is there").commitment;
    // Each parameter is a sealed text, and a spill file has 262,144.
    let parameters = (0..2_048).map(|number| (format!("p{number}"), String::new())).collect();
    let large = RunRequest { parameters, ..bare_run() };
    for _ in 0..128 {
        node.records().start_run(&tester(), large.clone()).await.expect("is recorded");
    }

    // This stores the state.
    hashed(&node).await;
    eventually("a spill file", || SpillWriter::begin(node.meta().read().texts()).is_none()).await;
    assert_eq!(node.texts().open_text(code).expect("opens"), OpenedText::Text(b"revision".to_vec()));
    node.erasures().erase(&tester(), &NodeRef::Id(run), &[], None).await.expect("erases");
    assert_eq!(node.texts().open_text(code).expect("opens"), OpenedText::Erased);
    assert_eq!(node.meta().read().texts().blob_of(&code.0).expect("is read"), None);
    node.shutdown().await.expect("stops");
}

/// Makes a store with one ledger file, which has the record of a model. Returns the name of the file, too.
async fn store_with_file(path: &Path) -> (Node, Hash) {
    let node = open_with(path, 0, limits::LOG_BYTES).await.expect("opens");
    node.definitions().apply(&tester(), &tagged("a", TAGS), false).await.expect("applies");
    node.records().register_model(&tester(), model("m", "text", "0.5")).await.expect("registers");
    for view in ["b", "c"] {
        node.definitions().apply(&tester(), &tagged(view, TAGS), false).await.expect("applies");
    }
    // This stores the state, and with it the file.
    hashed(&node).await;
    let files: Vec<Hash> = node.meta().read().ledger().files().map(|file| file.blob).collect();
    let [file] = files[..] else { unreachable!("one file") };
    (node, file)
}

fn path_of(store: &Path, file: Hash) -> PathBuf {
    let hex = file.to_hex();
    store.join("blobs").join(&hex[..2]).join(&hex)
}

fn flipped(content: &[u8], at: usize) -> Vec<u8> {
    let mut flipped = content.to_vec();
    flipped[at] ^= 1;
    flipped
}

/// Checks that `verify` names a ledger file, and the model in it.
async fn assert_named(node: &Node, file: Hash, way: &str) {
    let found = faults(node).await;
    let last = found.last().expect(way);
    assert_eq!((last.kind, &last.subject), (ErrorKind::Corrupt, &format!("ledger file {file}")), "{way}");
    assert_eq!(last.needed_by, ["model:p/m@v1"], "{way}");
}

/// Checks that a store does not open, names its ledger file, and says what to do.
async fn assert_refused(path: &Path, file: Hash, way: &str) {
    let error = open_with(path, 0, limits::LOG_BYTES).await.err().expect("is refused");
    let text = error.to_string();
    assert_eq!(error.kind(), ErrorKind::Corrupt, "{way}: {text}");
    assert!(text.contains(&file.to_string()) && text.contains("backup"), "{way}: {text}");
}
