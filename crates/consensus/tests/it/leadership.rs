//! Who leads when a voter is behind, cannot write, or is told nonsense.

use std::time::Duration;

use bytes::Bytes;
use lineate_consensus::{Error, core::PeerMessage};
use lineate_storage::log::LogFault;
use lineate_types::PeerId;

use crate::cluster::Cluster;

/// Lets all but some peers do everything but apply, for a number of ticks. The others only get messages.
fn go_on_without(cluster: &mut Cluster, idle: &[usize], ticks: usize) {
    for _ in 0..ticks {
        cluster.now_us += 20_000;
        for peer in (0..cluster.peers.len()).filter(|peer| !idle.contains(peer)) {
            cluster.tick(peer);
            cluster.pump(peer);
            cluster.write(peer, LogFault::None);
            cluster.pump(peer);
        }
        while cluster.links.values().any(|queue| !queue.is_empty()) {
            cluster.deliver_any();
        }
    }
}

/// Lets some peers write and answer until no message is left.
fn settle(cluster: &mut Cluster, peers: &[usize]) {
    for _ in 0..10 {
        for peer in peers {
            cluster.pump(*peer);
            cluster.write(*peer, LogFault::None);
            cluster.pump(*peer);
        }
        while cluster.links.values().any(|queue| !queue.is_empty()) {
            cluster.deliver_any();
        }
    }
}

#[test]
fn the_voter_whose_timeout_ends_first_leads_at_once() {
    /// In ticks, with the default options.
    const LONGEST: usize = 16;
    for seed in 0..200 {
        let mut cluster = Cluster::with_random_timeouts(3, seed);
        while cluster.leader().is_none() {
            go_on_without(&mut cluster, &[], 1);
        }
        go_on_without(&mut cluster, &[], 10);
        let leader = cluster.leader().unwrap();
        let others = [1, 2].map(|next| (leader + next) % 3);
        cluster.isolate(leader);
        // One ticks a little earlier than the other, so their campaigns do not collide.
        let tick = |cluster: &mut Cluster| {
            for peer in others {
                cluster.tick(peer);
                settle(cluster, &others);
            }
        };
        for _ in 0..LONGEST {
            tick(&mut cluster);
        }
        let is_led = others.iter().any(|peer| cluster.peers[*peer].core.leads());
        assert!(is_led, "seed {seed}: a request for a vote was ignored, or the timeouts are longer");
    }
}

#[test]
fn a_peer_without_a_majority_says_which_voters_it_does_not_hear() {
    const TICK: Duration = Duration::from_millis(100);
    let mut cluster = Cluster::new(5, 1);
    cluster.recover();
    let leader = cluster.leader().unwrap();
    let lacks = |cluster: &Cluster, peer: usize| cluster.peers[peer].core.no_majority(TICK);
    cluster.isolate(leader);
    let others: Vec<usize> = (0..5).filter(|peer| *peer != leader).collect();
    for _ in 0..200 {
        go_on_without(&mut cluster, &[leader], 1);
        assert!(others.iter().all(|peer| lacks(&cluster, *peer).is_none()), "they elect another leader");
    }
    let lost = [leader, others[0], others[1]];
    lost.iter().for_each(|peer| cluster.isolate(*peer));
    go_on_without(&mut cluster, &[], 200);
    let found = lacks(&cluster, others[2]).expect("two of five are no majority");
    let mut silent = lost.map(|peer| PeerId(cluster.peers[peer].id));
    silent.sort_unstable();
    assert_eq!((found.silent, found.voters), (silent.to_vec(), 5));
    assert!(found.since > 40 * TICK && found.since < 200 * TICK, "{:?}", found.since);
    assert_eq!(lacks(&cluster, leader).expect("it is alone").silent.len(), 4);
    cluster.recover();
    assert!((0..5).all(|peer| lacks(&cluster, peer).is_none()));
    cluster.check();
}

#[test]
fn a_voter_whose_state_machine_is_far_behind_still_answers_and_votes() {
    let mut cluster = Cluster::new(3, 1);
    cluster.recover();
    let leader = cluster.leader().unwrap();
    let [behind, other] = [1, 2].map(|next| (leader + next) % 3);
    for _ in 0..400 {
        cluster.propose(leader);
        go_on_without(&mut cluster, &[], 1);
        cluster.apply(leader);
        cluster.apply(other);
    }
    let status = cluster.peers[behind].core.status();
    assert!(status.commit > status.applied + 300, "it got everything and applied little: {status:?}");
    let term = status.term;
    go_on_without(&mut cluster, &[], 100);
    assert_eq!(cluster.peers[behind].core.status().term, term, "it does not disturb the leader");
    cluster.isolate(leader);
    go_on_without(&mut cluster, &[leader], 100);
    assert!(cluster.peers[other].core.leads(), "its vote made a new leader");
    assert_eq!(cluster.peers[behind].core.status().applied, status.applied);
    cluster.recover();
    cluster.check();
}

#[test]
fn a_leader_that_cannot_write_is_followed_by_one_that_can() {
    for seed in 0..10 {
        let mut cluster = Cluster::new(3, seed);
        cluster.recover();
        let leader = cluster.leader().unwrap();
        let next = if seed % 2 == 0 { [1, 2] } else { [2, 1] };
        let [full, other] = next.map(|next| (leader + next) % 3);
        cluster.peers[leader].core.set_leaving(true);
        cluster.peers[full].core.set_leaving(true);
        // If the first one that is asked cannot lead either, the second is asked after some election timeouts.
        go_on_without(&mut cluster, &[], 200);
        assert_eq!(cluster.leader(), Some(other));
        for peer in [leader, full] {
            cluster.peers[peer].core.set_leaving(false);
        }
        cluster.recover();
        cluster.check();
    }
}

