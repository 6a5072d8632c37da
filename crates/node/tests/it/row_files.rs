//! Row files answer for keys that are not in memory, and are only a cache.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
};

use lineate_node::{DiskSpace, Node};
use lineate_types::{Hash, TimestampUs, limits};
use serde_json::json;

use crate::store::{
    blob_path, compact, definitions, definitions_with, erase, eventually, folded, line, load, load_request,
    look, look_at, lookup_request, open, open_on, open_with, push, seal, segments, tester, values, view,
    withdraw,
};

/// Room for a few dozen keys.
const SMALL_CACHE: usize = 16 * 1_024;
const RANGES: usize = limits::BUCKET_RANGES as usize;

/// Enough for every range of buckets.
fn ids() -> Vec<String> {
    (0..400).map(|number| format!("id-{number:04}")).collect()
}

pub(crate) fn files(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data_dir.join("tmp/rows")).into_iter().flatten();
    entries.map(|entry| entry.expect("lists").path()).collect()
}

/// Waits until each range has a finished file that is none of `old`.
async fn new_files(data_dir: &Path, old: &[PathBuf]) -> Vec<PathBuf> {
    let is_new = |file: &PathBuf| !old.contains(file) && fs::metadata(file).is_ok_and(|file| file.len() > 0);
    let are_written = || {
        let files = files(data_dir);
        files.len() == RANGES && files.iter().all(is_new)
    };
    eventually("a file for each range", are_written).await;
    files(data_dir)
}

fn files_have(data_dir: &Path, text: &str) -> bool {
    let has = |bytes: Vec<u8>| bytes.windows(text.len()).any(|bytes| bytes == text.as_bytes());
    files(data_dir).iter().any(|file| fs::read(file).is_ok_and(has))
}

async fn load_all(node: &Node, ids: &[String], value: i64) -> TimestampUs {
    let request = load_request(node, ids.iter().map(|id| line(id, value)).collect()).await;
    node.writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads").commit_time
}

/// Damages segments, also if they are open, so that only row files can answer.
pub(crate) fn overwrite(segments: &[Hash], data_dir: &Path) {
    for path in segments.iter().map(|segment| blob_path(data_dir, segment)) {
        let length = fs::metadata(&path).expect("exists").len();
        fs::write(&path, vec![0; length as usize]).expect("writes");
    }
}

