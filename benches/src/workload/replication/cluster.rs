//! Nodes of Lineate or of etcd, founded and with a row for each key. They are numbered from 1.

use std::{
    ops::RangeInclusive,
    path::Path,
    time::{Duration, Instant},
};

use lineate_client::Client;
use lineate_harness::{self as harness, Server};
use tokio::time::sleep;

use super::{
    Request,
    target::{Lookups, Pushes, Requests},
};
use crate::{Error, Result, data::cells, peer::etcd::Etcd, server, workload::Bench};

/// Nodes of a cluster, unless the number of nodes is what is measured.
pub(super) const NODES: u16 = 3;
/// How old answers may be that may be old.
const OLD: Duration = Duration::from_secs(1);
/// How long a cluster may take to have a leader, and a node to be up to date.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(10);

pub(super) enum Cluster {
    Lineate(harness::Cluster),
    Etcd(Etcd),
}

impl Cluster {
    /// Starts so many nodes of Lineate, and writes a row for each key.
    pub(super) async fn lineate(bench: &Bench, directory: &Path, count: u16) -> Result<Self> {
        let mut nodes = harness::Cluster::new(&bench.lineate, directory, count)?;
        for node in nodes.numbers() {
            nodes.start(node)?;
        }
        let client = Client::connect(&nodes.addresses()).await?;
        client.found_cluster().await?;
        let mut cluster = Self::Lineate(nodes);
        cluster.ready().await?;
        server::define(&client, &bench.root.join(cells::DEFINITIONS)).await?;
        cells::fill(&client, bench.scale.data.customers).await?;
        Ok(cluster)
    }

    /// Starts nodes of etcd, and writes each key.
    pub(super) async fn etcd(bench: &Bench, directory: &Path) -> Result<Self> {
        let mut nodes = Etcd::new(directory, usize::from(NODES))?;
        for node in 1..=usize::from(NODES) {
            nodes.start(node)?;
        }
        let mut cluster = Self::Etcd(nodes);
        cluster.ready().await?;
        if let Self::Etcd(nodes) = &cluster {
            nodes.connect(1).await?.fill(bench.scale.data.customers).await?;
        }
        Ok(cluster)
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Lineate(_) => "Lineate",
            Self::Etcd(_) => "etcd",
        }
    }

    /// The numbers of its nodes.
    pub(super) fn numbers(&self) -> RangeInclusive<usize> {
        match self {
            Self::Lineate(cluster) => 1..=cluster.numbers().count(),
            Self::Etcd(_) => 1..=usize::from(NODES),
        }
    }

    pub(super) fn process_ids(&mut self) -> Vec<u32> {
        self.numbers().filter_map(|node| Some(self.server(node)?.process.id())).collect()
    }

    /// Requests over some connections, each to one of these nodes in turn.
    pub(super) async fn requests(
        &self,
        bench: &Bench,
        request: Request,
        nodes: &[usize],
        connections: usize,
    ) -> Result<Requests> {
        let keys = bench.scale.data.customers;
        let batch_rows = bench.scale.cluster_batch_rows;
        let nodes = nodes.iter().cycle().take(connections);
        match self {
            Self::Lineate(cluster) => {
                let mut clients = Vec::new();
                for &node in nodes {
                    clients.push(Client::connect(cluster.address(node)).await?);
                }
                Ok(match request {
                    Request::Write => Requests::Pushes(Pushes::new(clients, 1, keys)?),
                    Request::Batch => Requests::Pushes(Pushes::new(clients, batch_rows, keys)?),
                    Request::Read => Requests::Lookups(Lookups { clients, keys, entities: 1 }),
                    Request::OldRead => {
                        let clients = clients.into_iter().map(|client| client.reading_within(OLD)).collect();
                        Requests::Lookups(Lookups { clients, keys, entities: 1 })
                    }
                })
            }
            Self::Etcd(cluster) => {
                let mut connections = Vec::new();
                for &node in nodes {
                    connections.push(cluster.connect(node).await?);
                }
                Ok(Requests::Etcd { request, connections, keys, batch_rows })
            }
        }
    }

    /// Lookups of clients that know all nodes, and so choose among them. Each begins with another node.
    pub(super) async fn routed_lookups(
        &self,
        bench: &Bench,
        request: Request,
        entities: u64,
        count: usize,
    ) -> Result<Lookups> {
        let Self::Lineate(cluster) = self else {
            return Err(Error::Wrong("only clients of Lineate choose their nodes".into()));
        };
        let mut addresses: Vec<String> =
            self.numbers().map(|node| cluster.address(node).to_string()).collect();
        let mut clients = Vec::new();
        for _ in 0..count {
            let client = Client::connect(&addresses.join(",")).await?;
            clients.push(if matches!(request, Request::OldRead) {
                client.reading_within(OLD)
            } else {
                client
            });
            addresses.rotate_left(1);
        }
        Ok(Lookups { clients, keys: bench.scale.data.customers, entities })
    }

    /// Waits for a leader.
    pub(super) async fn leader(&self) -> Result<usize> {
        let since = Instant::now();
        loop {
            for node in self.numbers() {
                if self.leads(node).await? {
                    return Ok(node);
                }
            }
            pause(since).await?;
        }
    }

    pub(super) fn kill(&mut self, node: usize) -> Result<()> {
        match self {
            Self::Lineate(cluster) => Ok(cluster.kill(node)?),
            Self::Etcd(cluster) => cluster.kill(node),
        }
    }

    /// Starts a node that was killed, and waits until it is up to date.
    pub(super) async fn restart(&mut self, node: usize) -> Result<()> {
        match self {
            Self::Lineate(cluster) => cluster.start(node)?,
            Self::Etcd(cluster) => cluster.start(node)?,
        }
        self.ready().await
    }

    /// Waits until every node is up to date.
    async fn ready(&mut self) -> Result<()> {
        let page = match self {
            Self::Lineate(_) => "/health/ready",
            Self::Etcd(_) => "/health",
        };
        let is_ready = |server: &mut Server| server.get(page).is_ok_and(|page| page.status == 200);
        let since = Instant::now();
        for node in self.numbers() {
            while !self.server(node).is_some_and(is_ready) {
                pause(since).await?;
            }
        }
        Ok(())
    }

    fn server(&mut self, node: usize) -> Option<&mut Server> {
        match self {
            Self::Lineate(cluster) => cluster.server(node),
            Self::Etcd(cluster) => cluster.server(node),
        }
    }

    async fn leads(&self, node: usize) -> Result<bool> {
        match self {
            Self::Lineate(cluster) => {
                let status = Client::connect(cluster.address(node)).await?.status().await?;
                Ok(status.log.is_some_and(|log| log.leads))
            }
            Self::Etcd(cluster) => cluster.connect(node).await?.leads().await,
        }
    }
}

/// A short pause. Fails after a long time.
async fn pause(since: Instant) -> Result<()> {
    sleep(PAUSE).await;
    if since.elapsed() < PATIENCE { Ok(()) } else { Err(Error::Hangs(PATIENCE)) }
}
