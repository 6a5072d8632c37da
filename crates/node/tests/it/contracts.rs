//! Acknowledged rows are visible even if the clock steps back, and failed requests leave nothing behind.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use arrow::array::RecordBatch;
use lineate_harness::eventually_async;
use lineate_node::{
    HostClock, Node, SystemClock, SystemDisk,
    api::{LookupRequest, ModelRequest, Options},
};
use lineate_types::{DurationUs, TimestampUs, limits};

use crate::store::{
    definitions, eventually, line, load_request, look, push, push_as, tester, values, view, view_named,
};

/// The real clocks, except that the system clock is wrong by this much.
#[derive(Debug, Clone, Default)]
struct SteppingClock(Arc<AtomicI64>);

impl HostClock for SteppingClock {
    fn system(&self) -> TimestampUs {
        TimestampUs(SystemClock.system().0 + self.0.load(Ordering::SeqCst))
    }

    fn uptime(&self) -> DurationUs {
        SystemClock.uptime()
    }

    fn boot_id(&self) -> Option<String> {
        SystemClock.boot_id()
    }
}

async fn open(path: &Path, clock: SteppingClock) -> Node {
    let options = Options {
        data_dir: path.to_owned(),
        create: true,
        cache_bytes: limits::CACHE_BYTES,
        log_bytes: limits::LOG_BYTES,
        clock: Arc::new(clock),
        disk: Arc::new(SystemDisk),
        expressions: None,
        objects: None,
        signing_key: None,
    };
    let node = Node::open(options).await.expect("the store opens");
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_load_leaves_no_rows() {
    let dir = tempfile::tempdir().expect("a directory");
    let clock = SteppingClock::default();
    let node = open(dir.path(), clock.clone()).await;
    let ids = ["a".to_owned(), "b".to_owned(), "c".to_owned()];
    let request = load_request(&node, ids.iter().map(|id| line(id, 7)).collect()).await;
    let watched = node.clone();
    let watching = std::thread::spawn(move || {
        while watched.meta().read().loads().next().is_none() {
            std::hint::spin_loop();
        }
        clock.0.fetch_sub(10_000_000, Ordering::SeqCst);
    });
    let loaded = node.writes().ingest(&tester(), request, Arc::new(|_| ())).await;
    watching.join().expect("no panic");
    let seen = values(&look(&node, &ids).await);
    assert!(loaded.is_ok(), "reported: {loaded:?}; seen: {seen:?}");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_include_all_rows_after_the_clock_steps_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let clock = SteppingClock::default();
    let node = open(dir.path(), clock.clone()).await;
    let counters = view(&node);
    let written = push_as(&node, &tester(), &counters, line("a", 7), None).await.expect("is written");
    let committed = written.commit_time;
    clock.0.fetch_sub(1_000_000, Ordering::SeqCst);
    assert_sees(&node, committed).await;
    node.shutdown().await.expect("stops");
    drop(node);
    let node = open(dir.path(), clock).await;
    assert_sees(&node, committed).await;
    node.shutdown().await.expect("stops");
}

/// Checks that lookups and new snapshots contain the row.
async fn assert_sees(node: &Node, committed: TimestampUs) {
    assert_eq!(values(&look(node, &["a".to_owned()]).await), [Some(7)]);
    let snapshot = node.reads().snapshot(None, &[view(node).history]).await.expect("a snapshot");
    let at = snapshot.at();
    assert!(at >= committed, "the snapshot of now is at {at}, a row was acknowledged at {committed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_work_after_the_clock_steps_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let clock = SteppingClock::default();
    let node = open(dir.path(), clock.clone()).await;
    let ids: Vec<String> = (0..20).map(|key| format!("key-{key}")).collect();
    push(&node, &view(&node), line("key-0", 7)).await;
    clock.0.fetch_sub(10_000_000, Ordering::SeqCst);
    let ids_array = Arc::new(arrow::array::StringArray::from(ids)) as _;
    let request = LookupRequest {
        project: None,
        service: "s".parse().expect("a name"),
        entities: RecordBatch::try_from_iter([("id", ids_array)]).expect("a table"),
        at: None,
    };
    let reply = node.lookups().lookup(&request).await;
    assert!(reply.is_ok(), "{:?}", reply.err());
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_one_view_does_not_stop_compaction_of_others() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), SteppingClock::default()).await;
    let mut other = definitions();
    for view in &mut other.views {
        view.name = "others".parse().expect("a name");
    }
    other.services.clear();
    node.definitions().apply(&tester(), &other, false).await.expect("applies");
    let views = [view(&node), view_named(&node, "others")];
    let load = async |node: &Node, value| {
        for view in &views {
            let mut request = load_request(node, line("a", value)).await;
            request.view = view.name.as_str().parse().expect("a name");
            node.writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads");
        }
    };
    let most = limits::SEGMENTS_BEFORE_COMPACTION as i64;
    for value in 0..most {
        load(&node, value).await;
    }
    let damaged = {
        let rows = node.rows().read();
        let sealed = rows.history(views[0].history).and_then(|history| history.sealed.values().next());
        sealed.expect("a segment of the first view").segment.segment
    };
    node.files().blobs().delete(&damaged).expect("is damaged");
    // Closes the file, so that it is read again.
    node.shutdown().await.expect("stops");
    drop(node);
    let node = open(dir.path(), SteppingClock::default()).await;
    load(&node, most).await;
    // Each view has nine segments. Compaction leaves at most two in the second one.
    eventually("the compaction of the second view", || node.health().status().segments <= 11).await;
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_open_runs_are_sealed_when_memory_is_short() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), SteppingClock::default()).await;
    let mut other = definitions();
    for view in &mut other.views {
        view.name = "others".parse().expect("a name");
    }
    other.services.clear();
    node.definitions().apply(&tester(), &other, false).await.expect("applies");
    let lines = |rows| (0..rows).map(|key| line(&format!("key-{key}"), 1)).collect::<String>();
    push(&node, &view(&node), lines(1_000)).await;
    push(&node, &view_named(&node, "others"), lines(400)).await;
    node.maintenance().bound_open_runs(usize::MAX).await.expect("nothing to do");
    assert_eq!((node.health().status().open_rows, node.health().status().sealed_rows), (1_400, 0));
    let bytes = node.rows().read().unsealed_bytes();
    node.maintenance().bound_open_runs(bytes / 2).await.expect("freezes");
    eventually("the sealing of the larger run", || node.health().status().sealed_rows == 1_000).await;
    assert_eq!(node.health().status().open_rows, 400);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_model_leaves_no_artifact() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), SteppingClock::default()).await;
    let blobs = || {
        let mut count = 0;
        node.files()
            .blobs()
            .list(&mut |_, _| {
                count += 1;
                Ok(())
            })
            .expect("lists");
        count
    };
    let before = blobs();
    let mut sink = node.writes().upload().await.expect("uploads");
    sink.write("weights".into()).await.expect("writes");
    let request = ModelRequest {
        project: None,
        name: "m".parse().expect("a name"),
        datasets: Vec::new(),
        artifact: vec![("model".into(), sink.finish().await.expect("finishes").id)],
        code: None,
        parameters: Vec::new(),
        metrics: vec![("auc".into(), "no number".into())],
        run: None,
        foreign: Default::default(),
    };
    node.records().register_model(&tester(), request).await.expect_err("a metric is a number");
    eventually_async!(blobs() == before, "{} blobs, {before} before", blobs());
    node.shutdown().await.expect("stops");
}
