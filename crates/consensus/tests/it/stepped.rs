//! The driver without threads: nothing happens unless its caller takes a step or sets the time.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use lineate_consensus::{
    BoxError, CheckpointTask, Error, LogPosition, Members, Obtain, Options, ReadPoint, SteppedDriver, Time,
    core::{Group, Install, Outgoing, founding},
};
use lineate_storage::log::{LogBatch, MemLog, RaftLog};
use lineate_types::{TimestampUs, limits};

use crate::{machine::Machine, node::GROUP};

type Driver = SteppedDriver<Machine>;

/// Peer 1 of a new group.
fn start(voters: &[u64]) -> (Driver, Arc<MemLog>) {
    start_peer(1, voters)
}

fn start_peer(peer: u64, voters: &[u64]) -> (Driver, Arc<MemLog>) {
    let (log, options) = (Arc::new(MemLog::new()), Options::default());
    log.append(&LogBatch::of(founding(GROUP, voters))).unwrap();
    let core = Group::open(log.clone(), GROUP, peer, LogPosition::NOTHING, &options).unwrap();
    let obtain: Obtain = Arc::new(|_: u64, _: &Install| -> Result<(), BoxError> { Ok(()) });
    let mut driver = Driver::new(core, log.clone(), Machine::default(), obtain, options, 0).unwrap();
    set_elapsed(&mut driver, Duration::ZERO);
    (driver, log)
}

fn set_elapsed(driver: &mut Driver, elapsed: Duration) {
    driver.set_time(Time { elapsed, now: TimestampUs(1_000_000_000), fault: None });
}

/// Runs all threads for more steps than a command needs. Returns the frames for other peers.
fn run(driver: &mut Driver) -> Vec<Outgoing> {
    let mut frames = Vec::new();
    for _ in 0..10 {
        frames.extend(driver.run_round().unwrap());
        driver.begin_write();
        driver.finish_write().unwrap();
        while driver.apply().unwrap() {}
    }
    frames
}

/// Runs the first peers of a group for a hundred ticks. Frames for later peers are lost.
fn run_together(drivers: &mut [Driver], elapsed: &mut Duration) {
    for _ in 0..400 {
        *elapsed += Options::default().tick / 4;
        exchange(drivers, *elapsed);
    }
}

/// Runs the first peers of a group at one time, and then delivers their frames.
fn exchange(drivers: &mut [Driver], elapsed: Duration) {
    let mut frames = Vec::new();
    for (from, driver) in (1_u64..).zip(drivers.iter_mut()) {
        set_elapsed(driver, elapsed);
        frames.extend(run(driver).into_iter().map(|sent| (from, sent)));
        if driver.begin_task() == Some(CheckpointTask::Finish) {
            driver.finish_task();
        }
    }
    for (from, Outgoing { to, frame }) in frames {
        if let Some(driver) = drivers.get(to as usize - 1) {
            driver.handle().deliver(from, frame);
        }
    }
}

/// Exchanges more frames than a request needs, while the time stands still.
fn settle(drivers: &mut [Driver], elapsed: Duration) {
    (0..10).for_each(|_| exchange(drivers, elapsed));
}

/// Commits a command while the time stands still. Returns how many peers then know that it is committed.
fn commit(drivers: &mut [Driver], elapsed: Duration) -> usize {
    let leader = drivers.iter().find(|driver| driver.core().leads()).unwrap();
    let mut submitted = leader.handle().submit(Bytes::from_static(b"one"), None).unwrap();
    settle(drivers, elapsed);
    assert!(matches!(poll(&mut submitted), Poll::Ready(Ok(_))));
    up_to_date(drivers)
}

/// How many peers know the newest commit index.
fn up_to_date(drivers: &[Driver]) -> usize {
    let commits: Vec<u64> = drivers.iter().map(|driver| driver.core().status().commit).collect();
    let newest = commits.iter().max();
    commits.iter().filter(|commit| Some(*commit) == newest).count()
}

/// Three peers with a leader and no frames in flight, and their time.
fn three_peers() -> ([Driver; 3], Duration) {
    let mut drivers = [1, 2, 3].map(|peer| start_peer(peer, &[1, 2, 3]).0);
    let mut elapsed = Duration::ZERO;
    run_together(&mut drivers, &mut elapsed);
    settle(&mut drivers, elapsed);
    (drivers, elapsed)
}

fn poll<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn a_write_to_a_full_disk_is_retried_after_growing_pauses() {
    let (mut driver, log) = start(&[1]);
    run(&mut driver);
    let mut submitted = driver.handle().submit(Bytes::from_static(b"one"), None).unwrap();
    driver.run_round().unwrap();
    assert!(driver.begin_write());
    log.set_full(true);
    let pauses = [(); 7].map(|()| driver.finish_write().unwrap().unwrap().as_millis());
    assert_eq!(pauses, [20, 40, 80, 160, 320, 500, 500]);
    run(&mut driver);
    assert!(driver.handle().is_disk_full() && poll(&mut submitted).is_pending());
    log.set_full(false);
    run(&mut driver);
    assert!(matches!(poll(&mut submitted), Poll::Ready(Ok(reply)) if reply.body == "re:one"));
}

