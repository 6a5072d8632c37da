//! Forms a cluster from new nodes, and adds further ones.
//!
//! Whichever node is asked, the nodes are made members one after the other, ascending by number, and each joins one cluster only. So if
//! two nodes are asked at the same time, the first node decides. If this is interrupted, repeating the request completes it.

use std::collections::BTreeMap;

use lineate_node::peers::PeerView;
use lineate_proto::peer::{Founding as FoundingMessage, IdentifyRequest, Identity};
use lineate_service::{Error, Result};
use lineate_state::level::Level;
use lineate_storage::{Founding, Member};
use lineate_types::{PeerId, program_version};
use tokio::time::timeout;
use tonic::{Request, Status};
use uuid::Uuid;

use crate::cluster::{Network, connection::link::reason, network::SILENCE};

/// How a node becomes a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum Joining {
    /// As one of the first voters.
    Founding,
    /// As a later member of an existing cluster.
    Later,
}

impl Network {
    /// Makes all nodes of the options a cluster. Returns how it began, and whether it existed before.
    ///
    /// # Errors
    /// A node cannot be reached, or belongs to another cluster or to an earlier disk.
    pub(crate) async fn found_cluster(&self) -> Result<(Founding, bool)> {
        let mut peers = BTreeMap::new();
        let mut known: Option<Founding> = None;
        for node in self.nodes().into_keys() {
            let Member { peer, cluster } = self.identify(node).await?;
            if let (Some(cluster), Some(known)) = (&cluster, &known)
                && cluster.store_id != known.store_id
            {
                return Err(Error::Invalid(format!(
                    "node {node} belongs to cluster {}, and others to cluster {}",
                    cluster.store_id, known.store_id
                )));
            }
            known = known.or(cluster.clone());
            peers.insert(peer, cluster.is_some());
        }
        let voters: Vec<PeerId> = peers.keys().copied().collect();
        let founding = known.unwrap_or_else(|| Founding { store_id: Uuid::new_v4(), voters, is_done: false });
        let mut others = peers.iter().filter(|(_, is_member)| !**is_member).map(|(peer, _)| *peer);
        if let Some(stranger) = others.find(|peer| !founding.voters.contains(peer)) {
            let (store_id, node) = (founding.store_id, stranger.node());
            return Err(Error::Invalid(format!(
                "the cluster {store_id} exists, and the disk of node {node} is not a part of it; \
                 `lineate cluster replace {node}` lets it in. If most nodes have lost their disks, see `lineate cluster recover --help`"
            )));
        }
        let existed = peers.values().all(|is_member| *is_member);
        for (peer, is_member) in peers {
            if !is_member {
                self.make_member(peer.node(), &founding, Joining::Founding).await?;
            }
        }
        Ok((founding, existed))
    }

    /// Which peer this node is.
    pub(in crate::cluster) fn identity(&self) -> Identity {
        let view = self.shared.view();
        let member = self.shared.member.borrow();
        let supported = self.shared.options.release.supported;
        Identity {
            peer: member.peer.to_string(),
            cluster: member.cluster.as_ref().map(message),
            version: program_version::get().to_owned(),
            supported_level: view.as_ref().map_or(supported, |view| view.supported_level).0,
            members: view.iter().flat_map(|view| &view.members).map(PeerId::to_string).collect(),
            has_leader: view.is_some_and(|view| view.has_leader),
        }
    }

    /// Makes this node a member of a cluster, unless it is one already.
    ///
    /// # Errors
    /// It belongs to another cluster, the new one does not include it, or the disk fails.
    pub(in crate::cluster) async fn join(
        &self,
        asked: &FoundingMessage,
        joining: Joining,
    ) -> std::result::Result<(), Status> {
        let founding =
            parse(asked).ok_or_else(|| Status::invalid_argument("a cluster has an id and voters"))?;
        let network = self.clone();
        let joined = tokio::task::spawn_blocking(move || network.join_now(founding, joining));
        joined.await.map_err(|ended| Status::internal(ended.to_string()))?
    }

