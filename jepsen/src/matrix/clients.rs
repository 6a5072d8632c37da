//! The clients of a trial. They go on while nodes fail, and retry what was not answered, as any client of a cluster does.

use std::{
    collections::VecDeque,
    io,
    ops::Range,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{Stream, future::try_join_all, stream};
use lineate_client::{Client, Rows, RowsPayload, UploadSource, v1::PushAck};
use lineate_types::{ErrorKind, HasKind};
use tokio::task::JoinSet;

use super::{
    operations::{Freshness, Moment, Read, Shared},
    registers::{self, KEYS, VIEW},
};
use crate::{Error, Result, random::Random, request::ask, workload::reference};

const PUSHERS: usize = 2;
const READERS: usize = 2;
/// The last reader sends so many lookups at once, which its client spreads over the nodes.
const AT_ONCE: usize = 3;
/// How old the answers of one more reader may be.
const STALENESS: Duration = Duration::from_secs(1);
/// Batches of one push, at most.
const BATCHES: u64 = 200;
/// How long clients may take to finish after all faults. A connection that broke silently is noticed after half a minute.
const PATIENCE: Duration = Duration::from_secs(120);

/// Running clients.
pub(super) struct Clients {
    tasks: JoinSet<Result<()>>,
    context: Context,
}

/// What the clients share.
#[derive(Clone)]
struct Context {
    operations: Shared,
    /// The training sets that were made.
    datasets: Arc<Mutex<Vec<String>>>,
    is_over: Arc<AtomicBool>,
}

impl Clients {
    /// Starts the clients. Each knows all nodes, and begins with a different one.
    pub(super) async fn start(operations: &Shared, nodes: &[&str], random: &mut Random) -> Result<Self> {
        let context =
            Context { operations: operations.clone(), datasets: Arc::default(), is_over: Arc::default() };
        let (mut tasks, last) = (JoinSet::new(), PUSHERS + READERS + 2);
        for number in 0..=last {
            let first = number % nodes.len();
            let (after, before) = (nodes.iter().skip(first), nodes.iter().take(first));
            let addresses: Vec<&str> = after.chain(before).copied().collect();
            let client = ask("connecting", Client::connect(&addresses.join(","))).await?;
            let (context, random) = (context.clone(), random.fork());
            match number.checked_sub(PUSHERS) {
                None => tasks.spawn(push(context, client, random)),
                Some(0) => tasks.spawn(load(context, client, random)),
                Some(1) => tasks.spawn(train(context, client, number, random)),
                Some(2) => tasks.spawn(read(context, client, number..number + 1, STALENESS, random)),
                Some(_) => {
                    let numbers = number..number + if number == last { AT_ONCE } else { 1 };
                    tasks.spawn(read(context, client, numbers, Duration::ZERO, random))
                }
            };
        }
        Ok(Self { tasks, context })
    }

    /// Ends the clients when each has got its last answer. Returns the training sets that were made.
    ///
    /// # Errors
    /// One of them got an impossible answer, or none.
    pub(super) async fn finish(mut self) -> Result<Vec<String>> {
        self.context.is_over.store(true, Ordering::SeqCst);
        let all = async {
            while let Some(ended) = self.tasks.join_next().await {
                ended??;
            }
            Ok::<(), Error>(())
        };
        let silent =
            |_| Err(Error::violation(format!("a request had no answer {PATIENCE:?} after all faults")));
        tokio::time::timeout(PATIENCE, all).await.unwrap_or_else(silent)?;
        let datasets = self.context.datasets.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(datasets.clone())
    }
}

impl Context {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    /// Waits a moment after a request failed. It may have taken effect. Whether it was allowed to fail is checked in the end.
    async fn go_on_after(&self, error: lineate_client::Error, random: &mut Random) -> Result<()> {
        let kind = error.kind();
        if matches!(kind, ErrorKind::Unavailable | ErrorKind::ResourceExhausted | ErrorKind::NotLeader) {
            tokio::time::sleep(random.pause_ms(50, 300)).await;
            return Ok(());
        }
        Err(Error::violation(format!("a request failed with {kind}, which no fault explains: {error}")))
    }
}

/// Some of the keys, at least one.
fn some_keys(random: &mut Random) -> Vec<i64> {
    let chance = random.between(10, 100);
    let keys: Vec<i64> = (0..KEYS).filter(|_| random.percent(chance)).collect();
    if keys.is_empty() { vec![random.below(KEYS as u64) as i64] } else { keys }
}

/// The numbers of the batches that were sent and not answered, oldest first.
type Sent = Arc<Mutex<VecDeque<usize>>>;

async fn push(context: Context, client: Client, mut random: Random) -> Result<()> {
    while !context.is_over() {
        let sent = Sent::default();
        let batches = batches(context.clone(), sent.clone(), random.between(1, BATCHES), random.fork());
        // The retries begin anew with each answer.
        let answered = Arc::new(AtomicU64::new(context.operations.lock().now()));
        let (operations, last_answer) = (context.operations.clone(), answered.clone());
        let take = move |ack: &PushAck| {
            last_answer.store(operations.lock().now(), Ordering::SeqCst);
            let oldest = sent.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
            if let Some(write) = oldest {
                operations.lock().acknowledge(write, ack.commit_time_us);
            }
        };
        if let Err(error) = client.push(VIEW, batches, take).await {
            context.operations.lock().fail("push", answered.load(Ordering::SeqCst), &error);
            context.go_on_after(error, &mut random).await?;
        }
    }
    Ok(())
}

/// Batches, each of which is recorded before it is sent.
fn batches(
    context: Context,
    sent: Sent,
    count: u64,
    random: Random,
) -> impl Stream<Item = io::Result<Rows>> + Send {
    stream::unfold((count, random), move |(left, mut random)| {
        let (context, sent) = (context.clone(), sent.clone());
        async move {
            if left == 0 || context.is_over() {
                return None;
            }
            tokio::time::sleep(random.pause_ms(10, 50)).await;
            let (write, values) = context.operations.lock().begin_write(&some_keys(&mut random));
            sent.lock().unwrap_or_else(PoisonError::into_inner).push_back(write);
            let rows = Rows { payload: RowsPayload::Ndjson(registers::ndjson(&values)), first_row: 0 };
            Some((Ok::<_, io::Error>(rows), (left - 1, random)))
        }
    })
}

async fn load(context: Context, client: Client, mut random: Random) -> Result<()> {
    while !context.is_over() {
        tokio::time::sleep(random.pause_ms(50, 300)).await;
        let (write, values) = context.operations.lock().begin_write(&some_keys(&mut random));
        let source = UploadSource::Bytes { name: "registers.csv".into(), bytes: registers::csv(&values) };
        let loaded = match context.operations.timed("upload", client.upload(source, |_| ())).await {
            Ok(file) => {
                context.operations.timed("load", client.ingest(VIEW, vec![file], false, |_| ())).await
            }
            Err(error) => Err(error),
        };
        match loaded {
            Ok(report) => context.operations.lock().acknowledge(write, report.commit_time_us),
            Err(error) => context.go_on_after(error, &mut random).await?,
        }
    }
    Ok(())
}

/// Sends one lookup for each of `numbers` at a time. The history has them as different clients.
async fn read(
    context: Context,
    client: Client,
    numbers: Range<usize>,
    staleness: Duration,
    mut random: Random,
) -> Result<()> {
    let client = client.reading_within(staleness);
    let freshness = match staleness.is_zero() {
        true => Freshness::Newest,
        false => Freshness::Acknowledged { before_us: staleness.as_micros() as Moment },
    };
    // An old answer could be from before there was a view.
    tokio::time::sleep(staleness).await;
    while !context.is_over() {
        tokio::time::sleep(random.pause_ms(5, 40)).await;
        let lookups: Vec<_> = numbers
            .clone()
            .map(|number| look_up(&context, &client, number, freshness, random.fork()))
            .collect();
        try_join_all(lookups).await?;
    }
    Ok(())
}

async fn look_up(
    context: &Context,
    client: &Client,
    number: usize,
    freshness: Freshness,
    mut random: Random,
) -> Result<()> {
    let keys = some_keys(&mut random);
    let begun = context.operations.lock().now();
    match context.operations.timed("lookup", registers::look_up(client, &keys)).await {
        Ok((as_of_us, values)) => {
            let mut operations = context.operations.lock();
            let ended = operations.now();
            operations.reads.push(Read { client: number, begun, ended, as_of_us, freshness, values });
            Ok(())
        }
        Err(error) => context.go_on_after(error, &mut random).await,
    }
}

async fn train(context: Context, client: Client, number: usize, mut random: Random) -> Result<()> {
    while !context.is_over() {
        tokio::time::sleep(random.pause_ms(300, 3_000)).await;
        let begun = context.operations.lock().now();
        match registers::train(&client, &context.operations).await {
            Ok((dataset, values)) => {
                let mut operations = context.operations.lock();
                let (ended, as_of_us) = (operations.now(), dataset.snapshot_us);
                let freshness = Freshness::Newest;
                operations.reads.push(Read { client: number, begun, ended, as_of_us, freshness, values });
                drop(operations);
                context.datasets.lock().unwrap_or_else(PoisonError::into_inner).push(reference(&dataset));
            }
            Err(error) => context.go_on_after(error, &mut random).await?,
        }
    }
    Ok(())
}
