//! Asks the leader what its sources are doing, for the queries and pages that another node answers.

use lineate_node::api::SourceStatus;
use lineate_proto::v1::{ListSourcesRequest, sources_client::SourcesClient};
use lineate_service::{
    access::{Sender, node_name},
    sources::status_in,
};
use lineate_types::{Name, PeerId, limits};
use tonic::{Request, Status, metadata::MetadataMap};

use super::Network;
use crate::transport::origin::write_sender;

/// Sends `Sources.List` in the name of this node, which may see all projects. The caller leaves out what its own client may not see.
pub(super) async fn list(
    network: &Network,
    leader: PeerId,
    project: Option<Name>,
) -> Result<Vec<SourceStatus>, Status> {
    let (channel, envelope) = network.channel_to(leader)?;
    let project = project.map(|project| project.to_string()).unwrap_or_default();
    let mut request = Request::new(ListSourcesRequest { project, view: String::new() });
    let mut headers = axum::http::HeaderMap::new();
    write_sender(Sender { is_local: false, name: Some(node_name(network.node())) }, &mut headers);
    *request.metadata_mut() = MetadataMap::from_headers(headers);
    envelope.write(request.metadata_mut());
    let mut client = SourcesClient::new(channel).max_decoding_message_size(limits::MESSAGE_BYTES);
    let listed = client.list(request).await?.into_inner().sources;
    let statuses: Option<Vec<SourceStatus>> = listed.into_iter().map(status_in).collect();
    statuses.ok_or_else(|| Status::internal("its list of sources is invalid"))
}