#[test]
fn a_request_times_out_by_the_time_that_is_set() {
    let (mut driver, _) = start(&[1, 2, 3]);
    let mut submitted = driver.handle().submit(Bytes::from_static(b"one"), None).unwrap();
    run(&mut driver);
    assert!(poll(&mut submitted).is_pending());
    assert_eq!(driver.next_round(), Some(Options::default().tick));
    set_elapsed(&mut driver, Options::default().patience);
    run(&mut driver);
    assert!(matches!(poll(&mut submitted), Poll::Ready(Err(Error::NoQuorum { .. }))));
}

#[test]
fn a_frame_that_finds_the_queue_full_is_counted() {
    let (driver, _) = start(&[1, 2, 3]);
    let frame = Bytes::from(vec![0_u8; 1024 * 1024]);
    for _ in 0..=limits::PEER_FRAME_BYTES_QUEUED / frame.len() {
        driver.handle().deliver(2, frame.clone());
    }
    assert_eq!(driver.handle().counts().refused_messages, 1);
}

/// Until the end of the replacing write is reported, a message or a tick would make raft-rs read entries that are gone.
#[test]
fn the_core_is_not_run_while_its_log_is_replaced() {
    let mut drivers = [1, 2, 3].map(|peer| start_peer(peer, &[1, 2, 3]).0);
    let mut elapsed = Duration::ZERO;
    // The leader truncates its log while peer 3 is away, so that one is offered a checkpoint.
    run_together(&mut drivers[..2], &mut elapsed);
    let leader = drivers.iter().position(|driver| driver.core().leads()).unwrap();
    let handle = drivers[leader].handle().clone();
    let mut cut = pin!(handle.cut());
    assert!(poll(&mut cut).is_pending());
    run_together(&mut drivers[..2], &mut elapsed);
    assert!(matches!(poll(&mut cut), Poll::Ready(Ok(_))));
    run_together(&mut drivers, &mut elapsed);
    drivers[2].finish_task();
    drivers[2].run_round().unwrap();
    assert!(drivers[2].begin_write());

    // It answers no heartbeat and needs no tick, but a request still times out.
    let mut submitted = drivers[2].handle().submit(Bytes::from_static(b"one"), None).unwrap();
    for _ in 0..10 {
        elapsed += Options::default().patience / 4;
        drivers.iter_mut().for_each(|driver| set_elapsed(driver, elapsed));
        for sent in run(&mut drivers[leader]).into_iter().filter(|sent| sent.to == 3) {
            drivers[2].handle().deliver(leader as u64 + 1, sent.frame);
        }
        assert!(drivers[2].run_round().unwrap().is_empty());
    }
    assert!(matches!(poll(&mut submitted), Poll::Ready(Err(Error::NoQuorum { .. }))));
    assert_eq!(drivers[2].next_round(), None);
    drivers[2].finish_write().unwrap();
    assert!(matches!(drivers[2].run_round(), Err(Error::Replaced)));
}

#[test]
fn a_change_of_members_that_are_out_of_date_is_refused() {
    let (mut driver, _) = start(&[1]);
    run(&mut driver);
    let handle = driver.handle().clone();
    let known = handle.members();
    let mut add = |learner: u64| {
        let mut change = pin!(handle.change_members(known.clone(), Members::new([1], [learner])));
        assert!(poll(&mut change).is_pending());
        run(&mut driver);
        poll(&mut change)
    };
    assert!(matches!(add(2), Poll::Ready(Ok(()))));
    assert!(matches!(add(3), Poll::Ready(Err(Error::MembersChanged))));
    assert_eq!(handle.members(), Members::new([1], [2]));
}

type Reading = Pin<Box<dyn Future<Output = Result<ReadPoint, Error>>>>;

/// Begins a linearizable read.
fn read(driver: &Driver) -> Reading {
    let handle = driver.handle().clone();
    let mut read: Reading =
        Box::pin(async move { handle.read_within(Duration::ZERO, TimestampUs::MIN).await });
    assert!(poll(&mut read).is_pending());
    read
}

/// Runs a peer, and delivers its frames for the peers at some positions. The others are lost.
fn pass(drivers: &mut [Driver], from: usize, to: &[usize]) {
    for sent in run(&mut drivers[from]).into_iter().filter(|sent| to.contains(&(sent.to as usize - 1))) {
        drivers[sent.to as usize - 1].handle().deliver(from as u64 + 1, sent.frame);
    }
}

