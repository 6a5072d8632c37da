//! Windows of keys as busy as those of real traffic: their memory, a start, lookups with a tenth of the memory, and moving bounds.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use lineate_client::{Client, v1::EntityColumns};

use super::{ALL_IN_MEMORY, cache_metric, start};
use crate::{
    Error, Result,
    data::{
        Log,
        events::{HOUR_US, service, write_definitions},
        purchases::{self, EventTimes, KEYS, Key, Purchases, WINDOWS},
    },
    load::{Closed, CpuTime, Open, Spread, Target},
    report::{Goal, Section, Table, cell, figure, percent, whole},
    server::{Server, define},
    workload::{
        Bench,
        measure::{Way, measure},
        tell,
        windows::{is_measured, now_us, settle},
    },
};

/// Events and accounts at scale 1.
const FULL_SIZE: [f64; 2] = [30_000_000.0, 2_000_000.0];
/// A key with more events is large. The server keeps its events as summaries of parts with [`PART_EVENTS`].
const LARGE_KEY_EVENTS: usize = 4_096;
const PART_EVENTS: f64 = 256.0;
/// The memory of an event that is kept as a row, for each of its keys.
const ROW_BYTES: u64 = 47;
/// Keys of one lookup, a figure each.
const KEYS_AT_ONCE: [u64; 2] = [1, 100];
/// The dense key has events for this long after the start of each window: so many in a smoke test, and so many otherwise.
const DENSE_US: i64 = HOUR_US / 2;
const DENSE_EVENTS: [i64; 2] = [2_000, 120_000];

/// Lookups of one key, whose counts are all checked.
struct Lookups {
    client: Client,
    key: Key,
    times: Arc<EventTimes>,
    at_once: u64,
    /// Gives the value to look up for a number.
    draw: Box<dyn Fn(u64) -> u64 + Send + Sync>,
    next: AtomicU64,
}

pub(in crate::workload) async fn run(bench: &Bench) -> Result<Section> {
    let mut section = Section { title: "Windows of busy keys".into(), ..Section::default() };
    // It waits until the end. By then, the bounds have left the parts that its start has read.
    let dense = load_dense_key(bench).await?;
    let [events, accounts] = FULL_SIZE.map(|size| (size * bench.scale.histories).ceil() as u64);
    let purchases = Purchases::new(events, accounts, now_us());
    tell(&format!("misses, {} events", whole(events)));
    let times = [0, 1, 2].map(|key| Arc::new(purchases.times(key, None)));
    let (server, load_s) = load(bench, &KEYS, &purchases.write(&bench.scratch)?).await?;
    let [accounts, merchants, countries] = purchases.values.map(whole);
    section.paragraphs.push(format!(
        "{} events of 90 days have {accounts} accounts, and {merchants} merchants and {countries} countries as second keys. The busiest \
         country has {} events. Each key has a count, a sum, an average and a maximum over five windows from `1h` to `90d`. Every count \
         that is looked up is compared with the generated events. The files are in the page cache.",
        whole(events),
        whole(times[2].since(0, i64::MIN)),
    ));

    let server = add_starts(bench, server, load_s, &mut section).await?;
    add_lookups(bench, server, purchases, &times, &mut section).await?;
    add_large_keys(bench, &times, &mut section).await?;
    add_moving_bounds(bench, dense, &mut section).await?;
    Ok(section)
}

/// Loads events, and only then defines a service for each key. Also returns the elapsed and the processor seconds of the load.
async fn load(bench: &Bench, keys: &[Key], log: &Log) -> Result<(Server, [f64; 2])> {
    let [entities, views] = purchases::definitions(keys);
    let yaml = format!("project: purchases\nentities:\n{entities}views:\n{views}");
    let definitions = write_definitions(&bench.scratch, &yaml)?;
    let server = Server::start_with(&bench.lineate, &bench.scratch, &definitions, &ALL_IN_MEMORY).await?;
    let file = server.upload(&log.path).await?;
    let (since, cpu) = (Instant::now(), CpuTime::watch(server.serving.process.id())?);
    server.load(log, file).await?;
    let seconds = [since.elapsed().as_secs_f64(), cpu.used_s()?];
    settle(bench, &server).await?;
    let services: Vec<String> = keys.iter().map(|key| service(key.view, &[key.view])).collect();
    let yaml = format!("{yaml}services: [{}]\n", services.join(", "));
    define(server.client(), &write_definitions(&bench.scratch, &yaml)?).await?;
    Ok((server, seconds))
}

