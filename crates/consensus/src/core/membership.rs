//! The peers of a group, and how they change (`docs/design/cluster.md#changing-the-voters`).
//!
//! One entry adds or removes at most one voter, and any number of learners. It can also plan other voters. The
//! supervisor gets there through a joint configuration, on whichever peer leads.
//!
//! Some peers do not vote. They get the log and can be read like the others, but they neither lead nor count for a quorum. So any number of
//! them makes no command slower.

use std::{collections::BTreeSet, sync::Arc};

use lineate_types::TimestampUs;
use raft::{
    StateRole,
    eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState},
};

use super::{
    effects::{Refusal, Ticket},
    group::Group,
    times::Mark,
};
use crate::{Error, Result, codec::envelope};

/// The peers that get the log of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    voters: Arc<[u64]>,
    learners: Arc<[u64]>,
    change: Option<Arc<Change>>,
}

/// A change of the voters that is not finished. Its peers are members, ascending, and differ from [`Members::voters`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// These peers are to be the voters, as soon as they have caught up.
    Planned(Vec<u64>),
    /// These peers were the voters. Elections, commits and reads still need a majority of them, too.
    Joint(Vec<u64>),
}

impl Members {
    /// The most peers that can vote.
    pub const VOTERS_MAX: usize = 64;
    /// The most peers without a vote.
    pub const LEARNERS_MAX: usize = 256;

    /// Peers that vote, and others that do not. A peer in both lists votes.
    pub fn new(voters: impl IntoIterator<Item = u64>, learners: impl IntoIterator<Item = u64>) -> Self {
        let voters: BTreeSet<u64> = voters.into_iter().collect();
        let learners: BTreeSet<u64> = learners.into_iter().filter(|peer| !voters.contains(peer)).collect();
        Self { voters: voters.into_iter().collect(), learners: learners.into_iter().collect(), change: None }
    }

    /// The peers that vote, ascending. In a joint configuration, the new ones.
    pub fn voters(&self) -> &Arc<[u64]> {
        &self.voters
    }

    /// The other peers, ascending.
    pub fn learners(&self) -> &Arc<[u64]> {
        &self.learners
    }

    /// All of them, ascending.
    pub fn all(&self) -> BTreeSet<u64> {
        self.voters.iter().chain(self.learners.iter()).copied().collect()
    }

    /// Whether a peer is one of them.
    pub fn contains(&self, peer: u64) -> bool {
        self.voters.contains(&peer) || self.learners.contains(&peer)
    }

    /// Whether a change of the voters is not finished.
    pub fn is_changing(&self) -> bool {
        self.change.is_some()
    }

    /// Whether decisions need a majority of the old voters and one of the new voters.
    pub fn is_joint(&self) -> bool {
        !self.outgoing().is_empty()
    }

    /// The members before the unfinished change of the voters; the current ones if there is none.
    #[must_use]
    pub fn before_change(&self) -> Self {
        match self.change() {
            Some(Change::Joint(outgoing)) => self.with_voters(outgoing),
            Some(Change::Planned(_)) | None => self.with_voters(&self.voters),
        }
    }

    /// The members after the unfinished change of the voters; the current ones if there is none.
    #[must_use]
    pub fn after_change(&self) -> Self {
        match self.change() {
            Some(Change::Planned(planned)) => self.with_voters(planned),
            Some(Change::Joint(_)) | None => self.with_voters(&self.voters),
        }
    }

    /// What to propose to get to other members. It replaces an earlier plan.
    ///
    /// Peers are added and removed at once. If a peer gets a vote, or several lose theirs, that is only planned.
    #[must_use]
    pub fn towards(&self, wanted: &Self) -> Self {
        let gains = wanted.voters.iter().any(|peer| !self.voters.contains(peer));
        if !gains && self.changed_voters(wanted) <= 1 {
            return wanted.clone();
        }
        let staying: Vec<u64> = self.voters.iter().copied().filter(|peer| wanted.contains(*peer)).collect();
        let first = wanted.with_voters(&staying);
        if first.voters == wanted.voters {
            return first;
        }
        first.during(Change::Planned(wanted.voters.to_vec()))
    }

    pub(crate) fn change(&self) -> Option<&Change> {
        self.change.as_deref()
    }

    /// The same voters and learners during a change.
    pub(crate) fn during(self, change: Change) -> Self {
        Self { change: Some(Arc::new(change)), ..self }
    }

    /// The old voters of a joint configuration; empty outside of one.
    pub(super) fn outgoing(&self) -> &[u64] {
        match self.change() {
            Some(Change::Joint(outgoing)) => outgoing.as_slice(),
            Some(Change::Planned(_)) | None => &[],
        }
    }

