//! Queries run in processes of their own. Whatever happens to one of them, the server and the other queries go on.
//!
//! These tests find the processes in `/proc`, so they need Linux.

use std::{env, fs, io, process::Command, sync::Arc, time::Duration};

use arrow::{
    array::{ArrayRef, DictionaryArray, Int32Array, RecordBatch, RunArray, StringArray},
    datatypes::{DataType, Int32Type},
};
use futures::{StreamExt, TryStreamExt};
use lineate_harness::eventually_async;
use lineate_node::sql::{Query, SqlTimeouts};
use lineate_query::Resources;
use lineate_types::{ErrorKind, HasKind};
use serde_json::json;

use crate::{
    limits::{ENDLESS, MINUTE},
    store::{Store, query},
};

/// If this is set, this program is an executor.
const IS_EXECUTOR: &str = "LINEATE_TEST_EXECUTOR";
const MIB: u64 = 1024 * 1024;

/// With this program as the executor, and with a limit that spares the machine.
pub(crate) fn resources() -> Resources {
    fn executor() -> io::Result<Command> {
        let mut command = lineate_os::own_program()?;
        command.args(["--exact", "executors::one_executor_answers_many_queries"]).env(IS_EXECUTOR, "1");
        Ok(command)
    }
    Resources { executor, process_bytes: 2_048 * MIB, ..Resources::default() }
}

/// The ids of the executors of a store.
fn executors(store: &Store) -> Vec<String> {
    let directory = store.node.data_dir().tmp_dir().display().to_string();
    let is_executor = |process: &fs::DirEntry| {
        fs::read_to_string(process.path().join("environ"))
            .is_ok_and(|variables| variables.contains(&directory))
    };
    let processes = fs::read_dir("/proc").expect("Linux").flatten().filter(is_executor);
    processes.map(|process| process.file_name().to_string_lossy().into_owned()).collect()
}

/// Waits until a store has no executors, and none of their files.
async fn wait_until_gone(store: &Store) {
    let files = || fs::read_dir(store.node.data_dir().tmp_dir()).expect("a directory").count();
    eventually_async!(executors(store).is_empty() && files() == 0, "{:?} still run", executors(store));
}

fn kill(processes: &[String]) {
    let killed = Command::new("sh").args(["-c", "kill -KILL \"$@\"", "sh"]).args(processes).status();
    assert!(killed.expect("a shell").success());
}

fn restart(store: &mut Store, query: Duration, resources: Resources) {
    let timeouts = SqlTimeouts { query, idle: 3 * MINUTE };
    store.engine = lineate_query::start(store.node.clone(), timeouts, resources).expect("starts");
}

