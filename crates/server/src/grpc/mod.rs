//! The services of `proto/lineate/v1`. Each method calls one operation of `lineate-service`.

mod approvals;
mod erasures;
mod exclusions;
mod explanations;
mod leaks;
mod lookup;
pub(crate) mod macros;
pub(crate) mod messages;
mod methods;
mod parts;
mod push;
mod reports;
mod row_hashes;
mod serving;
mod sources;
mod upload;

use lineate_proto::v1::{
    access_server::AccessServer, admin_server::AdminServer, approvals_server::ApprovalsServer,
    backups_server::BackupsServer, catalog_server::CatalogServer, checks_server::ChecksServer,
    datasets_server::DatasetsServer, derived_views_server::DerivedViewsServer,
    erasures_server::ErasuresServer, exclusions_server::ExclusionsServer,
    explanations_server::ExplanationsServer, governance_server::GovernanceServer, leaks_server::LeaksServer,
    ledger_server::LedgerServer, lineage_server::LineageServer, models_server::ModelsServer,
    online_server::OnlineServer, parts_server::PartsServer, reports_server::ReportsServer,
    roles_server::RolesServer, row_hashes_server::RowHashesServer, runs_server::RunsServer,
    serving_server::ServingServer, shares_server::SharesServer, sources_server::SourcesServer,
    store_server::StoreServer,
};
use lineate_service::App;
use lineate_types::limits;
use tonic::service::Routes;

use crate::middleware::PerCaller;

pub(crate) use lookup::{check_message, look_up};
pub(crate) use macros::grpc_service;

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
    Routes::new(bounded!(CatalogServer, app))
        .add_service(bounded!(StoreServer, app))
        .add_service(bounded!(OnlineServer, app))
        .add_service(bounded!(ServingServer, app))
        .add_service(bounded!(DatasetsServer, app))
        .add_service(bounded!(PartsServer, app))
        .add_service(bounded!(LeaksServer, app))
        .add_service(bounded!(ModelsServer, app))
        .add_service(bounded!(ChecksServer, app))
        .add_service(bounded!(DerivedViewsServer, app))
        .add_service(bounded!(SourcesServer, app))
        .add_service(bounded!(RunsServer, app))
        .add_service(bounded!(LineageServer, app))
        .add_service(bounded!(ExplanationsServer, app))
        .add_service(bounded!(ApprovalsServer, app))
        .add_service(bounded!(ErasuresServer, app))
        .add_service(bounded!(ExclusionsServer, app))
        .add_service(bounded!(RowHashesServer, app))
        .add_service(bounded!(ReportsServer, app))
        .add_service(bounded!(LedgerServer, app))
        .add_service(bounded!(AdminServer, app))
        .add_service(bounded!(BackupsServer, app))
        .add_service(bounded!(RolesServer, app))
        .add_service(bounded!(GovernanceServer, app))
        .add_service(bounded!(SharesServer, app))
        .add_service(bounded!(AccessServer, app))
}