#[test]
fn a_leader_leads_on_if_no_voter_can_write() {
    let mut cluster = Cluster::new(3, 3);
    cluster.recover();
    let leader = cluster.leader().unwrap();
    cluster.peers.iter_mut().for_each(|peer| peer.core.set_leaving(true));
    go_on_without(&mut cluster, &[], 500);
    assert_eq!(cluster.leader(), Some(leader));
    cluster.peers.iter_mut().for_each(|peer| peer.core.set_leaving(false));
    cluster.recover();
    cluster.check();
}

/// A peer can catch up and truncate its log while it copies a checkpoint. That one must not replace its own then.
#[test]
fn a_checkpoint_that_is_no_longer_needed_replaces_nothing() {
    let mut cluster = Cluster::new(3, 1);
    cluster.recover();
    let leader = cluster.leader().unwrap();
    let [behind, other] = [1, 2].map(|next| (leader + next) % 3);
    cluster.isolate(behind);
    for _ in 0..20 {
        cluster.propose(leader);
        go_on_without(&mut cluster, &[behind], 1);
        cluster.apply(leader);
        cluster.apply(other);
    }
    // The core must know that everything is applied.
    (0..50).for_each(|_| cluster.apply(leader));
    cluster.cut(leader);
    let late = cluster.checkpoint_for(behind);
    // The peer catches up in another way, while it still copies this checkpoint. Then it truncates its own log.
    cluster.recover();
    cluster.cut(behind);
    assert!(cluster.peers[behind].core.install(late).is_none());
}

/// One message with an extremely high term would otherwise leave the group without a leader for ever.
#[test]
fn a_term_that_no_election_can_have_reached_is_refused() {
    let mut cluster = Cluster::new(3, 1);
    cluster.recover();
    let leader = cluster.leader().unwrap();
    let before = cluster.peers.iter().map(|peer| peer.core.status().term).max();
    let receiver = step_forged(&mut cluster, leader, |bytes| put(bytes, TERM, 1 << 61));
    assert_eq!(Some(cluster.peers[receiver].core.status().term), before);
}

#[test]
fn a_commit_index_beyond_the_log_ends_no_peer_and_keeps_it_from_voting_for_a_while() {
    let mut cluster = Cluster::new(3, 1);
    cluster.recover();
    let leader = cluster.leader().unwrap();
    let doubtful = step_forged(&mut cluster, leader, |bytes| put(bytes, COMMIT, 1 << 40));
    let other = (0..3).find(|peer| ![leader, doubtful].contains(peer)).unwrap();
    cluster.isolate(leader);
    go_on_without(&mut cluster, &[leader], 40);
    assert!(!cluster.peers[other].core.leads(), "it needs the vote of a peer that may have lost entries");
    assert!(!cluster.peers[doubtful].core.leads());
    go_on_without(&mut cluster, &[leader], 200);
    assert!(cluster.peers[other].core.leads() || cluster.peers[doubtful].core.leads());
    cluster.recover();
    cluster.check();
}

#[test]
fn an_acknowledgement_of_entries_that_do_not_exist_is_refused() {
    let mut cluster = Cluster::new(3, 1);
    cluster.recover();
    let leader = cluster.leader().unwrap();
    let receiver = step_forged(&mut cluster, leader, |bytes| {
        // An answer to an append, from the receiver to the leader.
        bytes[1] = 2;
        let (to, from) = bytes[7..23].split_at_mut(8);
        to.swap_with_slice(from);
        put(bytes, INDEX, 1 << 40);
    });
    assert_eq!(receiver, leader);
    // Otherwise the leader would send no more entries to that peer.
    cluster.recover();
    cluster.check();
}

/// The type of a heartbeat, and the places of numbers in a message: `docs/formats/raft-message.md`.
const HEARTBEAT: u8 = 3;
const TERM: usize = 23;
const INDEX: usize = 39;
const COMMIT: usize = 47;

fn put(bytes: &mut [u8], place: usize, number: u64) {
    bytes[place..place + 8].copy_from_slice(&number.to_le_bytes());
}

/// Changes a heartbeat of the leader, and hands it to the peer that it is for then, which must refuse it. Returns that peer.
fn step_forged(cluster: &mut Cluster, leader: usize, change: impl FnOnce(&mut [u8])) -> usize {
    let frame = loop {
        cluster.tick(leader);
        cluster.pump(leader);
        let frame = cluster.links.values_mut().find_map(|queue| queue.pop_front());
        if let Some(frame) = frame.filter(|frame| frame[1] == HEARTBEAT) {
            break frame;
        }
    };
    let mut bytes = frame.to_vec();
    change(&mut bytes);
    let end = bytes.len() - 4;
    let checksum = crc32c::crc32c(&bytes[..end]);
    bytes[end..].copy_from_slice(&checksum.to_le_bytes());
    let message = PeerMessage::decode(Bytes::from(bytes)).unwrap();
    let receiver = cluster.peers.iter().position(|peer| peer.id == message.to()).unwrap();
    let refused = cluster.peers[receiver].core.step(message).unwrap_err();
    assert!(matches!(refused, Error::Refused { .. }), "{refused}");
    receiver
}
