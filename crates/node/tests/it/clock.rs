//! The system clock is wrong before, while or after a store is used.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use lineate_node::{
    Error, HostClock, Node, SystemClock, SystemDisk,
    api::{ClockFault, LookupReply, LookupRequest, Options, Status},
};
use lineate_types::{DurationUs, TimestampUs, limits};

use crate::store::{definitions, eventually, look, look_at, push_as, tester, values, view};

const YEAR: i64 = 365 * 86_400_000_000;
/// Longer than a test takes.
const SOON: i64 = 60_000_000;

/// The real clocks, except that the system clock is ahead.
#[derive(Debug, Clone, Default)]
struct Ahead {
    by_us: Arc<AtomicI64>,
    /// Whether the host does not identify its boots, so that uptimes of different processes cannot be compared.
    is_unnamed: bool,
}

impl Ahead {
    fn set(&self, by_us: i64) {
        self.by_us.store(by_us, Ordering::SeqCst);
    }
}

impl HostClock for Ahead {
    fn system(&self) -> TimestampUs {
        TimestampUs(SystemClock.system().0 + self.by_us.load(Ordering::SeqCst))
    }

    fn uptime(&self) -> DurationUs {
        SystemClock.uptime()
    }

    fn boot_id(&self) -> Option<String> {
        (!self.is_unnamed).then(|| "this run".to_owned())
    }
}

async fn open(path: &Path, clock: &Ahead) -> Node {
    let options = Options {
        data_dir: path.to_owned(),
        create: true,
        cache_bytes: limits::CACHE_BYTES,
        log_bytes: limits::LOG_BYTES,
        clock: Arc::new(clock.clone()),
        disk: Arc::new(SystemDisk),
        expressions: None,
        objects: None,
        signing_key: None,
    };
    Node::open(options).await.expect("the store opens")
}

/// A store whose rows expire after a day.
async fn made(path: &Path, clock: &Ahead) -> Node {
    let node = open(path, clock).await;
    let mut definitions = definitions();
    definitions.views[0].ttl = Some("1d".to_owned());
    node.definitions().apply(&tester(), &definitions, false).await.expect("applies");
    node
}

fn now() -> i64 {
    SystemClock.system().0
}

/// Writes a row with the current event time. Returns its commit time as a time of day.
async fn write(node: &Node, value: i64) -> Result<TimestampUs, Error> {
    let happened = TimestampUs(now());
    let row =
        format!("{{\"id\": \"a\", \"happened\": \"{happened}\", \"value\": {value}, \"label\": \"a\"}}\n");
    let written = push_as(node, &tester(), &view(node), row, None).await?;
    Ok(node.time().time_of(written.commit_time))
}

