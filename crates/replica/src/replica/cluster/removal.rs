//! Finds out whether this node was taken out of its cluster.
//!
//! A node that is taken out does not always learn of it: from then on the leader sends it nothing. It may know that
//! it is no longer a member, or only notice that there is no leader. So it asks the others.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use lineate_types::PeerId;
use tokio_util::sync::CancellationToken;

use crate::{
    peers::{PeerView, Peers},
    replica::Replica,
};

/// The interval at which a node checks whether it still belongs to its cluster.
const PAUSE: Duration = Duration::from_secs(1);
/// After this many failed checks in a row, it asks the other nodes. An election takes less time.
const CHECKS: usize = 3;

/// Whether this node is not a member, according to others that know a leader. Clones share the value.
#[derive(Clone, Default)]
pub(crate) struct Removal(Arc<AtomicBool>);

impl Replica {
    /// Whether this node does not belong to its cluster, as far as it knows.
    #[inline]
    pub fn is_removed(&self) -> bool {
        self.removal.0.load(Ordering::Relaxed) && !self.belongs()
    }

    /// Whether this node is a member and knows a leader.
    fn belongs(&self) -> bool {
        let status = self.commands.status();
        status.leader.is_some() && self.commands.members().all().contains(&PeerId(status.peer))
    }

    /// Asks the other nodes about this one while there is no leader. Runs until the node stops.
    pub async fn watch_removal(self, here: PeerId, peers: Arc<dyn Peers>, stop: CancellationToken) {
        let mut checks = 0;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(PAUSE) => {}
            }
            if self.belongs() {
                checks = 0;
                self.removal.0.store(false, Ordering::Relaxed);
                continue;
            }
            checks += 1;
            if checks < CHECKS {
                continue;
            }
            let members = self.commands.members().all();
            // Its own state can also be from before it was let in.
            let knows_others_only = !members.is_empty() && !members.contains(&here);
            let others = members.into_iter().filter(|member| *member != here);
            // One that hangs would hold up this node when it stops.
            let asking = join_all(others.map(|other| peers.view_of(other)));
            let Some(views) = stop.run_until_cancelled(asking).await else { return };
            let is_removed = excluded(views.iter().flatten(), here).unwrap_or(knows_others_only);
            if self.removal.0.swap(is_removed, Ordering::Relaxed) != is_removed && is_removed {
                tracing::warn!("this node was taken out of its cluster");
            }
        }
    }
}

/// Whether a node of a working cluster says that a peer is not a member. `None` if there is none.
fn excluded<'v>(views: impl Iterator<Item = &'v PeerView>, peer: PeerId) -> Option<bool> {
    let working = views.filter(|view| view.has_leader);
    working.map(|view| !view.members.contains(&peer)).reduce(|one, other| one || other)
}

#[cfg(test)]
mod tests {
    use lineate_state::level::Level;

    use super::*;

    #[test]
    fn only_nodes_with_a_leader_are_believed() {
        let [here, other] = [PeerId::new(1, 7), PeerId::new(2, 7)];
        let view = |members: &[PeerId], has_leader| PeerView {
            supported_level: Level::FIRST,
            members: members.to_vec(),
            has_leader,
        };
        assert_eq!(excluded([&view(&[other], true), &view(&[here], false)].into_iter(), here), Some(true));
        assert_eq!(excluded([&view(&[here, other], true)].into_iter(), here), Some(false));
        assert_eq!(excluded([&view(&[other], false)].into_iter(), here), None);
    }
}
