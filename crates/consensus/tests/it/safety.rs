//! The laws of the log under crashes, lost messages and stepping clocks, over many seeds.

use lineate_storage::log::LogFault;
use proptest::prelude::*;

use crate::cluster::Cluster;

/// Runs a seeded cluster through its faults, then lets it heal and checks everything.
fn survives(size: u64, seed: u64, steps: usize) -> Cluster {
    let mut cluster = Cluster::new(size, seed);
    cluster.run(steps);
    cluster.recover();
    cluster.check();
    cluster
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn a_lone_voter_loses_no_acknowledged_command_and_keeps_its_times(seed in any::<u64>()) {
        survives(1, seed, 1_500);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    #[test]
    fn three_voters_lose_no_acknowledged_command_and_keep_their_times(seed in any::<u64>()) {
        survives(3, seed, 6_000);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    #[test]
    fn voters_change_without_losing_a_command_or_electing_two_leaders(seed in any::<u64>()) {
        let mut cluster = Cluster::with_spares(3, 2, seed);
        cluster.run(6_000);
        cluster.recover();
        cluster.check();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(30))]

    #[test]
    fn peers_without_a_vote_follow_a_lone_leader_or_several_voters(size in 1_u64..=3, seed in any::<u64>()) {
        let mut cluster = Cluster::with_learners(size, 2, seed);
        cluster.run(6_000);
        cluster.recover();
        cluster.check();
    }
}

#[test]
fn a_campaign_ends_when_its_peer_is_taken_out() {
    // Here a peer got the last vote after it had applied its own removal.
    let mut cluster = Cluster::with_spares(3, 2, 2_464_359_935_972_096_620);
    cluster.run(6_000);
    cluster.recover();
    cluster.check();
}

#[test]
fn a_run_reaches_what_it_is_meant_to_check() {
    for (size, steps, least) in
        [(1, 1_500, [300, 60, 20, 0, 20, 15, 3, 200, 0]), (3, 6_000, [300, 60, 60, 60, 20, 15, 3, 0, 3])]
    {
        let mut reached = [0; 9];
        for seed in 0..10 {
            let counts = survives(size, seed, steps).counts();
            reached.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
        let enough = reached.iter().zip(least).all(|(reached, least)| *reached >= least);
        assert!(
            enough,
            "{size} voters: commands, reads, terms, lost reads, crashes, cuts, rebuilt, in place, installed: {reached:?}"
        );
    }
}

#[test]
fn a_run_with_spares_changes_the_voters() {
    let changes = |seed| {
        let mut cluster = Cluster::with_spares(3, 2, seed);
        cluster.run(6_000);
        cluster.changes
    };
    assert!((0..10).map(changes).sum::<usize>() > 20);
}

#[test]
fn a_run_reads_peers_that_do_not_lead() {
    let followed = |seed| survives(3, seed, 6_000).followed;
    let reads: usize = (0..10).map(followed).sum();
    assert!(reads > 50, "{reads}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let trace = |seed| {
        let cluster = survives(3, seed, 2_000);
        let histories: Vec<_> = cluster.peers.iter().map(|peer| peer.history.commands.clone()).collect();
        format!("{histories:?}")
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}

#[test]
fn a_new_leader_with_a_late_clock_goes_on_above_the_times_of_the_old() {
    let mut cluster = Cluster::new(3, 1);
    cluster.recover();
    let old = cluster.leader().unwrap();
    for (position, peer) in cluster.peers.iter_mut().enumerate() {
        if position != old {
            // Further behind than the ceiling reaches ahead: no caller would wait for such a clock.
            peer.skew_us = -60_000_000;
        }
    }
    let last = cluster.peers[old].history.last_time().unwrap();
    for _ in 0..600 {
        cluster.now_us += 1_000;
        for position in (0..3).filter(|position| *position != old) {
            cluster.tick(position);
            cluster.pump(position);
            cluster.write(position, LogFault::None);
            cluster.apply(position);
            cluster.propose(position);
            cluster.pump(position);
        }
        cluster.deliver_any();
    }
    let new = cluster.leader().unwrap();
    assert_ne!(new, old);
    assert!(cluster.peers[new].history.last_time().unwrap() > last);
    cluster.check();
}
