//! A production day: steady lookups and pushes, while everything else happens that a day brings.

mod page;
mod traffic;

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use lineate_client::{
    Client, UploadSource,
    v1::{DefinitionFile, EraseRowsRequest, WithdrawRequest, erase_rows_request::EntityKey},
};
use lineate_harness::{Cluster, Node, Server};
use tokio::time::sleep;
use traffic::Traffic;

use super::{Bench, tell, windows::now_us};
use crate::{
    Error, Result,
    data::{
        Log,
        accounts::{self, Accounts, Step},
        purchases::Purchases,
    },
    report::Section,
    server::metric,
};

/// The cache of each node, in bytes for each key. A row takes several times as much.
const CACHE_BYTES_PER_KEY: u64 = 64;
/// Purchases for each account, on average.
const EVENTS_PER_KEY: u64 = 2;
/// How long a node may take to be ready.
const PATIENCE: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_millis(10);

/// When a step began and ended, since the traffic began.
struct Played {
    step: Step,
    began: Duration,
    ended: Duration,
}

/// A plain `lineate serve`, or a cluster.
enum Nodes {
    One(Server),
    Several(Cluster),
}

/// The nodes, and the client that changes them.
struct Operator<'a> {
    nodes: Nodes,
    client: Client,
    directory: &'a Path,
    /// The last load.
    load: String,
}

pub(super) async fn run(bench: &Bench, nodes: u16) -> Result<Section> {
    let (keys, per_second, quiet) = bench.scale.day;
    tell("a day, loading");
    let directory = tempfile::tempdir_in(&bench.scratch).map_err(Error::file(&bench.scratch))?;
    let purchases = Purchases::new(keys * EVENTS_PER_KEY, keys, now_us());
    let events = purchases.write(directory.path())?;
    let mut paths = vec![events.path.clone()];
    for step in [Step::Morning, Step::Snapshot, Step::WrongLoad] {
        let path = file_of(directory.path(), step);
        Accounts(keys).write(step, &path)?;
        paths.push(path);
    }
    for path in paths {
        // Otherwise the kernel would write the client's files to the nodes' disk half a minute later.
        std::fs::File::open(&path).and_then(|file| file.sync_all()).map_err(Error::file(&path))?;
    }
    let mut operator = Operator::start(bench, directory.path(), nodes, events).await?;
    let traffic = Traffic::start(&operator.nodes.addresses(), Accounts(keys), purchases, per_second).await?;
    sleep(quiet).await;
    let mut played = Vec::new();
    // While a single node restarts, nothing answers.
    for step in Step::ALL.into_iter().skip(1).filter(|step| nodes > 1 || !matches!(step, Step::Restart)) {
        tell(&format!("a day, {}", page::name(step)));
        let began = traffic.begin(step);
        operator.play(step).await?;
        played.push(Played { step, began, ended: traffic.end(step) });
        sleep(quiet).await;
    }
    // The evening.
    sleep(quiet).await;
    let times = traffic.finish().await?;
    let in_memory = operator.most_keys_in_memory()?;
    if in_memory >= keys {
        return Err(Error::Wrong(format!("all {keys} keys fit in memory")));
    }
    Ok(page::section(bench, nodes, &played, &times, in_memory))
}

fn file_of(directory: &Path, step: Step) -> PathBuf {
    directory.join(format!("{step:?}.parquet"))
}

impl Nodes {
    async fn start(bench: &Bench, directory: &Path, count: u16) -> Result<Self> {
        let cache_bytes = (bench.scale.day.0 * CACHE_BYTES_PER_KEY).to_string();
        if count == 1 {
            let mut node = Node::new(&bench.lineate, &directory.join("node"), &directory.join("node.log"));
            node.command.env("LINEATE_CACHE_BYTES", &cache_bytes);
            return Ok(Self::One(node.start()?));
        }
        let mut cluster = Cluster::new(&bench.lineate, directory, count)?;
        for node in cluster.numbers() {
            cluster.command(node).env("LINEATE_CACHE_BYTES", &cache_bytes);
            cluster.start(node)?;
        }
        Client::connect(&cluster.addresses()).await?.found_cluster().await?;
        Ok(Self::Several(cluster))
    }

