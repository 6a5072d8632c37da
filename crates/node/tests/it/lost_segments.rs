//! A segment is lost. The work on its history goes on without it, and it can come back.

use std::fs;

use lineate_node::CompactionBounds;
use lineate_types::{BucketRange, limits};

use crate::store::{
    blob_path, erase, folded, line, load, look, lookup_request, open, push, seal, segments, values, view,
};

#[tokio::test(flavor = "multi_thread")]
async fn others_are_merged_without_a_lost_segment_which_is_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 0).await;
    for value in 0..4 {
        load(&node, line("a", value)).await;
    }
    let lost = segments(&node)[0];
    node.shutdown().await.expect("stops");
    drop(node);
    fs::remove_file(blob_path(directory.path(), &lost)).expect("loses the segment");

    let node = open(directory.path(), 0).await;
    let history = view(&node).history;
    while node.maintenance().compact(history, &CompactionBounds::down_to(1)).await.expect("merges the others")
    {
    }
    let left = segments(&node);
    assert_eq!((left.len(), left[0]), (2, lost));
    let found = node.maintenance().scrub().await.expect("reads");
    assert!(found.damaged == 1 && found.damage[0].contains(&lost.to_string()), "{found:?}");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_a_lost_segment_cannot_have_are_still_looked_up_in_memory() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let ids: Vec<String> = (0..6).map(|number| format!("key-{number}")).collect();
    for id in &ids {
        load(&node, line(id, 1)).await;
    }
    let history = view(&node).history;
    // Each segment has one key.
    let ranges: Vec<Option<BucketRange>> = {
        let rows = node.rows().read();
        let sealed = rows.history(history).expect("has rows").sealed.values();
        sealed.map(|sealed| sealed.segment.bucket_range()).collect()
    };
    let other = ranges.iter().position(|range| *range != ranges[0]).expect("keys are spread over the ranges");
    let lost = segments(&node)[0];
    node.shutdown().await.expect("stops");
    drop(node);
    fs::remove_file(blob_path(directory.path(), &lost)).expect("loses the segment");

    let node = open(directory.path(), limits::CACHE_BYTES).await;
    folded(&node).await;
    assert_eq!(values(&look(&node, &ids[other..=other]).await), [Some(1)]);
    let stats = node.lookups().cache_stats();
    assert_eq!((stats.hits, stats.misses), (1, 0));
    node.lookups().lookup(&lookup_request(&ids[..1], None)).await.expect_err("its segment is lost");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_reaches_rows_that_are_only_left_in_memory() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let ids = ["a".to_owned()];
    folded(&node).await;
    // The table gets a pushed row without opening its segment.
    push(&node, &view(&node), line("a", 1)).await;
    seal(&node).await;
    fs::remove_file(blob_path(directory.path(), &segments(&node)[0])).expect("loses the segment");
    assert_eq!(values(&look(&node, &ids).await), [Some(1)]);
    erase(&node, "a").await;
    folded(&node).await;
    let found = node.lookups().lookup(&lookup_request(&ids, None)).await;
    assert_ne!(found.ok().map(|reply| values(&reply)), Some(vec![Some(1)]));
    node.shutdown().await.expect("stops");
}
