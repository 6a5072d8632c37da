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
use lineate_types::program_version;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    Error, Result,
    peers::Peers,
    replica::{Replica, system},
};

/// How often a leader asks the others what they support.
const PAUSE: Duration = Duration::from_secs(2);
/// How long a request waits for a level, since the nodes of a new cluster may still be starting.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two attempts of such a request.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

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

    /// Makes sure that the store has the level that some definitions need.
    ///
    /// # Errors
    /// Some nodes run an earlier release or do not answer; the message names them. Or this node does not lead.
    pub async fn require_level(&self, needed: Level) -> Result<()> {
        let since = Instant::now();
        while self.meta().level() < needed {
            let raised = self.raise_level(self.peers.as_deref()).await;
            if self.meta().level() >= needed {
                break;
            }
            let (outdated, silent) = self.nodes_without(needed).await;
            let remedy = if !outdated.is_empty() {
                format!("upgrade {} to release {} first", outdated.join(", "), program_version::get())
            } else if since.elapsed() < LEVEL_TIMEOUT {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            } else if !silent.is_empty() {
                format!("no answer came from {}; start or remove what is missing", silent.join(", "))
            } else {
                return raised.and(Err(Error::NotReady));
            };
            return Err(Error::State(lineate_state::Error::Conflict(format!(
                "nothing was applied: this change needs level {needed} of the store, which all nodes must support; {remedy}"
            ))));
        }
        Ok(())
    }

    /// Names the nodes that do not support a level, and those that do not answer.
    async fn nodes_without(&self, level: Level) -> (Vec<String>, Vec<String>) {
        let (mut outdated, mut silent) = (Vec::new(), Vec::new());
        let Some(peers) = &self.peers else { return (outdated, silent) };
        let here = self.commands.status().peer;
        for peer in self.commands.members().all() {
            let title = format!("node {}", peer.node());
            let supported = match peer.0 == here {
                true => Ok(self.levels().1),
                false => peers.view_of(peer).await.map(|view| view.supported_level),
            };
            match supported {
                Ok(supported) if supported >= level => {}
                Ok(_) => outdated.push(title),
                Err(_) => silent.push(title),
            }
        }
        (outdated, silent)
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
        let Some(raise) = RaiseLevel::above(level, program_version::get(), nodes) else { return Ok(()) };
        tracing::info!(level = raise.level.0, "all nodes support a greater level of the store; using it");
        self.commands.propose_in(term, &system(), Command::RaiseLevel(raise)).await
    }
}
