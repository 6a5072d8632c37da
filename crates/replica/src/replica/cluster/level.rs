//! Raises the level of the store when all nodes support a greater one (`docs/design/cluster.md#levels`).
//!
//! No node of a cluster is ever below the level of the store:
//! - the leader asks all of them. It knows them when an entry of its term is applied, since the log has all earlier changes before that;
//! - it proposes the level in the same term, in which no other node can change the members;
//! - a leader only lets a node in that supports as much as itself (`lineate_server::cluster`).

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use lineate_consensus::GroupStatus;
use lineate_state::{
    command::Command,
    level::{Level, RaiseLevel},
};
use lineate_types::{PeerId, program_version};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    Error, Result,
    replica::{Replica, WorkingLevel, keeps_up, system},
};

/// How often a leader asks the others what they support.
const PAUSE: Duration = Duration::from_secs(2);
/// The time between two attempts while requests wait for a level.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long a request waits for a level, since a new cluster first elects its leader.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to say what it supports. It is shorter than [`LEVEL_TIMEOUT`], so that a refusal can name a node that hangs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The greatest level that each member supports; `None` if it did not answer.
struct Support(Vec<(PeerId, Option<Level>)>);

impl Support {
    /// The level of each member, if all have answered.
    fn of_all(&self) -> Option<BTreeMap<u64, Level>> {
        self.0.iter().map(|(peer, level)| Some((peer.0, (*level)?))).collect()
    }

    /// Whether a member has answered that it does not support a level.
    fn is_outdated(&self, needed: Level) -> bool {
        self.0.iter().any(|(_, level)| level.is_some_and(|level| level < needed))
    }

    /// What to do about the members that keep the store from a level. `None` if there are none.
    fn remedy(&self, needed: Level) -> Option<String> {
        let remedy = |(peer, level): &(PeerId, Option<Level>)| match (peer.node(), *level) {
            (_, Some(level)) if level >= needed => None,
            (node, Some(_)) => Some(format!("upgrade node {node} to release {}", program_version::get())),
            (node, None) => Some(format!(
                "node {node} does not answer: start it, or run `lineate cluster remove {node}`, or `lineate cluster replace {node}` if \
                 it has a new disk"
            )),
        };
        let remedies: Vec<String> = self.0.iter().filter_map(remedy).collect();
        (!remedies.is_empty()).then(|| remedies.join("; "))
    }
}

impl Replica {
    /// Whether the store has the lowest level at which a node works.
    #[inline]
    pub fn working_level(&self) -> &WorkingLevel {
        &self.commands.working_level
    }

    /// The level of the store, and the greatest one that this node supports.
    fn levels(&self) -> (Level, Level) {
        let meta = self.meta();
        (meta.level(), meta.supported_level())
    }

    /// Raises the level as soon as this node leads and all nodes support a greater one. Runs until the store has the greatest level that
    /// this node supports, or the node stops.
    pub async fn raise_level_when_possible(self, stop: CancellationToken) {
        let raising = async {
            loop {
                let (level, supported) = self.levels();
                if level >= supported {
                    return;
                }
                if let Err(error) = self.raise_level().await {
                    tracing::debug!(%error, "the level of the store was not raised, will retry");
                }
                if self.working_level().is_reached() {
                    sleep(PAUSE).await;
                } else {
                    self.note_remedy().await;
                    sleep(RETRY_PAUSE).await;
                }
            }
        };
        stop.run_until_cancelled(raising).await;
    }

    /// Finds the nodes that keep this one from working. So refusals and probes can name them without asking anyone.
    async fn note_remedy(&self) {
        let log = self.commands.status();
        // For a node that is behind, the level may have risen long ago, and the members may be others.
        let remedy = match log.leader.is_some() && log.applied_term == log.term && keeps_up(&log) {
            true => self.ask_for_support().await.remedy(Level::LOWEST_WORKING),
            false => None,
        };
        self.working_level().set_remedy(remedy);
    }

    /// Waits a few seconds at most until the store has the lowest level at which a node works. Does not wait if that needs an operator.
    ///
    /// # Errors
    /// The level is still too low. The message names the nodes that run an earlier release or do not answer.
    pub async fn wait_for_working_level(&self) -> Result<()> {
        let (level, since) = (self.working_level(), Instant::now());
        while !level.is_reached() && !level.is_held_back() && since.elapsed() < LEVEL_TIMEOUT {
            self.commands.check_majority()?;
            let _ = timeout(RETRY_PAUSE, level.reached()).await;
        }
        level.check()
    }

    /// Makes sure that the store has a level that some change needs. During a rolling upgrade, it has that of the previous release.
    ///
    /// # Errors
    /// Some nodes run an earlier release or do not answer; the message names them. Or this node does not lead.
    pub async fn require_level(&self, needed: Level) -> Result<()> {
        let since = Instant::now();
        while self.meta().level() < needed {
            let raised = self.raise_level().await;
            if self.meta().level() >= needed {
                break;
            }
            let support = self.ask_for_support().await;
            if !support.is_outdated(needed) && since.elapsed() < LEVEL_TIMEOUT {
                sleep(RETRY_PAUSE).await;
                continue;
            }
            let Some(remedy) = support.remedy(needed) else { return raised.and(Err(Error::NotReady)) };
            return Err(Error::State(lineate_state::Error::Conflict(format!(
                "nothing was applied: this change needs level {needed} of the store, which all nodes must support; {remedy}"
            ))));
        }
        Ok(())
    }

    /// Asks all members at once what they support.
    async fn ask_for_support(&self) -> Support {
        let (here, (_, supported)) = (self.commands.status().peer, self.levels());
        let ask = |peer: PeerId| {
            let asking = self.peers.as_ref().filter(|_| peer.0 != here).map(|peers| peers.view_of(peer));
            async move {
                let Some(asking) = asking else { return (peer, Some(supported)) };
                let view = timeout(ANSWER_TIMEOUT, asking).await.ok().and_then(Result::ok);
                (peer, view.map(|view| view.supported_level))
            }
        };
        let answers: Vec<_> = self.commands.members().all().into_iter().map(ask).collect();
        Support(join_all(answers).await)
    }

    /// Raises the level, if this node leads and all nodes say that they support a greater one.
    ///
    /// # Errors
    /// The command cannot be replicated.
    pub async fn raise_level(&self) -> Result<()> {
        let GroupStatus { leads, term, applied_term, .. } = self.commands.status();
        // Without a cluster the members are known. Its first read can be answered before the status shows what was applied.
        if !leads || (self.peers.is_some() && applied_term != term) {
            return Ok(());
        }
        let Some(nodes) = self.ask_for_support().await.of_all() else { return Ok(()) };
        let (level, _) = self.levels();
        let Some(raise) = RaiseLevel::above(level, program_version::get(), nodes) else { return Ok(()) };
        tracing::info!(level = raise.level.0, "all nodes support a greater level of the store; using it");
        self.commands.propose_in(term, &system(), Command::RaiseLevel(raise)).await
    }
}