async fn value(node: &Node) -> (Option<i64>, Status) {
    let reply = look(node, &["a".to_owned()]).await;
    assert!((reply.as_of.0 - now()).abs() < SOON, "as of {}", reply.as_of);
    (values(&reply)[0], reply.statuses[0][0])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_jump_affects_no_commit_and_no_answer() {
    let dir = tempfile::tempdir().expect("a directory");
    let clock = Ahead::default();
    let node = made(dir.path(), &clock).await;
    for jump in [YEAR, -YEAR] {
        write(&node, jump).await.expect("is written");
        clock.set(jump);
        // The node uses the correct time until it checks the system clock.
        let error = loop {
            match write(&node, jump).await {
                Ok(committed) => assert!((committed.0 - now()).abs() < SOON, "committed at {committed}"),
                Err(error) => break error,
            }
        };
        assert!(matches!(error, Error::Consensus(lineate_consensus::Error::Clock(_))), "{error}");
        assert!(error.to_string().contains("lineate accept-clock"), "{error}");
        assert!(matches!(node.health().status().clock.fault, Some(ClockFault::Jumped { .. })));
        assert_eq!(value(&node).await, (Some(jump), Status::Present));
        clock.set(0);
        eventually("the end of the fault", || node.time().clock().fault.is_none()).await;
    }
    write(&node, 1).await.expect("is written");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_jump_between_two_processes_is_detected() {
    let dir = tempfile::tempdir().expect("a directory");
    let clock = Ahead::default();
    let node = made(dir.path(), &clock).await;
    write(&node, 1).await.expect("is written");
    node.shutdown().await.expect("stops");
    drop(node);

    clock.set(YEAR);
    for _ in 0..2 {
        let node = open(dir.path(), &clock).await;
        write(&node, 2).await.expect_err("it is unknown what time it is");
        assert_eq!(value(&node).await, (Some(1), Status::Present));
        node.shutdown().await.expect("stops");
    }
    clock.set(0);
    let node = open(dir.path(), &clock).await;
    write(&node, 3).await.expect("is written");
    assert_eq!(value(&node).await, (Some(3), Status::Present));
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accepted_clock_jump_survives_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let clock = Ahead::default();
    let node = made(dir.path(), &clock).await;
    clock.set(YEAR);
    eventually("the fault", || node.time().clock().fault.is_some()).await;
    let error =
        node.time().accept_clock(&tester(), TimestampUs(now())).await.expect_err("it is another time");
    assert!(matches!(error, Error::Invalid(_)), "{error}");
    let accepted =
        node.time().accept_clock(&tester(), TimestampUs(now() + YEAR)).await.expect("is about right");
    assert_eq!(accepted.ahead, None, "no commit time was wrong");
    let committed = write(&node, 1).await.expect("is written");
    assert!((committed.0 - now() - YEAR).abs() < SOON);
    node.shutdown().await.expect("stops");
    drop(node);
    let node = open(dir.path(), &clock).await;
    write(&node, 2).await.expect("is written");
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_used_a_year_ahead_is_corrected_without_data_loss() {
    let dir = tempfile::tempdir().expect("a directory");
    let clock = Ahead { is_unnamed: true, ..Ahead::default() };
    let node = made(dir.path(), &clock).await;
    write(&node, 1).await.expect("is written");
    node.shutdown().await.expect("stops");
    drop(node);
    // This jump cannot be detected.
    clock.set(YEAR);
    let node = open(dir.path(), &clock).await;
    write(&node, 2).await.expect("is written");
    node.shutdown().await.expect("stops");
    drop(node);

    clock.set(0);
    let node = open(dir.path(), &clock).await;
    let error = write(&node, 3).await.expect_err("it is unknown what time it is");
    assert!(error.to_string().contains("lineate accept-clock"), "{error}");
    let request = LookupRequest {
        project: None,
        service: "s".parse().expect("a name"),
        entities: entities(),
        at: None,
    };
    node.lookups().lookup(&request).await.expect_err("an answer would be a year ahead");
    let accepted = node.time().accept_clock(&tester(), TimestampUs(now())).await.expect("is right");
    assert!(accepted.ahead.is_some_and(|ahead| (ahead.0 - YEAR).abs() < SOON), "{accepted:?}");

    let refused =
        node.exports().link_delta_table(view(&node)).await.expect_err("its files have other commit times");
    assert!(refused.to_string().contains("was corrected"), "{refused}");

    assert_eq!(value(&node).await, (Some(2), Status::Present), "no row is lost, or expired");
    let committed = write(&node, 3).await.expect("is written");
    assert!((committed.0 - now()).abs() < SOON, "committed at {committed}");
    assert_eq!(value(&node).await, (Some(3), Status::Present));
    // The clocks of the store and of the test differ by some microseconds.
    let before = look_at(&node, &["a".to_owned()], None).await.as_of;
    write(&node, 4).await.expect("is written");
    let answered = |reply: &LookupReply| (values(reply)[0], reply.as_of >= before);
    let then = look_at(&node, &["a".to_owned()], Some(before)).await;
    assert_eq!(answered(&then), (Some(3), true), "the past is answered as it was");
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("verifies");
    assert_eq!(check.faults, []);
    node.shutdown().await.expect("stops");
    drop(node);

    let node = open(dir.path(), &clock).await;
    assert_eq!(value(&node).await, (Some(4), Status::Present));
    let committed = write(&node, 5).await.expect("is written");
    assert!((committed.0 - now()).abs() < SOON, "committed at {committed}");
    assert_eq!(value(&node).await, (Some(5), Status::Present));
    node.shutdown().await.expect("stops");
}

fn entities() -> arrow::array::RecordBatch {
    let ids = Arc::new(arrow::array::StringArray::from(vec!["a"])) as _;
    arrow::array::RecordBatch::try_from_iter([("id", ids)]).expect("a table")
}
