//! Three drivers in one process, connected by their outboxes: real threads, real elections.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use lineate_consensus::{
    Driver, Error, Handle, Members, Options, Outbox, Reply,
    core::{Survivor, survivor},
};
use lineate_harness::{Deadline, eventually_async};
use lineate_storage::log::{LogBatch, RaftLog};
use lineate_types::{GroupId, TimestampUs};

use crate::{
    machine::{HandClock, Machine},
    node::HeldLog,
};

const GROUP: GroupId = GroupId(1);

/// Hands frames straight to the other nodes.
struct Wire {
    from: u64,
    to: Arc<[OnceLock<Handle>; 3]>,
    /// The peers that were told a read point, one bit each.
    told: Arc<AtomicU64>,
}

/// The type of the answer to a question of a follower (`docs/formats/raft-message.md`).
const ANSWER: u8 = 12;

impl Outbox for Wire {
    fn send(&mut self, peer: u64, frame: Bytes) {
        let told = u64::from(frame[1] == ANSWER) << peer;
        if let Some(handle) = self.to[peer as usize - 1].get() {
            handle.deliver(self.from, frame);
        }
        self.told.fetch_or(told, Ordering::SeqCst);
    }
}

struct Nodes {
    handles: Arc<[OnceLock<Handle>; 3]>,
    drivers: Vec<Option<Driver>>,
    machines: Vec<Machine>,
    logs: Vec<Arc<HeldLog>>,
    clock: HandClock,
    told: Arc<AtomicU64>,
}

impl Nodes {
    fn start() -> Self {
        Self::among(&[1, 2, 3])
    }

    /// Of the three nodes, only these vote at first.
    fn among(voters: &[u64]) -> Self {
        let handles: Arc<[OnceLock<Handle>; 3]> = Arc::default();
        let clock = HandClock::at(1_000_000_000);
        let options = Options {
            tick: Duration::from_millis(10),
            patience: Duration::from_millis(500),
            ..Options::default()
        };
        let (drivers, machines, logs) = (Vec::new(), Vec::new(), Vec::new());
        let told = Arc::<AtomicU64>::default();
        let mut nodes = Self { handles: Arc::clone(&handles), drivers, machines, logs, clock, told };
        for peer in 1..=3 {
            let (machine, log) = (Machine::default(), Arc::<HeldLog>::default());
            let (driver, handle) = Driver::start_among(
                Arc::clone(&log) as Arc<dyn RaftLog>,
                Arc::new(nodes.clock.clone()),
                machine.served(GROUP),
                peer,
                voters,
                Box::new(Wire { from: peer, to: Arc::clone(&handles), told: Arc::clone(&nodes.told) }),
                options.clone(),
            )
            .unwrap();
            nodes.drivers.push(Some(driver));
            nodes.machines.push(machine);
            nodes.logs.push(log);
            assert!(handles[peer as usize - 1].set(handle).is_ok());
        }
        nodes
    }

    /// Proposes to one node after the other until one answers.
    async fn propose(&self, command: &'static [u8]) -> (usize, Reply) {
        let deadline = Deadline::start();
        loop {
            for (node, handle) in self.handles.iter().enumerate() {
                // A leader that waits for times another one reserved needs a clock that goes on.
                self.clock.advance(200_000);
                let handle = handle.get().unwrap();
                // A node whose disk is full refuses at once.
                let submitted = handle.submit(Bytes::from_static(command), Some(Box::new("parsed")));
                if let Ok(submitted) = submitted
                    && let Ok(reply) = submitted.await
                {
                    return (node, reply);
                }
            }
            deadline.pause_async(format!("no node leads: {:?}", self.status())).await;
        }
    }

    /// Reads one node, as often as it takes.
    async fn read(&self, node: usize) -> TimestampUs {
        let deadline = Deadline::start();
        loop {
            let read = self.handles[node].get().unwrap().read_within(Duration::ZERO, TimestampUs::MIN).await;
            match read {
                Ok(point) => return point.as_of,
                Err(error) => deadline.pause_async(format!("{error}: {:?}", self.status())).await,
            }
        }
    }

    fn status(&self) -> Vec<lineate_consensus::GroupStatus> {
        self.handles.iter().map(|handle| handle.get().unwrap().status()).collect()
    }
}

