//! How long a leader keeps its checkpoint and its log for a follower that is behind.

use bytes::Bytes;
use lineate_consensus::GroupStatus;
use lineate_storage::log::LogFault;

use crate::cluster::Cluster;

/// The type of a heartbeat (`docs/formats/raft-message.md`).
const HEARTBEAT: u8 = 3;

/// Three peers. One follower gets only heartbeats, so it is alive and falls behind.
struct SlowFollower {
    cluster: Cluster,
    leader: usize,
    slow: usize,
}

impl SlowFollower {
    fn new() -> Self {
        let mut cluster = Cluster::new(3, 1);
        cluster.recover();
        let leader = cluster.leader().unwrap();
        Self { cluster, leader, slow: (leader + 1) % 3 }
    }

    fn status(&self) -> GroupStatus {
        self.cluster.peers[self.leader].core.status()
    }

    /// The election timeout of the leader, in ticks.
    fn timeout(&self) -> usize {
        10 + 3 * self.cluster.peers[self.leader].id as usize
    }

    fn pass(&mut self, ticks: usize) {
        let cluster = &mut self.cluster;
        let link = (cluster.peers[self.leader].id, cluster.peers[self.slow].id);
        for _ in 0..ticks {
            cluster.now_us += 20_000;
            for peer in 0..3 {
                cluster.tick(peer);
                cluster.pump(peer);
                cluster.write(peer, LogFault::None);
                cluster.pump(peer);
                cluster.apply(peer);
                cluster.pump(peer);
            }
            while cluster.links.values().any(|queue| !queue.is_empty()) {
                cluster.links.entry(link).or_default().retain(|frame| frame[1] == HEARTBEAT);
                cluster.deliver_any();
            }
        }
    }

    /// Commits and applies commands of one size.
    fn commit(&mut self, commands: u64, bytes: usize) {
        let (command, before) = (Bytes::from(vec![7; bytes]), self.status().last_index);
        for _ in 0..commands {
            self.cluster.propose_command(self.leader, command.clone());
        }
        self.pass(30);
        assert!(self.status().applied >= before + commands, "{:?}", self.status());
    }

    /// Truncates the log of the leader.
    fn cut(&mut self) {
        while !self.cluster.peers[self.leader].jobs.is_empty() {
            self.cluster.apply(self.leader);
        }
        let before = self.status().cut;
        self.cluster.cut(self.leader);
        assert!(self.status().cut > before);
    }
}

/// If the leader truncated its log regardless, a slow follower could begin again from one checkpoint after the other.
#[test]
fn a_follower_that_lacks_many_entries_or_bytes_is_awaited() {
    for (commands, bytes) in [(2_100, 1), (10, 1024 * 1024)] {
        let mut peers = SlowFollower::new();
        // Only the entries after the cut count for the average size.
        peers.cut();
        peers.commit(commands, bytes);
        assert!(!peers.status().is_awaited, "it lacks {commands} commands of {bytes} bytes");
        peers.commit(commands, bytes);
        assert!(peers.status().is_awaited, "it lacks twice {commands} commands of {bytes} bytes");
        peers.cluster.recover();
        assert!(!peers.status().is_awaited, "it has caught up");
    }
}

#[test]
fn a_follower_that_needs_the_checkpoint_is_awaited_while_it_answers() {
    let mut peers = SlowFollower::new();
    peers.commit(10, 1);
    assert!(!peers.status().is_awaited);
    peers.cut();
    peers.commit(10, 1);
    assert!(peers.status().is_awaited);
    peers.cluster.isolate(peers.slow);
    peers.pass(3 * peers.timeout());
    assert!(peers.status().leads && !peers.status().is_awaited, "{:?}", peers.status());
}

#[test]
fn a_cut_waits_four_election_timeouts_for_a_follower() {
    let mut peers = SlowFollower::new();
    let place = |peers: &SlowFollower| peers.cluster.peers[peers.leader].core.cut_place().unwrap();
    let reached = place(&peers);
    peers.commit(10, 1);
    let lacking = place(&peers);
    let core = &peers.cluster.peers[peers.leader].core;
    assert!(core.may_cut(&reached) && !core.may_cut(&lacking));
    peers.pass(4 * peers.timeout() - 1);
    assert!(!peers.cluster.peers[peers.leader].core.may_cut(&lacking));
    peers.pass(1);
    assert!(peers.cluster.peers[peers.leader].core.may_cut(&lacking));
}
