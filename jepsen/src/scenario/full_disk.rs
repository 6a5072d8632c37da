//! A disk that is full: writes are refused, reads go on, and with space everything works again, without a restart.

use std::time::{Duration, Instant};

use lineate_client::{
    Client,
    v1::{PushAck, Session},
};
use lineate_harness::{Server, Tmpfs};
use lineate_types::{ErrorKind, HasKind};

use super::{answered, say};
use crate::{
    Error, Result,
    check::{self, Depth},
    history::Shared,
    random::Random,
    request::ask,
    server, table,
    workload::{Workload, loader, look_up, pusher, raw_store, train, windows},
};

/// The disk: the preallocated file of the log, and some room.
const DISK_BYTES: u64 = 256 * 1024 * 1024;
/// Batches that are tried on the full disk; the room in the log's file is used up by then.
const BATCHES: u64 = 400;
/// Rows of each.
const ROWS: u64 = 4_000;
/// How soon writes are accepted again after the disk has space.
const RECOVERY: Duration = Duration::from_secs(5);

/// What happened on the full disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct Summary {
    /// Batches acknowledged while the disk was full, because the log still had room.
    pub acknowledged_while_full: u64,
    /// Batches refused.
    pub refused_pushes: u64,
    /// Loads refused.
    pub refused_loads: u64,
    /// Rows in the end.
    pub rows: u64,
}

/// Fills the disk under a server, and frees the space.
///
/// # Errors
/// A guarantee is violated, or this machine cannot mount.
pub async fn run(seed: u64) -> Result<Summary> {
    answered("filling a disk", fill_and_free(seed)).await
}

async fn fill_and_free(seed: u64) -> Result<Summary> {
    let disk = Tmpfs::mount(DISK_BYTES).map_err(|cause| Error::Unable(cause.to_string()))?;
    let logs = tempfile::tempdir().map_err(|cause| Error::io("make", "a temporary directory", cause))?;
    let log = logs.path().join("server.log");
    let mut random = Random::new(seed);
    let history = Shared::default();
    let mut summary = Summary::default();

    let directory = disk.path().join("store");
    let mut node = server::node(&directory, &log)?;
    let server = node.start()?;
    let client = server::connect(&server).await?;
    windows::define_views(&client, &history).await?;
    warm_up(&server, &client, &history, &mut random).await?;
    expect_health(&server, &client, READY).await?;

    disk.fill().map_err(|cause| Error::io("fill", disk.path(), cause))?;
    say("the disk is full");
    let refusals = refuse(&server, &client, &history, &mut random, &mut summary).await;
    refusals
        .map_err(|error| server.process.error(format!("misbehaved on a full disk: {}", error.chain())))?;
    disk.free().map_err(|cause| Error::io("empty", disk.path(), cause))?;
    say("the disk has space again");
    wait_until_ready(&server, &client).await?;

    // What was refused is sent again by the check, and must be accepted; what was acknowledged must be there.
    check::check(&client, &history, &mut random, Depth::Recent).await?;
    warm_up(&server, &client, &history, &mut random).await?;
    check::check(&client, &history, &mut random, Depth::All).await?;
    server.process.stop()?;
    let server = node.start()?;
    let client = server::connect(&server).await?;
    check::check(&client, &history, &mut random, Depth::All).await?;
    summary.rows = history.lock().present_rows();
    server.process.stop()?;
    Ok(summary)
}

/// Lets all clients work for a while, undisturbed.
async fn warm_up(server: &Server, client: &Client, history: &Shared, random: &mut Random) -> Result<()> {
    let workload = Workload::start(history, client, &server.address, random);
    tokio::time::sleep(Duration::from_millis(800)).await;
    workload.finish().await
}

