//! Requests of sessions that are retried, late, out of order, or from an earlier epoch.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use futures::future::join_all;
use lineate_ledger::record::{Kind, RunState};
use lineate_node::{
    Error, Node, Removable, Written,
    api::{ForeignMetadata, LoadReport, RunRequest},
};
use lineate_state::{Refusal, command::Command};
use lineate_types::{
    ErrorKind, Fingerprint, HasKind, Hash, Principal, Requester, SessionId, SessionPosition, limits,
};
use proptest::{prelude::*, test_runner::TestRunner};
use tokio::runtime::Runtime;

use crate::store::{
    blobs, definitions, eventually, line, load, load_request, look, open, push_as, tester, values, view,
};

const ROWS: usize = 2_000;

/// Writes the rows of a round as one request of a session.
async fn send(
    node: &Node,
    principal: &Principal,
    round: usize,
    (session, epoch): (SessionId, u32),
    sequence: u64,
) -> Result<Written, Error> {
    let lines: String = (0..ROWS).map(|key| line(&id(round, key), 1)).collect();
    let fingerprint = Fingerprint::of(&[7; 32], lines.as_bytes());
    let position = SessionPosition { session, epoch, sequence, fingerprint };
    push_as(node, principal, &view(node), lines, Some(position)).await
}

fn id(round: usize, key: usize) -> String {
    format!("r{round}-{key}")
}

async fn seen(node: &Node, round: usize) -> Vec<bool> {
    let ids: Vec<String> = (0..ROWS).map(|key| id(round, key)).collect();
    values(&look(node, &ids).await).iter().map(Option::is_some).collect()
}

async fn resume(node: &Node, session: SessionId) -> (SessionId, u32) {
    node.writes().open_session(&tester(), Some(session)).await.expect("the next epoch")
}