#[tokio::test]
async fn a_cluster_elects_a_leader_replicates_and_survives_the_loss_of_one() {
    let mut nodes = Nodes::start();
    let mut replies = Vec::new();
    let (leader, reply) = nodes.propose(b"one").await;
    replies.push(reply);
    let point = nodes.handles[leader].get().unwrap().read().await;
    if let Ok(point) = point {
        assert!(point.as_of >= replies[0].commit_time);
    }
    nodes.drivers[leader].take().unwrap().shutdown().unwrap();
    let (next, reply) = nodes.propose(b"two").await;
    assert_ne!(next, leader);
    assert!(reply.commit_time > replies[0].commit_time);
    replies.push(reply);
    let last = replies[1].index;
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    eventually_async!(
        others.iter().all(|node| nodes.machines[*node].history().applied.index >= last),
        "the followers do not catch up"
    );
    for node in others {
        for (reply, proposer) in replies.iter().zip([leader, next]) {
            let inside = nodes.machines[node].inside();
            let position = inside.history.up_to(reply.commit_time) - 1;
            assert_eq!(inside.history.commands[position].index, reply.index);
            assert_eq!(inside.locals[position].is_some(), node == proposer, "only the proposer has it");
        }
        nodes.drivers[node].take().unwrap().shutdown().unwrap();
    }
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_or_is_full_is_replaced_while_it_lives() {
    let mut nodes = Nodes::start();
    let (first, _) = nodes.propose(b"one").await;
    nodes.logs[first].latch.hold(true);
    let (second, _) = nodes.propose(b"two").await;
    assert_ne!(second, first, "nothing is acknowledged that is not on the disk of the leader");
    nodes.logs[first].latch.hold(false);
    nodes.logs[second].log.set_full(true);
    let (third, last) = nodes.propose(b"three").await;
    assert_ne!(third, second);
    nodes.logs[second].log.set_full(false);
    eventually_async!(
        nodes.machines.iter().all(|machine| machine.history().applied.index >= last.index),
        "all of them catch up: {:?}",
        nodes.status()
    );
    nodes.drivers.iter_mut().for_each(|driver| driver.take().unwrap().shutdown().unwrap());
}

#[tokio::test]
async fn every_node_can_be_read_and_alone_only_at_an_earlier_point() {
    let mut nodes = Nodes::start();
    nodes.propose(b"one").await;
    let (leader, last) = nodes.propose(b"two").await;
    for node in 0..3 {
        let as_of = nodes.read(node).await;
        assert!(as_of >= last.commit_time, "node {node} is read as of {as_of}");
        assert!(nodes.machines[node].history().applied.index >= last.index, "node {node}");
        assert!(nodes.handles[node].get().unwrap().applied_index() >= last.index, "node {node}");
    }
    let alone = (0..3).find(|node| *node != leader).unwrap();
    let as_of = nodes.read(alone).await;
    for node in (0..3).filter(|node| *node != alone) {
        nodes.drivers[node].take().unwrap().shutdown().unwrap();
    }
    let handle = nodes.handles[alone].get().unwrap();
    let (hour, later) = (Duration::from_secs(3_600), TimestampUs(as_of.0 + 3_600_000_000));
    assert!(handle.read_within(hour, as_of).await.unwrap().as_of >= as_of);
    assert!(handle.counts().follower_reads > 0);
    let is_refused = |read| matches!(read, Err(Error::NoQuorum { .. } | Error::NoMajority(_)));
    assert!(is_refused(handle.read_within(hour, later).await), "it has seen a later point");
    assert!(is_refused(handle.read_within(Duration::ZERO, as_of).await), "it must include everything");
    nodes.drivers[alone].take().unwrap().shutdown().unwrap();
}

#[tokio::test]
async fn without_a_majority_requests_fail_at_once_and_say_who_is_missing() {
    let mut nodes = Nodes::start();
    let (left, _) = nodes.propose(b"one").await;
    for node in (0..3).filter(|node| *node != left) {
        nodes.drivers[node].take().unwrap().shutdown().unwrap();
    }
    let handle = nodes.handles[left].get().unwrap();
    let deadline = Deadline::start();
    let missing = loop {
        if let Some(missing) = handle.no_majority() {
            break missing;
        }
        deadline.pause_async(format!("{:?}", nodes.status())).await;
    };
    assert_eq!((missing.silent.len(), missing.voters), (2, 3));
    let refused = handle.propose(Bytes::from_static(b"two")).await;
    assert!(matches!(refused, Err(Error::NoMajority(_))), "{refused:?}");
    let refused = handle.read().await;
    assert!(matches!(refused, Err(Error::NoMajority(_))), "{refused:?}");
    let refused = handle.read_within(Duration::ZERO, TimestampUs::MIN).await;
    assert!(matches!(refused, Err(Error::NoMajority(_))), "{refused:?}");
    nodes.drivers[left].take().unwrap().shutdown().unwrap();
}

#[tokio::test]
async fn a_node_that_was_never_read_has_a_recent_point_when_the_leader_is_lost() {
    let mut nodes = Nodes::start();
    let (leader, _) = nodes.propose(b"one").await;
    let alone = (0..3).find(|node| *node != leader).unwrap();
    let deadline = Deadline::start();
    while nodes.told.load(Ordering::SeqCst) & (1 << (alone + 1)) == 0 {
        deadline.pause_async(format!("it asks for none: {:?}", nodes.status())).await;
        // The leader is in use.
        nodes.propose(b"more").await;
    }
    // A point is of no use to a node that lacks its entries.
    let (_, last) = nodes.propose(b"last").await;
    while nodes.handles[alone].get().unwrap().applied_index() < last.index {
        deadline.pause_async(format!("it does not catch up: {:?}", nodes.status())).await;
    }
    for node in (0..3).filter(|node| *node != alone) {
        nodes.drivers[node].take().unwrap().shutdown().unwrap();
    }
    let handle = nodes.handles[alone].get().unwrap();
    while let Err(error) = handle.read_within(Duration::from_secs(3_600), TimestampUs::MIN).await {
        deadline.pause_async(error).await;
    }
    nodes.drivers[alone].take().unwrap().shutdown().unwrap();
}

#[tokio::test]
async fn a_node_that_was_alone_hears_the_others_as_soon_as_it_has_some() {
    let mut nodes = Nodes::among(&[1]);
    nodes.propose(b"one").await;
    let first = nodes.handles[0].get().unwrap();
    let deadline = Deadline::start();
    // On a busy machine, another one may lead for a while.
    let let_it_lead = async || {
        for other in &nodes.handles[1..] {
            other.get().unwrap().hand_over(Duration::from_millis(50)).await;
        }
    };
    for members in [Members::new([1, 2], []), Members::new([1, 2, 3], [])] {
        while first.members() != members {
            deadline.pause_async(format!("{:?}", nodes.status())).await;
            // It may succeed although its answer is late.
            drop(first.change_members(first.members(), members.clone()).await);
            let_it_lead().await;
        }
    }
    while first.followers().iter().filter(|follower| follower.is_alive).count() < 2 {
        deadline.pause_async(format!("{:?}", first.followers())).await;
        let_it_lead().await;
    }
    nodes.drivers.iter_mut().for_each(|driver| driver.take().unwrap().shutdown().unwrap());
}

#[tokio::test]
async fn one_peer_goes_on_with_its_log_when_the_others_are_lost() {
    let mut nodes = Nodes::start();
    let (left, before) = nodes.propose(b"one").await;
    nodes.drivers.iter_mut().for_each(|driver| driver.take().unwrap().shutdown().unwrap());
    let (log, peer) = (Arc::clone(&nodes.logs[left]), left as u64 + 1);
    let Survivor { batch, last_commit } = survivor(&*log, GROUP, peer).unwrap();
    assert!(last_commit >= before.commit_time);
    log.append(&LogBatch::of(batch.expect("there are other voters"))).unwrap();
    assert!(survivor(&*log, GROUP, peer).unwrap().batch.is_none(), "it can be repeated");

    let machine = Machine::default();
    let wire = Wire { from: peer, to: Arc::default(), told: Arc::default() };
    let (driver, handle) = Driver::start_among(
        log,
        Arc::new(nodes.clock.clone()),
        machine.served(GROUP),
        peer,
        &[1, 2, 3],
        Box::new(wire),
        Options { patience: Duration::from_millis(500), ..Options::default() },
    )
    .unwrap();
    let deadline = Deadline::start();
    let after = loop {
        nodes.clock.advance(200_000);
        match handle.propose(Bytes::from_static(b"two")).await {
            Ok(reply) => break reply,
            Err(error) => deadline.pause_async(format!("{error}: {:?}", handle.status())).await,
        }
    };
    assert!(after.commit_time > before.commit_time);
    assert_eq!(handle.members(), Members::new([peer], []));
    assert!(machine.history().commands.len() >= 2, "it has what was there before");
    driver.shutdown().unwrap();
}
