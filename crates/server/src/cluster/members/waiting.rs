//! What a node answers before it belongs to a cluster.

use axum::{
    Json, Router,
    extract::Request,
    http::{HeaderMap, StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use lineate_proto::v1::{
    AcceptClockReply, AcceptClockRequest, ChooseLeaderReply, ChooseLeaderRequest, CompareStatesReply,
    CompareStatesRequest, FoundClusterReply, FoundClusterRequest, HealthReply, HealthRequest,
    RemoveNodeReply, RemoveNodeRequest, ReplaceNodeReply, ReplaceNodeRequest, StatusReply, StatusRequest,
    admin_server::{Admin, AdminServer},
};
use lineate_service::{Bounds, Result};
use lineate_state::level::Level;
use lineate_storage::Founding;
use serde_json::json;
use tonic::{Status, service::Routes};

use crate::{
    cluster::Network,
    grpc::grpc_service,
    listener::{Connections, Listener},
    middleware::HostCheck,
    transport::origin::Origin,
};

const WAITING: &str = "this node belongs to no cluster yet; when all nodes run, make one with `lineate cluster found`, or let \
                       it into one that exists with `lineate cluster replace` and its number";

/// Serves clients until this node is a member of a cluster: they can only ask to make one.
///
/// Unless `insecure` is set, callers from other machines need a certificate for that.
pub(crate) async fn wait_for_cluster(
    network: &Network,
    listener: &Listener,
    hosts: Option<HostCheck>,
    insecure: bool,
) {
    if network.founding().is_some() {
        return;
    }
    tracing::info!(
        node = network.node(),
        "waiting for `lineate cluster found`, or `lineate cluster replace` if the cluster exists"
    );
    let connections = Connections::between_nodes(router(network.clone(), insecure), Bounds::default())
        .checking_hosts(hosts);
    tokio::select! {
        () = network.founded() => {}
        () = connections.accept(listener) => {}
    }
    // The answer to the request that founded it is on its way.
    connections.drain(Bounds::default().drain_timeout).await;
}

fn router(network: Network, insecure: bool) -> Router {
    let health =
        || Json(json!({"state": "not_ready", "reads": false, "writes": false, "reasons": [WAITING]}));
    let pages = Router::new()
        .route("/health", get(async move || health()))
        .route("/health/ready", get(async move || (StatusCode::SERVICE_UNAVAILABLE, health())));
    let admin = Routes::new(AdminServer::new(Waiting { network, insecure })).into_axum_router();
    let admin = admin.fallback(async |request: Request| refuse(request.headers()));
    pages.merge(admin)
}

fn refuse(headers: &HeaderMap) -> Response {
    let is_grpc =
        headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    match is_grpc {
        true => Status::unavailable(WAITING).into_http(),
        false => (StatusCode::SERVICE_UNAVAILABLE, format!("{WAITING}\n")).into_response(),
    }
}

struct Waiting {
    network: Network,
    insecure: bool,
}

grpc_service! {
    impl Admin for Waiting, |waiting, request| {
        fn status(StatusRequest) -> StatusReply = Err(Status::unavailable(WAITING))?;
        fn health(HealthRequest) -> HealthReply = {
            let (state, reasons) = ("not_ready".to_owned(), vec![WAITING.to_owned()]);
            HealthReply { state, reasons, supported_level: Level::SUPPORTED.0, ..HealthReply::default() }
        };
        fn accept_clock(AcceptClockRequest) -> AcceptClockReply = Err(Status::unavailable(WAITING))?;
        fn found_cluster(FoundClusterRequest) -> FoundClusterReply = {
            waiting.check(request.extensions().get::<Origin>())?;
            found(&waiting.network).await?
        };
        fn replace_node(ReplaceNodeRequest) -> ReplaceNodeReply = Err(Status::unavailable(WAITING))?;
        fn remove_node(RemoveNodeRequest) -> RemoveNodeReply = Err(Status::unavailable(WAITING))?;
        fn choose_leader(ChooseLeaderRequest) -> ChooseLeaderReply = Err(Status::unavailable(WAITING))?;
        fn compare_states(CompareStatesRequest) -> CompareStatesReply = Err(Status::unavailable(WAITING))?;
    }
}

impl Waiting {
    /// Checks that a caller may found the cluster.
    fn check(&self, origin: Option<&Origin>) -> Result<(), Status> {
        let is_known = origin.is_some_and(|origin| origin.is_local || origin.names.is_some());
        if is_known || self.insecure {
            return Ok(());
        }
        Err(Status::unauthenticated(
            "found the cluster on the machine of a node, or with a certificate (--tls-cert)",
        ))
    }
}

/// Makes a cluster of the nodes that this one knows of.
///
/// # Errors
/// See [`Network::found_cluster`].
pub(crate) async fn found(network: &Network) -> Result<FoundClusterReply> {
    let (Founding { store_id, voters, .. }, existed) = network.found_cluster().await?;
    let nodes = voters.iter().map(|voter| voter.node().into()).collect();
    Ok(FoundClusterReply { store_id: store_id.to_string(), nodes, existed })
}
