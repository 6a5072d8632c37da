//! Lookups of clusters with more and more nodes.

use std::{fs, io, num::NonZero, sync::Arc, thread, time::Duration};

use super::{Request, cluster::Cluster, target};
use crate::{
    Error, Result,
    load::{Closed, CpuShare, Target},
    scale::Scale,
    workload::{
        Bench,
        measure::{Measured, Way, measure, with_few_failures},
        tell,
    },
};

/// Clients, whose first nodes are spread evenly over 1, 3 and 5.
const CONNECTIONS: usize = 15;
pub(super) const READS_OF_100: &str = "reads of 100 keys";
/// The name of each kind of lookups, and their keys.
const REQUESTS: [(&str, Request, u64); 3] = [
    (Request::Read.name(), Request::Read, 1),
    (READS_OF_100, Request::Read, 100),
    (Request::OldRead.name(), Request::OldRead, 1),
];

/// Lookups, of which so many are under way.
struct Loaded {
    lookups: target::Lookups,
    under_way: usize,
}

impl Target for Loaded {
    async fn call(&self, number: u64) -> Result<()> {
        self.lookups.call(number).await
    }
}

/// The lookups that so many nodes answer.
pub(super) struct Lookups {
    pub(super) nodes: u16,
    pub(super) ways: Vec<Measured>,
    /// One lookup at a time.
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

/// Lookups under way for each node. They keep it busy, and are too few for it to refuse any.
pub(super) fn under_way(scale: &Scale) -> usize {
    scale.lookup_concurrency * 3 / 4
}

/// All clusters run at the same time and take turns, because the speed of a shared machine changes by more than they differ.
pub(super) async fn run(bench: &Bench) -> Result<Vec<Lookups>> {
    let scale = &bench.scale;
    tell(&format!("clusters, lookups with {:?} nodes", scale.cluster_nodes));
    let directory = tempfile::tempdir_in(&bench.scratch).map_err(Error::file(&bench.scratch))?;
    let (mut clusters, mut loaded, mut lone) = (Vec::new(), Vec::new(), Vec::new());
    for &nodes in &scale.cluster_nodes {
        let place = directory.path().join(nodes.to_string());
        fs::create_dir(&place).map_err(Error::file(&place))?;
        let mut cluster = Cluster::lineate(bench, &place, nodes).await?;
        for (name, request, entities) in REQUESTS {
            let many = under_way(scale) * usize::from(nodes);
            for (ways, clients, under_way) in [(&mut loaded, CONNECTIONS, many), (&mut lone, 1, 1)] {
                let lookups = cluster.routed_lookups(bench, request, entities, clients).await?;
                let target = Arc::new(Loaded { lookups, under_way });
                ways.push(Way { name, process_ids: cluster.process_ids(), target });
            }
        }
        clusters.push(cluster);
    }
    let mut ways = with_few_failures(look_up(&loaded, scale, scale.lookup_time).await?)?;
    let mut alone = with_few_failures(look_up(&lone, scale, scale.lookup_time).await?)?;
    let limit = |process_id| CpuShare::limit(process_id, share_percent(scale));
    let shares: io::Result<Vec<CpuShare>> =
        clusters.iter_mut().flat_map(Cluster::process_ids).map(limit).collect();
    let mut with_shares = match &shares {
        Ok(_) => look_up(&loaded, scale, scale.loop_time).await?,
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

async fn look_up(ways: &[Way<Loaded>], scale: &Scale, time: Duration) -> Result<Vec<Measured>> {
    let run = async |loaded: &Arc<Loaded>| {
        Closed { concurrency: loaded.under_way, warm_up: scale.warm_up, time }.run(loaded).await
    };
    measure(ways, scale.runs, run).await
}
