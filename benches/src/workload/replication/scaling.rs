//! Lookups of clusters with more and more nodes.

use std::{fs, io, num::NonZero, sync::Arc, thread};

use super::{Request, cluster::Cluster, target::Requests};
use crate::{
    Error, Result,
    load::{Closed, CpuShare},
    scale::Scale,
    workload::{
        Bench,
        measure::{Measured, Way, measure, with_few_failures},
        tell,
    },
};

/// Clients, whose first nodes are spread evenly over 1, 3 and 5.
const CONNECTIONS: usize = 15;
const REQUESTS: [Request; 2] = [Request::Read, Request::OldRead];

/// The lookups that so many nodes answer.
pub(super) struct Lookups {
    pub(super) nodes: u16,
    pub(super) ways: Vec<Measured>,
    /// One lookup at a time, sent to the leader.
    pub(super) alone: Vec<Measured>,
    /// The same when each node has only its share of the processors. Empty if this machine cannot limit them.
    pub(super) with_shares: Vec<Measured>,
}

/// The share of each node, in percent of one processor. A quarter of this machine is enough for the most nodes, so that the clients never
/// lack processors.
pub(super) fn share_percent(scale: &Scale) -> u64 {
    let processors = thread::available_parallelism().map_or(1, NonZero::get) as u64;
    let most = scale.cluster_nodes.iter().copied().max().unwrap_or(1);
    25 * processors / u64::from(most)
}

/// All clusters run at the same time and take turns, because the speed of a shared machine changes by more than they differ.
pub(super) async fn run(bench: &Bench) -> Result<Vec<Lookups>> {
    let scale = &bench.scale;
    tell(&format!("clusters, lookups with {:?} nodes", scale.cluster_nodes));
    let directory = tempfile::tempdir_in(&bench.scratch).map_err(Error::file(&bench.scratch))?;
    let (mut clusters, mut to_all, mut to_leader) = (Vec::new(), Vec::new(), Vec::new());
    for &nodes in &scale.cluster_nodes {
        let place = directory.path().join(nodes.to_string());
        fs::create_dir(&place).map_err(Error::file(&place))?;
        let mut cluster = Cluster::lineate(bench, &place, nodes).await?;
        let leader = cluster.leader().await?;
        for request in REQUESTS {
            let (name, process_ids) = (request.name(), cluster.process_ids());
            let target = Arc::new(cluster.routed_lookups(bench, request, CONNECTIONS).await?);
            to_all.push(Way { name, process_ids: process_ids.clone(), target });
            let target = Arc::new(cluster.requests(bench, request, &[leader], 1).await?);
            to_leader.push(Way { name, process_ids, target });
        }
        clusters.push(cluster);
    }
    let closed =
        Closed { concurrency: scale.lookup_concurrency, warm_up: scale.warm_up, time: scale.lookup_time };
    let mut ways = with_few_failures(look_up(&to_all, closed, scale.runs).await?)?;
    let one = Closed { concurrency: 1, ..closed };
    let mut alone = with_few_failures(look_up(&to_leader, one, scale.runs).await?)?;
    let limit = |process_id| CpuShare::limit(process_id, share_percent(scale));
    let shares: io::Result<Vec<CpuShare>> =
        clusters.iter_mut().flat_map(Cluster::process_ids).map(limit).collect();
    let mut with_shares = match &shares {
        Ok(_) => look_up(&to_all, closed, scale.runs).await?,
        Err(why) => {
            tell(&format!("clusters, processors cannot be shared out: {why}"));
            Vec::new()
        }
    };
    let next = |all: &mut Vec<Measured>| all.drain(..REQUESTS.len().min(all.len())).collect();
    let of_cluster = |&nodes| Lookups {
        nodes,
        ways: next(&mut ways),
        alone: next(&mut alone),
        with_shares: next(&mut with_shares),
    };
    Ok(scale.cluster_nodes.iter().map(of_cluster).collect())
}

async fn look_up(ways: &[Way<Requests>], closed: Closed, runs: usize) -> Result<Vec<Measured>> {
    let run = async |requests: &Arc<Requests>| closed.run(requests).await;
    measure(ways, runs, run).await
}
