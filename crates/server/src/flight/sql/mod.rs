//! Flight SQL, the protocol of database drivers. Statements only read, and there are no transactions. A driver can add rows to a view.
//!
//! Nothing is kept between two requests. Tickets and handles contain the statement, and what the caller may read is checked each time.
//! Keeping a plan would need a bounded cache and a second check of the caller. It would not help selections by one key, which are not
//! planned at all.

pub(super) mod actions;
mod driver;
mod facts;
mod ingest;
mod metadata;
mod progress;
mod session;
mod statement;

use std::sync::Arc;

use arrow_flight::{
    FlightData, FlightDescriptor, FlightEndpoint, FlightInfo, PutResult, Ticket,
    sql::{Any, Command, ProstMessageExt},
};
use lineate_node::sql::ScannedRows;
use lineate_proto::{
    QUERY_PROGRESS,
    v1::{QueryInputs, SqlTicket},
};
use lineate_service::{
    App, Error, Result, sql,
    streams::{Events, Incoming},
};
use prost::Message;
use tonic::metadata::MetadataMap;

use super::get::encoded;
pub(super) use driver::Driver;

/// The common prefix of its message names.
const PREFIX: &str = "type.googleapis.com/arrow.flight.protocol.sql.";
/// The header with the project of tables that are named without one.
const PROJECT: &str = "lineate-project";

/// The command in a descriptor or ticket; `None` if it is not one of Flight SQL.
///
/// # Errors
/// The command is damaged.
pub(super) fn command(bytes: &[u8]) -> Result<Option<Command>> {
    let any = Any::decode(bytes).ok().filter(|any| any.type_url.starts_with(PREFIX));
    any.map(Command::try_from).transpose().map_err(|cause| Error::Invalid(cause.to_string()))
}

/// The project that a request names in its header.
pub(super) fn project(headers: &MetadataMap) -> String {
    headers.get(PROJECT).and_then(|project| project.to_str().ok()).unwrap_or_default().to_owned()
}

/// Describes the result of a command.
///
/// # Errors
/// The command is not supported, or its statement is invalid.
pub(super) async fn info(
    app: &App,
    command: Command,
    project: String,
    driver: Driver,
    descriptor: FlightDescriptor,
) -> Result<FlightInfo> {
    let (schema, ticket, inputs) = match command {
        Command::CommandStatementQuery(query) => {
            let ticket = SqlTicket { statement: query.query, project, ..SqlTicket::default() };
            statement::planned(app, ticket, driver).await?
        }
        Command::CommandPreparedStatementQuery(prepared) => {
            statement::planned(app, statement::ticket(&prepared.prepared_statement_handle)?, driver).await?
        }
        command => (metadata::schema(&command)?, command.into_any(), QueryInputs::default()),
    };
    let endpoint = FlightEndpoint::new().with_ticket(Ticket::new(ticket.encode_to_vec()));
    let info = FlightInfo::new().try_with_schema(&schema).map_err(|cause| Error::Segment(cause.into()))?;
    Ok(info.with_descriptor(descriptor).with_endpoint(endpoint).with_app_metadata(inputs.encode_to_vec()))
}

/// Streams the result of a command, with the progress of its statement if the headers ask for it.
///
/// # Errors
/// The command is not supported, or its statement is invalid.
pub(super) async fn rows(app: &App, command: Command, headers: &MetadataMap) -> Result<Events<FlightData>> {
    let driver = Driver::of(headers);
    let handle = match command {
        Command::TicketStatementQuery(ticket) => ticket.statement_handle,
        Command::CommandPreparedStatementQuery(prepared) => prepared.prepared_statement_handle,
        command => {
            let batch = metadata::batch(app, command, driver).await?;
            return Ok(encoded(batch.into()));
        }
    };
    let scanned = Arc::new(ScannedRows::default());
    let data = encoded(driver.rows(sql::rows(app, statement::ticket(&handle)?, scanned.clone()).await?));
    Ok(if headers.contains_key(QUERY_PROGRESS) { progress::between(data, scanned) } else { data })
}

/// Takes the parameters of a prepared statement, or the rows of a table.
///
/// # Errors
/// The command is a statement that would write, the parameters are not one row, or a row does not fit.
pub(super) async fn put(
    app: &App,
    command: Command,
    project: String,
    incoming: Incoming,
) -> Result<PutResult> {
    match command {
        Command::CommandPreparedStatementQuery(prepared) => {
            let bound = statement::bound(&prepared.prepared_statement_handle, incoming).await?;
            Ok(PutResult { app_metadata: bound.encode_to_vec().into() })
        }
        Command::CommandStatementIngest(command) => ingest::rows(app, command, project, incoming).await,
        _ => Err(Error::Invalid(
            "statements only read here; rows are written with `lineate push`, `lineate ingest` or a client"
                .to_owned(),
        )),
    }
}

/// The request in the body of an action.
///
/// # Errors
/// The body has something else.
fn unpacked<T: ProstMessageExt>(body: &[u8]) -> Result<T> {
    let wrong = || Error::Invalid(format!("the body of the action must be a {}", T::type_url()));
    let any = Any::decode(body).map_err(|_| wrong())?;
    any.unpack().map_err(|_| wrong())?.ok_or_else(wrong)
}
