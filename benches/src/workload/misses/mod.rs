//! What a key costs that is not in memory, beside one that is; and what a start costs after many snapshots.

pub(super) mod windows;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use arrow::array::RecordBatch;
use lineate_client::Client;
use tokio::{
    io::{AsyncWriteExt, BufReader},
    net::TcpStream,
    sync::Mutex,
};

use super::{
    Bench,
    measure::{Way, measure, with_few_failures},
    tell,
    windows::{entities, settle},
};
use crate::{
    Error, Result,
    data::{
        events::card_id,
        snapshots::{self, VIEW},
    },
    load::{Closed, CpuTime, Spread, Target},
    peer::resp,
    report::{Goal, Section, Table, cell, percent, whole},
    server::{Server, metric},
};

/// Cards of a snapshot at scale 1, and the snapshots of a single run and of a report.
const CARDS: f64 = 300_000.0;
const DAYS: [u64; 2] = [3, 30];
/// Keys of one lookup.
const KEYS: u64 = 100;
/// A prime, so that lookups ask for all cards in turn, in no order.
const STRIDE: u64 = 7_919;
const ALL_IN_MEMORY: [(&str, &str); 1] = [("LINEATE_CACHE_BYTES", "8GiB")];
const WAYS: [&str; 2] = ["RESP", "gRPC"];

/// Lookups of cards, each of which comes again only after all others.
struct Lookups {
    cards: u64,
    next: Arc<AtomicU64>,
    client: Client,
    /// If set, it is used instead of the client.
    resp: Option<Mutex<BufReader<TcpStream>>>,
}

/// The lookups of one process.
struct Costs {
    /// The processor time of a key, for each of [`WAYS`].
    key_us: Vec<Spread>,
    /// The share of the keys that missed.
    missed: f64,
    answer: RecordBatch,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let mut section = Section { title: "Keys that are not in memory".into(), ..Section::default() };
    let headings =
        ["rows", "over", "us from memory", "us with a tenth of the memory", "keys that miss then", "times"];
    let mut table = Table::new(format!("Processor time of a key, in lookups of {KEYS}"), &headings);
    let cards = (CARDS * bench.scale.histories).ceil() as u64;
    let definitions = snapshots::write_definitions(&bench.scratch)?;
    let mut server = Server::start_with(&bench.lineate, &bench.scratch, &definitions, &ALL_IN_MEMORY).await?;
    let (days, mut starts) = (DAYS[usize::from(bench.scale.runs > 1)], Vec::new());
    for day in 1..=days {
        tell(&format!("misses, snapshot {day} of {} cards", whole(cards)));
        let log = snapshots::write(&bench.scratch, cards, day)?;
        server.load(&log, server.upload(&log.path).await?).await?;
        if day == 1 || day == days {
            settle(bench, &server).await?;
            let (restarted, [_, seconds]) = start(bench, server).await?;
            starts.push(seconds);
            let what = if day == 1 { "one snapshot".to_owned() } else { format!("{day} snapshots") };
            server = compare(bench, restarted, cards, &what, &mut section, &mut table).await?;
            server = server.restart(&bench.lineate, &ALL_IN_MEMORY).await?;
        }
    }
    drop(server);
    if let [first, last] = starts[..] {
        let what = format!("processor time of a start after {days} snapshots, times that after one");
        section.goals.push(Goal::at_most(1.5, "x", what, last.over(first)));
        section.notes.push(format!(
            "A start takes {} processor seconds after one snapshot, and {} after {days}.",
            cell(first),
            cell(last)
        ));
    }

    section.paragraphs.push(format!(
        "A snapshot has {} cards with 20 features. One client asks for all cards in turn. Then the server is started again with a tenth of \
         the memory that its rows took, and the same is measured when it is idle. The files are in the page cache. \
         The workload `misses-windows` measures aggregates.",
        whole(cards)
    ));
    section.tables.push(table);
    Ok(section)
}

/// Starts a server again in each run. Returns the elapsed seconds until it is ready, and the processor seconds until it is idle.
async fn start(bench: &Bench, mut server: Server) -> Result<(Server, [Spread; 2])> {
    let (mut elapsed_s, mut cpu_s) = (Vec::new(), Vec::new());
    for _ in 0..bench.scale.runs {
        server = server.restart(&bench.lineate, &ALL_IN_MEMORY).await?;
        elapsed_s.push(server.ready().await?.as_secs_f64());
        settle(bench, &server).await?;
        cpu_s.push(CpuTime::since_start(server.serving.process.id()).used_s()?);
    }
    Ok((server, [elapsed_s, cpu_s].map(Spread::of)))
}

