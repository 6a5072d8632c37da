//! Lookups that are not usual: of many features, of vectors, of many entities, and of entities without rows. Then `redis-benchmark`, which
//! sends Lineate and Redis the same commands.

use std::{path::Path, process::Command, sync::Arc, time::Instant};

use lineate_client::{
    Client,
    v1::{EntityColumn, EntityColumns, entity_column},
};
use lineate_harness::Node;

use super::{
    super::measure::{Measured, Way, measure, with_few_failures},
    Bench,
    target::{self, Route},
    tell,
};
use crate::{
    Error, Result,
    data::wide::{self, Wide},
    floor::echo,
    load::{Closed, CpuTime, Spread, Target},
    peer::{
        redis::Redis,
        redis_benchmark::{self, Answered, Load},
    },
    report::{CLIENT_LIMITS, Goal, Section, Table, cell, figure, percent, ratio, whole},
    server::{self, Server},
};

/// Connections that carry the lookups over gRPC.
const CONNECTIONS: usize = 16;
/// Connections of `redis-benchmark`.
const REDIS_CONNECTIONS: usize = 50;
/// With TLS. It counts the time of their handshakes, which would favour Lineate if they were many.
const TLS_CONNECTIONS: usize = 10;
/// `redis-benchmark` has one thread. It limits a figure if it uses this share of a processor.
const BUSY_CLIENT: f64 = 0.9;

/// What is asked over gRPC.
#[derive(Debug, Clone, Copy)]
struct Shape {
    wide: Wide,
    entities: usize,
    /// Whether no entity has rows.
    missing: bool,
}

const SHAPES: [Shape; 7] = [
    Shape { wide: Wide::Fifty, entities: 1, missing: false },
    Shape { wide: Wide::Fifty, entities: 1, missing: true },
    Shape { wide: Wide::Fifty, entities: 500, missing: false },
    Shape { wide: Wide::Fifty, entities: 500, missing: true },
    Shape { wide: Wide::Thousand, entities: 1, missing: false },
    Shape { wide: Wide::Vector, entities: 1, missing: false },
    Shape { wide: Wide::Vector, entities: 100, missing: false },
];

/// What `redis-benchmark` asks: the kind of row, how many of its fields, and how many commands at a time. Then how many times as many as
/// Redis Lineate should answer.
type Hmget = (Wide, usize, usize, f64);

const TLS_COMMANDS: [Hmget; 2] = [(Wide::Fifty, 20, 1, 1.0), (Wide::Fifty, 20, 16, 2.0)];
const COMMANDS: [Hmget; 7] = [
    (Wide::Fifty, 5, 1, 1.0),
    (Wide::Fifty, 20, 1, 1.0),
    (Wide::Fifty, 20, 16, 2.0),
    (Wide::Fifty, 50, 1, 1.5),
    (Wide::Fifty, 50, 16, 4.0),
    (Wide::Thousand, 1_000, 1, 1.0),
    (Wide::Vector, 1, 1, 1.0),
];

/// One run of `redis-benchmark`.
struct Run {
    answered: Answered,
    /// The server's processor time for a lookup.
    cpu_us: f64,
    /// The share of a processor that the client used.
    client_share: f64,
}

/// Lookups of one shape, of the server or of the echo.
#[derive(Debug)]
pub(super) struct WideLookup {
    clients: Vec<Client>,
    shape: Shape,
    /// The number of entities with rows.
    rows: u64,
}

pub(in crate::workload) async fn run(bench: &Bench) -> Result<Section> {
    tell("wide rows, loading");
    let (definitions, logs) = wide::write(&bench.scratch, bench.scale.wide_rows)?;
    let server = Server::start(&bench.lineate, &bench.scratch, &definitions).await?;
    for log in &logs {
        let file = server.upload(&log.path).await?;
        server.load(log, file).await?;
    }
    server.settle().await?;
    let mut section = Section {
        title: "Lookups of wide rows".into(),
        paragraphs: vec![
            "Rows with 50 numbers, with 1,000 numbers, and with a vector of 768 floats, each of a view of its own; keys are \
             asked for at random. The *echo* returns a reply of the server that was made before. Where Redis is a peer, \
             `redis-benchmark` sends both the same HMGET, and Redis has the same hashes."
                .into(),
            format!(
                "{CLIENT_LIMITS} marks a figure that the client limits; compare the processor time per lookup there. Over gRPC, the \
                 client then takes more of the shared processors than the server. `redis-benchmark` then keeps its one thread \
                 busy for at least {} of the time.",
                percent(BUSY_CLIENT)
            ),
        ],
        tables: vec![over_grpc(bench, &server).await?],
        notes: server.refusals()?.into_iter().collect(),
        ..Section::default()
    };
    if let Err(skip) = &bench.redis {
        section.skipped.push(skip.of("`redis-benchmark`"));
        return Ok(section);
    }
    let redis = Redis::start(&bench.scratch)?;
    for wide in Wide::ALL {
        let keys = (0..wide.rows(bench.scale.wide_rows)).map(|row| wide.redis_key(row));
        redis.copy(&server.resp, keys).await?;
    }
    let asked = [
        (server.serving.process.id(), server.resp.clone()),
        (redis.serving.process.id(), redis.serving.address.clone()),
    ];
    over_resp(bench, &mut section, &asked, None).await?;
    if redis_benchmark::has_tls() {
        over_tls(bench, &mut section, server, &redis).await?;
    } else {
        section.skipped.push("HMGET with TLS: the installed Redis has no TLS".to_owned());
    }
    Ok(section)
}

