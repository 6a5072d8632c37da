//! A query ends when its result is dropped, its time is over, its client takes no rows, or its plan is too large.

use std::time::Duration;

use futures::{FutureExt, StreamExt, TryStreamExt};
use lineate_harness::DEADLINE;
use lineate_node::sql::{Query, SqlTimeouts};
use lineate_types::{ErrorKind, HasKind, Name, limits};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::store::{Store, query};

pub(crate) const ENDLESS: &str = "SELECT value FROM generate_series(1, 1000000000000000)";
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
/// No query ends by these before the deadline of its test.
const NO_TIMEOUTS: SqlTimeouts =
    SqlTimeouts { query: Duration::from_secs(3_600), idle: Duration::from_secs(3_600) };

#[tokio::test(flavor = "multi_thread")]
async fn a_query_ends_with_its_time() {
    let store = Store::with_timeouts(SqlTimeouts { query: Duration::from_millis(300), idle: MINUTE }).await;
    let counting = store.ask(query(&format!("SELECT sum(value % 7) FROM ({ENDLESS})")));
    let refusal = timeout(DEADLINE, counting).await.expect("ends").expect_err("it is endless");
    assert_eq!(refusal.kind(), ErrorKind::ResourceExhausted, "{refusal}");
    assert!(refusal.to_string().contains("`query_timeout`"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_without_results_ends_with_its_time() {
    let store = Store::with_timeouts(SqlTimeouts { query: Duration::from_millis(300), idle: MINUTE }).await;
    let few = "generate_series(1, 2000)";
    let joined = format!("SELECT * FROM {few} AS a JOIN ({ENDLESS}) AS b ON a.value + b.value < 0");
    let refusal = timeout(DEADLINE, store.ask(query(&joined))).await.expect("ends");
    let refusal = refusal.expect_err("it is endless").to_string();
    assert!(refusal.contains("`query_timeout`"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_queries_leave_room_for_other_projects_and_can_be_cancelled() {
    let store = Store::with_timeouts(NO_TIMEOUTS).await;
    let (cancelled, mut unread) = (CancellationToken::new(), Vec::new());
    for _ in 0..limits::SQL_QUERIES {
        let endless = Query { cancelled: cancelled.clone(), ..query(ENDLESS) };
        unread.push(store.engine.run(endless).await.expect("begins"));
    }
    let mut waiting = store.engine.run(query("SELECT 1 AS x"));
    assert!((&mut waiting).now_or_never().is_none());
    let of_hotels = Query { project: Name::new("hotels").ok(), ..query("SELECT 2 AS x") };
    assert_eq!(timeout(DEADLINE, store.ask(of_hotels)).await.expect("gets a slot").expect("runs"), "x\n2\n");
    assert!(waiting.now_or_never().is_none(), "the first project has its limit");
    cancelled.cancel();
    // It needs the place of another.
    assert_eq!(timeout(DEADLINE, store.sql("SELECT 1 AS x")).await.expect("gets a place"), "x\n1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_result_ends_its_query() {
    let store = Store::with_timeouts(NO_TIMEOUTS).await;
    // Each query would keep its place.
    for _ in 0..limits::SQL_QUERIES {
        let mut rows = store.engine.run(query(ENDLESS)).await.expect("begins");
        rows.batches.next().await.expect("a batch").expect("rows");
    }
    assert_eq!(timeout(DEADLINE, store.sql("SELECT 1 AS x")).await.expect("gets a place"), "x\n1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_takes_no_rows_loses_its_place() {
    let store = Store::with_timeouts(SqlTimeouts { query: MINUTE, idle: Duration::from_millis(50) }).await;
    let mut idle = Vec::new();
    // The last one needs the place of another.
    for _ in 0..=limits::SQL_QUERIES {
        idle.push(store.engine.run(query(ENDLESS)).await.expect("begins"));
    }
    let taken = idle.remove(0).batches.try_collect::<Vec<_>>().await;
    let refusal = taken.expect_err("it has ended").to_string();
    assert!(refusal.contains("did not read any rows"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn small_statements_cannot_become_huge_plans() {
    let store = Store::open().await;
    let mut doubled = "SELECT 1 AS x".to_owned();
    for _ in 0..17 {
        doubled = format!("SELECT x + x AS x FROM ({doubled})");
    }
    let mut joined = "WITH t0 AS (SELECT 1 AS x)".to_owned();
    for level in 1..=40 {
        let before = level - 1;
        joined += &format!(", t{level} AS (SELECT a.x FROM t{before} AS a, t{before} AS b)");
    }
    let (mut nested, mut wide) = ("SELECT 1 AS x".to_owned(), "SELECT 1 AS x".to_owned());
    for _ in 0..9 {
        nested = format!("SELECT {}x{} AS x FROM ({nested})", "make_array(".repeat(10), ")".repeat(10));
        wide = format!("SELECT array_agg(named_struct('a', x, 'b', x, 'c', x, 'd', x)) AS x FROM ({wide})");
    }
    let mut constant = "SELECT repeat('x', 30000) AS x".to_owned();
    for _ in 0..14 {
        constant = format!("SELECT x || x AS x FROM ({constant})");
    }
    let mut subqueries = "WITH t0 AS (SELECT 1 AS x)".to_owned();
    for level in 1..=30 {
        subqueries += &format!(", t{level} AS (SELECT (SELECT x FROM t{}) AS x)", level - 1);
    }
    let branches: Vec<String> = (0..650).map(|number| format!("WHEN value = {number} THEN false")).collect();
    for (statement, why) in [
        (format!("{subqueries} SELECT * FROM t30"), "levels deep"),
        (format!("SELECT CASE {} END FROM generate_series(1, 3)", branches.join(" ")), "becomes too large"),
        (format!("SELECT 1 FROM ({constant}) WHERE x > 'a'"), "becomes too large"),
        (nested, "a type has more than"),
        (wide, "consist of more than"),
        (format!("SELECT * FROM ({doubled}) WHERE x > 1"), "becomes too large"),
        (format!("{joined} SELECT * FROM t40"), "tables, but at most"),
    ] {
        let refusal = store.refusal(&statement).await;
        assert!(refusal.contains(why), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_that_copy_operands_cannot_be_nested_deeply() {
    let store = Store::open().await;
    for form in [
        "(@ BETWEEN true AND true)",
        "coalesce(@, true)",
        "nvl(@, true)",
        "CASE WHEN @ THEN value > 1 WHEN value > 4 THEN true ELSE false END",
    ] {
        let nested = |levels: usize| {
            let inner = (0..levels).fold("(value > 1)".to_owned(), |inner, _| form.replace('@', &inner));
            format!("SELECT count({inner}) AS x FROM generate_series(1, 3)")
        };
        assert_eq!(store.sql(&nested(3)).await, "x\n3\n", "{form}");
        let refusal = store.refusal(&nested(18)).await;
        assert!(refusal.contains("becomes too large"), "{form}: {refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_case_can_have_hundreds_of_conditions() {
    let store = Store::open().await;
    let branches: Vec<String> =
        (0..300).map(|number| format!("WHEN value = {number} THEN 'n{number}'")).collect();
    let named = format!("SELECT CASE {} END AS x FROM generate_series(7, 7)", branches.join(" "));
    assert_eq!(store.sql(&named).await, "x\nn7\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn long_values_are_returned_few_at_a_time() {
    let store = Store::open().await;
    let long = "SELECT repeat('x', 30000 + value % 2) AS x FROM generate_series(1, 4096)";
    let mut rows = store.engine.run(query(long)).await.expect("begins");
    let mut count = 0;
    while let Some(batch) = rows.batches.try_next().await.expect("computes") {
        assert!(batch.num_rows() <= 128, "{} rows", batch.num_rows());
        count += batch.num_rows();
    }
    assert_eq!(count, 4_096);
}
