//! The services of `proto/lineate/v1`. Each method converts a message, calls the node, and converts the result. There
//! is no logic here.

mod access;
pub(crate) mod admin;
mod backups;
pub(crate) mod catalog;
mod codec;
pub(crate) mod datasets;
mod delta_tables;
mod diff;
mod erase;
mod erase_rows;
mod evidence;
mod head;
mod ledger;
pub(crate) mod lineage;
pub(crate) mod models;
pub(crate) mod online;
pub(crate) mod push;
mod recall;
mod remove;
mod row_counts;
mod runs;
mod show;
pub(crate) mod store;
mod upload_hold;
mod verify;
mod work;
pub(crate) mod writer;

use axum::routing::post;
use lineate_node::{Pusher, api};
use lineate_proto::v1::{
    access_server::AccessServer, admin_server::AdminServer, backups_server::BackupsServer,
    catalog_server::CatalogServer, datasets_server::DatasetsServer, ledger_server::LedgerServer,
    lineage_server::LineageServer, models_server::ModelsServer, online_server::OnlineServer,
    runs_server::RunsServer, store_server::StoreServer,
};
use lineate_types::{ViewDefinition, limits};
use tonic::service::Routes;

use crate::{Result, access::PerCaller, app::App, methods, reader};

pub(crate) use work::{Events, progress_message};

/// Creates a new service for each request, with limits on the message size.
macro_rules! bounded {
    ($server:ident, $app:expr) => {
        PerCaller::new($app, |app| {
            $server::new(Service(app))
                .max_decoding_message_size(limits::MESSAGE_BYTES)
                .max_encoding_message_size(limits::MESSAGE_BYTES)
        })
    };
}

/// Implements every service.
#[derive(Clone)]
pub(crate) struct Service(App);

/// All services.
pub(crate) fn routes(app: &App) -> Routes {
    let services = Routes::new(bounded!(CatalogServer, app))
        .add_service(bounded!(StoreServer, app))
        .add_service(bounded!(OnlineServer, app))
        .add_service(bounded!(DatasetsServer, app))
        .add_service(bounded!(ModelsServer, app))
        .add_service(bounded!(RunsServer, app))
        .add_service(bounded!(LineageServer, app))
        .add_service(bounded!(LedgerServer, app))
        .add_service(bounded!(AdminServer, app))
        .add_service(bounded!(BackupsServer, app))
        .add_service(bounded!(AccessServer, app));
    // The generated service cannot send answers of two types.
    services.into_axum_router().route(methods::PUSH, post(push::answer)).into()
}

/// Resolves a reference to a view version.
///
/// # Errors
/// It does not exist, or the caller lacks the role in its project.
pub(crate) fn view_named(app: &App, text: &str) -> Result<ViewDefinition> {
    let reference = reader::reference("view", text)?;
    let catalog = app.node().catalog();
    let project = catalog.project(reference.project.as_ref())?;
    app.check_project(&project)?;
    Ok(catalog.view(&project, &reference.name)?.clone())
}

/// Writes the rows of a request to the view that it refers to. Columns are found as `reading` says.
///
/// # Errors
/// The view does not exist, or the caller lacks the role in its project.
pub(crate) fn pusher(app: &App, view: &str, reading: &api::Reading) -> Result<Pusher> {
    let reference = reader::reference("view", view)?;
    let project = app.project(reference.project)?;
    Ok(app.node().pusher_named(app.principal(), project.as_ref(), &reference.name, reading)?)
}

/// Runs slow work on a blocking thread.
///
/// # Errors
/// Those of the work.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(lineate_node::Error::from)?
}
