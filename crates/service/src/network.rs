//! What operations need of the other nodes of a cluster. The server implements it.

use std::time::Duration;

use futures::future::BoxFuture;
use lineate_node::Node;
use lineate_proto::{peer::ReportReply, v1::FoundClusterReply};
use lineate_types::{PeerId, Principal};
use uuid::Uuid;

use crate::Result;

/// Whether a node that is let in is to vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vote {
    /// It only follows.
    Without,
    /// It votes when it has caught up.
    Own,
    /// The same, and the node with this number stops voting then.
    Of(u16),
}

/// A node with its address, and its progress or why it cannot be reached. The node that asks has neither.
pub type NodeReport = (u16, String, Option<Result<ReportReply, String>>);

/// The connections of a node to the others of its cluster.
pub trait ClusterNetwork: Send + Sync {
    /// The number of this node.
    fn node(&self) -> u16;

    /// How many connections and messages of other nodes were refused.
    fn refused(&self) -> u64;

    /// Asks every node in the settings for its progress.
    fn report(&self) -> BoxFuture<'_, Vec<NodeReport>>;

    /// Those of some peers whose node answers with an empty disk, or with another one.
    fn with_other_disks(&self, _peers: Vec<PeerId>) -> BoxFuture<'_, Vec<PeerId>> {
        Box::pin(async { Vec::new() })
    }

    /// Cancels a query of a caller on the other nodes. Returns false if none of those that can be reached answers it.
    fn cancel_query<'a>(&'a self, id: Uuid, caller: &'a Principal) -> BoxFuture<'a, bool>;

    /// Makes a cluster of the nodes in the settings.
    fn found(&self) -> BoxFuture<'_, Result<FoundClusterReply>>;

    /// Adds a node that is new or lost its disk, and sets whether it votes. Returns whether anything changed.
    fn replace<'a>(&'a self, here: &'a Node, node: u16, vote: Vote) -> BoxFuture<'a, Result<bool>>;

    /// Takes a node out, when the others have all files. Returns whether it was a member.
    fn remove<'a>(&'a self, here: &'a Node, node: u16) -> BoxFuture<'a, Result<bool>>;

    /// Transfers leadership to a node. Returns whether the leader changed.
    fn choose_leader<'a>(&'a self, here: &'a Node, node: u16) -> BoxFuture<'a, Result<bool>>;

    /// Transfers leadership if this node leads and has no space for new data. Returns when to call this again.
    fn hand_over_if_full<'a>(&'a self, here: &'a Node) -> BoxFuture<'a, Duration>;

    /// Whether this node has no space for new data, and another one leads or is expected to soon.
    fn expects_successor(&self, here: &Node) -> bool;
}
