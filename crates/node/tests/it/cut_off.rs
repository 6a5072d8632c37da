//! Loads that are cancelled at any point are atomic and leave nothing behind.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use lineate_node::{
    Node,
    api::{LoadRequest, OnProgress, Unfinished},
};
use lineate_types::limits;
use proptest::{prelude::*, test_runner::TestRunner};
use tokio::sync::Notify;

use crate::store::{blobs, eventually, line, load_request, look, open, tester, values};

const KEYS: usize = 40;
/// The progress steps of a load: reading, a segment to write, the written segment, and the commit.
const STEPS: usize = 4;

fn ids() -> Vec<String> {
    (0..KEYS).map(|number| format!("key-{number}")).collect()
}

async fn request(node: &Node, value: i64) -> LoadRequest {
    load_request(node, ids().iter().map(|id| line(id, value)).collect()).await
}

/// Sends a notification after this many progress steps.
fn after_steps(steps: usize) -> (OnProgress, Arc<Notify>) {
    let (count, reached) = (AtomicUsize::new(0), Arc::new(Notify::new()));
    let told = reached.clone();
    let progress = move |_| {
        if count.fetch_add(1, Ordering::Relaxed) + 1 == steps {
            told.notify_one();
        }
    };
    (Arc::new(progress), reached)
}

/// The value of all keys, which must be the same.
async fn value(node: &Node) -> Option<i64> {
    let values = values(&look(node, &ids()).await);
    assert!(values.windows(2).all(|pair| pair[0] == pair[1]), "a part of a load is visible: {values:?}");
    values[0]
}

async fn assert_nothing_is_left(node: &Node) {
    eventually("an end of everything", || node.tasks().unfinished() == Unfinished::default()).await;
    // A segment consists of two blobs.
    eventually("the removal of unused blobs", || blobs(node) == 2 * node.health().status().segments).await;
}

#[test]
fn cancelled_loads_are_atomic_and_leave_nothing_behind() {
    let runtime = tokio::runtime::Runtime::new().expect("starts");
    let directory = tempfile::tempdir().expect("a directory");
    let node = runtime.block_on(open(directory.path(), limits::CACHE_BYTES));
    let newest = std::cell::Cell::new((0, None));
    let steps = 0..=STEPS + 1;
    let mut runner = TestRunner::new(ProptestConfig { cases: 60, ..ProptestConfig::default() });
    let cut = runner.run(&(steps, 0..6_000_u64), |(steps, micros)| {
        runtime.block_on(async {
            let (last, before) = newest.get();
            let next = last + 1;
            let (progress, reached) = after_steps(steps);
            let request = request(&node, next).await;
            let tester = tester();
            let mut load = Box::pin(node.writes().ingest(&tester, request, progress));
            if steps == 0 {
                // Cancelled after its first poll, which may have come to any point.
                let polled = poll_fn(|context| std::task::Poll::Ready(load.as_mut().poll(context))).await;
                assert!(polled.is_pending());
            } else {
                let cut = async {
                    reached.notified().await;
                    tokio::time::sleep(Duration::from_micros(micros)).await;
                };
                tokio::select! { _ = &mut load => {}, () = cut => {} }
            }
            drop(load);
            assert_nothing_is_left(&node).await;
            let after = value(&node).await;
            assert!(after == before || after == Some(next), "{after:?} after {before:?} and {next}");
            newest.set((next, after));
        });
        Ok(())
    });
    cut.expect("holds");
    // Nothing remains locked, so a normal load succeeds.
    runtime.block_on(async {
        let next = newest.get().0 + 1;
        let request = request(&node, next).await;
        node.writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads");
        assert_eq!(value(&node).await, Some(next));
        assert_nothing_is_left(&node).await;
        node.shutdown().await.expect("stops");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_cancels_its_loads_first() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut before = None;
    for (next, steps) in (1..).zip(1..=STEPS) {
        let node = open(directory.path(), limits::CACHE_BYTES).await;
        let (progress, reached) = after_steps(steps);
        let request = request(&node, next).await;
        let mut loading = tokio::spawn({
            let node = node.clone();
            async move { node.writes().ingest(&tester(), request, progress).await }
        });
        // Segments that are written at the same time are reported as one step, so there may be fewer.
        let ended = tokio::select! {
            () = reached.notified() => None,
            ended = &mut loading => Some(ended),
        };
        node.shutdown().await.expect("stops");
        let ended = match ended {
            Some(ended) => ended,
            None => loading.await,
        };
        let loaded = ended.expect("ends").is_ok();
        drop(node);
        let node = open(directory.path(), limits::CACHE_BYTES).await;
        assert_eq!(node.tasks().unfinished(), Unfinished::default());
        let after = value(&node).await;
        assert_eq!(after, if loaded { Some(next) } else { before });
        before = after;
        node.shutdown().await.expect("stops");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_upload_leaves_no_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let mut sink = node.writes().upload().await.expect("begins");
    sink.write("some bytes".into()).await.expect("writes");
    assert_eq!(node.tasks().unfinished().uploads, 1);
    drop(sink);
    assert_eq!(node.tasks().unfinished().uploads, 0);
    let mut beginning = Box::pin(node.writes().upload());
    drop(poll_fn(|context| std::task::Poll::Ready(beginning.as_mut().poll(context))).await);
    drop(beginning);
    eventually("the end of an upload that was cancelled early", || node.tasks().unfinished().uploads == 0)
        .await;
    let left = std::fs::read_dir(node.data_dir().tmp_dir()).expect("lists").count();
    assert_eq!(left, 0);
    node.shutdown().await.expect("stops");
}
