//! The node as a member of a cluster.

use std::time::Duration;

use lineate_replica::{WorkingLevel, blobs::KeptOutputs, keeps_up, peers::Members, system};
use lineate_state::command::Command;
use lineate_types::{BucketRange, PeerId};

use crate::{
    Result,
    api::{Follower, Freshness, StateHash},
    node::Node,
};

/// The node as a member of a cluster. Returned by [`Node::cluster`].
#[derive(Clone, Copy)]
pub struct ClusterHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl<'a> ClusterHandle<'a> {
    /// For each range of buckets, the nodes that hold its files. Empty if all nodes hold all files.
    pub fn holders_of_ranges(self) -> Vec<Vec<PeerId>> {
        let Ok(placement) = self.node.inner.replica.blobs.placement() else { return Vec::new() };
        let members = placement.members();
        let held: Vec<_> = members.iter().map(|member| (*member, placement.ranges_of(*member))).collect();
        let of_range = |range| held.iter().filter(move |(_, ranges)| ranges.contains(range));
        let holders: Vec<Vec<PeerId>> =
            BucketRange::all().map(|range| of_range(range).map(|(member, _)| *member).collect()).collect();
        if holders.iter().all(|holders| holders.len() == members.len()) { Vec::new() } else { holders }
    }

    /// Which peer of its cluster this node is; [`PeerId::LONE`] if the store is not a cluster.
    #[inline]
    pub fn peer(self) -> PeerId {
        self.node.inner.membership.peer
    }

    /// The nodes of the cluster.
    pub fn members(self) -> Members {
        self.node.inner.replica.commands.members()
    }

    /// Whether this node was taken out of its cluster, as far as it knows. Then it has no leader, and answers nothing.
    #[inline]
    pub fn is_removed(self) -> bool {
        self.node.inner.replica.is_removed()
    }

    /// Whether the store has the lowest level at which a node works. A store without a cluster has it once it is open.
    #[inline]
    pub fn working_level(self) -> &'a WorkingLevel {
        self.node.inner.replica.working_level()
    }

    /// Waits a few seconds at most until the store has that level.
    ///
    /// # Errors
    /// The level is still too low. The message names the nodes that run an earlier release or do not answer.
    pub async fn wait_for_working_level(self) -> Result<()> {
        self.node.inner.replica.wait_for_working_level().await
    }

    /// Records which nodes the cluster is to have, and which of them are to vote. Nodes are added and removed at once. A node gets a vote
    /// when it has caught up, from whichever node leads then ([`Members::is_changing`]).
    ///
    /// # Errors
    /// This node does not lead, or an earlier step is not complete. Nothing would change, several voters would be removed, or this node
    /// would lose its vote at once. The members are not the `known` ones any more, from which the new ones were derived.
    pub async fn change_members(self, known: &Members, members: &Members) -> Result<()> {
        self.node.inner.replica.commands.change_members(known, members).await
    }

    /// Transfers leadership to a node, and waits for that up to a limit. Returns whether it leads then: it may have no vote, or be too far
    /// behind.
    pub async fn let_lead(self, peer: PeerId, within: Duration) -> bool {
        self.node.inner.replica.commands.let_lead(peer, within).await
    }

    /// Transfers leadership to another node, and waits for that, up to a limit. Returns immediately if this node does
    /// not lead, or if it is alone.
    pub async fn hand_over(self, within: Duration) {
        self.node.inner.replica.commands.hand_over(within).await;
    }

    /// Waits until the state of this node includes everything that was acknowledged before this call, by any node. Then
    /// reads of the state are linearizable.
    ///
    /// # Errors
    /// Returns an error if the leader cannot be reached, or if this node is too far behind.
    pub async fn include_acknowledged(self) -> Result<()> {
        self.include(Freshness::default()).await
    }

    /// Waits until the state of this node is as fresh as this.
    ///
    /// # Errors
    /// As [`Self::include_acknowledged`], unless the state is fresh enough already.
    pub async fn include(self, freshness: Freshness) -> Result<()> {
        self.node.inner.replica.commands.read_within(freshness).await.map(|_| ())
    }

    /// Whether this node has applied nearly everything that it knows to be committed. If not, reads of it would wait for a
    /// long time.
    #[inline]
    pub fn keeps_up(self) -> bool {
        keeps_up(&self.node.health().log())
    }

    /// Checks that there is a leader, or that enough nodes can be reached to elect one soon. Never waits.
    ///
    /// # Errors
    /// Returns an error that names the missing nodes ([`Error::missing_nodes`](crate::Error::missing_nodes)).
    #[inline]
    pub fn check_majority(self) -> Result<()> {
        self.node.inner.replica.commands.check_majority()
    }

    /// The other nodes of the cluster and their progress. Empty if this node does not lead. Never waits.
    pub fn followers(self) -> Vec<Follower> {
        self.node.inner.replica.commands.followers()
    }

    /// Makes every node of the cluster hash its state after the same log entry ([`Self::state_hash`]). The state does not change.
    ///
    /// # Errors
    /// Returns an error if the command cannot be replicated.
    pub async fn compare_states(self) -> Result<()> {
        self.node.inner.replica.commands.propose(&system(), None, Command::CompareStates).await.map(drop)
    }

    /// The hash of the state after the last [`Self::compare_states`], once it is computed. None if there was none since the
    /// node was opened.
    pub fn state_hash(self) -> Option<StateHash> {
        self.node.inner.replica.hashed_state.get()
    }

    /// How many ranges of buckets other nodes joined for the training sets of this one, since it was opened.
    pub fn remote_joins(self) -> u64 {
        self.node.inner.replica.blobs.remote_joins()
    }

    /// How many ranges of buckets were joined again because another node failed to join them for this one, since it was opened.
    pub fn failed_joins(self) -> u64 {
        self.node.inner.replica.blobs.failed_joins()
    }

    /// The outputs of the tasks that this node ran for others. `None` if the store is not a cluster.
    pub fn kept_outputs(self) -> Option<&'a KeptOutputs> {
        self.node.inner.replica.blobs.kept_outputs()
    }
}
