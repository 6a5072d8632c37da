//! Statements in SQL. What the caller may read is checked each time one is planned or run.

use std::sync::Arc;

use arrow::{
    array::RecordBatch,
    datatypes::{DataType, Schema, SchemaRef},
};
use futures::{StreamExt, future, stream};
use lineate_node::sql::{PlannedQuery, Query, QueryRows, ScannedRows, SchemaInfo};
use lineate_proto::{status, v1::SqlTicket};
use lineate_segment::ipc::{IpcLimits, decode_ipc_stream};
use lineate_types::{
    ErrorCode, ErrorReason, HasKind, LOST_FRACTION, Name, QUERY_WARNINGS, TimestampUs, WIDE_QUOTIENTS,
};
use tonic::Status;
use uuid::Uuid;

use crate::{App, Error, Result, streams::RowStream};

/// What is known about a statement before it runs.
///
/// # Errors
/// The statement is invalid, or the caller may not read its tables.
pub async fn plan(app: &App, statement: &SqlTicket) -> Result<PlannedQuery> {
    let planned = app.sql_engine().await?.plan(query(app, statement)?).await?;
    Ok(PlannedQuery { columns: sent(&planned.columns), ..planned })
}

/// Why the result of a statement may not be what its author means. For a caller to which no columns were announced.
pub async fn warnings(app: &App, statement: &SqlTicket) -> Vec<String> {
    // Running the statement reports its errors.
    let planned = plan(app, statement).await.ok();
    let lines = planned.as_ref().and_then(|planned| planned.columns.metadata().get(QUERY_WARNINGS));
    lines.into_iter().flat_map(|lines| lines.lines()).map(str::to_owned).collect()
}

/// Streams the result of a statement. The query ends when the stream is dropped, or when its caller cancels it.
///
/// # Errors
/// The statement is invalid, or the caller may not read its tables.
pub async fn rows(app: &App, statement: SqlTicket, scanned: Arc<ScannedRows>) -> Result<RowStream> {
    let id = Uuid::from_slice(&statement.query).unwrap_or_else(|_| Uuid::new_v4());
    let running = app.sql().running.begin(id, app.principal().clone());
    let asked = Query { cancelled: running.cancelled.clone(), scanned, ..query(app, &statement)? };
    let starting = app.sql_engine().await?.run(asked);
    let QueryRows { schema, batches } = tokio::select! {
        rows = starting => rows?,
        // It may be queued behind other queries.
        () = running.cancelled.cancelled() => return Err(lineate_node::Error::Cancelled.into()),
    };
    let metrics = app.metrics().clone();
    let batches = batches.map(move |batch| -> Result<RecordBatch, Status> {
        let batch = batch.map_err(|error| Status::from(Error::from(error)))?;
        metrics.rows_read(batch.num_rows() as u64);
        Ok(batch)
    });
    let batches = batches.take_until(running.cancelled.clone().cancelled_owned());
    // An incomplete stream must end with an error, so that it does not look complete.
    let cut = stream::once(async move {
        running.cancelled.is_cancelled().then(|| Err(Status::cancelled("the query was cancelled")))
    });
    Ok(RowStream { schema, batches: batches.chain(cut.filter_map(future::ready)).boxed() })
}

/// Like [`rows`], for a caller to which no columns were announced. A quotient gets 256 bits if it needs them.
pub async fn rows_of_any_type(app: &App, statement: SqlTicket) -> Result<RowStream> {
    let needs_more_bits = Some(ErrorReason::from(ErrorCode::NeedsWideQuotients));
    match rows(app, statement.clone(), Arc::default()).await {
        Ok(RowStream { schema, mut batches }) => match batches.next().await {
            None => return Ok(RowStream { schema, batches: stream::empty().boxed() }),
            Some(Err(failure)) if status::reason(&status::to_detail(&failure)) == needs_more_bits => {}
            first => return Ok(RowStream { schema, batches: stream::iter(first).chain(batches).boxed() }),
        },
        Err(error) if error.reason() == needs_more_bits => {}
        Err(error) => return Err(error),
    }
    let wide = format!("{}\n{WIDE_QUOTIENTS}", statement.statement);
    rows(app, SqlTicket { statement: wide, ..statement }, Arc::default()).await
}

/// Starts a statement that the server wrote for the caller, and whose result it uses itself.
///
/// # Errors
/// The statement is invalid, or the caller may not read its tables.
pub async fn run(app: &App, project: Name, statement: String) -> Result<QueryRows> {
    let query = Query { project: Some(project), ..app.query(statement) };
    Ok(app.sql_engine().await?.run(query).await?)
}

/// The projects and tables that the caller may read.
///
/// # Errors
/// This server has no engine.
pub async fn schemas(app: &App, with_columns: bool) -> Result<Vec<SchemaInfo>> {
    Ok(app.sql_engine().await?.schemas(app.may_read(), with_columns).await?)
}

/// Cancels a query of the caller on any node of the cluster. Returns false if it has ended.
pub async fn cancel(app: &App, id: Uuid) -> bool {
    app.running_queries().cancel(id, app.principal())
        || match app.network() {
            Some(network) => network.cancel_query(id, app.principal()).await,
            None => false,
        }
}

fn query(app: &App, statement: &SqlTicket) -> Result<Query> {
    let SqlTicket { statement, project, parameters, up_to_us, .. } = statement;
    let project = Some(project).filter(|project| !project.is_empty()).map(Name::new).transpose();
    let parameters = match parameters.is_empty() {
        true => None,
        false => decode_ipc_stream(parameters, IpcLimits::PUSH)?.1.into_iter().next(),
    };
    Ok(Query {
        project: project.map_err(|cause| Error::Invalid(cause.to_string()))?,
        parameters,
        up_to: up_to_us.map(TimestampUs),
        ..app.query(statement.clone())
    })
}

/// The schema of a result as it is sent: dictionaries are replaced by their values.
fn sent(schema: &Schema) -> SchemaRef {
    let fields = schema.fields().iter().map(|field| match field.data_type() {
        DataType::Dictionary(_, value) => field.as_ref().clone().with_data_type(value.as_ref().clone()),
        _ => field.as_ref().clone(),
    });
    let mut metadata = schema.metadata().clone();
    metadata.remove(LOST_FRACTION);
    Arc::new(Schema::new_with_metadata(fields.collect::<Vec<_>>(), metadata))
}