    /// The same peers, of which these vote, without a change.
    fn with_voters(&self, voters: &[u64]) -> Self {
        Self::new(voters.iter().copied(), self.all())
    }

    /// How many peers are voters of only one of the two.
    fn changed_voters(&self, other: &Self) -> usize {
        let only_in = |one: &[u64], other: &[u64]| one.iter().filter(|peer| !other.contains(peer)).count();
        only_in(&self.voters, &other.voters) + only_in(&other.voters, &self.voters)
    }

    /// Whether at least one votes, and there are not too many.
    fn fits(&self) -> bool {
        (1..=Self::VOTERS_MAX).contains(&self.voters.len()) && self.learners.len() <= Self::LEARNERS_MAX
    }

    /// The same for raft-rs, which calls no peer a learner while its vote counts.
    pub(crate) fn conf_state(&self) -> ConfState {
        let (learners_next, learners): (Vec<u64>, Vec<u64>) =
            self.learners.iter().copied().partition(|peer| self.outgoing().contains(peer));
        let state = ConfState::from((self.voters.to_vec(), learners));
        ConfState { voters_outgoing: self.outgoing().to_vec(), learners_next, ..state }
    }

    /// What raft-rs must apply to get to the members of the next entry.
    fn conf_changes_to(&self, next: &Self) -> Vec<ConfChangeV2> {
        let of = |changes: Vec<ConfChangeSingle>| ConfChangeV2 {
            changes: changes.into(),
            ..ConfChangeV2::default()
        };
        if self.is_joint() {
            // An empty change leaves a joint configuration.
            return vec![ConfChangeV2::default()];
        }
        let changes = self.changes_to(next);
        if next.is_joint() {
            // Otherwise raft-rs would leave it by itself, with an entry that is not in our format.
            return vec![ConfChangeV2 { transition: ConfChangeTransition::Explicit, ..of(changes) }];
        }
        // Together they would enter a joint configuration, although at most one of them changes a voter.
        changes.into_iter().map(|change| of(vec![change])).collect()
    }

    /// What raft-rs must do to get to other members: one change for each peer that differs.
    fn changes_to(&self, next: &Self) -> Vec<ConfChangeSingle> {
        let (before, after) = (self.all(), next.all());
        let new_in = |peers: &[u64], known: &[u64]| -> Vec<u64> {
            peers.iter().copied().filter(|peer| !known.contains(peer)).collect()
        };
        let of_kind = |kind: ConfChangeType, peers: Vec<u64>| {
            peers.into_iter().map(move |peer| {
                let mut change = ConfChangeSingle::default();
                change.set_change_type(kind);
                change.node_id = peer;
                change
            })
        };
        of_kind(ConfChangeType::AddNode, new_in(&next.voters, &self.voters))
            .chain(of_kind(ConfChangeType::AddLearnerNode, new_in(&next.learners, &self.learners)))
            .chain(of_kind(ConfChangeType::RemoveNode, before.difference(&after).copied().collect()))
            .collect()
    }
}

impl Group {
    /// The peers that get the log.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// See [`Members::voters`].
    pub fn voters(&self) -> &Arc<[u64]> {
        self.members.voters()
    }

    /// Proposes other members, usually those of [`Members::towards`]. Their voters may differ in one peer, which must not be this one.
    ///
    /// # Errors
    /// The outer error is fatal.
    pub fn propose_members(&mut self, members: &Members) -> Result<std::result::Result<Ticket, Refusal>> {
        if let Err(refusal) = self.check_leads() {
            return Ok(Err(refusal));
        }
        if !self.has_applied_changes() || self.members.is_joint() {
            return Ok(Err(Refusal::NotYet));
        }
        let is_one_step = *members != self.members
            && !members.is_joint()
            && self.members.changed_voters(members) <= 1
            && members.voters.contains(&self.peer);
        if !is_one_step || !members.fits() || !members.after_change().fits() {
            return Ok(Err(Refusal::NotOneMember));
        }
        let index = self.stage_members(members);
        Ok(Ok(Ticket { index, term: self.term(), commit_time: TimestampUs::MIN }))
    }

    /// Whether this leader has applied all changes of the members in its log. Only then may it propose another one.
    pub(super) fn has_applied_changes(&self) -> bool {
        // A leader may have an older change in its log that it does not know to be committed.
        self.has_applied_own_term() && self.changes.is_empty() && self.applied_members.is_empty()
    }

