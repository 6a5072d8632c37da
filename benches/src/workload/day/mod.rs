//! A production day on three nodes: steady lookups and pushes, while everything else happens that a day brings.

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
use lineate_harness::Cluster;
use tokio::time::sleep;
use traffic::Traffic;

use super::{Bench, tell};
use crate::{
    Error, Result,
    data::accounts::{self, Accounts, Step},
    report::Section,
    server::metric,
};

const NODES: u16 = 3;
/// The cache of each node, in bytes for each key. A row takes several times as much.
const CACHE_BYTES_PER_KEY: u64 = 64;
/// How long a node may take to be ready.
const PATIENCE: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_millis(10);

/// When a step began and ended, since the traffic began.
struct Played {
    step: Step,
    began: Duration,
    ended: Duration,
}

/// The cluster, and the client that changes it.
struct Operator<'a> {
    cluster: Cluster,
    client: Client,
    directory: &'a Path,
    /// The last load.
    load: String,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let (keys, per_second, quiet) = bench.scale.day;
    tell("a day, loading");
    let directory = tempfile::tempdir_in(&bench.scratch).map_err(Error::file(&bench.scratch))?;
    for step in [Step::Morning, Step::Snapshot, Step::WrongLoad] {
        Accounts(keys).write(step, &file_of(directory.path(), step))?;
    }
    let mut operator = Operator::start(bench, directory.path()).await?;
    let traffic = Traffic::start(&operator.cluster.addresses(), Accounts(keys), per_second).await?;
    sleep(quiet).await;
    let mut played = Vec::new();
    for step in Step::ALL.into_iter().skip(1) {
        tell(&format!("a day, {}", page::name(step)));
        let began = traffic.begin(step);
        operator.play(step).await?;
        played.push(Played { step, began, ended: traffic.end(step) });
        sleep(quiet).await;
    }
    let times = traffic.finish().await?;
    let in_memory = operator.most_keys_in_memory()?;
    if in_memory >= keys {
        return Err(Error::Wrong(format!("all {keys} keys fit in memory")));
    }
    Ok(page::section(bench, &played, &times, in_memory))
}

fn file_of(directory: &Path, step: Step) -> PathBuf {
    directory.join(format!("{step:?}.parquet"))
}

impl<'a> Operator<'a> {
    /// Starts a cluster with the snapshot of the day before.
    async fn start(bench: &Bench, directory: &'a Path) -> Result<Self> {
        let mut cluster = Cluster::new(&bench.lineate, directory, NODES)?;
        let cache_bytes = bench.scale.day.0 * CACHE_BYTES_PER_KEY;
        for node in cluster.numbers() {
            cluster.command(node).env("LINEATE_CACHE_BYTES", cache_bytes.to_string());
            cluster.start(node)?;
        }
        let client = Client::connect(&cluster.addresses()).await?;
        client.found_cluster().await?;
        let mut operator = Self { cluster, client, directory, load: String::new() };
        operator.wait_until_ready().await?;
        operator.apply(Step::Morning).await?;
        operator.play(Step::Morning).await?;
        operator.wait_until_ready().await?;
        Ok(operator)
    }

    async fn play(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Morning | Step::Snapshot | Step::WrongLoad => {
                let file =
                    self.client.upload(UploadSource::File(file_of(self.directory, step)), |_| ()).await?;
                let report = self.client.ingest(accounts::NAME, vec![file], false, |_| ()).await?;
                self.load = format!("load:l{}", report.load_id);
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
                for node in self.cluster.numbers() {
                    self.cluster.stop(node)?;
                    self.cluster.start(node)?;
                    self.wait_until_ready().await?;
                }
            }
        }
        Ok(())
    }

    async fn apply(&self, step: Step) -> Result<()> {
        let file = DefinitionFile { name: "day.yaml".into(), yaml: accounts::definitions(step) };
        self.client.apply(vec![file]).await?;
        Ok(())
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        let since = Instant::now();
        for node in self.cluster.numbers() {
            while !self
                .cluster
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
        for node in self.cluster.numbers() {
            let keys = self.cluster.server(node).map(|server| metric(server, "lineate_cache_entries"));
            let unknown = || Error::Wrong(format!("node {node} does not say how many keys it has in memory"));
            most = most.max(keys.transpose()?.flatten().ok_or_else(unknown)?);
        }
        Ok(most)
    }
}
