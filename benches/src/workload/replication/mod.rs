//! Clusters of three nodes: small writes, batches and reads of more and more clients, what idle nodes cost, and how long nothing can be
//! written when the leader is killed. Beside Lineate stands etcd, with the same clients and connections. Then lookups with more and more
//! nodes.

mod cluster;
mod goals;
mod outage;
mod page;
mod scaling;
mod target;

use std::{sync::Arc, time::Duration};

use cluster::{Cluster, NODES};
use outage::outage;
use target::Requests;
use tokio::time::sleep;

use super::{
    Bench,
    measure::{Measured, Way, measure, with_few_failures},
    tell,
};
use crate::{
    Error, Result,
    load::{Closed, CpuTime, Latency, Spread},
    report::Section,
    scale::Scale,
};

/// Clients that share a connection. These are more lookups than a node always admits on one, so with many clients it may refuse some,
/// and the figures include the pauses before their retries.
const CLIENTS_PER_CONNECTION: usize = 16;
/// Clients that write batches.
const CLIENTS_WITH_BATCHES: usize = 16;

/// What clients want, one thing at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    /// One key.
    Write,
    /// Many keys at once.
    Batch,
    /// One key, with everything that was acknowledged before.
    Read,
    /// One key. The answer may be a little old.
    OldRead,
}

/// The requests of so many clients.
struct Load {
    request: Request,
    clients: usize,
    clusters: Vec<Measured>,
}

/// What nodes use without requests.
struct Idle {
    name: &'static str,
    /// The processor time of each node, in percent of one processor.
    percent: Spread,
}

/// How long nothing could be written, for each kill of a leader.
struct Outages {
    name: &'static str,
    times: Latency,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    tell("clusters, loading");
    let directory = tempfile::tempdir_in(&bench.scratch).map_err(Error::file(&bench.scratch))?;
    let mut clusters = vec![Cluster::lineate(bench, directory.path(), NODES).await?];
    if bench.etcd.is_ok() {
        clusters.push(Cluster::etcd(bench, directory.path()).await?);
    }
    let idle = idle(&bench.scale, &mut clusters).await?;
    let mut loads = Vec::new();
    for (request, clients) in wanted(&bench.scale) {
        tell(&format!("clusters, {}, {clients} clients", request.name()));
        let clusters = load(bench, &mut clusters, request, clients).await?;
        loads.push(Load { request, clients, clusters });
    }
    // Their processes end.
    drop(clusters);
    let lookups = scaling::run(bench).await?;
    let goals = goals::of_requests(&loads).chain(goals::of_nodes(&idle, &lookups)).collect();
    Ok(page::section(bench, goals, vec![page::requests(&loads), page::idle(&idle), page::lookups(&lookups)]))
}

/// Kills leaders of a cluster, and then, less often, of etcd.
pub(super) async fn run_outages(bench: &Bench) -> Result<Section> {
    let directory = tempfile::tempdir_in(&bench.scratch).map_err(Error::file(&bench.scratch))?;
    let kills = bench.scale.leader_kills;
    let cluster = Cluster::lineate(bench, directory.path(), NODES).await?;
    let mut outages = vec![kill_leaders(bench, cluster, kills).await?];
    if bench.etcd.is_ok() {
        let cluster = Cluster::etcd(bench, directory.path()).await?;
        outages.push(kill_leaders(bench, cluster, kills.div_ceil(2)).await?);
    }
    Ok(page::outages(bench, &outages))
}

/// Kills one leader after the other. The cluster ends then.
async fn kill_leaders(bench: &Bench, mut cluster: Cluster, kills: u16) -> Result<Outages> {
    tell(&format!("clusters, killing {kills} leaders of {}", cluster.name()));
    let mut times = Latency::default();
    for _ in 0..kills {
        times.record(outage(bench, &mut cluster).await?);
    }
    Ok(Outages { name: cluster.name(), times })
}

/// The requests that are measured, with the numbers of clients.
fn wanted(scale: &Scale) -> Vec<(Request, usize)> {
    let of_each = |request| scale.cluster_clients.iter().map(move |clients| (request, *clients));
    let some = [(Request::OldRead, scale.lookup_concurrency), (Request::Batch, CLIENTS_WITH_BATCHES)];
    of_each(Request::Write).chain(of_each(Request::Read)).chain(some).collect()
}

/// Watches nodes that have had no requests for a while.
async fn idle(scale: &Scale, clusters: &mut [Cluster]) -> Result<Vec<Idle>> {
    tell("clusters, idle");
    let [before, time] = scale.idle_times;
    sleep(before).await;
    let mut watched = Vec::new();
    for cluster in clusters {
        let nodes = cluster.process_ids().into_iter().map(CpuTime::watch).collect::<Result<Vec<_>>>()?;
        watched.push((cluster.name(), nodes));
    }
    sleep(time).await;
    let mut idle = Vec::new();
    for (name, nodes) in watched {
        let used_s = nodes.iter().map(CpuTime::used_s).collect::<Result<Vec<_>>>()?;
        let percent = Spread::of(used_s.into_iter().map(|used_s| 100.0 * used_s / time.as_secs_f64()));
        idle.push(Idle { name, percent });
    }
    Ok(idle)
}

async fn load(
    bench: &Bench,
    clusters: &mut [Cluster],
    request: Request,
    clients: usize,
) -> Result<Vec<Measured>> {
    let scale = &bench.scale;
    let closed = Closed { concurrency: clients, warm_up: scale.warm_up, time: scale.lookup_time };
    let mut ways = Vec::new();
    for cluster in clusters {
        let leader = cluster.leader().await?;
        // A lone connection is to the leader.
        let (after, before): (Vec<usize>, Vec<usize>) = cluster.numbers().partition(|node| *node >= leader);
        let nodes = [after, before].concat();
        let connections = clients.div_ceil(CLIENTS_PER_CONNECTION);
        let requests = Arc::new(cluster.requests(bench, request, &nodes, connections).await?);
        // Every client makes its first request before anything counts, which may open a session.
        Closed { warm_up: Duration::ZERO, time: scale.warm_up, ..closed }.run(&requests).await;
        ways.push(Way { name: cluster.name(), process_ids: cluster.process_ids(), target: requests });
    }
    let run = async |requests: &Arc<Requests>| closed.run(requests).await;
    with_few_failures(measure(&ways, scale.runs, run).await?)
}

impl Request {
    const fn name(self) -> &'static str {
        match self {
            Self::Write => "writes",
            Self::Batch => "batches",
            Self::Read => "reads",
            Self::OldRead => "reads that may be old",
        }
    }
}