/// Writes until everything is refused, and reads all the while.
async fn refuse(
    server: &Server,
    client: &Client,
    history: &Shared,
    random: &mut Random,
    summary: &mut Summary,
) -> Result<()> {
    expect_health(server, client, READ_ONLY).await?;
    let mut session = None;
    for _ in 0..BATCHES {
        match push(server, client, history, random, &mut session).await {
            Ok(()) => summary.acknowledged_while_full += 1,
            Err(error) => {
                is_full(&error)?;
                summary.refused_pushes += 1;
                session = None;
            }
        }
        look_up(history, client, &[1, 2, 3]).await?;
        if summary.refused_pushes > 20 {
            break;
        }
    }
    if summary.refused_pushes == 0 {
        return Err(Error::violation("no push was refused on a full disk"));
    }
    for _ in 0..3 {
        let rows = history.lock().new_rows(2_000, random);
        let files = vec![("full.csv".to_owned(), table::csv(&rows))];
        history.lock().begin_load(files.clone(), rows);
        let loaded = async { loader::ingest(client, loader::upload(client, &files).await?).await };
        match loaded.await {
            Ok(_) => return Err(Error::violation("a load was accepted on a full disk")),
            Err(error) => is_full(&error)?,
        }
        summary.refused_loads += 1;
        look_up(history, client, &[1, 2, 3]).await?;
    }
    let labels = history.lock().labels(100, random);
    match train(client, history, "train", "event", &labels, None).await {
        Ok(_) => return Err(Error::violation("a training set was stored on a full disk")),
        Err(error) => is_full(&error)?,
    }
    expect_health(server, client, READ_ONLY).await
}

/// The health that a server reports.
#[derive(Debug, Clone, Copy)]
struct Expected {
    state: &'static str,
    writes: bool,
}

/// With space.
const READY: Expected = Expected { state: "ready", writes: true };
/// Without space.
const READ_ONLY: Expected = Expected { state: "read_only", writes: false };

/// Checks the health that a server reports, through each interface, against what is promised in
/// docs/operate/server.md: both probes answer 200 with the same document, since reads go on.
async fn expect_health(server: &Server, client: &Client, expected: Expected) -> Result<()> {
    let health = ask("the health", client.health()).await?;
    let told = (health.state.as_str(), health.reads, health.writes, health.reasons.is_empty());
    if told != (expected.state, true, expected.writes, expected.writes) {
        return Err(Error::violation(format!("the health should be {expected:?} and is {health:?}")));
    }
    for path in ["/health", "/health/ready"] {
        let page = server.get(path)?;
        let told: serde_json::Value = serde_json::from_str(&page.body).unwrap_or_default();
        let reasons = told["reasons"].as_array().map(Vec::len);
        let is_it = page.status == 200
            && told["state"] == expected.state
            && told["reads"] == true
            && told["writes"] == expected.writes
            && reasons.is_some_and(|reasons| (reasons == 0) == expected.writes)
            && told["available_bytes"].is_u64();
        if !is_it {
            return Err(Error::violation(format!("{path} should say {expected:?} and is {page:?}")));
        }
    }
    Ok(())
}

/// Waits until the server accepts writes again. It tries to write its log twice a second.
async fn wait_until_ready(server: &Server, client: &Client) -> Result<()> {
    let deadline = Instant::now() + RECOVERY;
    while expect_health(server, client, READY).await.is_err() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    expect_health(server, client, READY).await
}

/// Pushes one large batch, under a session that is opened if there is none.
async fn push(
    server: &Server,
    client: &Client,
    history: &Shared,
    random: &mut Random,
    session: &mut Option<(Session, u64)>,
) -> Result<()> {
    let (opened, sequence) = match session.take() {
        Some((opened, sequence)) => (opened, sequence + 1),
        None => (ask("opening a session", client.open_session(None)).await?, 1),
    };
    let (index, request) = {
        let mut history = history.lock();
        let rows = history.new_rows(ROWS, random);
        let payload = table::arrow(&rows)?;
        let index = history.begin_push(opened, sequence, rows, payload);
        let request = history.pushes.get(index).map(pusher::request);
        (index, request.ok_or_else(|| Error::Harness("a push was not entered".into()))?)
    };
    let (requests, mut acks) = pusher::open(raw_store(&server.address).await?, Some(opened)).await?;
    requests.send(request).await.map_err(|_| Error::Harness("the push was closed".into()))?;
    let ack: PushAck = pusher::next(&mut acks).await?;
    history.lock().push_done(index, Some(ack));
    *session = Some((opened, sequence));
    Ok(())
}

/// A refusal for lack of space says so.
fn is_full(error: &Error) -> Result<()> {
    match error.kind() {
        ErrorKind::ResourceExhausted => Ok(()),
        kind => Err(Error::violation(format!("a full disk is answered with {kind}: {}", error.chain()))),
    }
}
