//! Serves gRPC, Flight and HTTP on one port. Routes requests by content type.

use std::time::Instant;

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    http::StatusCode,
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use lineate_console::api;
use lineate_node::RequestMemory;
use lineate_service::{
    App, bodies,
    http::{is_grpc, refuse},
    methods,
};
use tower::ServiceExt;

use crate::{
    cluster::{Forwarder, Retriable, is_for_leader},
    flight,
    grpc::{self, messages},
    http,
    middleware::{
        Watched,
        activity::Activity,
        admit,
        gate::{Gate, Head},
        keep_alive::KeepAliveBody,
    },
    serving::Lookups,
};

/// The methods whose requests are long streams, of which only a few messages are in memory at a time. They read them with
/// [`messages::streamed`].
const STREAMED: [&str; 3] = [
    methods::PUSH,
    "/arrow.flight.protocol.FlightService/DoPut",
    "/arrow.flight.protocol.FlightService/DoExchange",
];
/// Long streams of short messages. They keep the memory for one, so a file that has begun to arrive is not refused later.
const CHUNKED: [&str; 2] = ["/lineate.v1.Store/Upload", "/lineate.v1.Backups/Copy"];

/// The router for all protocols, and what answers lookups without it. They share their limits.
///
/// In a cluster, `forwarder` passes requests on to the leader.
pub(crate) fn services(app: &App, forwarder: Option<Forwarder>) -> (Router, Lookups) {
    let gate = Gate::new(app);
    let grpc = flight::add_to(grpc::routes(app), app, forwarder.clone()).into_axum_router();
    let pages = http::router(app.clone(), forwarder.clone());
    (router(app, gate.clone(), grpc, pages, forwarder), Lookups::new(app.clone(), gate))
}

/// Combines the gRPC services and the pages of an app in one router, which rejects requests once the app is asked to stop.
fn router(app: &App, gate: Gate, grpc: Router, pages: Router, forwarder: Option<Forwarder>) -> Router {
    let app = app.clone();
    let all = pages.fallback(move |request: Request| {
        let (app, grpc, forwarder) = (app.clone(), grpc.clone(), forwarder.clone());
        async move {
            if is_grpc(request.headers()) {
                call(app, grpc, forwarder, request).await
            } else if is_method(request.uri().path()) {
                let caller = app.clone();
                http::json::answer(&app, request, |request| call(caller, grpc, forwarder, request)).await
            } else if api::has_path(request.uri().path()) {
                (StatusCode::NOT_FOUND, "there is no such route; /openapi.json lists them\n").into_response()
            } else {
                (StatusCode::NOT_FOUND, "page not found; see /\n").into_response()
            }
        }
    });
    all.layer(middleware::from_fn_with_state(gate, pass))
}

/// Answers a gRPC request, here or on the leader.
async fn call(app: App, grpc: Router, forwarder: Option<Forwarder>, request: Request) -> Response {
    let here = match &forwarder {
        Some(forwarder) => forwarder.pass_on(request).await,
        None => Err(request),
    };
    match here {
        Ok(response) => response,
        Err(request) if forwarder.is_some() && is_for_leader(request.uri().path()) => {
            Retriable::answer(answer(&app, grpc, request).await, &app)
        }
        Err(request) => answer(&app, grpc, request).await,
    }
}

/// Whether a path is that of one of our methods, which can also be sent as JSON.
fn is_method(path: &str) -> bool {
    path.starts_with("/lineate.v1.")
}

/// Answers a gRPC request, if its caller may send it.
async fn answer(app: &App, grpc: Router, mut request: Request) -> Response {
    if let Err(refusal) = admit(app, &mut request, true).await {
        return refuse(true, &refusal);
    }
    let watched = request.extensions().get::<App>().filter(|app| app.caller().can_lose_access()).cloned();
    let request = match &watched {
        Some(app) => request.map(|body| Body::new(Watched::request(body, app))),
        None => request,
    };
    // Kept until the response begins.
    let memory = RequestMemory::current();
    let whole = |body| messages::whole(body, app, RequestMemory::default());
    let request = match request.uri().path() {
        path if STREAMED.contains(&path) => messages::set_aside(request, app),
        path if CHUNKED.contains(&path) => request.map(whole),
        _ => request.map(|body| bodies::reserving(whole(body), memory.clone())),
    };
    let is_kept_alive = KeepAliveBody::is_kept_alive(request.headers());
    let response = match grpc.oneshot(request).await {
        Ok(response) => KeepAliveBody::answer(response, is_kept_alive),
        Err(never) => match never {},
    };
    // Keep-alive messages are watched too, so a lost access is also noticed while a stream has nothing to say.
    match &watched {
        Some(app) => response.map(|body| Body::new(Watched::answer(body, app))),
        None => response,
    }
}

/// Lets a request pass the gate.
async fn pass(State(gate): State<Gate>, request: Request, next: Next) -> Response {
    let is_grpc = is_grpc(request.headers());
    let is_json = !is_grpc && api::has_path(request.uri().path());
    let path = methods::known(request.uri().path(), is_grpc || is_method(request.uri().path()));
    let head = Head::new(path, is_grpc, request.headers(), Instant::now()).with_method(request.method());
    let activity = request.extensions().get::<Activity>().cloned();
    let received = if is_grpc { gate.receive_call(request) } else { gate.receive(request) };
    let answering = std::pin::pin!(gate.pass(head, activity.as_ref(), next.run(received)));
    // A call of gRPC can be a stream, whose batches reserve and release their memory one by one.
    let response = if is_grpc { answering.await } else { RequestMemory::default().scope(answering).await };
    if is_json { api::with_error_as_json(response).await } else { response }
}
