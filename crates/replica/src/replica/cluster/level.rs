//! Raises the level of the store when all nodes support a greater one (`docs/design/cluster.md#levels`).
//!
//! No node of a cluster is ever below the level of the store:
//! - the leader asks all of them. It knows them when an entry of its term is applied, since the log has all earlier changes before that;
//! - it proposes the level in the same term, in which no other node can change the members;
//! - a leader only lets a node in that supports as much as itself (`lineate_server::cluster`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use lineate_consensus::GroupStatus;
use lineate_state::{
    command::Command,
    level::{Level, RaiseLevel},
};
use tokio_util::sync::CancellationToken;

use crate::{
    Result,
    peers::Peers,
    replica::{Replica, system},
};

/// How often a leader asks the others what they support.
const PAUSE: Duration = Duration::from_secs(2);
/// The release of this node.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

impl Replica {
    /// The level of the store, and the greatest one that this node supports.
    fn levels(&self) -> (Level, Level) {
        let meta = self.meta();
        (meta.level(), meta.supported_level())
    }

    /// Raises the level as soon as this node leads and all nodes support a greater one. Runs until the store has the greatest level that
    /// this node supports, or the node stops.
    pub async fn raise_level_when_possible(self, peers: Arc<dyn Peers>, stop: CancellationToken) {
        loop {
            let (level, supported) = self.levels();
            if level >= supported {
                return;
            }
            let raised = stop.run_until_cancelled(self.raise_level(Some(peers.as_ref()))).await;
            if let Some(Err(error)) = raised {
                tracing::debug!(%error, "the level of the store was not raised, will retry");
            }
            if stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await.is_none() {
                return;
            }
        }
    }

    /// Raises the level, if this node leads and all nodes support a greater one. `peers` are the other nodes of a cluster.
    ///
    /// # Errors
    /// A node does not answer, or the command cannot be replicated.
    pub async fn raise_level(&self, peers: Option<&dyn Peers>) -> Result<()> {
        let GroupStatus { leads, term, applied_term, peer: here, .. } = self.commands.status();
        if !leads || applied_term != term {
            return Ok(());
        }
        let (level, supported) = self.levels();
        let mut nodes = BTreeMap::new();
        for node in self.commands.members().all() {
            let supports = match peers {
                Some(peers) if node.0 != here => peers.view_of(node).await?.supported_level,
                _ => supported,
            };
            nodes.insert(node.0, supports);
        }
        let Some(raise) = RaiseLevel::above(level, RELEASE, nodes) else { return Ok(()) };
        tracing::info!(level = raise.level.0, "all nodes support a greater level of the store; using it");
        self.commands.propose_in(term, &system(), Command::RaiseLevel(raise)).await
    }
}
