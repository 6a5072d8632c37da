//! Notices that too few voters can be reached to elect a leader.
//!
//! Without a leader, every voter asks the others for their votes again and again, and answers when it is asked. So a voter that is silent
//! for some election timeouts cannot be reached. Peers without a vote are not asked, and only know whether there is a leader.

use std::{collections::BTreeMap, fmt, time::Duration};

use lineate_types::PeerId;

use super::group::Group;

/// Election timeouts without a leader for which a voter must be silent. In this time, each voter asks all others at least once.
const SILENT_TIMEOUTS: usize = 2;

/// When other peers were last heard, in ticks since this peer was opened.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    /// The last message of each member.
    heard: BTreeMap<u64, usize>,
    /// When a leader was last known.
    led: usize,
}

/// There is no leader, and this peer hears too few voters to elect one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoMajority {
    /// This peer.
    pub here: PeerId,
    /// The voters that it does not hear, ascending.
    pub silent: Vec<PeerId>,
    /// The number of all voters.
    pub voters: usize,
    /// For how long.
    pub since: Duration,
}

impl Contacts {
    pub(super) fn hear(&mut self, peer: u64, now: usize) {
        self.heard.insert(peer, now);
    }

    pub(super) fn know_leader(&mut self, now: usize) {
        self.led = now;
    }

    /// For how long a peer has been silent while there was no leader.
    fn silence(&self, peer: u64, now: usize) -> usize {
        now - self.heard.get(&peer).copied().unwrap_or_default().max(self.led)
    }
}

impl Group {
    /// Whether too few voters can be reached to elect a leader. `tick` is the length of a tick.
    pub fn no_majority(&self, tick: Duration) -> Option<NoMajority> {
        if self.leader().is_some() {
            return None;
        }
        // A joint configuration needs both majorities.
        self.no_majority_of(self.voters(), tick)
            .or_else(|| self.no_majority_of(self.members.outgoing(), tick))
    }

    /// Whether too few of some voters can be reached. `None` if there are no voters.
    fn no_majority_of(&self, voters: &[u64], tick: Duration) -> Option<NoMajority> {
        let others = voters.iter().filter(|voter| **voter != self.peer);
        let mut silences: Vec<(usize, u64)> =
            others.map(|voter| (self.contacts.silence(*voter, self.ticks), *voter)).collect();
        silences.sort_unstable();
        let needed = voters.len() / 2 + 1 - usize::from(silences.len() < voters.len());
        // The last of those that would make up a majority.
        let (since, _) = *silences.get(needed.checked_sub(1)?)?;
        let limit = SILENT_TIMEOUTS * self.node.raft.election_timeout();
        if since < limit {
            return None;
        }
        let silent = silences.into_iter().filter(|(silence, _)| *silence >= limit);
        let mut silent: Vec<PeerId> = silent.map(|(_, voter)| PeerId(voter)).collect();
        silent.sort_unstable();
        let since = tick.saturating_mul(u32::try_from(since).unwrap_or(u32::MAX));
        Some(NoMajority { here: PeerId(self.peer), silent, voters: voters.len(), since })
    }
}

impl fmt::Display for NoMajority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { here, silent, voters, since } = self;
        let (here, seconds) = (here.node(), since.as_secs());
        let nodes: Vec<String> = silent.iter().map(|peer| peer.node().to_string()).collect();
        match nodes.len() {
            // This peer has no vote.
            all if all == *voters => write!(f, "node {here} has heard of no leader for {seconds} s")?,
            count => {
                let noun = if count == 1 { "node" } else { "nodes" };
                write!(f, "node {here} has not heard from {count} of {voters} nodes for {seconds} s")?;
                write!(f, " ({noun} {})", nodes.join(", "))?;
            }
        }
        f.write_str(": nothing can be written, and only lookups that may be old are answered")
    }
}

impl std::error::Error for NoMajority {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_which_nodes_are_missing_and_what_still_works() {
        let text = |here: u16, silent: &[u16]| {
            let peer = |node: u16| PeerId::new(node, 1);
            let silent = silent.iter().copied().map(peer).collect();
            NoMajority { here: peer(here), silent, voters: 3, since: Duration::from_millis(4_900) }
                .to_string()
        };
        let left = "nothing can be written, and only lookups that may be old are answered";
        assert_eq!(
            text(1, &[2, 3]),
            format!("node 1 has not heard from 2 of 3 nodes for 4 s (nodes 2, 3): {left}")
        );
        assert_eq!(text(4, &[1, 2, 3]), format!("node 4 has heard of no leader for 4 s: {left}"));
    }
}
