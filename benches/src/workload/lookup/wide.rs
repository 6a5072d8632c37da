//! Lookups that are not usual: of many features, of vectors, of many entities, and of entities without rows. Then `redis-benchmark`, which
//! sends Lineate and Redis the same commands.

use std::sync::Arc;

use lineate_client::{
    Client,
    v1::{EntityColumn, EntityColumns, entity_column},
};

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
    report::{Goal, Section, Table, cell, figure, ratio, whole},
    server::{self, Server},
};

/// Connections that carry the lookups over gRPC.
const CONNECTIONS: usize = 16;
/// Connections of `redis-benchmark`.
const REDIS_CONNECTIONS: usize = 50;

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
const COMMANDS: [(Wide, usize, usize, Option<f64>); 5] = [
    (Wide::Fifty, 5, 1, Some(1.0)),
    (Wide::Fifty, 50, 1, Some(1.5)),
    (Wide::Fifty, 50, 16, Some(4.0)),
    (Wide::Thousand, 1_000, 1, None),
    (Wide::Vector, 1, 1, None),
];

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
    let mut tables = vec![over_grpc(bench, &server).await?];
    let mut goals = Vec::new();
    if bench.redis.is_ok() {
        let redis = Redis::start(server.beside())?;
        for wide in Wide::ALL {
            let keys = (0..wide.rows(bench.scale.wide_rows)).map(|row| wide.redis_key(row));
            redis.copy(&server.resp, keys).await?;
        }
        let (table, of_commands) = over_resp(bench, &server, &redis).await?;
        tables.push(table);
        goals = of_commands;
    }
    Ok(Section {
        title: "Lookups of wide rows".into(),
        paragraphs: vec![
            "Rows with 50 numbers, with 1,000 numbers, and with a vector of 768 floats, each of a view of its own; keys are \
             asked for at random. The *echo* returns a reply of the server that was made before. Where Redis is a peer, \
             `redis-benchmark` sends both the same HMGET, and Redis has the same hashes."
                .into(),
        ],
        goals,
        tables,
        notes: server.refusals()?.into_iter().collect(),
        skipped: bench.redis.as_ref().err().map(|skip| skip.of("`redis-benchmark`")).into_iter().collect(),
    })
}

async fn over_grpc(bench: &Bench, server: &Server) -> Result<Table> {
    let scale = &bench.scale;
    let caption =
        format!("Sustained over gRPC, {} under way on {CONNECTIONS} connections", scale.lookup_concurrency);
    let mut table = Table::new(
        caption,
        &["features", "entities", "of", "lookups/s", "Lineate is", "p50 ms", "p99 ms", "CPU us per lookup"],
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
            let Measured { per_second, p50_ms, p99_ms, cpu_us, .. } = way;
            table.row([
                whole(wide.features() as u64),
                of_entities.clone(),
                title,
                cell(per_second),
                ratio(ours, per_second.median),
                cell(p50_ms),
                cell(p99_ms),
                figure(cpu_us.median),
            ]);
        }
    }
    Ok(table)
}

async fn over_resp(bench: &Bench, server: &Server, redis: &Redis) -> Result<(Table, Vec<Goal>)> {
    let (scale, mut goals) = (&bench.scale, Vec::new());
    let mut table = Table::new(
        format!("HMGET of `redis-benchmark`, {REDIS_CONNECTIONS} connections"),
        &["fields", "at a time", "of", "lookups/s", "Lineate is", "p50 ms", "p99 ms", "CPU us per lookup"],
    );
    let asked = [
        ("Lineate", &server.serving.process, &server.resp),
        ("Redis", &redis.serving.process, &redis.serving.address),
    ];
    for (wide, fields, pipeline, wanted) in COMMANDS {
        tell(&format!("redis-benchmark, {fields} fields, {pipeline} at a time"));
        let names = (0..fields).map(|field| format!("{}__{}", wide.name(), wide::name(field)));
        let key = format!("{}:__rand_int__", wide.name());
        let load = Load {
            commands: (scale.redis_commands / (fields as u64 / 50).max(1)).max(1_000),
            connections: REDIS_CONNECTIONS,
            pipeline,
            keys: wide.rows(scale.wide_rows),
            command: ["HMGET".to_owned(), key].into_iter().chain(names).collect(),
        };
        let mut runs: [Vec<(Answered, f64)>; 2] = [Vec::new(), Vec::new()];
        for _ in 0..scale.runs {
            // Redis first.
            for ((_, process, address), runs) in asked.iter().zip(&mut runs).rev() {
                let cpu = CpuTime::watch(process.id())?;
                let answered = redis_benchmark::run(address, &load).await?;
                runs.push((answered, cpu.used_s()? * 1e6 / load.commands as f64));
            }
        }
        let spread = |runs: &[(Answered, f64)], figure: fn(&Answered) -> f64| {
            Spread::of(runs.iter().map(|(answered, _)| figure(answered)))
        };
        let rates = runs.each_ref().map(|runs| spread(runs, |answered| answered.per_second));
        let [ours, theirs] = rates;
        if let Some(wanted) = wanted {
            let what = format!("HMGET of {fields} fields, {pipeline} at a time");
            let [our_p99_ms, their_p99_ms] =
                runs.each_ref().map(|runs| spread(runs, |answered| answered.p99_ms));
            goals.push(Goal::at_least(
                wanted,
                "x",
                format!("{what}: lookups/s, times Redis"),
                ours.over(theirs),
            ));
            let p99 =
                Goal::at_most(1.0, "x", format!("{what}: p99, times Redis"), our_p99_ms.over(their_p99_ms));
            // The goal for several commands at a time is about throughput alone.
            goals.extend((pipeline == 1).then_some(p99));
        }
        for (((name, ..), runs), per_second) in asked.iter().zip(&runs).zip(rates) {
            table.row([
                whole(fields as u64),
                pipeline.to_string(),
                (*name).to_owned(),
                cell(per_second),
                ratio(ours.median, per_second.median),
                cell(spread(runs, |answered| answered.p50_ms)),
                cell(spread(runs, |answered| answered.p99_ms)),
                figure(Spread::of(runs.iter().map(|(_, cpu_us)| *cpu_us)).median),
            ]);
        }
    }
    Ok((table, goals))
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