/// Serves the same store again with TLS. Redis gets the same certificate.
async fn over_tls(bench: &Bench, section: &mut Section, server: Server, redis: &Redis) -> Result<()> {
    let directory = server.stop()?;
    let place = |name: &str| directory.path().join(name);
    let mut command = Command::new(&bench.lineate);
    command.args(["cluster", "certificates", "--nodes", "1", "--output"]).arg(place("certs"));
    let made = command.output().map_err(Error::run("lineate"))?;
    if !made.status.success() {
        return Err(Error::program("lineate", String::from_utf8_lossy(&made.stderr)));
    }
    let (certificate, key) = (place("certs/node-1.pem"), place("certs/node-1.key"));
    let mut node = Node::new(&bench.lineate, &place(server::STORE), &place("tls.log"));
    node.command.env("LINEATE_RESP", "127.0.0.1:0");
    node.command.arg("--tls-cert").arg(&certificate).arg("--tls-key").arg(&key);
    let mut serving = node.start()?;
    // After a start, it reads its rows into memory.
    server::settle(serving.process.id()).await?;
    let asked = [
        (serving.process.id(), serving.resp_address()?),
        (redis.serving.process.id(), redis.listen_with_tls(&certificate, &key).await?),
    ];
    let authority = place("certs/authority.pem");
    over_resp(bench, section, &asked, Some(authority.as_path())).await
}

fn marked(text: String, client_limits: bool) -> String {
    if client_limits { format!("{text} {CLIENT_LIMITS}") } else { text }
}

async fn over_grpc(bench: &Bench, server: &Server) -> Result<Table> {
    let scale = &bench.scale;
    let caption =
        format!("Sustained over gRPC, {} under way on {CONNECTIONS} connections", scale.lookup_concurrency);
    let mut table = Table::new(
        caption,
        &[
            "features",
            "entities",
            "of",
            "lookups/s",
            "Lineate is",
            "p50 ms",
            "p99 ms",
            "CPU us per lookup",
            "of the client",
        ],
    );
    let closed =
        Closed { concurrency: scale.lookup_concurrency, warm_up: scale.warm_up, time: scale.lookup_time };
    for shape in SHAPES {
        let Shape { wide, entities, missing } = shape;
        let of_entities = if missing { format!("{entities}, without rows") } else { entities.to_string() };
        tell(&format!("lookups of {} features, entities: {of_entities}", wide.features()));
        let rows = wide.rows(scale.wide_rows);
        let reply = target::reply_to(&server.serving.address, wide.name(), shape.keys(0, rows)).await?;
        let echo = echo::start(&bench.own_program, server.beside(), &[reply])?;
        let mut ways = Vec::new();
        for (name, serving) in [("Lineate", &server.serving), ("echo", &echo)] {
            let clients = server::clients(&serving.address, CONNECTIONS).await?;
            let target = Arc::new(Route::Wide(WideLookup { clients, shape, rows }));
            ways.push(Way { name, process_ids: vec![serving.process.id()], target });
        }
        let measured = measure(&ways, scale.runs, async |route| closed.run(route).await).await?;
        let measured = with_few_failures(measured)?;
        let ours = measured.first().map_or(0.0, |lineate| lineate.per_second.median);
        for way in measured {
            let title = way.title();
            let Measured { per_second, p50_ms, p99_ms, cpu_us, client_cpu_us, .. } = way;
            let shown = |spread: Spread| marked(cell(spread), client_cpu_us.median > cpu_us.median);
            table.row([
                whole(wide.features() as u64),
                of_entities.clone(),
                title,
                shown(per_second),
                ratio(ours, per_second.median),
                shown(p50_ms),
                shown(p99_ms),
                figure(cpu_us.median),
                figure(client_cpu_us.median),
            ]);
        }
    }
    Ok(table)
}

