//! The console, for people, and the JSON API, for programs without a client library.
//!
//! Invariants:
//! - both show only what operations of `lineate-service` return to their caller;
//! - users' text becomes HTML only in templates, which escape it (`html`);
//! - every page works without its script, and all its addresses are relative, so a proxy can put a path in front of them;
//! - no address has the key of an entity, since addresses end up in logs. Lookups and statements are forms.
//!
//! Deliberately absent: admitting callers, refusing requests of other sites and finding the leader, which `lineate-server` does.

mod answer;
pub mod api;
mod assets;
mod download;
mod failure;
mod html;
mod pages;
mod sign_in;
mod visit;

use axum::{
    Router,
    routing::{get, post},
};
use lineate_service::App;

use pages::{
    actions, audit, checks, downloads, explain, feature, home, leaks, lineage, lookup, node, operations,
    predictions, profile, rows, search, sql,
};
pub use sign_in::SignInPage;
use visit::handler;

/// The routes of the pages that any node answers. Each request must have the [`App`] of its caller as an extension.
pub fn routes() -> Router<App> {
    Router::new()
        .route("/", get(handler(home::page)))
        .route("/search", get(handler(search::page)))
        .route("/node", get(handler(node::page)))
        .route("/differences", get(handler(node::differences)))
        .route("/feature", get(handler(feature::page)))
        .route("/profile", get(handler(profile::page)))
        .route("/leaks", get(handler(leaks::page)))
        .route("/lookup", post(handler(lookup::page)))
        .route("/explain", get(handler(explain::page)).post(handler(explain::page)))
        .route("/predictions", get(handler(predictions::page)).post(handler(predictions::page)))
        .route("/audit", get(handler(audit::page)))
        .route("/rows", post(handler(rows::page)))
        .route("/lineage", get(handler(lineage::page)))
        .route("/lineage.csv", get(handler(lineage::csv)))
        .route("/checks", get(handler(checks::list)))
        .route("/check", get(handler(checks::page)))
        .route("/sql", get(handler(sql::page)).post(handler(sql::run)))
        .route("/operations", get(handler(operations::page)))
        .route("/verify", post(handler(actions::verify)))
        .route("/assets/{name}", get(assets::file))
}

/// The routes of the forms that the leader answers: changes, archives and reports.
pub fn changes() -> Router<App> {
    Router::new()
        .route("/approve", post(handler(actions::approve)))
        .route("/archive", post(handler(downloads::archive)))
        .route("/report", post(handler(downloads::report)))
        .route("/promote", post(handler(actions::promote)))
}
