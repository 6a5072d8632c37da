//! Changes the members of the cluster, as an operator does with `lineate cluster replace` and `lineate cluster remove`.
//!
//! The wanted members are proposed once, and whichever node leads finishes the change. The leader also raises the level of the store when
//! all members were upgraded.

use std::collections::BTreeMap;

use lineate_consensus::Members;
use lineate_state::level::{Level, RaiseLevel};
use lineate_storage::blob::BlobStore;
use lineate_types::Hash;

use crate::{
    Result,
    faults::Act,
    node::Node,
    process::Process,
    release::{EARLIER, LATER},
    schedule::Event,
    settings::Flaw,
    simulation::Simulation,
};

/// The minimum number of voters. One of them can lose its disk.
const VOTERS_MIN: usize = 3;

impl Simulation {
    /// Adds a node to the members, removes one, or changes who votes, unless an earlier change is not finished.
    pub(crate) fn resize(&mut self) {
        if !self.is_complete() {
            return;
        }
        let spare = (0..self.nodes.len()).find(|node| !self.members.contains(node));
        if let Some(taker) = self.learners.first().copied().or(spare)
            && self.random.chance(500)
        {
            return self.move_vote(taker);
        }
        let voters = self.members.len() - self.learners.len();
        match spare {
            Some(spare) if self.members.len() <= VOTERS_MIN || self.random.chance(500) => {
                self.members.push(spare);
                if self.random.chance(500) {
                    self.learners.insert(spare);
                }
            }
            _ => {
                let place = self.random.below(self.members.len() as u64) as usize;
                let Some(chosen) = self.members.get(place).copied() else { return };
                let is_removed = self.random.chance(500);
                if !self.learners.remove(&chosen) {
                    if voters <= VOTERS_MIN {
                        return;
                    }
                    self.learners.insert(chosen);
                }
                if is_removed {
                    self.learners.remove(&chosen);
                    self.members.remove(place);
                }
            }
        }
        self.trace
            .add("members", format_args!("nodes {:?}, without a vote {:?}", self.members, self.learners));
    }

    /// Gives a node the vote of any voter, which stays a member.
    fn move_vote(&mut self, taker: usize) {
        let voters: Vec<usize> =
            self.members.iter().copied().filter(|place| !self.learners.contains(place)).collect();
        let chosen = self.random.below(voters.len() as u64) as usize;
        let Some(giver) = voters.get(chosen).copied() else { return };
        if !self.learners.remove(&taker) {
            self.members.push(taker);
        }
        self.learners.insert(giver);
        self.trace.add("moved vote", format_args!("from node {} to node {}", giver + 1, taker + 1));
    }

    /// Proposes the wanted members, unless the log has them or is on its way to them.
    pub(crate) fn change_members(&mut self) -> Result<()> {
        self.schedule.add(300_000, Event::Membership);
        let Some(place) = self.leader() else { return Ok(()) };
        let wanted = self.wanted_members();
        let Some((peer, members)) = self.nodes.get(place).and_then(|leader| {
            let members = leader.process.as_ref()?.members().clone();
            Some((leader.peer, members))
        }) else {
            return Ok(());
        };
        if members.after_change() == wanted || members.is_joint() {
            return Ok(());
        }
        // Members are removed one at a time.
        let unwanted: Vec<u64> =
            members.all().into_iter().filter(|member| !wanted.contains(*member)).collect();
        let later = unwanted.iter().copied().skip(1);
        let later_voters = later.clone().filter(|member| members.voters().contains(member));
        let voters = wanted.voters().iter().copied().chain(later_voters);
        let next = members.towards(&Members::new(voters, wanted.all().into_iter().chain(later)));
        if !next.voters().contains(&peer) {
            // Another node must lead first.
            let leaving_us = self.schedule.now_us() + 2_000_000;
            if let Some(node) = self.nodes.get_mut(place) {
                node.faults.leaving_us = leaving_us;
            }
            return Ok(());
        }
        // If its disk was lost, no node has this peer id any more.
        let removes_files = unwanted.first().is_some_and(|removed| self.node_of(*removed).is_some());
        if removes_files && !self.has_all_files(&members) {
            return Ok(());
        }
        // It would stop if this leader raised the level.
        let is_too_old =
            |added: &u64| !members.contains(*added) && self.supported_by(*added) < self.supported_by(peer);
        if let Some(added) = wanted.all().into_iter().find(is_too_old) {
            return self.upgrade(added);
        }
        self.in_process(place, |process, context| process.change_members(&next, context))
    }

    /// Raises the level of the store if all members support a greater one.
    pub(crate) fn raise_level(&mut self) -> Result<()> {
        let Some(place) = self.leader() else { return Ok(()) };
        let Some(leader) = self.nodes.get(place).and_then(|node| node.process.as_ref()) else {
            return Ok(());
        };
        // Before that, it may not know all members.
        if leader.status().applied_term != leader.status().term {
            return Ok(());
        }
        let supported = |member: u64| Some((member, self.supported_by(member)?));
        let mut members: Option<BTreeMap<u64, Level>> =
            leader.members().all().into_iter().map(supported).collect();
        if self.settings.flaw == Some(Flaw::LevelIsRaisedEarly) {
            members =
                members.map(|members| members.into_iter().filter(|(_, level)| *level == LATER).collect());
        }
        // No command of the simulation needs the level of the earlier release. So a seed does not depend on which one that is.
        let level = leader.state().store.meta.level().max(EARLIER);
        match members.and_then(|members| RaiseLevel::above(level, "later", members)) {
            Some(raise) => self.in_process(place, |process, context| process.raise_level(raise, context)),
            None => Ok(()),
        }
    }

    /// The greatest level that the process of a peer supports. `None` if it is not running.
    fn supported_by(&self, peer: u64) -> Option<Level> {
        let process = self.nodes.get(self.node_of(peer)?)?.process.as_ref()?;
        Some(process.state().store.meta.supported_level())
    }

    /// Restarts a node with the later release.
    fn upgrade(&mut self, peer: u64) -> Result<()> {
        let Some(place) = self.node_of(peer) else { return Ok(()) };
        match self.nodes.get_mut(place) {
            Some(node) if node.process.is_some() => {
                node.installed = LATER;
                self.act(Act::End { node: place, loses_power: false })
            }
            _ => Ok(()),
        }
    }

    /// Whether the log has the wanted members, and these have all files. Then a disk can be lost.
    pub(crate) fn is_complete(&self) -> bool {
        let leader = self.leader().and_then(|place| self.nodes.get(place)?.process.as_ref());
        let wanted = self.wanted_members();
        leader.is_some_and(|leader| *leader.members() == wanted) && self.has_all_files(&wanted)
    }

    fn wanted_members(&self) -> Members {
        let peers = |votes: bool| {
            let places = self.members.iter().filter(move |place| self.learners.contains(place) != votes);
            places.filter_map(|place| Some(self.nodes.get(*place)?.peer))
        };
        Members::new(peers(true), peers(false))
    }

    /// Whether each wanted node among `members` has all files that the state of the leader refers to. A node gets none before it is a
    /// member.
    fn has_all_files(&self, members: &Members) -> bool {
        let leader = self.leader().and_then(|place| self.nodes.get(place)?.process.as_ref());
        let Some(files) = leader.map(|leader: &Process| leader.state().named_files()) else { return false };
        let has = |node: &Node| files.iter().all(|file: &Hash| node.disk.files.open(file).is_ok());
        self.members
            .iter()
            .filter_map(|place| self.nodes.get(*place))
            .filter(|node| members.contains(node.peer))
            .all(has)
    }
}
