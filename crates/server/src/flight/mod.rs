//! Arrow Flight: downloads training sets, uploads rows and labels, and looks up features.
//!
//! Paths: `[dataset, NAME@vN]`, `[view, NAME]` and `[recorded_view, NAME]` to download, `[view, NAME]` to push, `[spine]` to upload labels,
//! `[service, NAME]` to look up. The action `create_dataset` creates a training set. Statements in SQL are sent as in Flight SQL, and clients of
//! Feast send commands of their own. Polling is unimplemented.

mod action;
mod exchange;
mod get;
mod history;
mod put;
mod sql;

use arrow_flight::{
    Action, ActionType, Criteria, Empty, FlightData, FlightDescriptor, FlightInfo, HandshakeRequest,
    HandshakeResponse, PollInfo, PutResult, SchemaResult, Ticket,
    flight_service_server::{FlightService, FlightServiceServer},
};
use futures::{StreamExt, stream};
use lineate_service::{App, Error, Result, streams::Events, token_in};
use lineate_types::limits;
use tonic::{Request, Status, Streaming, metadata::MetadataMap, service::Routes};

use crate::{
    cluster::Forwarder,
    grpc::{grpc_service, messages},
    middleware::PerCaller,
};

/// Implements Arrow Flight.
#[derive(Clone)]
struct Flight(App, Option<Forwarder>);

/// Adds Arrow Flight to the services. In a cluster, `forwarder` passes the exchanges of Feast on to the leader.
pub(crate) fn add_to(routes: Routes, app: &App, forwarder: Option<Forwarder>) -> Routes {
    routes.add_service(PerCaller::new(app, move |app| {
        FlightServiceServer::new(Flight(app, forwarder.clone()))
            .max_decoding_message_size(limits::MESSAGE_BYTES)
            .max_encoding_message_size(limits::MESSAGE_BYTES)
    }))
}

grpc_service! {
    impl FlightService for Flight, |Flight(app, forwarder), request| {
        type HandshakeStream = Events<HandshakeResponse>;
        type ListFlightsStream = Events<FlightInfo>;
        type DoGetStream = Events<FlightData>;
        type DoPutStream = Events<PutResult>;
        type DoActionStream = Events<arrow_flight::Result>;
        type ListActionsStream = Events<ActionType>;
        type DoExchangeStream = Events<FlightData>;

        fn list_flights(Criteria) -> Events<FlightInfo> = get::list(app).await?;
        fn get_flight_info(FlightDescriptor) -> FlightInfo = get::info(app, request).await?;
        fn get_schema(FlightDescriptor) -> SchemaResult = get::schema(app, request).await?;
        fn do_get(Ticket) -> Events<FlightData> = get::rows(app, request).await?;
        fn do_put(Streaming<FlightData>) -> Events<PutResult> = put::acks(app.clone(), request);
        fn do_exchange(Streaming<FlightData>) -> Events<FlightData> =
            exchange::answers(app.clone(), forwarder.clone(), request);
        fn do_action(Action) -> Events<arrow_flight::Result> = action::act(app, request).await?;
        fn list_actions(Empty) -> Events<ActionType> = stream::iter(action::all()).map(Ok).boxed();
        fn handshake(Streaming<HandshakeRequest>) -> Events<HandshakeResponse> =
            stream::empty().boxed(), headers = bearer(request.metadata());
        fn poll_flight_info(FlightDescriptor) -> PollInfo =
            Err(Status::unimplemented("training sets are always complete; use GetFlightInfo"))?;
    }
}

/// The messages of a `DoPut` or a `DoExchange`.
fn flight_data(request: Request<Streaming<FlightData>>) -> Request<Events<FlightData>> {
    messages::streamed(request, || "arrow.flight.protocol.FlightData".to_owned())
}

/// Drivers log in with a handshake, and then send the header that it has returned. The caller was admitted with this token.
fn bearer(sent: &MetadataMap) -> MetadataMap {
    let mut headers = MetadataMap::new();
    let token = sent.get("authorization").and_then(|header| token_in(header.to_str().ok()?));
    if let Some(bearer) = token.and_then(|token| format!("Bearer {token}").parse().ok()) {
        headers.insert("authorization", bearer);
    }
    headers
}

/// The name in a descriptor's path, which must start with `word`.
///
/// # Errors
/// The path is different.
fn named<'a>(descriptor: &'a FlightDescriptor, word: &str) -> Result<&'a str> {
    match descriptor.path.as_slice() {
        [first, name] if first == word => Ok(name),
        path => Err(Error::Invalid(format!("the path must be [{word}, NAME], not [{}]", path.join(", ")))),
    }
}
