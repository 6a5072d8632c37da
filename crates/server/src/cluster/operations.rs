//! The network as the operations of `lineate-service` use it.

use std::time::Duration;

use futures::{FutureExt, future::BoxFuture};
use lineate_node::Node;
use lineate_proto::v1::FoundClusterReply;
use lineate_service::{
    Result,
    network::{ClusterNetwork, NodeReport, Vote},
};
use lineate_types::{PeerId, Principal};
use uuid::Uuid;

use super::{Network, members::waiting::found};

impl ClusterNetwork for Network {
    fn node(&self) -> u16 {
        Self::node(self)
    }

    fn refused(&self) -> u64 {
        Self::refused(self)
    }

    fn report(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        Self::report(self).boxed()
    }

    fn with_other_disks(&self, peers: Vec<PeerId>) -> BoxFuture<'_, Vec<PeerId>> {
        Self::with_other_disks(self, peers).boxed()
    }

    fn cancel_query<'a>(&'a self, id: Uuid, caller: &'a Principal) -> BoxFuture<'a, bool> {
        Self::cancel_query(self, id, caller).boxed()
    }

    fn found(&self) -> BoxFuture<'_, Result<FoundClusterReply>> {
        found(self).boxed()
    }

    fn replace<'a>(&'a self, here: &'a Node, node: u16, vote: Vote) -> BoxFuture<'a, Result<bool>> {
        Self::replace(self, here, node, vote).boxed()
    }

    fn remove<'a>(&'a self, here: &'a Node, node: u16) -> BoxFuture<'a, Result<bool>> {
        Self::remove(self, here, node).boxed()
    }

    fn choose_leader<'a>(&'a self, here: &'a Node, node: u16) -> BoxFuture<'a, Result<bool>> {
        Self::choose_leader(self, here, node).boxed()
    }

    fn hand_over_if_full<'a>(&'a self, here: &'a Node) -> BoxFuture<'a, Duration> {
        Self::hand_over_if_full(self, here).boxed()
    }

    fn expects_successor(&self, here: &Node) -> bool {
        Self::expects_successor(self, here)
    }
}