async fn reopen_without_segments(node: Node, data_dir: &Path, cache_bytes: usize) -> Node {
    let segments = segments(&node);
    node.shutdown().await.expect("stops");
    drop(node);
    overwrite(&segments, data_dir);
    let node = open_with(data_dir, cache_bytes, limits::LOG_BYTES).await.expect("opens");
    folded(&node).await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn misses_and_starts_read_no_segment_that_a_file_stands_for() {
    for cache_bytes in [SMALL_CACHE, limits::CACHE_BYTES] {
        let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
        let node = open(directory.path(), SMALL_CACHE).await;
        load_all(&node, &ids, 1).await;
        let old = new_files(directory.path(), &[]).await;
        load_all(&node, &ids[1..], 2).await;
        new_files(directory.path(), &old).await;
        let more = definitions_with(&[("added", "float64")]);
        node.definitions().apply(&tester(), &more, false).await.expect("applies");
        let node = reopen_without_segments(node, directory.path(), cache_bytes).await;
        let lines = line(&ids[2], 3) + &line(&ids[3], 0);
        push(&node, &view(&node), lines.replace('}', r#", "added": 0.5}"#)).await;

        let mut expected = vec![Some(2); ids.len()];
        (expected[0], expected[2]) = (Some(1), Some(3));
        assert_eq!(values(&look(&node, &ids).await), expected);
        assert_eq!(values(&look(&node, &["unknown".to_owned()]).await), [None]);
        assert_eq!(node.lookups().cache_stats().misses > 0, cache_bytes == SMALL_CACHE);
        node.shutdown().await.expect("stops");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_a_file_lacks_win_again_after_a_withdrawal() {
    let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
    let node = open(directory.path(), SMALL_CACHE).await;
    load_all(&node, &ids, 1).await;
    let old = new_files(directory.path(), &[]).await;
    let wrong = load_all(&node, &ids, 2).await;
    let old = new_files(directory.path(), &old).await;
    let before = look(&node, &ids).await;
    assert_eq!(values(&before), vec![Some(2); ids.len()]);
    withdraw(&node, wrong).await;
    assert_eq!(values(&look(&node, &ids).await), vec![Some(1); ids.len()]);
    new_files(directory.path(), &old).await;
    assert_eq!(values(&look(&node, &ids).await), vec![Some(1); ids.len()]);
    assert_eq!(values(&look_at(&node, &ids, Some(before.as_of)).await), values(&before));
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_files_change_no_answer_and_are_written_again() {
    let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
    let mut node = open(directory.path(), SMALL_CACHE).await;
    load_all(&node, &ids, 1).await;
    let mut old = new_files(directory.path(), &[]).await;
    for restarts in [false, true] {
        for (number, file) in old.iter().enumerate() {
            let mut bytes = fs::read(file).expect("reads");
            match number % 3 {
                0 if restarts => drop(bytes.pop()),
                1 if restarts => *bytes.iter_mut().nth_back(20).expect("has a tail") ^= 1,
                _ => bytes[20 + number] ^= 1,
            }
            fs::write(file, bytes).expect("writes");
        }
        if restarts {
            node.shutdown().await.expect("stops");
            drop(node);
            node = open(directory.path(), SMALL_CACHE).await;
        }
        // A lookup ends its use of files at the first damaged one.
        for _ in 0..RANGES {
            assert_eq!(values(&look(&node, &ids).await), vec![Some(1); ids.len()]);
        }
        old = new_files(directory.path(), &old).await;
    }
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_is_only_forgotten_when_no_file_has_its_rows() {
    let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
    let node = open(directory.path(), SMALL_CACHE).await;
    load_all(&node, &ids, 1).await;
    new_files(directory.path(), &[]).await;
    assert!(files_have(directory.path(), &ids[7]));
    erase(&node, &ids[7]).await;
    assert_eq!(values(&look(&node, &ids).await)[6..9], [Some(1), None, Some(1)]);
    eventually("the end of the erasure", || node.erasures().forgotten_index() > 0).await;
    assert!(!files_have(directory.path(), &ids[7]));
    eventually("a file with the others", || files_have(directory.path(), &ids[8])).await;
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_reaches_rows_that_are_only_left_in_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), SMALL_CACHE).await;
    load_all(&node, &ids(), 1).await;
    new_files(directory.path(), &[]).await;
    let segments = segments(&node);
    node.shutdown().await.expect("stops");
    drop(node);
    segments
        .iter()
        .for_each(|segment| fs::remove_file(blob_path(directory.path(), segment)).expect("removes"));
    let node = open(directory.path(), SMALL_CACHE).await;
    let erased = &ids()[7..8];
    folded(&node).await;
    assert_eq!(values(&look(&node, erased).await), [Some(1)]);
    erase(&node, &erased[0]).await;
    folded(&node).await;
    assert!(node.lookups().lookup(&lookup_request(erased, None)).await.is_err());
    eventually("the end of the files", || files(directory.path()).is_empty()).await;
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_has_its_files_before_it_is_merged() {
    let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
    let node = open(directory.path(), SMALL_CACHE).await;
    load_all(&node, &ids, 1).await;
    let old = new_files(directory.path(), &[]).await;
    folded(&node).await;
    load_all(&node, &ids, 2).await;
    eventually("the merge", || node.lookups().cache_stats().folding == 0).await;
    assert_eq!(files(directory.path()).iter().filter(|file| !old.contains(file)).count(), RANGES);
    overwrite(&segments(&node), directory.path());
    assert_eq!(values(&look(&node, &ids).await), vec![Some(2); ids.len()]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_load_that_cannot_fit_has_its_files_before_it_is_merged() {
    let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
    let node = open(directory.path(), SMALL_CACHE).await;
    folded(&node).await;
    load_all(&node, &ids, 1).await;
    eventually("the merge", || node.lookups().cache_stats().folding == 0).await;
    assert_eq!(files(directory.path()).len(), RANGES);
    assert!(node.lookups().cache_stats().entries > 0, "the table still takes keys");
    assert_eq!(values(&look(&node, &ids).await), vec![Some(1); ids.len()]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_outlast_compactions_of_their_segments() {
    for cache_bytes in [SMALL_CACHE, limits::CACHE_BYTES] {
        let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
        let node = open(directory.path(), SMALL_CACHE).await;
        let mut written = Vec::new();
        for value in 1..=3 {
            load_all(&node, &ids, value).await;
            written = new_files(directory.path(), &written).await;
            folded(&node).await;
            compact(&node).await;
            assert_eq!(segments(&node).len(), 1);
        }
        let node = reopen_without_segments(node, directory.path(), cache_bytes).await;
        assert_eq!(values(&look(&node, &ids).await), vec![Some(3); ids.len()]);
        assert!(written.iter().all(|file| file.exists()));
        node.shutdown().await.expect("stops");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_compacted_segments_hide_no_later_change() {
    for change in ["push", "withdrawal", "erasure"] {
        let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
        // No row fits.
        let node = open(directory.path(), 1).await;
        load_all(&node, &ids, 1).await;
        let old = new_files(directory.path(), &[]).await;
        let second = load_all(&node, &ids, 2).await;
        new_files(directory.path(), &old).await;
        compact(&node).await;
        let mut expected = vec![Some(2); ids.len()];
        match change {
            "push" => {
                push(&node, &view(&node), ids[..9].iter().map(|id| line(id, 3)).collect()).await;
                seal(&node).await;
                compact(&node).await;
                expected[..9].fill(Some(3));
            }
            "withdrawal" => {
                withdraw(&node, second).await;
                expected.fill(Some(1));
            }
            _ => {
                erase(&node, &ids[7]).await;
                eventually("the end of the erasure", || node.erasures().forgotten_index() > 0).await;
                assert!(!files_have(directory.path(), &ids[7]));
                expected[7] = None;
            }
        }
        assert_eq!(values(&look(&node, &ids).await), expected, "{change}");
        node.shutdown().await.expect("stops");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_files_outlast_an_erasure_in_another_segment() {
    for erases_first in [false, true] {
        let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
        let node = open(directory.path(), SMALL_CACHE).await;
        load_all(&node, &ids, 1).await;
        let old = new_files(directory.path(), &[]).await;
        load_all(&node, &ids, 2).await;
        let written = new_files(directory.path(), &old).await;
        load(&node, line("erased-id", 3)).await;
        folded(&node).await;
        for erases in [erases_first, !erases_first] {
            match erases {
                true => erase(&node, "erased-id").await,
                false => compact(&node).await,
            }
            assert_eq!(values(&look(&node, &ids).await), vec![Some(2); ids.len()]);
        }
        eventually("the end of the erasure", || node.erasures().forgotten_index() > 0).await;
        assert!(!files_have(directory.path(), "erased-id"));
        // Outdated files are deleted before a load is merged.
        load(&node, line("later-id", 4)).await;
        folded(&node).await;
        assert!(written.iter().filter(|file| file.exists()).count() >= RANGES - 2);
        node.shutdown().await.expect("stops");
    }
}

/// Holds up the first row file that replaces another one, until the sender is dropped.
struct SlowDisk(PathBuf, Mutex<Option<mpsc::Receiver<()>>>);

impl DiskSpace for SlowDisk {
    fn available_bytes(&self, _: &Path) -> lineate_storage::Result<u64> {
        if thread::current().name() == Some("low-priority") && files(&self.0).len() > RANGES {
            let held = self.1.lock().expect("locks").take();
            assert!(held.is_none_or(|held| held.recv().is_err()));
        }
        Ok(1 << 40)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_does_not_wait_for_the_file_of_a_load() {
    let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
    let (holding, held) = mpsc::channel();
    let disk = Arc::new(SlowDisk(directory.path().to_owned(), Mutex::new(Some(held))));
    let node = open_on(directory.path(), SMALL_CACHE, limits::LOG_BYTES, disk.clone()).await.expect("opens");
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    load_all(&node, &ids, 1).await;
    let old = new_files(directory.path(), &[]).await;
    load_all(&node, &ids, 2).await;
    eventually("the next file", || disk.1.lock().expect("locks").is_none()).await;
    let begun = files(directory.path()).into_iter().find(|file| !old.contains(file)).expect("is begun");
    withdraw(&node, load_all(&node, &ids, 3).await).await;
    drop(holding);
    assert!(!new_files(directory.path(), &old).await.contains(&begun));
    assert_eq!(values(&look(&node, &ids).await), vec![Some(2); ids.len()]);
    node.shutdown().await.expect("stops");
}

struct Disk(AtomicU64);

impl DiskSpace for Disk {
    fn available_bytes(&self, _: &Path) -> lineate_storage::Result<u64> {
        Ok(self.0.load(Ordering::SeqCst))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_give_way_before_the_disk_is_full() {
    let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
    let disk = Arc::new(Disk(AtomicU64::new(1 << 40)));
    let node = open_on(directory.path(), SMALL_CACHE, limits::LOG_BYTES, disk.clone()).await.expect("opens");
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    load_all(&node, &ids, 1).await;
    new_files(directory.path(), &[]).await;
    disk.0.store(4 * limits::RESERVED_DISK_BYTES, Ordering::SeqCst);
    load_all(&node, &ids, 2).await;
    eventually("the end of the files", || files(directory.path()).is_empty()).await;
    assert_eq!(values(&look(&node, &ids).await), vec![Some(2); ids.len()]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_get_their_events_from_files_except_for_large_keys() {
    const LARGE: i64 = 5_000;
    let (directory, ids) = (tempfile::tempdir().expect("a directory"), ids());
    let node = open_with(directory.path(), 8 * SMALL_CACHE, limits::LOG_BYTES).await.expect("opens");
    let aggregates = json!([{"name": "total", "sum": "value", "over": ["1h"]}]);
    let file = json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [
            {
                "name": "counters", "entity": "thing", "event_time": "happened", "identity": ["serial"],
                "features": [{"name": "serial", "type": "int64"}, {"name": "value", "type": "int64"}]
            },
            {"name": "totals", "entity": "thing", "events": "counters", "aggregates": aggregates}
        ],
        "services": [{"name": "s", "features": ["totals.*"]}]
    });
    node.definitions()
        .apply(&tester(), &serde_json::from_value(file).expect("valid"), false)
        .await
        .expect("applies");
    let now = node.time().now().0;
    let event = |id: &str, serial: i64, value: i64| {
        // Each key has an event that has left the window.
        let happened =
            TimestampUs(now - if serial == 0 { 7_200_000_000 } else { 1_000_000 + serial }).to_string();
        format!("{}\n", json!({"id": id, "happened": happened, "serial": serial, "value": value}))
    };
    let ordinary = ids.iter().flat_map(|id| (0..=10).map(|serial| event(id, serial, serial)));
    load(&node, ordinary.chain((1..=LARGE).map(|serial| event("large", serial, 1))).collect()).await;
    let old = new_files(directory.path(), &[]).await;
    // In several ranges, so that its segment can be compacted with the other one.
    push(&node, &view(&node), ids[..9].iter().map(|id| event(id, 10, 110)).collect()).await;
    seal(&node).await;
    let mut expected = vec![Some(55); ids.len()];
    expected[..9].fill(Some(155));
    assert_eq!(values(&look(&node, &ids).await), expected);
    assert_eq!(values(&look(&node, &["large".to_owned()]).await), [Some(LARGE)]);

    compact(&node).await;
    new_files(directory.path(), &old).await;
    assert_eq!(values(&look(&node, &ids).await), expected);
    overwrite(&segments(&node), directory.path());
    for (ids, expected) in ids.chunks(10).zip(expected.chunks(10)) {
        assert_eq!(values(&look(&node, ids).await), expected);
    }
    node.shutdown().await.expect("stops");
}
