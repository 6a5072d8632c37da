//! Keeps each event under one second key (`docs/design/windows.md#events-that-move`).
//!
//! Invariant: under each key that a version of an event names, a copy with an identity has a row for every version that can decide the
//! event. That is a tombstone if the version names another key, or none. So readers choose the same version under each key.

mod loads;
mod pushes;
mod search;
mod stored_times;
mod tombstones;

use lineate_replica::{Replica, event_turns::EventTurn, queued_events::DatingTurn};
use lineate_state::command::Command;
use lineate_types::{Principal, TimestampUs, ViewDefinition};
use tokio::sync::RwLockWriteGuard;

pub(crate) use self::{
    loads::complete_loads,
    pushes::{complete_push, edit_writes},
    search::add_to_new_copy,
};
use crate::Result;

/// Stands for the commit time of the rows that are being written.
const PENDING: TimestampUs = TimestampUs::MAX;

/// Keeps other writers of some histories waiting. It must be dropped only after the command is queued.
#[must_use]
pub(crate) struct WriteTurns {
    term: u64,
    held: Vec<EventTurn>,
    /// Set if the rows were dated, or are copies that a dated row must know.
    pub(super) dating: Option<DatingTurn>,
}

impl WriteTurns {
    /// Must be called before the first search.
    pub(crate) fn begin(replica: &Replica) -> Self {
        Self { term: replica.commands.status().term, held: Vec::new(), dating: None }
    }

    /// Must be called just before the command is queued.
    ///
    /// # Errors
    /// Another leader may have written since the search for earlier versions.
    pub(crate) fn check(&self, replica: &Replica) -> Result<()> {
        if (self.held.is_empty() && self.dating.is_none()) || replica.commands.status().term == self.term {
            return Ok(());
        }
        Err(lineate_consensus::Error::NoQuorum { waited_for: "the earlier versions of events" }.into())
    }

    /// Waits until all commands that this node has queued are applied.
    async fn settle(&self, replica: &Replica, principal: &Principal) -> Result<()> {
        // This changes nothing, but follows them in the log.
        replica.commands.propose_in(self.term, principal, Command::Freeze(Vec::new())).await
    }
}

/// If a copy with an identity is among some new views, makes pushes wait until the result is dropped. Otherwise a push could follow
/// the definition in the log without knowing of the copy.
pub(crate) async fn hold_pushes<'r>(
    replica: &'r Replica,
    views: &[ViewDefinition],
) -> Option<RwLockWriteGuard<'r, bool>> {
    if views.iter().all(|view| view.copy_identity().is_none()) {
        return None;
    }
    let mut has_new_copy = replica.event_turns.has_new_copy.write().await;
    *has_new_copy = true;
    Some(has_new_copy)
}
