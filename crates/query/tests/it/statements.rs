//! What statements can do: parameters, names of tables, access, and what is refused.

use std::sync::Arc;

use arrow::array::{Float64Array, RecordBatch, StringArray};
use lineate_node::sql::{MayRead, Query};
use lineate_types::{ErrorKind, HasKind, Name};
use serde_json::json;

use crate::store::{Store, name, query};

fn jfk(temp: f64) -> serde_json::Value {
    json!({"origin": "JFK", "happened": "2024-01-01T00:00:00Z", "temp": temp, "wind": null})
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_are_described_and_replaced() {
    let store = Store::open().await;
    store.push("flights", "weather", &[jfk(1.5)]).await;
    let before = store.now().await;
    store.push("flights", "weather", &[jfk(9.0)]).await;
    let statement = "SELECT temp FROM weather FOR SYSTEM_TIME AS OF ? WHERE origin = ? AND temp > ?";
    let planned = store.engine.plan(query(statement)).await.expect("plans");
    let types = planned.parameters.fields().iter().map(|field| field.data_type().to_string());
    assert_eq!(types.collect::<Vec<_>>(), ["Utf8", "Utf8", "Float64"]);
    assert_eq!(planned.columns.field(0).name(), "temp");

    let values = [
        ("1", Arc::new(StringArray::from(vec![before.to_string()])) as _),
        ("2", Arc::new(StringArray::from(vec!["JFK"])) as _),
        ("3", Arc::new(Float64Array::from(vec![1.0])) as _),
    ];
    let parameters = Some(RecordBatch::try_from_iter(values).expect("a table"));
    let bound = Query { parameters, ..query(statement) };
    assert_eq!(store.ask(bound).await.expect("answers"), "temp\n1.5\n");
    let refusal = store.refusal(statement).await;
    assert!(refusal.contains("3 parameters, but got 0 values"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_knows_what_was_defined_after_the_last_one() {
    let store = Store::open().await;
    let statement = "SELECT price FROM motels.prices";
    store.refusal(statement).await;
    let motels = include_str!("../sql/hotels.json").replace("hotels", "motels");
    store.apply(serde_json::from_str(&motels).expect("JSON")).await.expect("applies");
    assert_eq!(store.sql(statement).await, "price\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_time_returns_the_same_rows() {
    let store = Store::open().await;
    store.push("flights", "weather", &[jfk(1.5)]).await;
    let statements = ["SELECT temp FROM weather", "SELECT temp FROM weather WHERE origin = 'JFK'"];
    let mut times = Vec::new();
    for statement in statements {
        times.push(store.engine.plan(query(statement)).await.expect("plans").up_to);
    }
    store.push("flights", "weather", &[jfk(9.0)]).await;
    for (statement, up_to) in statements.into_iter().zip(times) {
        let again = Query { up_to: Some(up_to), ..query(statement) };
        assert_eq!(store.ask(again).await.expect("answers"), "temp\n1.5\n");
        assert_eq!(store.sql(statement).await, "temp\n9.0\n");
    }
}

/// A condition in parentheses is always planned.
#[tokio::test(flavor = "multi_thread")]
async fn rows_by_their_key_are_the_same_with_and_without_a_plan() {
    let store = Store::with_rows().await;
    let price = |number: u32| json!({"number": number, "happened": "2024-01-01T00:00:00Z", "price": number});
    store.push("hotels", "prices", &[price(1), price(2)]).await;
    for (select, condition, rows) in [
        ("* FROM weather", "origin = 'ATL'", 1),
        ("* FROM weather", "origin = 'LGA'", 0),
        ("* FROM weather", "origin = 'nowhere'", 0),
        ("* FROM weather", "origin = 'JFK' AND wind = 8", 0),
        ("* FROM weather", "origin = 'JFK' AND origin = 'ATL'", 0),
        ("wind, TEMP, origin FROM flights.weather@v1", "origin = 'JFK'", 1),
        ("__commit_time, temp, origin FROM weather__history", "origin = 'JFK'", 3),
        ("* FROM weather__history", "origin = 'LGA'", 2),
        ("price FROM hotels.prices", "number = 2", 1),
        ("price FROM hotels.prices", "number = '2'", 1),
    ] {
        let direct = format!("SELECT {select} WHERE {condition}");
        let planned = format!("SELECT {select} WHERE ({condition})");
        let answer = store.sql(&direct).await;
        assert_eq!(answer.lines().count(), 1 + rows, "{direct}");
        assert_eq!(answer, store.sql(&planned).await, "{direct}");
        let columns = store.engine.plan(query(&direct)).await.expect("plans").columns;
        assert_eq!(columns, store.engine.plan(query(&planned)).await.expect("plans").columns, "{direct}");
    }
    let refusal = store.refusal("SELECT __deleted FROM weather WHERE origin = 'JFK'").await;
    assert!(refusal.contains("__deleted"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_only_sees_what_it_may_read() {
    let store = Store::open().await;
    let only_hotels: MayRead = Arc::new(|project: Option<&Name>| match project {
        Some(project) if project.as_str() == "hotels" => Ok(()),
        _ => Err("no role in this project".to_owned()),
    });
    let ask = |statement: &str| Query {
        project: Some(name("hotels")),
        ..Query::new(statement.to_owned(), only_hotels.clone())
    };
    for statement in [
        "SELECT count(*) FROM flights.weather",
        "SELECT * FROM flights.weather WHERE origin = 'JFK'",
        "SELECT count(*) FROM flights.unknown",
        "SELECT count(*) FROM flights.weather__history",
        "SELECT count(*) FROM as_of('flights.weather', now())",
        "SELECT count(*) FROM prices WHERE number IN (SELECT wind FROM flights.weather)",
        "SELECT count(*) FROM lineate.flights.weather",
        "SELECT count(*) FROM prices AT (SNAPSHOT => 'flights.late')",
        "SELECT count(*) FROM training_set((SELECT now() AS event_timestamp, 'JFK' AS origin), 'flights.delays')",
    ] {
        let refusal = store.ask(ask(statement)).await.expect_err(statement);
        assert_eq!(refusal.kind(), ErrorKind::PermissionDenied, "{statement}: {refusal}");
    }
    assert_eq!(store.ask(ask("SELECT count(*) AS n FROM prices")).await.expect("may"), "n\n0\n");
    for table in ["views", "features", "services", "datasets", "models", "loads", "segments", "lineage_nodes"]
    {
        let others = format!("SELECT count(*) AS n FROM system.{table} WHERE project <> 'hotels'");
        assert_eq!(store.ask(ask(&others)).await.expect("may"), "n\n0\n", "{table}");
    }
    let schemas = "SELECT schema_name FROM information_schema.schemata ORDER BY 1";
    assert_eq!(store.ask(ask(schemas)).await.expect("may"), "schema_name\nhotels\nsystem\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_schema_that_lists_tables_is_no_project() {
    let store = Store::open().await;
    for statement in ["SELECT * FROM df_settings", "SELECT * FROM tables"] {
        let inside = Query { project: Some(name("information_schema")), ..query(statement) };
        let refusal = store.ask(inside).await.expect_err(statement);
        assert_eq!(refusal.kind(), ErrorKind::NotFound, "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_can_be_listed() {
    let store = Store::open().await;
    let tables = "SELECT table_schema, table_name FROM information_schema.tables
                  WHERE table_schema IN ('flights', 'hotels') ORDER BY 1, 2";
    let expected = "table_schema,table_name\n\
                    flights,weather\nflights,weather__events\nflights,weather__history\n\
                    hotels,prices\nhotels,prices__events\nhotels,prices__history\n";
    assert_eq!(store.sql(tables).await, expected);
    assert!(store.sql("SHOW TABLES").await.contains("flights,weather__history"));
    let columns = store.sql("DESCRIBE hotels.prices").await;
    assert_eq!(columns.lines().nth(1), Some("number,Int64,NO"), "{columns}");
    let schemas = store.engine.schemas(crate::store::everything(), true).await.expect("lists");
    let names: Vec<&str> = schemas.iter().map(|schema| schema.name.as_str()).collect();
    assert_eq!(names, ["flights", "hotels", "system"]);
    let columns = schemas[0].tables[0].columns.as_ref().expect("asked for");
    assert_eq!(columns.field(0).name(), "origin");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_have_the_columns_that_were_described() {
    let store = Store::with_rows().await;
    for statement in [
        "SELECT * FROM weather WHERE origin = 'JFK'",
        "SELECT * FROM weather__history WHERE temp IS NOT NULL LIMIT 1",
        "SELECT * FROM latest_at('weather', now()) WHERE false",
        "SELECT wind AS w, origin, wind FROM weather WHERE wind = 1",
        "SELECT b FROM (SELECT origin, temp FROM weather LIMIT 2) AS t (a, b) WHERE a <> 'JFK'",
        // These are described by their physical plans.
        "SELECT coalesce(temp, 0), wind IS NULL, nullif(1, 2) FROM weather",
        "SELECT origin FROM weather WHERE wind IN (SELECT wind FROM weather__history)",
    ] {
        let planned = store.engine.plan(query(statement)).await.expect(statement);
        let rows = store.engine.run(query(statement)).await.expect(statement);
        assert_eq!(planned.columns, rows.schema, "{statement}");
    }
}
