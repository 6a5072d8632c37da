//! Finishes a change of the voters, on whichever peer leads (`docs/design/cluster.md#changing-the-voters`).
//!
//! It has no state of its own: the next step follows from the members in the log.
//! 1. When the planned voters have caught up, the leader enters a joint configuration of the old voters and these.
//! 2. If it is not one of the new voters, it transfers leadership to one of them.
//! 3. The leader leaves the joint configuration.
//!
//! It is a part of the core, because a supervisor above consensus would not run in the simulation.

use super::{
    group::Group,
    membership::{Change, Members},
};
use crate::Result;

impl Group {
    /// Proposes the next step of an unfinished change, if this peer leads and the step is due.
    pub(super) fn supervise(&mut self) -> Result<()> {
        let Some(next) = self.next_members() else { return Ok(()) };
        self.stage_members(&next);
        self.flush()
    }

    /// Whether this peer votes only until the joint configuration is left.
    pub(super) fn is_outgoing(&self) -> bool {
        self.members.is_joint() && !self.voters().contains(&self.peer)
    }

    fn next_members(&self) -> Option<Members> {
        let change = self.members.change()?;
        if self.check_leads().is_err() || !self.has_applied_changes() {
            return None;
        }
        let after = self.members.after_change();
        match change {
            Change::Planned(planned) => {
                self.can_take_over(planned).then(|| after.during(Change::Joint(self.voters().to_vec())))
            }
            Change::Joint(_) => (!self.is_outgoing()).then_some(after),
        }
    }

    /// Whether all peers that get a vote, and a majority of the planned voters, answer and have caught up. Otherwise commands could
    /// have to wait for them, and a joint configuration cannot be undone.
    fn can_take_over(&self, planned: &[u64]) -> bool {
        let followers = self.followers().into_iter();
        let keeping_up = followers.filter(|other| other.is_alive && !self.is_far_behind(other.matched));
        let ready: Vec<u64> = keeping_up.map(|other| other.peer).chain([self.peer]).collect();
        let mut promoted = planned.iter().filter(|peer| !self.voters().contains(peer));
        promoted.all(|peer| ready.contains(peer))
            && planned.iter().filter(|peer| ready.contains(peer)).count() > planned.len() / 2
    }
}