/// Voters that were just read, their time, and the positions of the leader and a follower.
fn in_use(count: u64) -> (Vec<Driver>, Duration, usize, usize) {
    let voters: Vec<u64> = (1..=count).collect();
    let mut drivers: Vec<Driver> = voters.iter().map(|peer| start_peer(*peer, &voters).0).collect();
    let mut elapsed = Duration::ZERO;
    run_together(&mut drivers, &mut elapsed);
    let leader = drivers.iter().position(|driver| driver.core().leads()).unwrap();
    let mut first = read(&drivers[leader]);
    settle(&mut drivers, elapsed);
    assert!(matches!(poll(&mut first), Poll::Ready(Ok(_))));
    (drivers, elapsed, leader, (leader + 1) % voters.len())
}

#[test]
fn reads_that_arrive_during_a_confirmation_share_the_next_one_and_wake_no_thread() {
    for is_leader in [true, false] {
        let (mut drivers, elapsed, leader, follower) = in_use(3);
        let (here, there) = if is_leader { (leader, follower) } else { (follower, leader) };
        let before = drivers[here].handle().read_confirmations();
        let mut first = read(&drivers[here]);
        pass(&mut drivers, here, &[there]);
        let mut later = Vec::new();
        for _ in 0..10 {
            later.push(read(&drivers[here]));
            assert!(drivers[here].next_round().unwrap() > elapsed);
            assert!(run(&mut drivers[here]).is_empty());
        }
        pass(&mut drivers, there, &[here]);
        pass(&mut drivers, here, &[there]);
        assert!(matches!(poll(&mut first), Poll::Ready(Ok(_))));
        assert!(later.iter_mut().all(|read| poll(read).is_pending()), "it began before they arrived");
        pass(&mut drivers, there, &[here]);
        run(&mut drivers[here]);
        assert!(later.iter_mut().all(|read| matches!(poll(read), Poll::Ready(Ok(_)))));
        assert_eq!(drivers[here].handle().read_confirmations() - before, 2);
        let _next = read(&drivers[here]);
        assert_eq!(drivers[here].next_round(), Some(Duration::ZERO), "now a read wakes the thread");
    }
}

#[test]
fn a_question_is_its_own_confirmation_only_if_two_voters_are_a_majority() {
    for (voters, is_enough) in [(3, true), (4, false), (5, false)] {
        let (mut drivers, _, leader, follower) = in_use(voters);
        let mut reading = read(&drivers[follower]);
        pass(&mut drivers, follower, &[leader]);
        pass(&mut drivers, leader, &[follower]);
        run(&mut drivers[follower]);
        assert_eq!(matches!(poll(&mut reading), Poll::Ready(Ok(_))), is_enough, "{voters} voters");
    }
}

/// The question may have waited in a socket, while its sender and the third voter elected another leader.
#[test]
fn a_question_confirms_no_read_of_the_leader() {
    let (mut drivers, elapsed, leader, follower) = in_use(3);
    let _asking = read(&drivers[follower]);
    pass(&mut drivers, follower, &[leader]);
    let staleness = Duration::from_millis(1);
    set_elapsed(&mut drivers[leader], elapsed + 2 * staleness);
    let mut own = read(&drivers[leader]);
    pass(&mut drivers, leader, &[]);
    assert!(poll(&mut own).is_pending());
    let handle = drivers[leader].handle().clone();
    assert!(poll(&mut pin!(handle.read_within(staleness, TimestampUs::MIN))).is_pending());
}

#[test]
fn a_lost_confirmation_is_repeated_with_the_next_heartbeat() {
    let (mut drivers, mut elapsed, leader, _) = in_use(3);
    let mut first = read(&drivers[leader]);
    pass(&mut drivers, leader, &[]);
    let mut second = read(&drivers[leader]);
    for _ in 0..Options::default().heartbeat_ticks {
        elapsed += Options::default().tick;
        settle(&mut drivers, elapsed);
    }
    assert!(matches!((poll(&mut first), poll(&mut second)), (Poll::Ready(Ok(_)), Poll::Ready(Ok(_)))));
}

#[test]
fn the_commit_index_waits_a_moment_for_the_next_entry() {
    let (mut drivers, elapsed) = three_peers();
    assert_eq!(commit(&mut drivers, elapsed), 1);
    let due = drivers.iter().find(|driver| driver.core().leads()).unwrap().next_round().unwrap();
    assert_eq!(due, elapsed + Duration::from_millis(2));
    settle(&mut drivers, due);
    assert_eq!(up_to_date(&drivers), 3);
}

#[test]
fn the_commit_index_does_not_wait_while_a_follower_reads() {
    let (mut drivers, elapsed) = three_peers();
    let follower = drivers.iter().find(|driver| !driver.core().leads()).unwrap().handle().clone();
    let mut read = pin!(follower.read_within(Duration::ZERO, TimestampUs::MIN));
    assert!(poll(&mut read).is_pending());
    settle(&mut drivers, elapsed);
    assert!(matches!(poll(&mut read), Poll::Ready(Ok(_))));
    assert_eq!(commit(&mut drivers, elapsed), 3);
}
