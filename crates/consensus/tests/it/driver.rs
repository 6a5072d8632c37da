//! The driver of a lone node: commands, restarts, full disks, failures, cuts.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use lineate_consensus::{Driver, Error, LogPosition, Options, Served, Survey, checkpoint};
use lineate_harness::Deadline;
use lineate_storage::log::{LogFault, RaftLog};
use lineate_types::{ErrorKind, GroupId, HasKind, limits};

use crate::{
    machine::{Machine, Trouble},
    node::{GROUP, HeldLog, Node, until},
};

#[tokio::test]
async fn a_command_is_answered_with_what_the_state_machine_replied() {
    let mut node = Node::start(Options::default());
    let first = node.propose("one").await.unwrap();
    let second = node.propose("two").await.unwrap();
    assert_eq!((&first.body[..], &second.body[..]), (&b"re:one"[..], &b"re:two"[..]));
    assert!(second.commit_time > first.commit_time && second.index > first.index);
    node.shutdown().unwrap();
    assert_eq!(node.machine.history().payloads(), [b"one", b"two"]);
}

#[tokio::test]
async fn commands_are_applied_in_the_order_they_were_submitted_in() {
    let mut node = Node::start(Options::default());
    let numbers = || (0..500_u32).map(|number| Bytes::from(number.to_string()));
    let submitted: Vec<_> = numbers().map(|number| node.handle.submit(number, None).unwrap()).collect();
    let mut last = 0;
    for command in submitted {
        let reply = command.await.unwrap();
        assert!(reply.index > last);
        last = reply.index;
    }
    node.shutdown().unwrap();
    assert_eq!(node.machine.history().payloads(), numbers().collect::<Vec<_>>());
}

#[tokio::test]
async fn a_command_is_applied_although_its_caller_does_not_wait() {
    let mut node = Node::start(Options::default());
    drop(node.handle.submit(Bytes::from_static(b"one"), None).unwrap());
    node.propose("two").await.unwrap();
    node.shutdown().unwrap();
    assert_eq!(node.machine.history().payloads(), [b"one", b"two"]);
}

#[tokio::test]
async fn what_a_proposer_adds_reaches_its_own_state_machine_once() {
    let node = Node::start(Options::default());
    let command = Bytes::from_static(b"x");
    node.handle.submit(command.clone(), Some(Box::new("parsed"))).unwrap().await.unwrap();
    node.handle.submit(command, None).unwrap().await.unwrap();
    assert_eq!(node.machine.inside().locals, [Some("parsed"), None]);
    let mut node = node.restart_with(Machine::default());
    node.handle.read().await.unwrap();
    node.shutdown().unwrap();
    assert_eq!(node.machine.inside().locals, [None, None], "it is not in the log");
}

#[tokio::test]
async fn a_command_does_not_wait_for_a_large_one_behind_it() {
    let mut node = Node::start(Options::default());
    node.propose("first").await.unwrap();
    node.log.latch.hold(true);
    node.machine.latch.hold(true);
    let [small, slow] = ["small", "slow"].map(|command| node.handle.submit(command.into(), None).unwrap());
    until(|| node.handle.status().last_index >= 5).await;
    // Both are written together, and handed to the state machine together.
    node.log.latch.hold(false);
    assert_eq!(&small.await.unwrap().body[..], b"re:small");
    node.machine.latch.hold(false);
    slow.await.unwrap();
    node.shutdown().unwrap();
    assert_eq!(node.machine.inside().busy, 0, "it is told when nothing more waits");
}

#[tokio::test]
async fn commands_that_arrive_during_a_sync_share_the_next_one() {
    let mut node = Node::start(Options::default());
    node.propose("first").await.unwrap();
    let known = node.handle.status().last_index;
    node.log.latch.hold(true);
    let command = |number: u32| node.handle.submit(number.to_string().into(), None).unwrap();
    let submitted: Vec<_> = (0..200).map(command).collect();
    until(|| node.handle.status().last_index == known + 200).await;
    let before = node.log.log.syncs();
    node.log.latch.hold(false);
    for command in submitted {
        command.await.unwrap();
    }
    let syncs = node.log.log.syncs() - before;
    assert!(syncs <= 2, "{syncs} syncs for 200 commands");
    node.shutdown().unwrap();
}

#[tokio::test]
async fn a_restart_goes_on_after_what_was_applied() {
    let node = Node::start(Options::default());
    node.propose("one").await.unwrap();
    let before = node.machine.history();
    let mut node = node.restart();
    let reply = node.propose("two").await.unwrap();
    assert!(Some(reply.commit_time) > before.last_time());
    node.shutdown().unwrap();
    assert_eq!(node.machine.history().payloads(), [b"one", b"two"], "nothing is applied twice");
}

#[tokio::test]
async fn a_state_machine_that_lost_everything_is_given_the_whole_log_again() {
    let node = Node::start(Options::default());
    for command in ["one", "two", "three"] {
        node.propose(command).await.unwrap();
    }
    let before = node.machine.history();
    let mut node = node.restart_with(Machine::default());
    node.handle.read().await.unwrap();
    node.shutdown().unwrap();
    assert_eq!(node.machine.history().commands, before.commands, "with the commit times they had");
}