    fn addresses(&self) -> String {
        match self {
            Self::One(server) => server.address.clone(),
            Self::Several(cluster) => cluster.addresses(),
        }
    }

    fn numbers(&self) -> Vec<usize> {
        match self {
            Self::One(_) => vec![1],
            Self::Several(cluster) => cluster.numbers().collect(),
        }
    }

    fn server(&mut self, node: usize) -> Option<&mut Server> {
        match self {
            Self::One(server) => Some(server),
            Self::Several(cluster) => cluster.server(node),
        }
    }
}

impl<'a> Operator<'a> {
    /// Starts the nodes with the purchases, and the snapshot of the day before.
    async fn start(bench: &Bench, directory: &'a Path, count: u16, events: Log) -> Result<Self> {
        let nodes = Nodes::start(bench, directory, count).await?;
        let client = Client::connect(&nodes.addresses()).await?;
        let mut operator = Self { nodes, client, directory, load: String::new() };
        operator.wait_until_ready().await?;
        operator.apply(Step::Morning).await?;
        operator.ingest(&events.view, events.path).await?;
        operator.play(Step::Morning).await?;
        operator.wait_until_ready().await?;
        Ok(operator)
    }

    async fn play(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Morning | Step::Snapshot | Step::WrongLoad => {
                self.ingest(accounts::NAME, file_of(self.directory, step)).await?;
            }
            Step::Withdrawal => {
                let request = WithdrawRequest { node: self.load.clone(), ..WithdrawRequest::default() };
                self.client.withdraw(request, |_| ()).await?;
            }
            Step::Erasure => {
                let key =
                    EntityKey { entity: accounts::ENTITY.into(), values: vec![accounts::ERASED.to_string()] };
                let order = "the owner asked for it".to_owned();
                let request = EraseRowsRequest { entities: vec![key], order, ..EraseRowsRequest::default() };
                self.client.erase_rows(request, |_| ()).await?;
            }
            Step::Apply => self.apply(step).await?,
            Step::Restart => {
                for node in self.nodes.numbers() {
                    if let Nodes::Several(cluster) = &mut self.nodes {
                        cluster.stop(node)?;
                        cluster.start(node)?;
                    }
                    self.wait_until_ready().await?;
                }
            }
        }
        Ok(())
    }

    async fn ingest(&mut self, view: &str, path: PathBuf) -> Result<()> {
        let file = self.client.upload(UploadSource::File(path), |_| ()).await?;
        let report = self.client.ingest(view, vec![file], false, |_| ()).await?;
        self.load = format!("load:l{}", report.load_id);
        Ok(())
    }

    async fn apply(&self, step: Step) -> Result<()> {
        let file = DefinitionFile { name: "day.yaml".into(), yaml: accounts::definitions(step) };
        self.client.apply(vec![file]).await?;
        Ok(())
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        let since = Instant::now();
        for node in self.nodes.numbers() {
            while !self
                .nodes
                .server(node)
                .is_some_and(|server| server.get("/health/ready").is_ok_and(|page| page.status == 200))
            {
                if since.elapsed() > PATIENCE {
                    return Err(Error::Hangs(PATIENCE));
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    fn most_keys_in_memory(&mut self) -> Result<u64> {
        let mut most = 0;
        for node in self.nodes.numbers() {
            let keys = self.nodes.server(node).map(|server| metric(server, "lineate_cache_entries"));
            let unknown = || Error::Wrong(format!("node {node} does not say how many keys it has in memory"));
            most = most.max(keys.transpose()?.flatten().ok_or_else(unknown)?);
        }
        Ok(most)
    }
}