/// Starts a server of its own that has these events in memory. Returns lookups of all their keys in turn.
async fn serve(bench: &Bench, times: EventTimes) -> Result<(Server, Lookups)> {
    let (server, _) = load(bench, &KEYS[..1], &times.write(&bench.scratch)?).await?;
    let server = server.restart(&bench.lineate, &ALL_IN_MEMORY).await?;
    server.ready().await?;
    let values = times.0.len() as u64;
    let lookups = Lookups::new(&server, KEYS[0], Arc::new(times), 1, move |number| number % values);
    Ok((server, lookups))
}

async fn add_starts(
    bench: &Bench,
    server: Server,
    load_s: [f64; 2],
    section: &mut Section,
) -> Result<Server> {
    tell("misses, starts");
    let (server, start_s) = start(bench, server).await?;
    let mut table = Table::new("A start with all events in memory", &["seconds", "load", "start", "times"]);
    for ((time, load_s), start_s) in ["elapsed", "processor"].into_iter().zip(load_s).zip(start_s) {
        let times = start_s.over(Spread::of([load_s]));
        table.row([time.to_owned(), figure(load_s), cell(start_s), cell(times)]);
        let what = format!("{time} time of a start, times that of the load");
        section.goals.push(Goal::at_most(0.25, "x", what, times));
    }
    section.paragraphs.push(
        "The **load** runs once, before a service reads the events, and counts from the end of the upload to the acknowledgement. The \
         elapsed time of a **start** counts until the server is ready, and its processor time until the server is idle."
            .into(),
    );
    section.tables.push(table);
    Ok(server)
}

async fn add_lookups(
    bench: &Bench,
    server: Server,
    purchases: Purchases,
    times: &[Arc<EventTimes>; 3],
    section: &mut Section,
) -> Result<()> {
    let (hits, all_bytes) = (costs(bench, &server, purchases, times).await?, cache_metric(&server, "bytes")?);
    let tenth = purchases.events * KEYS.len() as u64 * ROW_BYTES / 10;
    let server = server.restart(&bench.lineate, &[("LINEATE_CACHE_BYTES", &tenth.to_string())]).await?;
    let misses = costs(bench, &server, purchases, times).await?;
    let columns = [
        "keys of a lookup",
        "us from memory",
        "keys that miss",
        "us with a tenth",
        "keys that miss then",
        "times",
    ];
    let mut table = Table::new("Processor time of a key, in lookups that follow the traffic", &columns);
    for ((keys, hit_us, missed_before), (_, miss_us, missed)) in hits.into_iter().zip(misses) {
        let times = miss_us.over(hit_us);
        let what = format!("{keys} with a tenth of the memory, times from memory");
        section.goals.push(Goal::at_most(20.0, "x", what, times));
        table.row([keys, cell(hit_us), percent(missed_before), cell(miss_us), percent(missed), cell(times)]);
    }
    section.paragraphs.push(format!(
        "**Lookups** come from one client over gRPC, and choose each key as often as it has events. With all events in memory, the \
         cache has {} MB. *A tenth* is a cache of {} MB: a tenth of {ROW_BYTES} bytes for each event under each of its three keys.",
        figure(all_bytes as f64 / 1e6),
        figure(tenth as f64 / 1e6),
    ));
    section.tables.push(table);
    Ok(())
}

/// For each kind of lookup: its name, the processor time of a key, and the share of the keys that missed.
async fn costs(
    bench: &Bench,
    server: &Server,
    purchases: Purchases,
    times: &[Arc<EventTimes>; 3],
) -> Result<Vec<(String, Spread, f64)>> {
    tell("misses, lookups that follow the traffic");
    server.ready().await?;
    settle(bench, server).await?;
    let (scale, mut costs) = (&bench.scale, Vec::new());
    let closed = Closed { concurrency: 1, warm_up: scale.warm_up / 2, time: scale.lookup_time / 2 };
    for (place, (key, times)) in KEYS.into_iter().zip(times).enumerate() {
        for at_once in KEYS_AT_ONCE {
            // Each kind draws other events, so that it does not find the keys of the one before in memory.
            let draw = move |number| purchases.draw(place, (at_once << 40) + number);
            let target = Arc::new(Lookups::new(server, key, times.clone(), at_once, draw));
            let ways = [Way { name: key.entity, process_ids: vec![server.serving.process.id()], target }];
            let before = cache_metric(server, "misses_total")?;
            for way in measure(&ways, scale.runs, async |target| closed.run(target).await).await? {
                none_failed(way.failed, way.error)?;
                let missed = (cache_metric(server, "misses_total")? - before) as f64;
                let key_us = way.cpu_us.over(Spread::of([at_once as f64]));
                let name = format!("{}, {at_once} at once", key.entity);
                costs.push((name, key_us, missed / (way.answered * at_once) as f64));
            }
        }
    }
    Ok(costs)
}

