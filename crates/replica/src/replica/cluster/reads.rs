//! Passes recorded reads on to the leader.

use bytes::Bytes;
use lineate_types::PeerId;

use crate::{Error, Result, replica::Replica};

impl Replica {
    /// Lets another node that leads commit some encoded reads.
    ///
    /// # Errors
    /// No other node leads, it cannot be reached, or it cannot commit them.
    pub async fn send_reads(&self, rows: Bytes) -> Result<()> {
        let log = self.commands.status();
        match (&self.peers, log.leader.filter(|leader| *leader != log.peer)) {
            (Some(peers), Some(leader)) => peers.record_reads(PeerId(leader), rows).await,
            _ => self.commands.check_majority().and(Err(Error::NotReady)),
        }
    }
}