    fn join_now(&self, founding: Founding, joining: Joining) -> std::result::Result<(), Status> {
        let mut outcome = Ok(());
        // The file is written while the member is held, so that two requests cannot both succeed.
        self.shared.member.send_if_modified(|member| {
            if let Some(cluster) = &member.cluster {
                if cluster.store_id != founding.store_id {
                    outcome =
                        Err(Status::already_exists(format!("it belongs to cluster {}", cluster.store_id)));
                }
                return false;
            }
            if joining == Joining::Founding && !founding.voters.contains(&member.peer) {
                outcome = Err(Status::failed_precondition(format!(
                    "the cluster does not include peer {}",
                    member.peer
                )));
                return false;
            }
            let joined = Member { peer: member.peer, cluster: Some(founding) };
            if let Err(error) = joined.write(&self.shared.data_dir) {
                outcome = Err(Status::unavailable(error.to_string()));
                return false;
            }
            *member = joined;
            true
        });
        outcome
    }

    /// Asks a node which peer it is.
    pub(in crate::cluster) async fn identify(&self, node: u16) -> Result<Member> {
        Ok(self.introduce(node).await?.0)
    }

    /// Asks a peer what it supports, and which nodes belong to the cluster.
    ///
    /// # Errors
    /// Its node cannot be reached, or has another disk by now.
    pub(in crate::cluster) async fn ask_for_view(&self, peer: PeerId) -> Result<PeerView> {
        let (member, identity) = self.introduce(peer.node()).await?;
        if member.peer != peer {
            let why = format!("it has another disk than peer {peer}");
            return Err(lineate_node::Error::Peer { node: peer.node(), why }.into());
        }
        Ok(PeerView {
            supported_level: Level(identity.supported_level),
            members: identity.members.iter().filter_map(|peer| peer.parse().ok()).collect(),
            has_leader: identity.has_leader,
        })
    }

    /// Asks a node for its identity, and returns its whole reply.
    pub(in crate::cluster) async fn introduce(&self, node: u16) -> Result<(Member, Identity)> {
        let identity = if node == self.node() {
            self.identity()
        } else {
            let asking = async {
                Ok(self.shared.client(node)?.identify(Request::new(IdentifyRequest {})).await?.into_inner())
            };
            asked(node, asking).await?
        };
        let read = || {
            let cluster =
                identity.cluster.as_ref().map(|cluster| parse(cluster).ok_or(())).transpose().ok()?;
            Some(Member { peer: identity.peer.parse().ok()?, cluster })
        };
        let member = read().ok_or_else(|| Error::Invalid(format!("node {node} does not say who it is")))?;
        if member.peer.node() != node {
            return Err(Error::Invalid(format!(
                "node {} answers at the address of node {node}; check the settings of both",
                member.peer.node()
            )));
        }
        Ok((member, identity))
    }

    pub(in crate::cluster) async fn make_member(
        &self,
        node: u16,
        founding: &Founding,
        joining: Joining,
    ) -> Result<()> {
        let asking = async {
            if node == self.node() {
                return self.join(&message(founding), joining).await;
            }
            let (mut client, request) = (self.shared.client(node)?, Request::new(message(founding)));
            match joining {
                Joining::Founding => client.found(request).await.map(drop),
                Joining::Later => client.join(request).await.map(drop),
            }
        };
        asked(node, asking).await
    }
}

/// The answer of another node, or why there is none.
async fn asked<T>(node: u16, asking: impl Future<Output = std::result::Result<T, Status>>) -> Result<T> {
    let why = match timeout(SILENCE, asking).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(status)) => match std::error::Error::source(&status) {
            // This node created the status, because it could not connect.
            Some(_) => format!("start it, or correct its address in the settings ({})", reason(&status)),
            None => reason(&status),
        },
        Err(_) => "it does not answer".to_owned(),
    };
    Err(lineate_node::Error::Peer { node, why }.into())
}

fn message(founding: &Founding) -> FoundingMessage {
    let voters = founding.voters.iter().map(PeerId::to_string).collect();
    FoundingMessage { store_id: founding.store_id.to_string(), voters }
}

fn parse(message: &FoundingMessage) -> Option<Founding> {
    let voters: Vec<PeerId> = message.voters.iter().map(|voter| voter.parse().ok()).collect::<Option<_>>()?;
    let is_whole = !voters.is_empty() && voters.is_sorted_by(|one, next| one < next);
    let store_id = message.store_id.parse().ok()?;
    is_whole.then_some(Founding { store_id, voters, is_done: false })
}