async fn add_large_keys(bench: &Bench, times: &[Arc<EventTimes>], section: &mut Section) -> Result<()> {
    let large = times.iter().flat_map(|times| &times.0).filter(|times| times.len() > LARGE_KEY_EVENTS);
    let large = EventTimes(large.cloned().collect());
    let (keys, events) = (large.0.len() as u64, large.events());
    if keys == 0 {
        return Ok(());
    }
    tell(&format!("misses, memory of {} large keys", whole(keys)));
    let (server, lookups) = serve(bench, large).await?;
    for number in 0..keys {
        lookups.call(number).await?;
    }
    let bytes = cache_metric(&server, "bytes")? as f64;
    let what = "memory of an event of a large key";
    section.goals.push(Goal::at_most(5.0, " B", what, Spread::of([bytes / events as f64])));
    section.paragraphs.push(format!(
        "**Large keys** have more than {} events. There are {} of them, with {} events. For their memory, another server gets only \
         events with the same times, all under its first key. After a start and a lookup of each key, its cache has {} MB.",
        whole(LARGE_KEY_EVENTS as u64),
        whole(keys),
        whole(events),
        figure(bytes / 1e6),
    ));
    Ok(())
}

async fn load_dense_key(bench: &Bench) -> Result<(Server, Lookups)> {
    let (now_us, events) = (now_us(), DENSE_EVENTS[usize::from(is_measured(bench))]);
    let starts = WINDOWS.iter().rev().map(|(_, window_us)| now_us - window_us);
    let times = starts.flat_map(|start| (0..events).map(move |event| start + event * DENSE_US / events));
    serve(bench, EventTimes(vec![times.collect()])).await
}

async fn add_moving_bounds(bench: &Bench, dense: (Server, Lookups), section: &mut Section) -> Result<()> {
    tell("misses, moving bounds");
    let (server, lookups, scale) = (dense.0, Arc::new(dense.1), &bench.scale);
    let (_, per_second, _) = scale.day;
    let open = Open { per_second, warm_up: scale.warm_up, time: scale.loop_time * 10 };
    let in_longest_window = || lookups.times.since(0, now_us() - WINDOWS[WINDOWS.len() - 1].1);
    let (events_before, misses_before) = (in_longest_window(), cache_metric(&server, "misses_total")?);
    let outcome = open.run(&lookups).await;
    none_failed(outcome.failed, outcome.error)?;
    let parts = (events_before - in_longest_window()) as f64 / PART_EVENTS;
    if parts < 1.0 && is_measured(bench) {
        return Err(Error::Wrong("the bounds have left the dense events before they were measured".into()));
    }
    let misses = cache_metric(&server, "misses_total")? - misses_before;
    let columns = ["lookups", "parts that each bound crossed", "misses", "p50 ms", "p99 ms", "slowest ms"];
    let mut table = Table::new("Lookups while the bounds of windows move from part to part", &columns);
    let latencies = [0.5, 0.99, 1.0].map(|share| figure(outcome.latency.quantile_ms(share)));
    table.row([whole(outcome.answered), figure(parts), whole(misses)].into_iter().chain(latencies));
    section.paragraphs.push(format!(
        "For **moving bounds**, a third server has one key with {} events, which lie densely around the starts of its windows. A part has \
         {PART_EVENTS} events. The server runs from the beginning of the workload, and gets {per_second} lookups a second at \
         its end, in one run. Latency counts from the time when a lookup was due.",
        whole(lookups.times.events()),
    ));
    section.tables.push(table);
    Ok(())
}

/// A wrong count is a failed lookup, so a single one ends the workload.
fn none_failed(failed: u64, first_error: Option<impl ToString>) -> Result<()> {
    let why = first_error.map_or_else(|| "they had no answer in time".to_owned(), |error| error.to_string());
    if failed == 0 { Ok(()) } else { Err(Error::Wrong(format!("{failed} lookups failed: {why}"))) }
}

impl Lookups {
    fn new(
        server: &Server,
        key: Key,
        times: Arc<EventTimes>,
        at_once: u64,
        draw: impl Fn(u64) -> u64 + Send + Sync + 'static,
    ) -> Self {
        let client = server.client().clone();
        Self { client, key, times, at_once, draw: Box::new(draw), next: AtomicU64::new(0) }
    }
}

impl Target for Lookups {
    async fn call(&self, _: u64) -> Result<()> {
        let first = self.next.fetch_add(self.at_once, Ordering::Relaxed);
        let values: Vec<u64> = (first..first + self.at_once).map(&self.draw).collect();
        let keys = EntityColumns { columns: vec![self.key.column(&values)] };
        let answer = self.client.get_features(self.key.view, keys, None).await?;
        let is_right = |value, from_us, count| self.times.since(value, from_us) == count;
        self.key.check(&values, &answer.features, answer.as_of.0, is_right)
    }
}