/// The executors of all tests begin here, too.
#[test]
fn one_executor_answers_many_queries() {
    if env::var_os(IS_EXECUTOR).is_some() {
        // The host does not read the exit code.
        let _ = lineate_query::execute();
        return;
    }
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let mut store = Store::with_rows().await;
        assert_eq!(store.sql("SELECT origin FROM weather WHERE origin = 'JFK'").await, "origin\nJFK\n");
        assert_eq!(executors(&store), [""; 0], "a selection by key needs none");
        assert_eq!(store.sql("SELECT 1 AS x").await, "x\n1\n");
        let first = executors(&store);
        store.refusal("SELECT nothing").await;
        store.refusal("SELECT * FROM nothing").await;
        assert_eq!(store.sql("SELECT 2 AS x").await, "x\n2\n");
        assert_eq!((executors(&store), first.len()), (first.clone(), 1));
        restart(&mut store, MINUTE, resources());
        wait_until_gone(&store).await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_needs_too_much_memory_ends_alone() {
    let mut store = Store::open().await;
    restart(&mut store, 3 * MINUTE, Resources { process_bytes: 256 * MIB, ..resources() });
    let mut neighbour = store.engine.run(query(ENDLESS)).await.expect("begins");
    let long = "(SELECT string_agg(repeat('x', 1000) || value, '') AS x FROM generate_series(1, 100))";
    for statement in [
        // One allocation that is refused, or takes all memory.
        "SELECT cardinality(array_repeat(1, 1000000000))".to_owned(),
        "SELECT max(length(repeat('x', 200000 + value % 2))) FROM generate_series(1, 8192)".to_owned(),
        // Values that are doubled or copied.
        "WITH RECURSIVE t(x) AS (SELECT 'x' UNION ALL SELECT x || x FROM t) SELECT count(x) FROM t".to_owned(),
        format!("SELECT max(x || value) FROM {long}, generate_series(1, 8192)"),
        format!("SELECT max((SELECT x FROM {long}) || value) FROM generate_series(1, 8192)"),
        // What operators keep without counting it.
        "SELECT count(x) FROM (SELECT array_agg(value) OVER () AS x FROM generate_series(1, 30000))".to_owned(),
        format!("SELECT max(y) FROM (SELECT sum(value) OVER () AS y FROM ({ENDLESS}))"),
        "SELECT max(y) FROM (SELECT max(repeat('x', 30000) || value) OVER () AS y FROM generate_series(1, 60000))".to_owned(),
    ] {
        let refusal = store.ask(query(&statement)).await.expect_err(&statement);
        // Clients do not repeat a request after this kind of error.
        assert_eq!(refusal.kind(), ErrorKind::ResourceExhausted, "{statement}: {refusal}");
        assert!(refusal.to_string().contains("too much memory"), "{statement}: {refusal}");
        assert_eq!(store.sql("SELECT sum(value) AS x FROM generate_series(1, 3)").await, "x\n6\n");
        for _ in 0..10 {
            neighbour.batches.try_next().await.expect(&statement).expect("it is endless");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_never_pauses_ends_with_its_time() {
    let mut store = Store::open().await;
    restart(&mut store, Duration::from_secs(1), resources());
    let nested = (0..12).fold("SELECT 1 AS x".to_owned(), |inner, _| {
        format!("SELECT struct(x, x, x, x, x, x, x, x) AS x FROM ({inner})")
    });
    for statement in [
        "SELECT max(levenshtein(repeat('x', 30000) || value, repeat('y', 30000))) FROM generate_series(1, 1000)",
        // The optimizer computes this one.
        "SELECT levenshtein(repeat('x', 3000000), repeat('y', 3000000))",
        // Its type has 8 to the power of 12 parts.
        &format!("SELECT 1 FROM ({nested})"),
    ] {
        let refusal = store.refusal(statement).await;
        assert!(refusal.contains("`query_timeout`"), "{refusal}");
        wait_until_gone(&store).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_executor_that_is_killed_is_replaced() {
    let store = Store::open().await;
    let mut rows = store.engine.run(query(ENDLESS)).await.expect("begins");
    rows.batches.next().await.expect("a batch").expect("rows");
    kill(&executors(&store));
    let refusal = rows.batches.try_collect::<Vec<_>>().await.expect_err("its rows are incomplete");
    assert!(refusal.to_string().contains("the process of the query ended with signal: 9"), "{refusal}");
    wait_until_gone(&store).await;

    assert_eq!(store.sql("SELECT 1 AS x").await, "x\n1\n");
    let idle = executors(&store);
    kill(&idle);
    // Its parent can only see that it has ended when it is a zombie, and all its other threads are gone.
    let has_ended = |status: &str| status.contains("State:\tZ") && status.contains("Threads:\t1\n");
    while fs::read_to_string(format!("/proc/{}/status", idle[0])).is_ok_and(|status| !has_ended(&status)) {
        tokio::task::yield_now().await;
    }
    assert_eq!(store.sql("SELECT 2 AS x").await, "x\n2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_reads_the_segments_that_an_executor_cannot_open() {
    let store = Store::open().await;
    let row = |number| {
        format!(r#"{{"origin":"o{number}","happened":"2024-01-01T00:00:00Z","temp":{number},"wind":null}}"#)
            + "\n"
    };
    store.load(&(1..=20_000).map(row).collect::<String>()).await;
    let statement = "SELECT count(*) AS n, CAST(sum(temp) AS BIGINT) AS sum FROM weather__history";
    assert_eq!(store.sql(statement).await, "n,sum\n20000,200010000\n");
    // The server still has them open.
    let blobs = store.node.data_dir().blobs_dir();
    let folders: Vec<_> = fs::read_dir(blobs).expect("a directory").flatten().collect();
    for some in folders.chunks(folders.len().div_ceil(3)) {
        some.iter().for_each(|folder| fs::remove_dir_all(folder.path()).expect("removes"));
        assert_eq!(store.sql(statement).await, "n,sum\n20000,200010000\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_rows_share_are_copied_before_the_server_gets_them() {
    let store = Store::open().await;
    let statement =
        "SELECT cast_to_type(repeat('x', 30000), $1) AS x, [$1] AS y FROM generate_series(1, 1000)";
    let with = |value: ArrayRef| Query {
        parameters: RecordBatch::try_from_iter([("1", value)]).ok(),
        ..query(statement)
    };
    let dictionary = with(Arc::new(DictionaryArray::<Int32Type>::from_iter(["a"])));
    let columns = store.engine.plan(dictionary.clone()).await.expect("plans").columns;
    let types: Vec<_> = columns.fields().iter().map(|field| field.data_type().clone()).collect();
    assert_eq!(types, [DataType::Utf8, DataType::new_list(DataType::Utf8, true)]);
    let batches: Vec<_> =
        store.engine.run(dictionary).await.expect("begins").batches.try_collect().await.expect("answers");
    assert!(batches.iter().all(|batch| batch.schema() == columns && batch.num_rows() < 100));

    let runs = RunArray::<Int32Type>::try_new(&Int32Array::from(vec![1]), &StringArray::from(vec!["a"]));
    let refusal = store.ask(with(Arc::new(runs.expect("a run")))).await.expect_err("it has runs");
    assert!(refusal.to_string().contains("must be a single value"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_keeps_few_keys_for_a_query() {
    let store = Store::with_rows().await;
    let long: Vec<String> = (0..300).map(|number| format!("'{number:03000}'")).collect();
    let listed = format!("WITH t AS (SELECT temp FROM weather WHERE origin IN ('JFK', {}))", long.join(", "));
    let statement =
        format!("{listed} SELECT count(*) AS n FROM ({})", ["SELECT * FROM t"; 6].join(" UNION ALL "));
    assert_eq!(store.sql(&statement).await, "n\n6\n");
    let plan = store.sql(&format!("EXPLAIN ANALYZE {statement}")).await;
    assert_eq!((plan.matches("ScanExec").count(), plan.matches("301 keys").count()), (6, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn long_labels_are_joined_few_at_a_time() {
    let store = Store::with_rows().await;
    let labels = "SELECT 'JFK' AS origin, now() AT TIME ZONE 'UTC' AS happened, repeat('x', 20000 + value % 2) AS note FROM generate_series(1, 8192)";
    let joined = format!(
        "SELECT count(*) AS n, sum(length(note)) AS bytes FROM training_set(({labels}), 'delays', 'happened')"
    );
    assert_eq!(store.sql(&joined).await, "n,bytes\n8192,163844096\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_column_of_a_wide_table_counts_once_as_memory() {
    let mut store = Store::open().await;
    let names: Vec<String> = (0..100).map(|number| format!("f{number}")).collect();
    let features: Vec<_> = names.iter().map(|name| json!({"name": name, "type": "int64"})).collect();
    let entity = json!({"name": "thing", "keys": [{"name": "id", "type": "int64"}]});
    let view = json!({"name": "wide", "entity": "thing", "event_time": "at", "features": features});
    store.apply(json!({"project": "things", "entities": [entity], "views": [view]})).await.expect("applies");
    let row = |id: usize| {
        let mut row = json!({"id": id, "at": "2024-01-01T00:00:00Z"});
        names.iter().for_each(|name| row[name] = json!(1));
        row
    };
    store.push("things", "wide", &(0..1_000).map(row).collect::<Vec<_>>()).await;
    // The rows have less than 1 MiB, but a hundred times that would not fit.
    restart(&mut store, MINUTE, Resources { memory_bytes: 64 * MIB as usize, ..resources() });
    let kept = "WITH RECURSIVE r AS (SELECT * FROM things.wide UNION ALL SELECT * FROM r WHERE f0 < 0)";
    assert_eq!(
        store.sql(&format!("{kept} SELECT sum({}) AS n FROM r", names.join(" + "))).await,
        "n\n100000\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_needs_no_directory_unless_it_spills() {
    let mut store = Store::open().await;
    restart(&mut store, MINUTE, Resources { memory_bytes: 16 * MIB as usize, ..resources() });
    // As on a full disk, nothing can be created there.
    fs::remove_dir(store.node.data_dir().tmp_dir()).expect("is empty");
    assert_eq!(store.sql("SELECT count(*) AS n FROM weather").await, "n\n0\n");
    let sorted = "SELECT value FROM generate_series(1, 10000000) ORDER BY -value";
    let refusal = store.refusal(sorted).await;
    assert!(refusal.contains("more disk space"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_does_not_quote_all_of_a_long_value() {
    let refusal = Store::open().await.refusal("SELECT CAST(repeat('x', 20000000) AS INT)").await;
    assert!(refusal.contains("Cannot cast") && refusal.len() < 5_000, "{} bytes", refusal.len());
}
