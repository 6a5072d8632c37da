//! Lookups are linearizable per key: each one sees every row that was acknowledged before it was sent, and never an
//! older row than a previous lookup. Meanwhile, rows are pushed, sealed, compacted and loaded.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use lineate_node::Node;
use lineate_types::limits;
use tokio::task::JoinSet;

use crate::store::{compact, line, load, look, open, push, seal, values, view};

const KEYS: usize = 6;
const PUSHES: i64 = 60;

#[derive(Clone)]
struct Run {
    node: Node,
    ids: Arc<Vec<String>>,
    /// The greatest acknowledged value of each key.
    acknowledged: Arc<Vec<AtomicI64>>,
    is_over: Arc<AtomicBool>,
}

impl Run {
    fn acknowledged(&self) -> Vec<i64> {
        self.acknowledged.iter().map(|value| value.load(Ordering::SeqCst)).collect()
    }

    async fn write(self, key: usize) {
        let view = view(&self.node);
        for value in 1..=PUSHES {
            push(&self.node, &view, line(&self.ids[key], value)).await;
            self.acknowledged[key].store(value, Ordering::SeqCst);
        }
    }

    async fn read(self) {
        let mut seen = [0; KEYS];
        while !self.is_over.load(Ordering::SeqCst) {
            let before = self.acknowledged();
            let reply = look(&self.node, &self.ids).await;
            for (key, value) in values(&reply).into_iter().enumerate() {
                let value = value.unwrap_or(0);
                assert!(value >= before[key], "{} was acknowledged, {value} is answered", before[key]);
                assert!(value >= seen[key], "{} was seen, {value} is answered", seen[key]);
                seen[key] = value;
            }
        }
    }

    async fn disturb(self) {
        let mut round = 0;
        while !self.is_over.load(Ordering::SeqCst) {
            seal(&self.node).await;
            match round % 3 {
                0 => load(&self.node, line(&format!("other-{round}"), 1)).await,
                1 => compact(&self.node).await,
                _ => {}
            }
            round += 1;
        }
    }
}

async fn check(cache_bytes: usize) {
    let directory = tempfile::tempdir().expect("a directory");
    let run = Run {
        node: open(directory.path(), cache_bytes).await,
        ids: Arc::new((0..KEYS).map(|key| format!("key-{key}")).collect()),
        acknowledged: Arc::new((0..KEYS).map(|_| AtomicI64::new(0)).collect()),
        is_over: Arc::default(),
    };
    let mut others = JoinSet::new();
    (0..3).for_each(|_| drop(others.spawn(run.clone().read())));
    others.spawn(run.clone().disturb());
    let mut writers = JoinSet::new();
    (0..KEYS).for_each(|key| drop(writers.spawn(run.clone().write(key))));
    while let Some(written) = writers.join_next().await {
        written.expect("writes");
    }
    run.is_over.store(true, Ordering::SeqCst);
    while let Some(ended) = others.join_next().await {
        ended.expect("every answer holds what was acknowledged");
    }
    assert_eq!(values(&look(&run.node, &run.ids).await), vec![Some(PUSHES); KEYS]);
    run.node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn lookups_see_all_acknowledged_rows() {
    check(limits::CACHE_BYTES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn lookups_see_all_acknowledged_rows_despite_evictions() {
    check(4_096).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_that_is_applied_in_slices_becomes_visible_as_a_whole() {
    const ROWS: usize = 5_000;
    const LARGE_PUSHES: i64 = 8;
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let id = |row: usize| format!("key-{row}");
    let is_over = AtomicBool::new(false);
    let write = async {
        for value in 1..=LARGE_PUSHES {
            let lines = (0..ROWS).map(|row| line(&id(row), value)).collect();
            push(&node, &view(&node), lines).await;
        }
        is_over.store(true, Ordering::SeqCst);
    };
    let ends = [id(0), id(ROWS - 1)];
    let read = async {
        while !is_over.load(Ordering::SeqCst) {
            let found = values(&look(&node, &ends).await);
            assert_eq!(found[0], found[1], "the first and the last row of a push");
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(write, read);
    assert_eq!(values(&look(&node, &ends).await), [Some(LARGE_PUSHES); 2]);
    node.shutdown().await.expect("stops");
}
