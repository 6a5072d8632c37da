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
use lineate_service::{
    App,
    http::{is_grpc, refuse},
    methods,
};
use tower::ServiceExt;

use crate::{
    cluster::{Forwarder, Retriable, is_for_leader},
    flight, grpc, http,
    middleware::{
        Watched,
        activity::Activity,
        admit,
        gate::{Gate, Head},
        keep_alive::KeepAliveBody,
    },
    serving::Lookups,
};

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
            } else {
                (StatusCode::NOT_FOUND, "page not found; see /\n").into_response()
            }
        }
    });
    all.layer(middleware::from_fn_with_state(gate, pass))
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
    let is_kept_alive = KeepAliveBody::is_kept_alive(request.headers());
    let response = match grpc.oneshot(request).await {
        Ok(response) => KeepAliveBody::answer(response, is_kept_alive),
        Err(never) => match never {},
    };
    match &watched {
        Some(app) => response.map(|body| Body::new(Watched::answer(body, app))),
        None => response,
    }
}

/// Lets a request pass the gate.
async fn pass(State(gate): State<Gate>, request: Request, next: Next) -> Response {
    let is_grpc = is_grpc(request.headers());
    let path = methods::known(request.uri().path(), is_grpc);
    let head = Head::new(path, is_grpc, request.headers(), Instant::now());
    let activity = request.extensions().get::<Activity>().cloned();
    gate.pass(head, activity.as_ref(), next.run(gate.receive(request))).await
}