#[tokio::test]
async fn a_survey_is_used_for_the_state_it_is_of_alone() {
    let mut node = Node::start(Options::default());
    node.propose("one").await.unwrap();
    node.shutdown().unwrap();
    let log = Arc::clone(&node.log) as Arc<dyn RaftLog>;
    for is_own in [false, true] {
        let applied = if is_own { node.machine.history().applied } else { LogPosition::NOTHING };
        let survey = Some(Survey::of(&*log, GROUP, applied).unwrap());
        let served = Served { survey, ..node.machine.served(GROUP) };
        let clock = Arc::new(node.clock.clone());
        let (driver, handle) = Driver::start(log.clone(), clock, served, 1, node.options.clone()).unwrap();
        handle.read().await.unwrap();
        driver.shutdown().unwrap();
        assert_eq!(node.machine.history().payloads(), [b"one"], "nothing is applied twice");
    }
}

/// A permit must be returned before the answer is sent. Otherwise a caller within its limit can be refused.
#[tokio::test]
async fn too_much_in_flight_is_refused_and_accepted_again() {
    let mut node = Node::start(Options { proposals_in_flight: 2, ..Options::default() });
    node.propose("first").await.unwrap();
    node.log.latch.hold(true);
    let [one, two] = ["1", "2"].map(|command| node.handle.submit(command.into(), None).unwrap());
    let error = node.handle.submit("3".into(), None).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ResourceExhausted, "{error}");
    node.log.latch.hold(false);
    one.await.unwrap();
    two.await.unwrap();
    node.propose("4").await.unwrap();
    let error = node.handle.submit(vec![0; limits::COMMAND_BYTES + 1].into(), None).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid, "{error}");
    node.shutdown().unwrap();
}

/// The entry of a caller that gave up still waits for the disk, so it must keep counting against the limit.
#[tokio::test]
async fn a_disk_that_hangs_holds_up_a_bounded_number_of_commands() {
    let patience = Duration::from_millis(50);
    let mut node = Node::start(Options { patience, proposals_in_flight: 2, ..Options::default() });
    node.propose("first").await.unwrap();
    node.log.latch.hold(true);
    for command in ["1", "2"] {
        let error = node.propose(command).await.unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    }
    let error = node.propose("3").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ResourceExhausted, "{error}");
    node.log.latch.hold(false);
    until(|| node.machine.history().commands.len() == 3).await;
    // A busy machine may be slower than the patience here.
    let deadline = Deadline::start();
    while let Err(error) = node.propose("4").await {
        deadline.pause_async(error).await;
    }
    node.shutdown().unwrap();
}

#[tokio::test]
async fn a_full_disk_refuses_writes_serves_reads_and_needs_no_restart() {
    let mut node = Node::start(Options::default());
    let last = node.propose("before").await.unwrap();
    node.log.log.set_full(true);
    let stuck = node.handle.submit("stuck".into(), None).unwrap();
    // The disk is known to be full when a write was tried.
    until(|| node.handle.is_disk_full()).await;
    let error = node.propose("refused").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ResourceExhausted, "{error}");
    node.clock.advance(60_000_000);
    let point = node.handle.read().await.unwrap();
    assert!(point.as_of >= last.commit_time, "reads go on, at a time reserved before");
    node.log.log.set_full(false);
    assert_eq!(&stuck.await.unwrap().body[..], b"re:stuck");
    let reply = node.propose("after").await.unwrap();
    assert!(reply.commit_time > point.as_of);
    node.shutdown().unwrap();
}

#[tokio::test]
async fn a_command_stuck_on_a_full_disk_is_reported_as_unknown() {
    let mut node = Node::start(Options { patience: Duration::from_millis(100), ..Options::default() });
    node.propose("before").await.unwrap();
    node.log.log.set_full(true);
    let error = node.propose("stuck").await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    node.log.log.set_full(false);
    until(|| node.machine.history().payloads().contains(&&b"stuck"[..])).await;
    node.shutdown().unwrap();
}

#[tokio::test]
async fn a_failed_sync_ends_the_node() {
    let mut node = Node::start(Options::default());
    node.propose("before").await.unwrap();
    node.log.log.inject([LogFault::SyncFails { survives: false }]);
    let error = node.propose("x").await.unwrap_err();
    assert!(matches!(error, Error::Failed { .. }), "{error}");
    let failure = node.handle.failed().await;
    assert!(failure.reason.contains("the sync of an append failed"), "{}", failure.reason);
    assert!(matches!(node.handle.read().await, Err(Error::Failed { .. })));
    assert!(matches!(node.propose("y").await, Err(Error::Failed { .. })));
    assert!(node.shutdown().is_err());
}

