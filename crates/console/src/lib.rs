//! Pages for people: what is in a store, and where each thing came from.
//!
//! Invariants:
//! - a page shows only what operations of `lineate-service` return to its caller;
//! - users' text is escaped where it becomes HTML (`html`).
//!
//! Deliberately absent: admitting callers, which `lineate-server` does for all routes.

mod html;
mod node;
mod overview;

use axum::{
    Extension, Router,
    extract::Query,
    response::{Html, IntoResponse, Response},
    routing::get,
};
use lineate_service::{App, blocking, http::HttpError};
use serde::Deserialize;

/// The routes of all pages. Each request must have the [`App`] of its caller as an extension.
pub fn routes() -> Router<App> {
    Router::new().route("/", get(overview)).route("/node", get(node))
}

async fn overview(Extension(app): Extension<App>) -> Result<Response, HttpError> {
    let status = app.status().await?;
    Ok(Html(blocking(move || overview::page(&app, &status)).await?).into_response())
}

/// The query of `/node`.
#[derive(Deserialize)]
struct Named {
    name: String,
}

async fn node(
    Extension(app): Extension<App>,
    Query(Named { name }): Query<Named>,
) -> Result<Response, HttpError> {
    Ok(Html(blocking(move || node::page(&app, &name)).await?).into_response())
}
