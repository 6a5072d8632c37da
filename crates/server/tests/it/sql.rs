//! Flight SQL, with an engine that says what it was asked.

use std::sync::Arc;

use arrow::{
    array::{AsArray, RecordBatch, StringArray},
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use arrow_flight::{
    Action, CancelFlightInfoRequest, CancelFlightInfoResult, CancelStatus, FlightInfo,
    sql::{
        CommandGetDbSchemas, CommandGetTables, CommandGetXdbcTypeInfo, CommandStatementIngest, SqlInfo,
        TableDefinitionOptions, TableExistsOption, TableNotExistOption, XdbcDataType,
        client::FlightSqlServiceClient,
    },
};
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use lineate_node::{
    Node, Result,
    sql::{MayRead, PlannedQuery, Query, QueryRows, SYSTEM, SchemaInfo, SqlEngine, SqlTimeouts, TableInfo},
};
use lineate_server::Bounds;
use lineate_types::TimestampUs;
use prost::Message;
use tonic::transport::Channel;

use crate::served::{Served, batch};

const ENDLESS: &str = "SELECT forever";
/// Reads four of ten rows, and then returns nothing.
const STUCK: &str = "SELECT slowly";
const UP_TO: TimestampUs = TimestampUs(7);

struct Echo;

fn columns() -> SchemaRef {
    let text = |name: &str| Field::new(name, DataType::Utf8, true);
    Arc::new(Schema::new(vec![text("statement"), text("project"), text("parameter"), text("up_to")]))
}

/// What an engine was asked, as a row.
fn row(query: &Query) -> RecordBatch {
    let parameter = query.parameters.as_ref().map(|row| row.column(0).as_string::<i32>().value(0).to_owned());
    let values = [
        Some(query.statement.clone()),
        query.project.as_ref().map(ToString::to_string),
        parameter,
        query.up_to.map(|time| time.0.to_string()),
    ];
    let values = values.map(|value| Arc::new(StringArray::from(vec![value])) as _);
    RecordBatch::try_new(columns(), values.to_vec()).expect("a table")
}

impl SqlEngine for Echo {
    fn plan(&self, _: Query) -> BoxFuture<'_, Result<PlannedQuery>> {
        let parameters = Arc::new(Schema::new(vec![Field::new("$1", DataType::Utf8, true)]));
        async { Ok(PlannedQuery { columns: columns(), parameters, up_to: UP_TO, inputs: [].into() }) }.boxed()
    }

    fn run(&self, query: Query) -> BoxFuture<'_, Result<QueryRows>> {
        query.scanned.plan(Some(10));
        query.scanned.add(4);
        let rows = match query.statement.clone().as_str() {
            ENDLESS => stream::repeat_with(move || Ok(row(&query))).boxed(),
            STUCK => stream::pending().boxed(),
            _ => stream::iter([Ok(row(&query))]).boxed(),
        };
        async { Ok(QueryRows { schema: columns(), batches: rows }) }.boxed()
    }

    fn schemas(&self, _: MayRead, with_columns: bool) -> BoxFuture<'_, Result<Vec<SchemaInfo>>> {
        let schema = |name: &str, table: &str| SchemaInfo {
            name: name.to_owned(),
            tables: vec![TableInfo { name: table.to_owned(), columns: with_columns.then(columns) }],
        };
        let schemas = vec![schema("shop", "sales"), schema(SYSTEM, "loads")];
        async { Ok(schemas) }.boxed()
    }
}

fn start(_: Node, _: SqlTimeouts) -> Result<Arc<dyn SqlEngine>> {
    Ok(Arc::new(Echo))
}

async fn serve() -> (Served, FlightSqlServiceClient<Channel>) {
    let served = Served::start_with(Bounds::default(), None, Some(start)).await;
    let client = FlightSqlServiceClient::new(served.channel.clone());
    (served, client)
}