    /// Stages an entry with other members, and returns its index.
    pub(super) fn stage_members(&mut self, members: &Members) -> u64 {
        let index = self.stage(envelope::change_to(members), Mark::None);
        self.changes.push_back(index);
        index
    }

    /// Takes note of committed members.
    pub(super) fn change_members(&mut self, index: u64, members: Members) -> Result<()> {
        self.changes.pop_front_if(|change| *change <= index);
        for change in self.members.conf_changes_to(&members) {
            self.node.apply_conf_change(&change).map_err(Error::Raft)?;
        }
        tracing::info!(?members, "the members changed");
        let votes = members.voters.contains(&self.peer) || members.outgoing().contains(&self.peer);
        let before = std::mem::replace(&mut self.members, members);
        self.applied_members.push_back((index, before));
        if self.leads() && !votes {
            // An earlier leader took the vote of this one.
            self.node.raft.become_follower(self.term(), raft::INVALID_ID);
            self.refresh();
        }
        Ok(())
    }

    /// Whether no other peer votes.
    pub(super) fn is_only_voter(&self) -> bool {
        **self.voters() == [self.peer] && !self.members.is_joint()
    }

    /// Whether this peer knows all committed changes of the members.
    pub(super) fn knows_members(&self) -> bool {
        let committed = self.committed();
        self.changes.front().is_none_or(|change| *change > committed)
    }

    /// Ends a campaign during which this peer learned that the members changed. raft-rs does the same for changes in entries of its own.
    pub(super) fn give_up_campaign(&mut self) {
        let campaigns = matches!(self.node.raft.state, StateRole::PreCandidate | StateRole::Candidate);
        if campaigns && !self.knows_members() {
            self.node.raft.become_follower(self.term(), raft::INVALID_ID);
        }
    }

    /// Asks a voter to lead, if this peer does. It has to catch up first, and may refuse.
    ///
    /// # Errors
    /// Any error is fatal.
    pub fn let_lead(&mut self, peer: u64) -> Result<()> {
        if self.check_leads().is_ok() && peer != self.peer && self.voters().contains(&peer) {
            self.flush()?;
            self.node.transfer_leader(peer);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[u64], learners: &[u64]) -> Members {
        Members::new(voters.iter().copied(), learners.iter().copied())
    }

    #[test]
    fn votes_are_only_planned_and_everything_else_changes_at_once() {
        let before = members(&[1, 2, 3], &[4]);
        let planned = |first: Members, voters: &[u64]| first.during(Change::Planned(voters.to_vec()));
        for (wanted, expected) in [
            (members(&[1, 2], &[4, 5]), members(&[1, 2], &[4, 5])),
            (members(&[1, 2], &[3, 4]), members(&[1, 2], &[3, 4])),
            (members(&[1], &[2, 3, 4]), planned(members(&[1, 2, 3], &[4]), &[1])),
            (members(&[1, 2, 5], &[4]), planned(members(&[1, 2], &[4, 5]), &[1, 2, 5])),
            (members(&[1, 2, 4], &[3]), planned(members(&[1, 2, 3], &[4]), &[1, 2, 4])),
        ] {
            let first = before.towards(&wanted);
            assert_eq!(first, expected);
            assert_eq!(first.after_change(), wanted);
        }
    }

    #[test]
    fn each_peer_that_differs_is_one_change() {
        let before = members(&[1, 2, 3], &[4, 5]);
        for (after, expected) in [
            (members(&[1, 2, 3], &[4, 5]), vec![]),
            (members(&[1, 2, 3, 6], &[4, 5]), vec![(ConfChangeType::AddNode, 6)]),
            (members(&[1, 2, 3], &[4, 5, 6]), vec![(ConfChangeType::AddLearnerNode, 6)]),
            (members(&[1, 2, 3, 4], &[5]), vec![(ConfChangeType::AddNode, 4)]),
            (members(&[1, 2], &[3, 4, 5]), vec![(ConfChangeType::AddLearnerNode, 3)]),
            (members(&[1, 2], &[4, 5]), vec![(ConfChangeType::RemoveNode, 3)]),
            (members(&[1, 2, 3], &[5]), vec![(ConfChangeType::RemoveNode, 4)]),
            (members(&[1, 3, 4], &[5]), vec![(ConfChangeType::AddNode, 4), (ConfChangeType::RemoveNode, 2)]),
        ] {
            let changes = before.changes_to(&after);
            let found: Vec<_> =
                changes.iter().map(|change| (change.get_change_type(), change.node_id)).collect();
            assert_eq!(found, expected, "{after:?}");
        }
        assert_eq!(members(&[2, 1, 2], &[3, 1]), members(&[1, 2], &[3]));
    }
}
