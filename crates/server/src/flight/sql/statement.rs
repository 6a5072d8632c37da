//! Statements and prepared statements.

use std::sync::Arc;

use arrow::{
    array::RecordBatch,
    datatypes::{DataType, Schema, SchemaRef},
};
use arrow_flight::{
    FlightData,
    sql::{Any, DoPutPreparedStatementResult, ProstMessageExt, TicketStatementQuery},
};
use bytes::Bytes;
use futures::{StreamExt, future, stream};
use lineate_node::sql::{PlannedQuery, Query, QueryRows, ScannedRows};
use lineate_proto::v1::SqlTicket;
use lineate_segment::ipc::{IpcLimits, decode_ipc_stream, encode_ipc};
use lineate_types::{Name, TimestampUs};
use prost::Message;
use tonic::Status;
use uuid::Uuid;

use crate::{
    Error, Result,
    app::App,
    flight::{get::encoded, incoming::Incoming},
    grpc::Events,
};

/// The ticket or handle that a client sends back.
///
/// # Errors
/// It is not from a server like this one.
pub(super) fn ticket(bytes: &[u8]) -> Result<SqlTicket> {
    SqlTicket::decode(bytes)
        .map_err(|_| Error::Invalid("the ticket or handle is not from this server".into()))
}

/// The columns of a statement, and the ticket of its result.
///
/// # Errors
/// The statement is invalid, or the caller may not read its tables.
pub(super) async fn planned(app: &App, statement: SqlTicket) -> Result<(SchemaRef, Any)> {
    let PlannedQuery { columns, up_to, .. } = plan(app, &statement).await?;
    let query = Uuid::new_v4().into_bytes().to_vec().into();
    let ticket = SqlTicket { up_to_us: Some(up_to.0), query, ..statement };
    let ticket = TicketStatementQuery { statement_handle: ticket.encode_to_vec().into() };
    Ok((columns, ticket.as_any()))
}

/// What is known about a statement before it runs.
///
/// # Errors
/// The statement is invalid, or the caller may not read its tables.
pub(super) async fn plan(app: &App, statement: &SqlTicket) -> Result<PlannedQuery> {
    let planned = app.sql_engine().await?.plan(query(app, statement)?).await?;
    Ok(PlannedQuery { columns: sent(&planned.columns), ..planned })
}

/// Streams the result of a statement. The query ends when the stream is dropped, or when its caller cancels it.
///
/// # Errors
/// The statement is invalid, or the caller may not read its tables.
pub(super) async fn rows(
    app: &App,
    statement: SqlTicket,
    scanned: Arc<ScannedRows>,
) -> Result<Events<FlightData>> {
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
    Ok(encoded(schema, batches.chain(cut.filter_map(future::ready))))
}

/// A prepared statement with the parameters that a client sends.
///
/// # Errors
/// There is not exactly one row of them, or it is not valid Arrow.
pub(super) async fn bound(handle: &[u8], mut incoming: Incoming) -> Result<DoPutPreparedStatementResult> {
    let statement = ticket(handle)?;
    let one =
        || Error::Invalid("a query takes one row of parameters; send others one after the other".into());
    let parameters =
        incoming.next().await?.filter(|arrived| arrived.batch.num_rows() == 1).ok_or_else(one)?;
    if incoming.next().await?.is_some_and(|more| more.batch.num_rows() > 0) {
        return Err(one());
    }
    let statement = SqlTicket { parameters: encode_ipc(&parameters.batch)?, ..statement };
    Ok(DoPutPreparedStatementResult {
        prepared_statement_handle: Some(Bytes::from(statement.encode_to_vec())),
    })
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
        ..Query::new(statement.clone(), app.may_read())
    })
}

/// The schema of a result as it is sent: dictionaries are replaced by their values.
fn sent(schema: &Schema) -> SchemaRef {
    let fields = schema.fields().iter().map(|field| match field.data_type() {
        DataType::Dictionary(_, value) => field.as_ref().clone().with_data_type(value.as_ref().clone()),
        _ => field.as_ref().clone(),
    });
    Arc::new(Schema::new_with_metadata(fields.collect::<Vec<_>>(), schema.metadata().clone()))
}