/// The rows that a driver gets, as text.
async fn rows(client: &mut FlightSqlServiceClient<Channel>, info: FlightInfo) -> Vec<Vec<String>> {
    let schema = info.clone().try_decode_schema().expect("a schema");
    let ticket = info.endpoint[0].ticket.clone().expect("a ticket");
    let batches: Vec<RecordBatch> =
        client.do_get(ticket).await.expect("answers").try_collect().await.expect("is complete");
    let mut rows = Vec::new();
    for batch in batches {
        assert_eq!(batch.schema().as_ref(), &schema, "drivers compare them");
        let texts: Vec<_> =
            batch.columns().iter().filter_map(|column| column.as_string_opt::<i32>()).collect();
        rows.extend(
            (0..batch.num_rows()).map(|row| texts.iter().map(|text| text.value(row).to_owned()).collect()),
        );
    }
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_and_its_parameters_reach_the_engine() {
    let (served, mut client) = serve().await;
    let info = client.execute("SELECT 1".to_owned(), None).await.expect("plans");
    assert_eq!(rows(&mut client, info).await, [["SELECT 1", "", "", "7"]]);
    client.set_header("lineate-project", "shop");
    let mut prepared = client.prepare("SELECT ?".to_owned(), None).await.expect("prepares");
    assert_eq!(prepared.parameter_schema().expect("known").field(0).name(), "$1");
    for value in ["a", "b"] {
        let parameter = Arc::new(StringArray::from(vec![value])) as _;
        let parameters = RecordBatch::try_from_iter([("1", parameter)]).expect("a table");
        prepared.set_parameters(parameters).expect("takes it");
        let info = prepared.execute().await.expect("plans");
        assert_eq!(rows(&mut client, info).await, [["SELECT ?", "shop", value, "7"]]);
    }
    prepared.close().await.expect("closes");
    let refusal = client.execute_update("DELETE FROM sales".to_owned(), None).await;
    assert!(refusal.expect_err("only reads").to_string().contains("statements only read"));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_reports_the_rows_that_it_read_before_it_returns_any() {
    let (served, _driver) = serve().await;
    let client = lineate_client::Client::connect(&served.address).await.expect("connects");
    for statement in [STUCK, ENDLESS] {
        let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
        let on_progress = move |progress: lineate_proto::v1::Progress| {
            let _ = sender.send((progress.done, progress.total));
        };
        let mut batches = client.sql_with_progress(statement, on_progress).await.expect("begins");
        let report = loop {
            tokio::select! {
                report = reports.recv() => break report,
                batch = batches.next() => assert_eq!(batch.expect("does not end").expect("rows").num_rows(), 1),
            }
        };
        assert_eq!(report, Some((4, Some(10))), "{statement}");
    }
    drop(client);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drivers_find_schemas_tables_and_facts() {
    let (served, mut client) = serve().await;
    let info = client.get_catalogs().await.expect("tells");
    assert_eq!(rows(&mut client, info).await, [["lineate"]]);
    let schemas = CommandGetDbSchemas { catalog: None, db_schema_filter_pattern: Some("s%p".into()) };
    let info = client.get_db_schemas(schemas).await.expect("tells");
    assert_eq!(rows(&mut client, info).await, [["lineate", "shop"]]);
    let info = client.get_table_types().await.expect("tells");
    assert_eq!(rows(&mut client, info).await, [["SYSTEM TABLE"], ["TABLE"]]);
    for include_schema in [false, true] {
        let tables = CommandGetTables { include_schema, ..CommandGetTables::default() };
        let info = client.get_tables(tables).await.expect("tells");
        let expected =
            [["lineate", "shop", "sales", "TABLE"], ["lineate", "system", "loads", "SYSTEM TABLE"]];
        assert_eq!(rows(&mut client, info).await, expected);
    }
    let info = client.get_sql_info(vec![SqlInfo::FlightSqlServerName]).await.expect("tells");
    assert_eq!(rows(&mut client, info).await.len(), 1);
    for (data_type, types) in [(None, 10), (Some(XdbcDataType::XdbcDate as i32), 1)] {
        let info = client.get_xdbc_type_info(CommandGetXdbcTypeInfo { data_type }).await.expect("tells");
        let found = rows(&mut client, info).await;
        assert_eq!(found.len(), types);
        assert!(found.iter().any(|row| row[0] == "DATE"));
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_can_be_cancelled() {
    let (served, mut client) = serve().await;
    let info = client.execute(ENDLESS.to_owned(), None).await.expect("plans");
    let ticket = info.endpoint[0].ticket.clone().expect("a ticket");
    let mut batches = client.do_get(ticket).await.expect("answers");
    batches.next().await.expect("a batch").expect("rows");
    let request = CancelFlightInfoRequest { info: Some(info) }.encode_to_vec();
    let cancel = Action { r#type: "CancelFlightInfo".to_owned(), body: request.into() };
    let mut cancelling = client.do_action(cancel.clone()).await.expect("answers");
    let result = cancelling.message().await.expect("answers").expect("a result");
    let result = CancelFlightInfoResult::decode(result.body).expect("a result");
    assert_eq!(result.status(), CancelStatus::Cancelled);
    let end = loop {
        match batches.next().await {
            Some(Ok(_)) => {}
            end => break end,
        }
    };
    assert!(end.expect("an error").expect_err("is cut off").to_string().contains("cancelled"));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_driver_adds_rows_to_a_view() {
    let (served, mut client) = serve().await;
    let into_sales = |if_exists: TableExistsOption| CommandStatementIngest {
        table_definition_options: Some(TableDefinitionOptions {
            if_not_exist: TableNotExistOption::Fail as i32,
            if_exists: if_exists as i32,
        }),
        table: "sales".to_owned(),
        ..CommandStatementIngest::default()
    };
    let rows = || stream::iter([Ok(batch(3)), Ok(batch(2))]);
    let before = served.rows().await;
    let added = client.execute_ingest(into_sales(TableExistsOption::Append), rows()).await.expect("adds");
    assert_eq!((added, served.rows().await), (5, before + 5));
    let refusal = client.execute_ingest(into_sales(TableExistsOption::Replace), rows()).await;
    assert!(refusal.expect_err("nothing is replaced").to_string().contains("`append`"));
    served.stop().await;
}