#[test]
fn no_request_of_an_epoch_is_applied_after_the_next_one_starts() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let node = runtime.block_on(open(dir.path(), limits::CACHE_BYTES));
    let rounds = AtomicUsize::new(0);
    let mut runner =
        TestRunner::new(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(40) });
    let outcome = runner.run(&(0..4_000_u64, any::<bool>()), |(spins, rivals)| {
        let round = rounds.fetch_add(1, Ordering::Relaxed);
        let (before, after) = runtime.block_on(async {
            let opened = node.writes().open_session(&tester(), None).await.expect("a session");
            let late = tokio::spawn({
                let node = node.clone();
                async move { send(&node, &tester(), round, opened, 1).await }
            });
            for _ in 0..spins {
                tokio::task::yield_now().await;
            }
            let next = tokio::select! {
                next = resume(&node, opened.0) => next,
                next = resume(&node, opened.0), if rivals => next,
            };
            assert!(next.1 > opened.1);
            // The client of the next epoch checks what the previous one wrote, to decide what to send again.
            let before = seen(&node, round).await;
            let _either_way = late.await.expect("no panic");
            (before, seen(&node, round).await)
        });
        prop_assert!(before.iter().all(|there| *there == before[0]), "a part of a push is there");
        prop_assert_eq!(before, after);
        Ok(())
    });
    runtime.block_on(node.shutdown()).expect("stops");
    outcome.expect("what was not there never came");
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_requests_get_the_original_answer_after_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), limits::CACHE_BYTES).await;
    let session = node.writes().open_session(&tester(), None).await.expect("a session");
    let first = send(&node, &tester(), 1, session, 1).await.expect("is written");
    assert!(!first.repeated);
    let again = Written { repeated: true, ..first };
    assert_eq!(send(&node, &tester(), 1, session, 1).await.expect("is answered"), again);
    let refused = send(&node, &tester(), 2, session, 1).await.expect_err("is another request");
    assert_eq!(refused.kind(), ErrorKind::Conflict, "{refused}");
    let refused = send(&node, &tester(), 3, session, 3).await.expect_err("leaves a gap");
    assert!(refused.to_string().contains("continue with request 2"), "{refused}");
    node.shutdown().await.expect("stops");
    drop(node);

    let node = open(dir.path(), limits::CACHE_BYTES).await;
    assert_eq!(send(&node, &tester(), 1, session, 1).await.expect("is answered"), again);
    send(&node, &tester(), 2, session, 2).await.expect("is the next");
    assert_eq!(node.health().status().open_rows, 2 * ROWS as u64);
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_copies_of_a_load_are_applied_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), limits::CACHE_BYTES).await;
    let (session, epoch) = node.writes().open_session(&tester(), None).await.expect("a session");
    for sequence in 1..=5 {
        let position = SessionPosition { session, epoch, sequence, fingerprint: Fingerprint::default() };
        let requester = Requester { principal: tester(), position: Some(position) };
        let lines: String = (0..ROWS).map(|key| line(&id(0, key), sequence as i64)).collect();
        let copies = [load_request(&node, lines.clone()).await, load_request(&node, lines).await];
        let loads = copies.map(|request| {
            let (node, requester) = (node.clone(), requester.clone());
            tokio::spawn(async move { node.writes().ingest(requester, request, Arc::new(|_| ())).await })
        });
        let reports = join_all(loads).await.into_iter().map(|load| load.expect("no panic").expect("loads"));
        let reports: Vec<LoadReport> = reports.collect();
        assert_eq!(reports.iter().filter(|report| report.repeated).count(), 1, "{reports:?}");
        let told = |report: &LoadReport| LoadReport { repeated: false, ..report.clone() };
        assert_eq!(told(&reports[0]), told(&reports[1]));
        assert_eq!((reports[0].rows, reports[0].load.0), (ROWS as u64, sequence));
        assert_eq!(values(&look(&node, &[id(0, 1)]).await), [Some(sequence as i64)]);
    }
    // A segment consists of two blobs.
    eventually("the removal of unused blobs", || blobs(&node) == 2 * node.health().status().segments).await;
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_removal_says_what_it_removed() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), limits::CACHE_BYTES).await;
    let (session, epoch) = node.writes().open_session(&tester(), None).await.expect("a session");
    let service = Removable::Node("service:s".parse().expect("a node"));
    let project = Removable::Project("p".parse().expect("a name"));
    let view = Removable::Node("view:counters".parse().expect("a node"));
    let removals = [(service, "service:p/s@v1"), (view, "view:p/counters@v1"), (project, "project:p")];
    for (sequence, (wanted, title)) in (1..).zip(removals) {
        let position = SessionPosition { session, epoch, sequence, fingerprint: Fingerprint::default() };
        let requester = Requester { principal: tester(), position: Some(position) };
        let removed = node
            .definitions()
            .remove(requester.clone(), &wanted, "is old", Arc::new(|_| ()))
            .await
            .expect("removes");
        assert_eq!(removed.titles, [title]);
        let again = node.definitions().remove(requester, &wanted, "is old", Arc::new(|_| ())).await;
        assert_eq!(again.expect("is answered as before"), removed);
    }
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_latest_epoch_of_a_session_may_write() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), limits::CACHE_BYTES).await;
    let (session, _) = node.writes().open_session(&tester(), None).await.expect("a session");
    let mut opened = join_all((0..16).map(|_| resume(&node, session))).await;
    opened.sort();
    assert_eq!(opened.iter().map(|(_, epoch)| *epoch).collect::<Vec<_>>(), Vec::from_iter(2..18));
    let last = opened.pop().expect("one of them");
    for over in opened {
        let refused = send(&node, &tester(), 1, over, 1).await.expect_err("its epoch is over");
        assert_eq!(refused.kind(), ErrorKind::Conflict, "{refused}");
    }
    send(&node, &tester(), 1, last, 1).await.expect("is of the epoch");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_cannot_be_used_by_another_principal() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), limits::CACHE_BYTES).await;
    let stranger = Principal("local:stranger".into());
    let session = node.writes().open_session(&tester(), None).await.expect("a session");
    let refused = send(&node, &stranger, 1, session, 1).await.expect_err("is another's");
    assert_eq!(refused.kind(), ErrorKind::PermissionDenied, "{refused}");
    let refused = node.writes().open_session(&stranger, Some(session.0)).await.expect_err("is another's");
    assert_eq!(refused.kind(), ErrorKind::PermissionDenied, "{refused}");
    assert_eq!(seen(&node, 1).await, [false; ROWS]);
    // The session is still in the same epoch.
    send(&node, &tester(), 1, session, 1).await.expect("is of the epoch");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sequence_number_cannot_be_reused_for_another_request() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    let (session, epoch) = node.writes().open_session(&tester(), None).await.expect("a session");
    let position =
        |sequence| SessionPosition { session, epoch, sequence, fingerprint: Fingerprint::default() };
    let asks = |sequence| Requester { principal: tester(), position: Some(position(sequence)) };
    push_as(&node, &tester(), &view(&node), line("b", 1), Some(position(1))).await.expect("is written");
    let load = "load:l1".parse().expect("a node");
    let refused = node.erasures().erase(asks(1), &load, &[], None).await.expect_err("it was a push");
    assert!(matches!(refused, Error::Refused(Refusal::SequenceReused { .. })), "{refused}");
    let refused = node.definitions().apply(asks(1), &definitions(), false).await.expect_err("it was a push");
    assert!(matches!(refused, Error::Refused(Refusal::SequenceReused { .. })), "{refused}");
    let erased = node.erasures().erase(asks(2), &load, &[], None).await.expect("erases");
    let again = node.erasures().erase(asks(2), &load, &[], None).await.expect("is answered as before");
    assert_eq!((again.records, again.texts), (erased.records, erased.texts));
    node.shutdown().await.expect("stops");
}

