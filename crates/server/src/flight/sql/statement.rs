//! Statements and prepared statements.

use arrow::datatypes::SchemaRef;
use arrow_flight::sql::{Any, DoPutPreparedStatementResult, ProstMessageExt, TicketStatementQuery};
use bytes::Bytes;
use lineate_node::sql::{PlannedQuery, QueryInput};
use lineate_proto::v1::{QueryInputs, RunInput, SqlTicket};
use lineate_segment::ipc::encode_ipc;
use lineate_service::{App, Error, Result, sql, streams::Incoming};
use prost::Message;
use uuid::Uuid;

use super::{Driver, driver::comparable};

/// The ticket or handle that a client sends back.
///
/// # Errors
/// It is not from a server like this one.
pub(super) fn ticket(bytes: &[u8]) -> Result<SqlTicket> {
    SqlTicket::decode(bytes)
        .map_err(|_| Error::Invalid("the ticket or handle is not from this server".into()))
}

/// The columns of a statement, the ticket of its result, and what it reads.
///
/// # Errors
/// The statement is invalid, or the caller may not read its tables.
pub(super) async fn planned(
    app: &App,
    statement: SqlTicket,
    driver: Driver,
) -> Result<(SchemaRef, Any, QueryInputs)> {
    let PlannedQuery { columns, up_to, inputs, .. } = sql::plan(app, &statement).await?;
    let query = Uuid::new_v4().into_bytes().to_vec().into();
    let ticket = SqlTicket { up_to_us: Some(up_to.0), query, ..statement };
    let ticket = TicketStatementQuery { statement_handle: ticket.encode_to_vec().into() };
    let input = |QueryInput { node, up_to, columns }| RunInput {
        columns,
        node,
        role: String::new(),
        up_to_us: up_to.map(|time| time.0),
    };
    Ok((
        driver.columns(columns),
        ticket.as_any(),
        QueryInputs { inputs: inputs.into_iter().map(input).collect() },
    ))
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
    let parameters = comparable(&parameters.batch).map_err(|cause| Error::Segment(cause.into()))?;
    let statement = SqlTicket { parameters: encode_ipc(&parameters)?, ..statement };
    Ok(DoPutPreparedStatementResult {
        prepared_statement_handle: Some(Bytes::from(statement.encode_to_vec())),
    })
}