/// The metric whose name follows `lineate_cache_`.
fn cache_metric(server: &Server, name: &str) -> Result<u64> {
    let value = metric(&server.serving, &format!("lineate_cache_{name}"))?;
    value.ok_or_else(|| Error::Wrong(format!("the server has no metric `lineate_cache_{name}`")))
}

/// Looks up all cards on a server that has all in memory, and then with a tenth of that.
async fn compare(
    bench: &Bench,
    server: Server,
    cards: u64,
    what: &str,
    section: &mut Section,
    table: &mut Table,
) -> Result<Server> {
    let hits = costs(bench, &server, cards).await?;
    let tenth = (cache_metric(&server, "bytes")? / 10).max(1_024).to_string();
    let server = server.restart(&bench.lineate, &[("LINEATE_CACHE_BYTES", &tenth)]).await?;
    let misses = costs(bench, &server, cards).await?;
    let mut fields = hits.answer.schema_ref().fields().iter().map(|field| field.name());
    if let Some(name) =
        fields.find(|name| hits.answer.column_by_name(name) != misses.answer.column_by_name(name))
    {
        return Err(Error::Wrong(format!("`{name}` depends on the size of the cache")));
    }
    for ((way, hit), miss) in WAYS.into_iter().zip(hits.key_us).zip(misses.key_us) {
        let times = miss.over(hit);
        table.row([
            what.to_owned(),
            way.to_owned(),
            cell(hit),
            cell(miss),
            percent(misses.missed),
            cell(times),
        ]);
        section.goals.push(Goal::at_most(
            10.0,
            "x",
            format!("a key outside the cache, {what}, over {way}: times one inside"),
            times,
        ));
    }
    Ok(server)
}

async fn costs(bench: &Bench, server: &Server, cards: u64) -> Result<Costs> {
    settle(bench, server).await?;
    let (client, next) = (server.client(), Arc::new(AtomicU64::new(0)));
    let answer =
        client.get_features(VIEW, entities("card_id", (0..cards).take(1_000).map(card_id).collect()), None);
    let answer = answer.await?.features;
    let stream = TcpStream::connect(&server.resp).await.map_err(|cause| Error::program("RESP", cause))?;
    let mut resp = Some(Mutex::new(BufReader::new(stream)));
    let ways = WAYS.map(|name| {
        let (next, client) = (next.clone(), client.clone());
        let target = Arc::new(Lookups { cards, next, client, resp: resp.take() });
        Way { name, process_ids: vec![server.serving.process.id()], target }
    });
    let misses = || cache_metric(server, "misses_total");
    let (before, scale) = (misses()?, &bench.scale);
    let closed = Closed { concurrency: 1, warm_up: scale.warm_up / 2, time: scale.lookup_time / 2 };
    let measured =
        with_few_failures(measure(&ways, scale.runs, async |target| closed.run(target).await).await?)?;
    let of_key = |Spread { min, median, max }| Spread::of([min, median, max].map(|us| us / KEYS as f64));
    let missed = (misses()? - before) as f64 / next.load(Ordering::Relaxed) as f64;
    Ok(Costs { key_us: measured.iter().map(|way| of_key(way.cpu_us)).collect(), missed, answer })
}

impl Target for Lookups {
    async fn call(&self, _: u64) -> Result<()> {
        let first = self.next.fetch_add(KEYS, Ordering::Relaxed);
        let cards = (first..first + KEYS).map(|number| card_id(number * STRIDE % self.cards));
        let Some(resp) = &self.resp else {
            self.client.get_features(VIEW, entities("card_id", cards.collect()), None).await?;
            return Ok(());
        };
        let mut commands = Vec::new();
        for card in cards {
            resp::command(&mut commands, &[b"HGETALL", format!("{VIEW}:{card}").as_bytes()]);
        }
        let (mut stream, failed) = (resp.lock().await, |cause| Error::program("RESP", cause));
        stream.write_all(&commands).await.map_err(failed)?;
        for _ in 0..KEYS {
            if resp::reply(&mut *stream).await.map_err(failed)? == 0 {
                return Err(Error::Wrong("a lookup without a single value".into()));
            }
        }
        Ok(())
    }
}
