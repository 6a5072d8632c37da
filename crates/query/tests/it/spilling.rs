//! Sorts and `ASOF JOIN` of tables that are larger than the memory of queries.

use std::{num::NonZeroUsize, time::Duration};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::Int64Type,
};
use futures::TryStreamExt;
use lineate_node::sql::SqlTimeouts;
use lineate_query::Resources;

use crate::{
    executors::resources,
    store::{Store, query},
};

const MEMORY_BYTES: usize = 16 * 1024 * 1024;
/// Each has 32 bytes, so they do not fit.
const ROWS: i64 = 600_000;
const KEYS: i64 = 10;

/// Rows whose keys take turns, and whose times fall.
fn table() -> String {
    format!(
        "SELECT value AS id, value % {KEYS} AS k, {ROWS} - value AS t, value * 2 AS twice
         FROM generate_series(1, {ROWS})"
    )
}

/// The rows of a statement. Checks that they come from temporary files.
async fn spilled(statement: &str) -> Vec<RecordBatch> {
    let (store, long) = (Store::open().await, Duration::from_secs(600));
    // With one thread, the memory is divided in the same way on every machine.
    let resources = Resources { memory_bytes: MEMORY_BYTES, threads: NonZeroUsize::MIN, ..resources() };
    let timeouts = SqlTimeouts { query: long, idle: long };
    let engine = lineate_query::start(store.node.clone(), timeouts, resources).expect("starts");
    let mut rows = engine.run(query(statement)).await.expect("begins");
    let mut batches = vec![rows.batches.try_next().await.expect("answers").expect("rows")];
    // The query is only a few batches ahead, so it still needs its files.
    let bytes = store.node.data_dir().usage().expect("measures").tmp_bytes;
    assert!(bytes > MEMORY_BYTES as u64 / 2, "{bytes} bytes of temporary files");
    while let Some(batch) = rows.batches.try_next().await.expect("answers") {
        batches.push(batch);
    }
    batches
}

fn column(batches: &[RecordBatch], position: usize) -> impl Iterator<Item = Option<i64>> {
    batches.iter().flat_map(move |batch| batch.column(position).as_primitive::<Int64Type>().iter())
}

/// The ids in the order of their keys, and then of their times.
fn sorted_ids() -> impl Iterator<Item = i64> {
    let of_key = |key: i64| (0..=ROWS / KEYS).rev().map(move |turn| turn * KEYS + key);
    (0..KEYS).flat_map(of_key).filter(|id| (1..=ROWS).contains(id))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sort_spills_and_returns_all_rows_in_order() {
    let batches = spilled(&format!("{} ORDER BY k, t", table())).await;
    assert!(column(&batches, 0).eq(sorted_ids().map(Some)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sort_spills_rows_that_are_narrower_than_their_keys() {
    let batches = spilled(&format!("SELECT k, t FROM ({}) ORDER BY k, t", table())).await;
    assert!(column(&batches, 1).eq(sorted_ids().map(|id| Some(ROWS - id))));
}

#[tokio::test(flavor = "multi_thread")]
async fn sorts_of_several_queries_share_the_memory() {
    let (store, long) = (Store::open().await, Duration::from_secs(600));
    // One of these sorts fits.
    let resources = Resources { memory_bytes: 6 * MEMORY_BYTES, threads: NonZeroUsize::MIN, ..resources() };
    let timeouts = SqlTimeouts { query: long, idle: long };
    let engine = lineate_query::start(store.node.clone(), timeouts, resources).expect("starts");
    let (mut begun, mut spilled) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let mut rows = engine.run(query(&format!("{} ORDER BY k, t", table()))).await.expect("begins");
        begun.push((rows.batches.try_next().await.expect("answers").expect("rows"), rows));
        spilled.push(store.node.data_dir().usage().expect("measures").tmp_bytes > MEMORY_BYTES as u64 / 2);
    }
    assert_eq!((spilled.first(), spilled.last()), (Some(&false), Some(&true)));
    for (first, rows) in begun {
        let mut batches = vec![first];
        batches.extend(rows.batches.try_collect::<Vec<_>>().await.expect("answers"));
        assert!(column(&batches, 0).eq(sorted_ids().map(Some)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_asof_join_spills_and_finds_the_closest_rows() {
    let table = table();
    let join = format!("({table}) AS a ASOF JOIN ({table}) AS b MATCH_CONDITION (a.t > b.t) ON a.k = b.k");
    let batches =
        spilled(&format!("SELECT a.id, b.id AS earlier, a.twice, b.twice AS other FROM {join}")).await;
    assert!(column(&batches, 0).eq(sorted_ids().map(Some)));
    assert!(column(&batches, 1).eq(sorted_ids().map(|id| (id + KEYS <= ROWS).then_some(id + KEYS))));
    for (ids, twice) in [(0, 2), (1, 3)] {
        assert!(column(&batches, ids).map(|id| id.map(|id| id * 2)).eq(column(&batches, twice)));
    }
}
