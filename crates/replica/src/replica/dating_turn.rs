//! The turn in which the rows of a view are dated (`docs/design/definitions.md#dating-changes`).

use lineate_state::command::Command;
use lineate_types::{Principal, ViewDefinition};

use super::Replica;
use crate::{
    Result,
    queued_events::{DatingTurn, QueuedPush},
};

impl Replica {
    /// Waits for the turn of a view, and until all earlier writes that may have one of some events are applied. `events` are the hashes
    /// of those that the caller writes, and `None` stands for any event. The turn is taken before any other lock.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn take_dating_turn(
        &self,
        view: &ViewDefinition,
        principal: &Principal,
        events: Option<&[u64]>,
    ) -> Result<(DatingTurn, QueuedPush)> {
        let mut turn = self.event_turns.queued_events(view).lock_owned().await;
        let (queued, must_wait) = turn.add(events);
        // The search must also find all that an earlier leader has acknowledged.
        let status = self.commands.status();
        if must_wait || (status.leads && status.applied_term != status.term) {
            // This changes nothing, but follows the earlier writes in the log.
            self.commands.propose(principal, None, Command::Freeze(Vec::new())).await?;
            turn.settle();
        }
        Ok((turn, queued))
    }
}