#[tokio::test]
async fn a_state_machine_that_fails_or_panics_ends_the_node() {
    for (trouble, says) in [
        (Trouble::Fails, "its disk is gone"),
        (Trouble::Panics, "panicked: a broken invariant"),
        (Trouble::IdleFails, "it cannot rest"),
    ] {
        let mut node = Node::start(Options::default());
        node.propose("before").await.unwrap();
        node.machine.inside().trouble = trouble;
        if let Err(error) = node.propose("x").await {
            assert!(matches!(error, Error::Failed { .. }), "{error}");
        } else {
            assert_eq!(trouble, Trouble::IdleFails, "which comes after the answer");
        }
        let failure = node.handle.failed().await;
        assert!(failure.reason.contains(says), "{}", failure.reason);
        assert!(matches!(node.propose("y").await, Err(Error::Failed { .. })));
        assert!(node.shutdown().is_err());
    }
}

#[tokio::test]
async fn a_cut_log_starts_again_and_keeps_its_times() {
    let node = Node::start(Options::default());
    for _ in 0..300 {
        node.propose("x").await.unwrap();
    }
    let status = node.handle.cut().await.unwrap();
    assert!(status.cut > 300, "cut at {} of {}", status.cut, status.applied);
    assert_eq!(node.handle.status(), status, "everybody sees what the caller was told");
    assert_eq!(node.log.state(GROUP).unwrap().cut.index, status.cut);
    assert_eq!(checkpoint(&*node.log, GROUP).unwrap(), status.checkpoint);
    assert_eq!(checkpoint(&*node.log, GroupId(9)).unwrap(), None);
    let last = node.machine.history().last_time();
    let mut node = node.restart();
    let reply = node.propose("y").await.unwrap();
    assert!(Some(reply.commit_time) > last);
    let again = node.handle.status();
    assert_eq!((again.cut, again.checkpoint), (status.cut, status.checkpoint));
    node.shutdown().unwrap();
}

#[tokio::test]
async fn a_lost_state_goes_on_from_the_checkpoint_that_the_log_names() {
    let node = Node::start(Options::default());
    for number in 0..50 {
        node.propose("x").await.unwrap();
        if number % 20 == 19 {
            node.handle.cut().await.unwrap();
        }
    }
    let before = node.machine.history();
    let blob = checkpoint(&*node.log, GROUP).unwrap().unwrap();
    let found = node.machine.inside().blobs[&blob.hash].clone();
    let mut node = node.restart_with(Machine::of(found));
    node.handle.read().await.unwrap();
    node.shutdown().unwrap();
    assert_eq!(node.machine.history().commands, before.commands);
}

#[tokio::test]
async fn a_checkpoint_that_fails_cuts_nothing_and_stops_nothing() {
    let mut node = Node::start(Options::default());
    node.propose("x").await.unwrap();
    node.machine.inside().trouble = Trouble::CheckpointFails;
    let error = node.handle.cut().await.unwrap_err();
    assert!(matches!(error, Error::Checkpoint { .. }), "{error}");
    assert_eq!(error.kind(), ErrorKind::ResourceExhausted);
    assert_eq!((node.handle.status().cut, node.handle.status().checkpoint), (1, None));
    node.machine.inside().trouble = Trouble::None;
    node.propose("y").await.unwrap();
    let status = node.handle.cut().await.unwrap();
    assert!(status.cut > 1 && status.log_bytes == 0, "{status:?}");
    assert_eq!(node.handle.cut().await.unwrap().checkpoint, status.checkpoint, "nothing new to cut");
    node.shutdown().unwrap();
}

/// A checkpoint that is finished after the answer would keep its lease, and other nodes could not remove their equal ones.
#[tokio::test]
async fn a_cut_with_nothing_to_truncate_still_waits_for_its_checkpoint() {
    let mut node = Node::start(Options::default());
    node.propose("x").await.unwrap();
    node.handle.cut().await.unwrap();
    node.machine.inside().blobs.clear();
    let status = node.handle.cut().await.unwrap();
    let written: Vec<_> = node.machine.inside().blobs.keys().copied().collect();
    assert_eq!(written, [status.checkpoint.unwrap().hash]);
    node.shutdown().unwrap();
}

#[tokio::test]
async fn a_stopped_node_answers_nothing() {
    let mut node = Node::start(Options::default());
    node.propose("x").await.unwrap();
    node.shutdown().unwrap();
    assert!(matches!(node.propose("y").await, Err(Error::Stopped)));
    assert!(matches!(node.handle.read().await, Err(Error::Stopped)));
}

#[tokio::test]
async fn a_state_machine_without_its_log_is_refused() {
    let mut node = Node::start(Options::default());
    node.propose("x").await.unwrap();
    node.shutdown().unwrap();
    let fresh = Arc::new(HeldLog::default());
    let refused = Node::start_on(fresh, node.clock.clone(), node.machine.clone(), Options::default());
    assert_eq!(refused.err().unwrap().kind(), ErrorKind::Corrupt);
}

#[test]
fn options_that_contradict_themselves_are_refused() {
    for options in [
        Options { apply_backlog_bytes: 0, ..Options::default() },
        Options { election_ticks_max: 10, ..Options::default() },
        Options { proposals_in_flight: 0, ..Options::default() },
    ] {
        assert!(options.check().is_err(), "{options:?}");
    }
    assert!(Options::default().check().is_ok());
}
