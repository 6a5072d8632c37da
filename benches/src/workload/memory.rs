//! The resident memory of 10 million entities with 50 features: first in Lineate, then in Redis, so that the machine only needs room
//! for one of them.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::{Bench, Skip, tell};
use crate::{
    Error, Result,
    data::wide::{self, Wide},
    load::{Spread, anonymous_bytes, available_bytes},
    peer::redis::Redis,
    report::{Goal, Section, Table, figure, ratio, whole},
    server::{Server, metric},
};

/// Entities at scale 1.
const ENTITIES: f64 = 10_000_000.0;
/// Memory for an entity that is enough for either program.
const ROOM_BYTES: u64 = 1_500;
/// Redis gets one of so many rows from Lineate, and copies them for the other keys. That is much faster than HSET.
const COPIES: u64 = 1_000;
/// How long the server may take to read all rows into memory.
const PATIENCE: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_millis(250);

const TOO_LITTLE_MEMORY: Skip =
    Skip::new("skip[too-little-memory]: the machine has too little free memory for so many entities");

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let entities = (ENTITIES * bench.scale.histories).ceil() as u64;
    if available_bytes()? < entities * ROOM_BYTES {
        eprintln!("{}", TOO_LITTLE_MEMORY.report);
        return Ok(Section {
            skipped: vec![TOO_LITTLE_MEMORY.of("memory of entities")],
            ..Section::default()
        });
    }
    let server = load(bench, entities).await?;
    let ours = anonymous_bytes(server.serving.process.id())? as f64;
    let (mut measured, mut goals) = (vec![("Lineate", ours)], Vec::new());
    if bench.redis.is_ok() {
        let theirs = in_redis(bench, server, entities).await? as f64;
        measured.push(("Redis", theirs));
        let what = format!("memory of {} entities with 50 features, times Redis", whole(entities));
        goals.push(Goal::at_most(0.5, "x", what, Spread::of([ours / theirs])));
    }
    let caption = format!("{} entities with 50 features", whole(entities));
    let mut table = Table::new(caption, &["of", "MB", "bytes per entity", "Lineate takes"]);
    for (name, bytes) in measured {
        table.row([
            name.to_owned(),
            figure(bytes / 1e6),
            figure(bytes / entities as f64),
            ratio(ours, bytes),
        ]);
    }
    Ok(Section {
        title: "Memory of entities".into(),
        paragraphs: vec![
            "The resident memory of the whole process, without pages of files, in one run. Lineate loads a Parquet file, and is \
             measured when all entities are in its hot table and it is idle. Redis has a hash for each entity, with the fields \
             that Lineate returns for HGETALL. It gets the first thousandth of them from Lineate, and makes the others with \
             COPY, so they have the same sizes and share no memory."
                .into(),
        ],
        goals,
        tables: vec![table],
        notes: Vec::new(),
        skipped: bench.redis.as_ref().err().map(|skip| skip.of("memory of Redis")).into_iter().collect(),
    })
}

/// Returns an idle server with all entities in its hot table.
async fn load(bench: &Bench, entities: u64) -> Result<Server> {
    tell(&format!("memory, generating {} entities", whole(entities)));
    let definitions = wide::write_definitions(&bench.scratch)?;
    let log = Wide::Fifty.write(&bench.scratch, entities)?;
    tell("memory, loading Lineate");
    let cache_bytes = (entities * ROOM_BYTES).max(256 << 20).to_string();
    let settings = [("LINEATE_CACHE_BYTES", cache_bytes.as_str())];
    let server = Server::start_with(&bench.lineate, &bench.scratch, &definitions, &settings).await?;
    let file = server.upload(&log.path).await?;
    server.load(&log, file).await?;
    let since = Instant::now();
    loop {
        let found = metric(&server.serving, "lineate_cache_entries")?.unwrap_or(0);
        if found >= entities {
            server.settle().await?;
            return Ok(server);
        }
        if since.elapsed() > PATIENCE {
            return Err(Error::Wrong(format!("{found} of {entities} entities are in memory")));
        }
        sleep(PAUSE).await;
    }
}

/// Ends the server, and returns the bytes that Redis uses for as many entities.
async fn in_redis(bench: &Bench, server: Server, entities: u64) -> Result<u64> {
    tell("memory, loading Redis");
    let (redis, originals) = (Redis::start(&bench.scratch)?, entities.div_ceil(COPIES));
    let key = |row: u64| Wide::Fifty.redis_key(row);
    redis.copy(&server.resp, (0..originals).map(key)).await?;
    drop(server);
    redis.duplicate((originals..entities).map(|row| (key(row % originals), key(row)))).await?;
    let found = redis.keys().await?;
    if found != entities {
        return Err(Error::Wrong(format!("{found} of {entities} entities are in Redis")));
    }
    anonymous_bytes(redis.serving.process.id())
}
