//! The actions of Flight SQL: preparing statements, cancelling queries, and sessions.

use arrow::datatypes::Schema;
use arrow_flight::{
    Action, ActionType, CancelFlightInfoResult, CancelStatus, IpcMessage, Ticket,
    sql::{
        ActionCancelQueryRequest, ActionCancelQueryResult, ActionCreatePreparedStatementRequest,
        ActionCreatePreparedStatementResult, Command, ProstMessageExt,
    },
};
use bytes::Bytes;
use lineate_proto::v1::SqlTicket;
use lineate_service::{App, Error, Result, messages::schema_message, sql};
use prost::Message;
use uuid::Uuid;

use super::{Driver, command, session, statement, unpacked};

const CANCEL_FLIGHT_INFO: &str = "CancelFlightInfo";
const CANCEL_QUERY: &str = "CancelQuery";
const CLOSE: &str = "ClosePreparedStatement";
const CLOSE_SESSION: &str = "CloseSession";
const CREATE: &str = "CreatePreparedStatement";
const SET_OPTIONS: &str = "SetSessionOptions";

/// The part of a `FlightInfo` that names its query. It has no lists, whose decoded items take far more memory than their bytes.
#[derive(Message)]
struct QueryInfo {
    #[prost(message, optional, tag = "3")]
    endpoint: Option<QueryEndpoint>,
}

/// The same part of a `FlightEndpoint`.
#[derive(Message)]
struct QueryEndpoint {
    #[prost(message, optional, tag = "1")]
    ticket: Option<Ticket>,
}

/// The same part of a `CancelFlightInfoRequest`.
#[derive(Message)]
struct CancelRequest {
    #[prost(message, optional, tag = "1")]
    info: Option<QueryInfo>,
}

/// Every action.
pub(in crate::flight) fn all() -> [ActionType; 6] {
    [
        (
            CANCEL_FLIGHT_INFO,
            "cancels a query: takes a CancelFlightInfoRequest, returns a CancelFlightInfoResult",
        ),
        (
            CANCEL_QUERY,
            "cancels a query: takes an ActionCancelQueryRequest, returns an ActionCancelQueryResult",
        ),
        (CLOSE, "does nothing, since a prepared statement holds no resources on the server"),
        (CLOSE_SESSION, "returns a CloseSessionResult; a session holds no resources on the server"),
        (
            CREATE,
            "prepares a statement: takes an ActionCreatePreparedStatementRequest, returns an \
             ActionCreatePreparedStatementResult",
        ),
        (
            SET_OPTIONS,
            "takes a SetSessionOptionsRequest with the only catalog, returns a SetSessionOptionsResult",
        ),
    ]
    .map(|(name, description)| ActionType { r#type: name.to_owned(), description: description.to_owned() })
}

/// The result of an action, if it has one. `project` is that of tables which the statement names without one.
///
/// # Errors
/// The body of the action is invalid, or its statement is.
pub(in crate::flight) async fn act(
    app: &App,
    action: &Action,
    project: String,
    driver: Driver,
) -> Result<Option<Bytes>> {
    let app = &app.for_action(&action.r#type)?;
    let result = match action.r#type.as_str() {
        CREATE => {
            let ActionCreatePreparedStatementRequest { query, .. } = unpacked(&action.body)?;
            let ticket = SqlTicket { statement: query, project, ..SqlTicket::default() };
            prepare(app, &ticket, driver).await?.as_any().encode_to_vec()
        }
        CANCEL_QUERY => {
            let ActionCancelQueryRequest { info } = unpacked(&action.body)?;
            let info = QueryInfo::decode(info).map_err(|_| unknown_query())?;
            // Both results have the same numbers.
            let result = ActionCancelQueryResult { result: cancel(app, &info).await? as i32 };
            result.as_any().encode_to_vec()
        }
        CANCEL_FLIGHT_INFO => {
            let request = CancelRequest::decode(action.body.as_ref()).map_err(|_| unknown_query())?;
            let status = cancel(app, &request.info.ok_or_else(unknown_query)?).await? as i32;
            CancelFlightInfoResult { status }.encode_to_vec()
        }
        SET_OPTIONS => session::set_options(&action.body)?,
        CLOSE_SESSION => session::close(),
        _ => return Ok(None),
    };
    Ok(Some(result.into()))
}

async fn prepare(
    app: &App,
    ticket: &SqlTicket,
    driver: Driver,
) -> Result<ActionCreatePreparedStatementResult> {
    let planned = sql::plan(app, ticket).await?;
    let encoded = |schema: &Schema| -> Result<Bytes> {
        let IpcMessage(schema) = schema_message(schema)?;
        Ok(schema)
    };
    Ok(ActionCreatePreparedStatementResult {
        prepared_statement_handle: ticket.encode_to_vec().into(),
        dataset_schema: encoded(&driver.columns(planned.columns))?,
        parameter_schema: encoded(&driver.parameters(planned.parameters))?,
    })
}

/// Cancels the query with this `FlightInfo`. Any node of a cluster may answer it.
async fn cancel(app: &App, info: &QueryInfo) -> Result<CancelStatus> {
    let ticket =
        info.endpoint.as_ref().and_then(|endpoint| endpoint.ticket.as_ref()).ok_or_else(unknown_query)?;
    let Some(Command::TicketStatementQuery(ticket)) = command(&ticket.ticket)? else {
        return Err(unknown_query());
    };
    let ticket = statement::ticket(&ticket.statement_handle)?;
    let id = Uuid::from_slice(&ticket.query).map_err(|_| unknown_query())?;
    let is_cancelled = sql::cancel(app, id).await;
    // If not, it has ended.
    Ok(if is_cancelled { CancelStatus::Cancelled } else { CancelStatus::NotCancellable })
}

fn unknown_query() -> Error {
    Error::Invalid("send the FlightInfo that GetFlightInfo returned for the query".to_owned())
}
