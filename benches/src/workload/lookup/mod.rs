//! Lookups: features of some entities, now. First what is sustained in a closed loop, then latencies in an open loop at
//! shares of that, of the server, of an echo of its bytes and of Redis, all at the same rates.

mod cold;
mod overload;
mod page;
mod prepared;
mod signed;
mod target;
mod wide;

use std::sync::Arc;

use cold::{Cold, sweep};
use lineate_harness as harness;
use target::{RedisLookup, Route};

pub(super) use signed::run as run_signed;
pub(super) use target::{Asked, Lookup, Order, entities, reply, turn};
pub(super) use wide::run as run_wide;

use super::{
    Bench,
    measure::{Measured, Way, measure, with_few_failures},
    tell,
};
use crate::{
    Error, Result,
    floor::echo,
    load::{Closed, Open},
    peer::redis::Redis,
    report::Section,
    server::{self, Server},
};

/// Lookups whose answers are held against those of Redis before anything is timed.
const COMPARED: u64 = 50;

/// How many entities are asked at a time, over how many connections.
#[derive(Debug, Clone, Copy)]
struct Shape {
    entities: usize,
    connections: usize,
}

/// Everything taken for one shape.
struct Taken {
    shape: Shape,
    /// In the closed loop.
    most: Vec<Measured>,
    rates: Vec<AtRate>,
}

/// The open loop at one rate.
struct AtRate {
    /// Of what the server sustains.
    percent: u32,
    per_second: f64,
    ways: Vec<Measured>,
}

/// Those who answer.
struct Answerers {
    lineate: Server,
    echo: harness::Server,
    redis: Option<Redis>,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    tell("lookups, loading");
    let lineate = bench.server(&bench.payments).await?;
    lineate.ingest(&bench.payments).await?;
    let cold = cold::first_lookups(bench, &lineate).await?;
    sweep(bench, &lineate.serving.address).await?;
    let answerers = Answerers::start(bench, lineate).await?;
    let mut taken = Vec::new();
    for &entities in &bench.scale.lookup_entities {
        for &connections in &bench.scale.lookup_connections {
            let shape = Shape { entities, connections };
            let ways = answerers.ways(bench, shape).await?;
            taken.push(take(bench, shape, &ways).await?);
        }
    }
    let refusals = answerers.lineate.refusals()?;
    let overload = overload::run(bench, &answerers).await?;
    let mut section = page::section(bench, &cold, &taken, &overload);
    section.notes.extend(refusals);
    Ok(section)
}

async fn take(bench: &Bench, shape: Shape, ways: &[Way<Route>]) -> Result<Taken> {
    let scale = &bench.scale;
    let Shape { entities, connections } = shape;
    tell(&format!("lookups of {entities} over {connections} connections, closed loop"));
    let closed =
        Closed { concurrency: scale.lookup_concurrency, warm_up: scale.warm_up, time: scale.lookup_time };
    let most = with_few_failures(measure(ways, scale.runs, async |route| closed.run(route).await).await?)?;
    let sustained = most.first().map_or(0.0, |lineate| lineate.per_second.median);
    let mut rates = Vec::new();
    for &percent in &scale.lookup_loads_percent {
        let per_second = (sustained * f64::from(percent) / 100.0).round().max(1.0);
        tell(&format!("lookups of {entities} over {connections} connections, {per_second} a second"));
        let open = Open { per_second, warm_up: scale.warm_up, time: scale.loop_time };
        let ways = measure(ways, scale.runs, async |route| open.run(route).await).await?;
        rates.push(AtRate { percent, per_second, ways });
    }
    Ok(Taken { shape, most, rates })
}

impl Answerers {
    /// Starts the others on the data of the server, and holds their answers against each other.
    async fn start(bench: &Bench, lineate: Server) -> Result<Self> {
        let mut replies = Vec::new();
        for &entities in bench.scale.lookup_entities.iter().chain([&overload::ENTITIES]) {
            let asked = Asked { entities, order: Order::Skewed, data: bench.scale.data };
            replies.push(target::reply(&lineate.serving.address, bench.payments.service, asked).await?);
        }
        let echo = echo::start(&bench.own_program, lineate.beside(), &replies)?;
        let redis = match &bench.redis {
            Ok(_) => Some(Redis::start(lineate.beside())?),
            Err(_) => None,
        };
        let answerers = Self { lineate, echo, redis };
        if let Some(redis) = &answerers.redis {
            redis.load(&bench.scale.data).await?;
        }
        answerers.compare(bench).await?;
        Ok(answerers)
    }

    /// Refuses to time answers that differ in the number of values.
    async fn compare(&self, bench: &Bench) -> Result<()> {
        let asked = Asked { entities: 10, order: Order::Skewed, data: bench.scale.data };
        let ours = Lookup { clients: self.lineate.clients(1).await?, service: bench.payments.service, asked };
        for (name, _, address, service) in self.in_resp(bench) {
            let theirs = RedisLookup::open(address, 1, service, asked).await?;
            for number in 0..COMPARED {
                let (ours, theirs) = (ours.values(number).await?, theirs.values(number).await?);
                if ours != theirs {
                    return Err(Error::Wrong(format!("lookup {number}: {ours} values, {theirs} of {name}")));
                }
            }
        }
        Ok(())
    }

    /// Those who answer in the protocol of Redis: name, process, address, and the service if it is the server.
    fn in_resp(&self, bench: &Bench) -> Vec<(&'static str, u32, &str, Option<&'static str>)> {
        let lineate = &self.lineate;
        let service = Some(bench.payments.service);
        let mut all = vec![("Lineate, RESP", lineate.serving.process.id(), lineate.resp.as_str(), service)];
        if let Some(Redis { serving }) = &self.redis {
            all.push(("Redis", serving.process.id(), serving.address.as_str(), None));
        }
        all
    }

    /// The ways to ask them, the server first.
    async fn ways(&self, bench: &Bench, shape: Shape) -> Result<Vec<Way<Route>>> {
        let asked = Asked { entities: shape.entities, order: Order::Skewed, data: bench.scale.data };
        let mut ways = Vec::new();
        for (name, serving) in [("Lineate", &self.lineate.serving), ("echo", &self.echo)] {
            let clients = server::clients(&serving.address, shape.connections).await?;
            let lookup = Lookup { clients, service: bench.payments.service, asked };
            let process_ids = vec![serving.process.id()];
            ways.push(Way { name, process_ids, target: Arc::new(Route::Lookup(lookup)) });
        }
        for (name, process_id, address, service) in self.in_resp(bench) {
            let lookup = RedisLookup::open(address, shape.connections, service, asked).await?;
            let target = Arc::new(Route::Redis(lookup));
            ways.push(Way { name, process_ids: vec![process_id], target });
        }
        Ok(ways)
    }
}
