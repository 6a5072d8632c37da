//! Asks the leader what its sources are doing.

use lineate_types::{ErrorKind, Name, PeerId};

use crate::{Error, Result, api::SourceStatus, replica::Replica};

impl Replica {
    /// The sources of a project, or of all, as another node that leads knows them.
    ///
    /// # Errors
    /// No other node leads, or it cannot be reached.
    pub async fn sources_of_leader(&self, project: Option<Name>) -> Result<Vec<SourceStatus>> {
        let log = self.commands.status();
        match (&self.peers, log.leader.filter(|leader| *leader != log.peer)) {
            (Some(peers), Some(leader)) => peers.source_statuses(PeerId(leader), project).await,
            _ => Err(Error::Query {
                kind: ErrorKind::Unavailable,
                why: "only the leader knows what sources are doing, and there is none yet; retry".to_owned(),
            }),
        }
    }
}
