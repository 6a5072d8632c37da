//! Carries the renewals of sign-ins to the other nodes.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use lineate_proto::peer::{ShareSignInRequest, sign_ins_client::SignInsClient};
use lineate_signin::{Cluster, SharedSignIn};
use lineate_types::PeerId;
use tokio::time::timeout;
use tonic::Request;

use super::Network;

/// How long another node may take to answer from its memory.
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the leader may take if it asks the provider.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes that share sign-ins with this one.
pub(super) struct SignInPeers {
    pub(super) network: Network,
    /// Returns the leader, if this node knows one.
    pub(super) leader: Box<dyn Fn() -> Option<PeerId> + Send + Sync>,
}

impl Cluster for SignInPeers {
    fn leads(&self) -> bool {
        (self.leader)().is_some_and(|leader| leader.node() == self.network.node())
    }

    fn send(&self, shared: SharedSignIn) -> BoxFuture<'_, Vec<String>> {
        let peers: Vec<PeerId> = match shared.wants_renewal {
            true => (self.leader)().into_iter().collect(),
            false => self
                .network
                .shared
                .members()
                .into_iter()
                .filter(|peer| peer.node() != self.network.node())
                .collect(),
        };
        let requests: Vec<_> =
            peers.into_iter().map(|peer| ask(&self.network, peer, shared.clone())).collect();
        Box::pin(async move { join_all(requests).await.into_iter().flatten().collect() })
    }
}

async fn ask(network: &Network, peer: PeerId, shared: SharedSignIn) -> Option<String> {
    let SharedSignIn { token, session, wants_renewal } = shared;
    let (channel, envelope) = network.channel_to(peer).ok()?;
    let mut client = SignInsClient::new(channel);
    let mut request = Request::new(ShareSignInRequest { token, session, wants_renewal });
    envelope.write(request.metadata_mut());
    let limit = if wants_renewal { RENEWAL_TIMEOUT } else { SHARE_TIMEOUT };
    let reply = timeout(limit, client.share_sign_in(request)).await.ok()?.ok()?;
    Some(reply.into_inner().session)
}