/// A run without texts. It has no UUID, so each attempt chooses its own.
pub(crate) fn bare_run() -> RunRequest {
    RunRequest {
        project: None,
        job: "job".parse().expect("a name"),
        uuid: None,
        parent: None,
        state: RunState::Started,
        inputs: Vec::new(),
        code: None,
        environment: None,
        parameters: Vec::new(),
        foreign: ForeignMetadata::default(),
    }
}

/// Opens a session, and returns the requester of its first request.
async fn first_of_session(node: &Node) -> Requester {
    let (session, epoch) = node.writes().open_session(&tester(), None).await.expect("a session");
    let position =
        SessionPosition { session, epoch, sequence: 1, fingerprint: Fingerprint::of(&[7; 32], b"run") };
    Requester { principal: tester(), position: Some(position) }
}

fn recorded_runs(node: &Node) -> Vec<Hash> {
    let meta = node.meta().read();
    meta.ledger().entries_of(Kind::Run).map(|entry| entry.record).collect()
}

#[tokio::test]
async fn attempts_to_start_a_run_at_the_same_time_record_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = open(dir.path(), limits::CACHE_BYTES).await;
    let requester = first_of_session(&node).await;
    let request = RunRequest { code: Some("revision".to_owned()), ..bare_run() };
    let attempt = || node.records().start_run(requester.clone(), request.clone());
    let mut answers = join_all((0..8).map(|_| attempt())).await;
    answers.push(attempt().await);
    let runs = recorded_runs(&node);
    assert_eq!(runs.len(), 1);
    for answer in answers {
        assert_eq!(answer.expect("is recorded"), runs[0]);
    }
    node.shutdown().await.expect("stops");
}

#[test]
fn runs_are_committed_while_an_earlier_command_is_in_flight() {
    const SESSIONS: usize = 16;
    // The background tasks of the node get their own threads, because they block while the rows are locked.
    let [background, requests] = [(); 2].map(|()| Runtime::new().expect("a runtime"));
    let dir = tempfile::tempdir().expect("a directory");
    let node = background.block_on(open(dir.path(), limits::CACHE_BYTES));
    let requesters = requests.block_on(join_all((0..SESSIONS).map(|_| first_of_session(&node))));

    // The apply thread cannot finish this command, nor begin a later one, while the rows are locked.
    let locked = node.rows().read();
    let before = node.health().log().last_index;
    let blocked = requests.spawn({
        let node = node.clone();
        async move { node.propose(&tester(), Command::Freeze(Vec::new())).await }
    });
    requests.block_on(eventually("the first entry", || node.health().log().commit > before));
    let start = |requester: Requester| {
        let node = node.clone();
        requests.spawn(async move { node.records().start_run(requester, bare_run()).await })
    };
    let attempts: Vec<_> =
        requesters.into_iter().map(|requester| [start(requester.clone()), start(requester)]).collect();
    requests.block_on(eventually("the entries of the runs", || {
        node.health().log().commit > before + SESSIONS as u64
    }));
    drop(locked);

    requests.block_on(blocked).expect("does not panic").expect("is applied");
    for pair in attempts {
        let [first, second] =
            pair.map(|attempt| requests.block_on(attempt).expect("does not panic").expect("is recorded"));
        assert_eq!(first, second);
    }
    assert_eq!(recorded_runs(&node).len(), SESSIONS);
    background.block_on(node.shutdown()).expect("stops");
}
