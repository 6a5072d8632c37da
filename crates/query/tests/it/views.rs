//! How the rows of views are read, and how they were earlier. Most answers are in `tests/sql`.

use serde_json::{Value, json};

use crate::store::{Store, query};

fn weather(origin: &str, hour: u32, temp: f64) -> Value {
    json!({"origin": origin, "happened": format!("2024-01-01T{hour:02}:00:00Z"), "temp": temp, "wind": null})
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_choose_the_same_rows_whether_or_not_segments_apply_them() {
    let store = Store::with_rows().await;
    for table in ["weather", "weather__history"] {
        for condition in [
            "origin = 'JFK'",
            "origin IN ('JFK', 'LGA', 'nowhere')",
            "origin = 'JFK' AND wind = 7",
            "origin = 'JFK' OR temp > 4",
            "happened > '2024-01-01T01:00:00Z'",
            "happened BETWEEN '2024-01-01T01:00:00Z' AND '2024-01-01T02:00:00Z' AND origin <> 'ATL'",
            "origin = 'JFK' AND origin = 'LGA'",
            "origin = NULL",
            "happened < now() AND origin IN ('ATL', 'JFK')",
        ] {
            let narrowed = format!("SELECT * FROM {table} WHERE {condition} ORDER BY origin, happened");
            let filtered =
                format!("SELECT * FROM {table} WHERE coalesce({condition}, false) ORDER BY origin, happened");
            assert_eq!(store.sql(&narrowed).await, store.sql(&filtered).await, "{condition}");
        }
    }
    let plan =
        store.sql("EXPLAIN SELECT temp FROM weather WHERE origin = 'JFK' AND happened > '2024-01-01'").await;
    assert!(plan.contains("1 key, from 2024-01-01T00:00:00.000001Z"), "{plan}");
}

/// The segments of a large history are read without their keys if all of their rows are wanted, and by several threads.
#[tokio::test(flavor = "multi_thread")]
async fn each_row_of_a_large_history_is_read_once() {
    const ROWS: u32 = 140_000;
    let store = Store::open().await;
    let line = |row: u32| {
        let (origin, hour) = (row % 5_000, row % 2);
        format!(
            "{{\"origin\":\"{origin}\",\"happened\":\"2024-01-01T0{hour}:00:00Z\",\"temp\":0,\"wind\":{row}}}\n"
        )
    };
    let before = store.now().await;
    store.load(&(0..ROWS).map(line).collect::<String>()).await;
    let loaded = store.now().await;
    store.push("flights", "weather", &[weather("JFK", 1, 1.0)]).await;
    for (rows, expected, with_wind) in [
        (String::new(), ROWS + 1, ROWS),
        ("WHERE happened > '2024-01-01T00:30:00Z'".to_owned(), ROWS / 2 + 1, ROWS / 2),
        (format!("FOR SYSTEM_TIME AS OF '{loaded}'"), ROWS, ROWS),
        (format!("FOR SYSTEM_TIME AS OF '{before}'"), 0, 0),
    ] {
        let counts = format!("SELECT count(*) AS a, count(DISTINCT wind) AS b FROM weather__history {rows}");
        assert_eq!(store.sql(&counts).await, format!("a,b\n{expected},{with_wind}\n"), "{rows}");
    }
    assert_eq!(store.sql("SELECT count(*) AS a FROM weather__history").await, format!("a\n{}\n", ROWS + 1));
}

/// The latest rows of a large view are marked in their runs. With a limit, the runs are merged.
#[tokio::test(flavor = "multi_thread")]
async fn the_marked_rows_of_a_large_view_are_those_of_a_merge() {
    let store = Store::open().await;
    let lines = |step: usize, hour: u32| -> String {
        (0..20_000)
            .step_by(step)
            .map(|key| format!("{}\n", weather(&key.to_string(), hour, f64::from(hour))))
            .collect()
    };
    for (step, hour) in [(1, 1), (4, 2), (100, 0)] {
        store.load(&lines(step, hour)).await;
    }
    let counts = "SELECT temp, count(*) AS a FROM weather GROUP BY 1 ORDER BY 1";
    assert_eq!(store.sql(counts).await, "temp,a\n1.0,15000\n2.0,5000\n");
    // The marks are remembered.
    let plan = store.sql("EXPLAIN ANALYZE SELECT count(*) FROM weather").await;
    assert!(plan.contains("pages_read=0"), "{plan}");
    let loaded = store.now().await;
    let deleted = json!({"origin": "4", "happened": "2024-01-01T03:00:00Z", "__deleted": true});
    let future = json!({"origin": "5", "happened": "2999-01-01T00:00:00Z", "temp": 9.0, "wind": null});
    let pushed = [weather("1", 3, 3.0), weather("2", 0, 0.0), weather("new", 3, 3.0), deleted, future];
    store.push("flights", "weather", &pushed).await;
    assert_eq!(store.sql(counts).await, "temp,a\n1.0,14999\n2.0,4999\n3.0,2\n");
    let sorted = |rows: String| {
        let mut lines: Vec<String> = rows.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    for table in [
        "weather".to_owned(),
        format!("weather FOR SYSTEM_TIME AS OF '{loaded}'"),
        "latest_at('weather', '2024-01-01T01:30:00Z')".to_owned(),
    ] {
        let merged = sorted(store.sql(&format!("SELECT origin, temp FROM {table} LIMIT 99999")).await);
        assert_eq!(merged.len(), 20_001, "{table}");
        // The server reads the rows of a result, and an executor those of an operator.
        for clause in ["", "ORDER BY temp"] {
            let marked = sorted(store.sql(&format!("SELECT origin, temp FROM {table} {clause}")).await);
            assert!(marked == merged, "{table} {clause}");
        }
    }
    let early = "SELECT count(*) AS a FROM weather WHERE happened < '2024-01-01T01:30:00Z'";
    assert_eq!(store.sql(early).await, "a\n14999\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn small_segments_of_a_large_history_are_not_merged() {
    let store = Store::open().await;
    for hour in 0..2 {
        let line = |origin: u32| format!("{}\n", weather(&origin.to_string(), hour, 0.0));
        store.load(&(0..10_000).map(line).collect::<String>()).await;
    }
    let count = "SELECT count(*) AS a FROM weather__history";
    assert_eq!(store.sql(count).await, "a\n20000\n");
    // A merge would read the pages of the times.
    let plan = store.sql(&format!("EXPLAIN ANALYZE {count}")).await;
    assert!(plan.contains("pages_read=0"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_counted_and_have_a_total_if_all_are_read() {
    let store = Store::with_rows().await;
    for (statement, done, total) in [
        ("SELECT sum(temp) FROM weather__history", 6, Some(6)),
        ("SELECT temp FROM weather__history UNION ALL SELECT temp FROM weather__history", 12, Some(12)),
        ("SELECT sum(temp) FROM weather WHERE origin = 'JFK'", 1, None),
    ] {
        let asked = query(statement);
        let scanned = asked.scanned.clone();
        store.ask(asked).await.expect(statement);
        let progress = scanned.progress();
        assert_eq!((progress.done, progress.total), (done, total), "{statement}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_and_limits_reach_the_rows() {
    let store = Store::with_rows().await;
    assert_eq!(store.sql("SELECT count(*) AS rows FROM weather__history").await, "rows\n6\n");
    assert_eq!(store.sql("SELECT wind, origin FROM weather WHERE wind = 7").await, "wind,origin\n7,JFK\n");
    assert_eq!(store.sql("SELECT origin FROM weather LIMIT 1").await.lines().count(), 2);
    let plan = store.sql("EXPLAIN SELECT origin FROM weather LIMIT 1").await;
    assert!(plan.contains("columns=[origin], limit=1"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_analysis_shows_what_was_read() {
    let store = Store::with_rows().await;
    store.train().await;
    let labels = "(SELECT happened, origin FROM late__dataset)";
    for table in ["weather", &format!("training_set({labels}, 'delays', 'happened')")] {
        let plan = store.sql(&format!("EXPLAIN ANALYZE SELECT * FROM {table}")).await;
        let scans: Vec<&str> = plan.lines().filter(|line| line.contains("ScanExec")).collect();
        assert!(!scans.is_empty(), "{plan}");
        for scan in scans {
            assert!(scan.contains("output_rows=2,"), "{scan}");
            assert!(scan.contains("pages_read=") && !scan.contains("pages_read=0"), "{scan}");
            assert!(scan.contains("bytes_read=") && !scan.contains("bytes_read=0"), "{scan}");
        }
    }
    let joined = "weather AS a ASOF JOIN weather__history AS b MATCH_CONDITION (a.happened >= b.happened) ON a.origin = b.origin";
    let plan = store.sql(&format!("EXPLAIN ANALYZE SELECT * FROM {joined}")).await;
    let join = plan.lines().find(|line| line.contains("AsofJoinExec")).expect("is in the plan");
    assert!(join.contains("output_rows=2,"), "{join}");
    assert_eq!(plan.lines().filter(|line| line.contains("pages_read=")).count(), 2, "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_can_be_read_as_it_was() {
    let store = Store::open().await;
    store.push("flights", "weather", &[weather("JFK", 1, 1.0)]).await;
    let before = store.now().await;
    store.push("flights", "weather", &[weather("JFK", 0, 0.5), weather("LGA", 1, 5.0)]).await;
    let shown = "origin,temp\nJFK,1.0\n";
    for table in [
        format!("weather FOR SYSTEM_TIME AS OF '{before}'"),
        format!("flights.weather TIMESTAMP AS OF '{before}'"),
        format!("as_of('weather', '{before}')"),
    ] {
        assert_eq!(store.sql(&format!("SELECT origin, temp FROM {table}")).await, shown, "{table}");
    }
    // What was learned later about an earlier time.
    let late = "SELECT temp FROM latest_at('weather', '2024-01-01T00:30:00Z')";
    assert_eq!(store.sql(late).await, "temp\n0.5\n");
    let aliased = format!(
        "SELECT earlier.temp, later.temp AS newest FROM weather AS later
         JOIN weather FOR SYSTEM_TIME AS OF '{before}' AS earlier ON earlier.origin = later.origin"
    );
    assert_eq!(store.sql(&aliased).await, "temp,newest\n1.0,1.0\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_has_the_rows_that_its_training_set_could_see() {
    let store = Store::with_rows().await;
    store.train().await;
    store.push("flights", "weather", &[weather("JFK", 2, 4.0)]).await;
    store.train().await;
    store.push("flights", "weather", &[weather("JFK", 2, 8.0)]).await;
    for (dataset, temp, versions) in [("late@v1", "2.5", 6), ("late@v2", "4.0", 7), ("late", "4.0", 7)] {
        let at = format!("AT (SNAPSHOT => '{dataset}')");
        let latest = format!("SELECT temp FROM weather {at} WHERE origin = 'JFK'");
        assert_eq!(store.sql(&latest).await, format!("temp\n{temp}\n"), "{dataset}");
        let all = format!("SELECT count(*) AS a FROM weather__history {at}");
        assert_eq!(store.sql(&all).await, format!("a\n{versions}\n"), "{dataset}");
    }
    let plan = store.sql("EXPLAIN SELECT temp FROM weather AT (SNAPSHOT => 'late')").await;
    assert!(plan.contains("flights/weather@v1, latest at"), "{plan}");
}
