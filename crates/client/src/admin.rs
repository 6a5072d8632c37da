//! The state of a server.

use lineate_proto::v1::{
    AcceptClockReply, AcceptClockRequest, ChooseLeaderRequest, CompareStatesReply, CompareStatesRequest,
    FoundClusterReply, FoundClusterRequest, HealthReply, HealthRequest, RemoveNodeRequest,
    ReplaceNodeRequest, StatusReply, StatusRequest,
};

use crate::{Client, Result, connect::service};

impl Client {
    /// Returns the version of the server and the size of its store.
    ///
    /// # Errors
    /// The server is unavailable.
    pub async fn status(&self) -> Result<StatusReply> {
        self.retry()
            .read(|attempt| {
                let mut admin = service!(attempt, admin_client::AdminClient);
                async move { admin.status(StatusRequest {}).await }
            })
            .await
    }

    /// Confirms that the server's system clock is right, so that it accepts writes again. `time_us` is the time of
    /// another clock.
    ///
    /// # Errors
    /// The two clocks differ, or the server is unavailable.
    pub async fn accept_clock(&self, time_us: i64) -> Result<AcceptClockReply> {
        // This is idempotent.
        self.retry()
            .read(|attempt| {
                let mut admin = service!(attempt, admin_client::AdminClient);
                async move { admin.accept_clock(AcceptClockRequest { time_us }).await }
            })
            .await
    }

    /// Forms a cluster from the nodes that the server knows of, unless they already form one.
    ///
    /// # Errors
    /// A node cannot be reached, or belongs to another cluster.
    pub async fn found_cluster(&self) -> Result<FoundClusterReply> {
        // This is idempotent.
        self.retry()
            .read(|attempt| {
                let mut admin = service!(attempt, admin_client::AdminClient);
                async move { admin.found_cluster(FoundClusterRequest {}).await }
            })
            .await
    }

    /// Adds a node that is new or lost its disk to the cluster, and sets whether it votes. Returns whether anything changed.
    ///
    /// # Errors
    /// The node cannot be reached or belongs to another cluster, or too few of the others can be reached.
    pub async fn replace_node(&self, node: u16, votes: bool) -> Result<bool> {
        self.replace(ReplaceNodeRequest { node: node.into(), without_vote: !votes, vote_of: None }).await
    }

    /// Like [`Self::replace_node`], but the node takes the vote of another one when it has caught up. That one stays in the cluster.
    ///
    /// # Errors
    /// Those of [`Self::replace_node`], or both nodes have a vote, or neither.
    pub async fn replace_voter(&self, node: u16, vote_of: u16) -> Result<bool> {
        let vote_of = Some(vote_of.into());
        self.replace(ReplaceNodeRequest { node: node.into(), without_vote: false, vote_of }).await
    }

    async fn replace(&self, request: ReplaceNodeRequest) -> Result<bool> {
        // This is idempotent.
        let replaced = self
            .retry()
            .read(|attempt| {
                let mut admin = service!(attempt, admin_client::AdminClient);
                async move { admin.replace_node(request).await }
            })
            .await?;
        Ok(replaced.changed)
    }

    /// Removes a node from the cluster. Returns whether it was a member.
    ///
    /// # Errors
    /// It is the last one, the others do not have all files, or too few of them can be reached.
    pub async fn remove_node(&self, node: u16) -> Result<bool> {
        // This is idempotent. A leader first transfers leadership, and the new leader removes it.
        let removed = self
            .retry()
            .read(|attempt| {
                let mut admin = service!(attempt, admin_client::AdminClient);
                async move { admin.remove_node(RemoveNodeRequest { node: node.into() }).await }
            })
            .await?;
        Ok(removed.changed)
    }

    /// Transfers leadership to a node. Returns whether the leader changed.
    ///
    /// # Errors
    /// The node has no vote, cannot be reached, or is too far behind.
    pub async fn choose_leader(&self, node: u16) -> Result<bool> {
        // This is idempotent.
        let chosen = self
            .retry()
            .read(|attempt| {
                let mut admin = service!(attempt, admin_client::AdminClient);
                async move { admin.choose_leader(ChooseLeaderRequest { node: node.into() }).await }
            })
            .await?;
        Ok(chosen.changed)
    }

    /// Compares the states of all nodes of the cluster after the same log entry.
    ///
    /// # Errors
    /// The server is unavailable, or takes too long to read its state.
    pub async fn compare_states(&self) -> Result<CompareStatesReply> {
        // The state does not change.
        self.retry()
            .read(|attempt| {
                let mut admin = service!(attempt, admin_client::AdminClient);
                async move { admin.compare_states(CompareStatesRequest {}).await }
            })
            .await
    }

    /// Returns whether the server accepts reads and writes.
    ///
    /// # Errors
    /// The server is unavailable.
    pub async fn health(&self) -> Result<HealthReply> {
        self.retry()
            .read(|attempt| {
                let mut admin = service!(attempt, admin_client::AdminClient);
                async move { admin.health(HealthRequest::default()).await }
            })
            .await
    }
}