/// Adds a table and its goals. `asked` has the process and the address of Lineate, and of Redis. With an authority, they speak TLS.
async fn over_resp(
    bench: &Bench,
    section: &mut Section,
    asked: &[(u32, String); 2],
    authority: Option<&Path>,
) -> Result<()> {
    let scale = &bench.scale;
    let (commands, connections, tls) = if authority.is_some() {
        (TLS_COMMANDS.as_slice(), TLS_CONNECTIONS, " with TLS")
    } else {
        (COMMANDS.as_slice(), REDIS_CONNECTIONS, "")
    };
    let mut table = Table::new(
        format!("HMGET{tls} of `redis-benchmark`, {connections} connections"),
        &[
            "fields",
            "at a time",
            "of",
            "lookups/s",
            "Lineate is",
            "p50 ms",
            "p99 ms",
            "CPU us per lookup",
            "client busy",
        ],
    );
    for &(wide, fields, pipeline, wanted) in commands {
        let values = if wide == Wide::Vector {
            "a vector".to_owned()
        } else {
            format!("{} fields", whole(fields as u64))
        };
        let what = format!("HMGET of {values}{tls}, {pipeline} at a time");
        tell(&what);
        let names = (0..fields).map(|field| format!("{}__{}", wide.name(), wide::name(field)));
        let key = format!("{}:__rand_int__", wide.name());
        // Otherwise, connecting would be much of these short runs.
        let times = if pipeline > 1 && fields < 50 { 6 } else { 1 };
        let load = Load {
            commands: (scale.redis_commands * times / (fields as u64 / 50).max(1)).max(1_000),
            connections,
            pipeline,
            keys: wide.rows(scale.wide_rows),
            command: ["HMGET".to_owned(), key].into_iter().chain(names).collect(),
            authority: authority.map(Path::to_owned),
        };
        let mut runs: [Vec<Run>; 2] = [Vec::new(), Vec::new()];
        for _ in 0..scale.runs {
            // Redis first.
            for ((process_id, address), runs) in asked.iter().zip(&mut runs).rev() {
                runs.push(ask(*process_id, address, &load).await?);
            }
        }
        let both = |figure: fn(&Run) -> f64| runs.each_ref().map(|runs| Spread::of(runs.iter().map(figure)));
        let [ours, theirs] = both(|run| run.answered.per_second);
        let client_limits = both(|run| run.client_share).iter().any(|share| share.median >= BUSY_CLIENT);
        let name = |figure: &str| marked(format!("{what}: {figure}, times Redis"), client_limits);
        section.goals.push(Goal::at_least(wanted, "x", name("lookups/s"), ours.over(theirs)));
        // The goal for several commands at a time is about throughput alone.
        if pipeline == 1 {
            let [our_ms, their_ms] = both(|run| run.answered.p99_ms);
            section.goals.push(Goal::at_most(1.0, "x", name("p99"), our_ms.over(their_ms)));
        }
        for (name, runs) in ["Lineate", "Redis"].into_iter().zip(&runs) {
            let spread = |figure: fn(&Run) -> f64| Spread::of(runs.iter().map(figure));
            let (per_second, busy) =
                (spread(|run| run.answered.per_second), spread(|run| run.client_share).median);
            let shown = |spread: Spread| marked(cell(spread), busy >= BUSY_CLIENT);
            table.row([
                whole(fields as u64),
                pipeline.to_string(),
                name.to_owned(),
                shown(per_second),
                ratio(ours.median, per_second.median),
                shown(spread(|run| run.answered.p50_ms)),
                shown(spread(|run| run.answered.p99_ms)),
                figure(spread(|run| run.cpu_us).median),
                percent(busy),
            ]);
        }
    }
    section.tables.push(table);
    Ok(())
}

async fn ask(process_id: u32, address: &str, load: &Load) -> Result<Run> {
    // No other child of this process ends meanwhile.
    let (cpu, children_s, since) = (CpuTime::watch(process_id)?, CpuTime::of_children_s()?, Instant::now());
    let answered = redis_benchmark::run(address, load).await?;
    let client_share = (CpuTime::of_children_s()? - children_s) / since.elapsed().as_secs_f64();
    Ok(Run { answered, cpu_us: cpu.used_s()? * 1e6 / load.commands as f64, client_share })
}

impl Shape {
    /// The keys of one lookup.
    fn keys(self, number: u64, rows: u64) -> EntityColumns {
        let entities = self.entities as u64;
        let first = if self.missing { rows } else { 0 };
        let keys = (number * entities..(number + 1) * entities).map(|entity| {
            // A large odd factor visits the rows in a mixed order.
            wide::key(first + entity.wrapping_mul(0x9E37_79B9_7F4A_7C15) % rows.max(1))
        });
        let values = entity_column::Values::Texts(entity_column::Texts { values: keys.collect() });
        EntityColumns { columns: vec![EntityColumn { name: "id".to_owned(), values: Some(values) }] }
    }
}

impl Target for WideLookup {
    async fn call(&self, number: u64) -> Result<()> {
        let client = target::turn(&self.clients, number)?;
        let keys = self.shape.keys(number, self.rows);
        let features = client.get_features(self.shape.wide.name(), keys, None).await?.features;
        let rows = features.num_rows();
        let is_missing = features.columns().iter().all(|column| column.null_count() == rows);
        if rows != self.shape.entities || is_missing != self.shape.missing {
            return Err(Error::Wrong(format!("{rows} rows for {:?}", self.shape)));
        }
        Ok(())
    }
}
