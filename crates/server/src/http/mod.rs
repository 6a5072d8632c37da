//! All routes of HTTP: probes for load balancers, metrics, the ledger as files, the console and its sign-in, the JSON API, and the routes
//! of other tools.

mod forward;
pub(crate) mod json;
mod ledger;
mod sign_in;
mod sites;

use std::time::Duration;

use axum::{
    Extension, Json, Router,
    body::Body,
    extract::{Query, Request, State},
    http::{Method, StatusCode, header::CONTENT_TYPE},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use lineate_compat::feast;
use lineate_console::api;
use lineate_service::{App, Error, health::Health, http::HttpError};
use lineate_types::DurationUs;
use serde::Deserialize;

use crate::{
    cluster::Forwarder,
    middleware::{Watched, admit, refuse_page},
};

/// The router for all of HTTP. In a cluster, `forwarder` passes changes on to the leader.
pub(crate) fn router(app: App, forwarder: Option<Forwarder>) -> Router {
    let admission = middleware::from_fn_with_state(app.clone(), admit_program);
    let forwarding = middleware::from_fn_with_state(forwarder, forward::pass_on);
    let for_pages = middleware::from_fn_with_state(app.clone(), admit_page);
    let changes = lineate_console::changes().layer(for_pages.clone()).layer(forwarding.clone());
    let console = lineate_console::routes()
        .merge(sign_in::routes())
        .layer(for_pages)
        .merge(changes)
        .layer(middleware::from_fn(sites::guard_forms));
    let forwarded = lineate_compat::routes()
        .merge(api::forwarded_routes())
        .layer(admission.clone())
        .layer(forwarding.clone());
    let feast = feast::routes().layer(admission.clone()).layer(forwarding);
    let feast = feast.layer(middleware::map_response(feast::explain));
    api::routes()
        .route("/health", get(alive))
        .route("/health/ready", get(ready))
        .route("/metrics", get(metrics))
        .route("/ledger/checkpoint", get(ledger::checkpoint))
        .route("/ledger/tile/{*path}", get(ledger::tile))
        .layer(admission)
        .merge(console)
        .merge(forwarded)
        .merge(feast)
        .with_state(app)
}

/// Like [`admit_page`], for a route that is not for browsers.
async fn admit_program(app: State<App>, request: Request, next: Next) -> Response {
    match sites::check_program(&request) {
        Ok(()) => admit_page(app, request, next).await,
        Err(refusal) => HttpError(refusal).into_response(),
    }
}

/// Checks that a page may be seen, and adds an app with the caller to its request.
async fn admit_page(State(app): State<App>, mut request: Request, next: Next) -> Response {
    match admit(&app, &mut request, false).await {
        Ok(()) => next.run(watched_if_upload(request)).await,
        Err(refusal) => refuse_page(&app, &request, refusal),
    }
}

/// An upload can take hours. It ends when its caller loses access.
fn watched_if_upload(request: Request) -> Request {
    let caller = request.extensions().get::<App>().filter(|app| app.caller().can_lose_access());
    match caller.filter(|_| request.method() == Method::PUT).cloned() {
        Some(app) => request.map(|body| Body::new(Watched::request(body, &app))),
        None => request,
    }
}

/// Liveness probe: 200 unless the store has failed.
async fn alive(State(app): State<App>) -> Result<Response, HttpError> {
    let health = app.health().await?;
    Ok(tell(health.alive(), &health))
}

#[derive(Deserialize)]
struct ReadyQuery {
    stale: Option<String>,
}

/// Readiness probe: 200 while reads are answered, and lookups from memory. With `?stale=10m`, lookups of that staleness are enough.
async fn ready(State(app): State<App>, Query(query): Query<ReadyQuery>) -> Result<Response, HttpError> {
    let stale = query.stale.as_deref().map(str::parse::<DurationUs>).transpose();
    let stale = stale.map_err(|cause| Error::Invalid(format!("`stale`: {cause}")))?;
    let health = app.readiness().await?;
    let is_ready = match stale {
        Some(DurationUs(micros @ 1..)) => {
            app.is_ready_for_stale(&health, Duration::from_micros(micros.unsigned_abs())).await?
        }
        _ => health.ready(),
    };
    Ok(tell(is_ready, &health))
}

fn tell(well: bool, health: &Health) -> Response {
    let status = if well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(health.json())).into_response()
}

async fn metrics(Extension(app): Extension<App>) -> Result<Response, HttpError> {
    let kind = [(CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")];
    Ok((kind, app.prometheus_text().await?).into_response())
}
