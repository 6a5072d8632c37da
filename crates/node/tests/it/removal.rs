//! Compaction respects its limits, and its inputs are removed while they are still being read.

use std::sync::Arc;

use lineate_node::{CompactionBounds, CompactionSize};
use lineate_segment::run::RowSource;
use lineate_storage::log::decode_part;
use lineate_types::{BucketRange, Hash, TimestampUs, limits};

use crate::store::{blobs, compact, eventually, line, load, look, open, values, view};

/// Reads all values of the column `value`. Returns their number.
fn read(runs: &[Arc<dyn RowSource>]) -> usize {
    let rows = |run: &Arc<dyn RowSource>| -> usize {
        let keys = run.keys().expect("reads");
        let rows: Vec<u32> =
            (0..keys.keys().len()).flat_map(|key| keys.rows_of(key)).map(|row| row as u32).collect();
        let schema = Arc::new(arrow::datatypes::Schema::new(run.columns()));
        run.gather(&rows, &schema).expect("gathers").num_rows()
    };
    runs.iter().map(rows).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_removes_its_inputs_despite_open_snapshots() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let ids: Vec<String> = (0..40).map(|number| format!("key-{number}")).collect();
    for value in 0..4 {
        load(&node, ids.iter().map(|id| line(id, value)).collect()).await;
    }
    let history = view(&node).history;
    let snapshot = node.reads().snapshot(None, &[history]).await.expect("a snapshot");
    // The segments of a small load cover all buckets.
    let runs = || snapshot.runs(history, BucketRange(7), TimestampUs::MAX).expect("opens");
    let open = runs();
    assert_eq!(open.len(), 4);
    compact(&node).await;
    eventually("the removal of what was compacted", || blobs(&node) == 2).await;
    assert_eq!(read(&open), 160, "what was open stays readable");
    let compacted = runs();
    assert_eq!((compacted.len(), read(&compacted)), (1, 160), "the snapshot is the same");
    assert_eq!(values(&look(&node, &ids).await), vec![Some(3); 40]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_store_has_its_files_until_it_ends() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    for value in 0..3 {
        load(&node, line("a", value)).await;
    }
    let files: Vec<Hash> = {
        let rows = node.rows().read();
        let sealed = rows.histories().flat_map(|(_, history)| history.sealed.values());
        sealed.map(|sealed| sealed.segment.segment).collect()
    };
    let copy = node.exports().copy_store().await.expect("begins");
    compact(&node).await;
    assert_eq!(files.len(), 3);
    for file in &files {
        assert!(copy.is_needed(file) && copy.open(file).expect("opens").is_some());
    }
    let mut next = copy.beginning().cut().index + 1;
    while next <= copy.end() {
        let part = decode_part(copy.log_part(next).expect("reads").into()).expect("is whole");
        assert_eq!(part.first().map(|entry| entry.index), Some(next));
        next += part.len() as u64;
    }
    copy.log_part(next).expect_err("there is no such entry");
    drop(copy);
    eventually("the removal of what was compacted", || blobs(&node) == 2).await;
    let copy = node.exports().copy_store().await.expect("begins");
    assert!(files.iter().all(|file| !copy.is_needed(file) && copy.open(file).expect("looks").is_none()));
    drop(copy);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_segments_remain_while_others_are_merged() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let ids: Vec<String> = (0..40).map(|number| format!("key-{number}")).collect();
    let inputs = CompactionSize { rows: 120, key_bytes: u64::MAX, bytes: u64::MAX };
    let bounds = CompactionBounds { segments: 1, inputs };
    let history = view(&node).history;
    for value in 0..8 {
        load(&node, ids.iter().map(|id| line(id, value)).collect()).await;
        while node.maintenance().compact(history, &bounds).await.expect("compacts") {}
    }
    let snapshot = node.reads().snapshot(None, &[history]).await.expect("a snapshot");
    let runs = snapshot.runs(history, BucketRange(7), TimestampUs::MAX).expect("opens");
    let rows: Vec<usize> = runs.iter().map(|run| run.keys().expect("reads").rows()).collect();
    assert!(rows.iter().all(|rows| *rows <= 120), "{rows:?}");
    assert!(rows.iter().filter(|rows| **rows <= 60).count() <= 1, "{rows:?}");
    assert_eq!(rows.iter().sum::<usize>(), 320);
    assert_eq!(values(&look(&node, &ids).await), vec![Some(7); 40]);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn blobs_of_another_store_are_not_removed() {
    let (here, there) =
        (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    for (place, value) in [(&here, 1), (&there, 2)] {
        let node = open(place.path(), limits::CACHE_BYTES).await;
        load(&node, line("a", value)).await;
        node.shutdown().await.expect("stops");
    }
    let (own, other) = (here.path().join("blobs"), there.path().join("blobs"));
    let aside = here.path().join("tmp/blobs");
    std::fs::rename(&own, &aside).expect("moves");
    std::fs::rename(&other, &own).expect("moves");
    std::fs::rename(&aside, &other).expect("moves");
    let node = open(here.path(), limits::CACHE_BYTES).await;
    node.shutdown().await.expect("stops");
    drop(node);
    std::fs::rename(&own, &aside).expect("moves");
    std::fs::rename(&other, &own).expect("moves");
    std::fs::rename(&aside, &other).expect("moves");
    for (place, value) in [(&here, 1), (&there, 2)] {
        let node = open(place.path(), limits::CACHE_BYTES).await;
        assert_eq!(values(&look(&node, &["a".into()]).await), [Some(value)]);
        let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
        assert_eq!(check.faults, []);
        node.shutdown().await.expect("stops");
    }
}
