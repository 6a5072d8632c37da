//! The server under test: the real program, `lineate serve`, on a free loopback port and an empty data directory.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use lineate_client::{
    Client, UploadSource, Uploaded,
    v1::{DefinitionFile, LoadReport},
};
use lineate_harness::Node;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::{
    Error, Result,
    data::{Job, Log},
    load::CpuTime,
    report::whole,
};

/// The data directory, in the directory of a server.
pub const STORE: &str = "store";

/// The metric that counts the lookups over gRPC that were refused.
const REFUSED: &str =
    "lineate_requests_total{method=\"/lineate.v1.Online/GetFeatures\",code=\"Unavailable\"}";

/// A server is idle if it uses less than this share of a processor for so long.
const IDLE: (f64, Duration) = (0.25, Duration::from_millis(500));
/// The longest wait for a server to be idle.
const LONGEST_WORK: Duration = Duration::from_secs(300);
/// The pause between two questions whether a server is ready.
const PROBE_PAUSE: Duration = Duration::from_millis(20);

/// A running server. Dropping it ends it and removes its data.
#[derive(Debug)]
pub struct Server {
    /// Its process and address.
    pub serving: lineate_harness::Server,
    /// Where it answers Redis clients.
    pub resp: String,
    client: Client,
    directory: TempDir,
    started: Instant,
}

impl Server {
    /// Starts one on an empty directory inside `scratch` and applies definitions.
    ///
    /// # Errors
    /// It does not start, or refuses the definitions.
    pub async fn start(program: &Path, scratch: &Path, definitions: &Path) -> Result<Self> {
        Self::start_with(program, scratch, definitions, &[]).await
    }

    /// Like [`Self::start`], with settings as variables of the environment.
    ///
    /// # Errors
    /// It does not start, or refuses the definitions.
    pub async fn start_with(
        program: &Path,
        scratch: &Path,
        definitions: &Path,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let directory = tempfile::tempdir_in(scratch).map_err(Error::file(scratch))?;
        let server = Self::open(program, directory, settings).await?;
        define(&server.client, definitions).await?;
        Ok(server)
    }

    /// Stops it, and starts a new process with the same data.
    pub(crate) async fn restart(self, program: &Path, settings: &[(&str, &str)]) -> Result<Self> {
        Self::open(program, self.stop()?, settings).await
    }

    async fn open(program: &Path, directory: TempDir, settings: &[(&str, &str)]) -> Result<Self> {
        let (store, log) = (directory.path().join(STORE), directory.path().join("lineate.log"));
        let mut node = Node::new(program, &store, &log);
        node.command.env("LINEATE_RESP", "127.0.0.1:0").envs(settings.iter().copied());
        let started = Instant::now();
        let mut serving = node.start()?;
        let resp = serving.resp_address()?;
        let client = Client::connect(&serving.address).await?;
        Ok(Self { serving, resp, client, directory, started })
    }

    /// Waits until it is ready, which is when its rows are in memory. Returns the time since its process was started.
    pub(crate) async fn ready(&self) -> Result<Duration> {
        while self.serving.get("/health/ready")?.status != 200 {
            if self.started.elapsed() > LONGEST_WORK {
                return Err(Error::Hangs(LONGEST_WORK));
            }
            sleep(PROBE_PAUSE).await;
        }
        Ok(self.started.elapsed())
    }

    /// Stops it, and returns the directory with its [`STORE`].
    ///
    /// # Errors
    /// It does not end in order.
    pub fn stop(self) -> Result<TempDir> {
        drop(self.client);
        self.serving.process.stop()?;
        Ok(self.directory)
    }

    /// A client of it.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Several clients, each with a connection of its own.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn clients(&self, connections: usize) -> Result<Vec<Client>> {
        clients(&self.serving.address, connections).await
    }

    /// What a page says of lookups that the server has refused. Its own client repeats them, so their callers only see that they take long.
    ///
    /// # Errors
    /// It does not answer.
    pub fn refusals(&self) -> Result<Option<String>> {
        let refused = metric(&self.serving, REFUSED)?;
        Ok(refused.map(|refused| format!("Lineate refused {} lookups, which were repeated.", whole(refused))))
    }

    /// A directory beside its data, on the same disk.
    pub fn beside(&self) -> &Path {
        self.directory.path()
    }

    /// Sends a file.
    ///
    /// # Errors
    /// The file cannot be read, or the server refuses it.
    pub async fn upload(&self, path: &Path) -> Result<Uploaded> {
        upload(&self.client, path).await
    }

    /// Loads an uploaded history as one atomic change.
    ///
    /// # Errors
    /// The server refuses it.
    pub async fn load(&self, log: &Log, file: Uploaded) -> Result<LoadReport> {
        load(&self.client, log, file).await
    }

    /// Sends and loads all histories of a job, and waits until the server is idle.
    ///
    /// # Errors
    /// A file cannot be read, or the server refuses it.
    pub async fn ingest(&self, job: &Job) -> Result<()> {
        ingest(&self.client, job).await?;
        self.settle().await
    }

    /// Waits until the server is idle, for some minutes at most. While it merges what was loaded, its peers would have fewer processors.
    ///
    /// # Errors
    /// Its process is gone.
    pub async fn settle(&self) -> Result<()> {
        settle(self.serving.process.id()).await
    }
}

/// Like [`Server::settle`], for any process.
pub(crate) async fn settle(process_id: u32) -> Result<()> {
    let (since, (share, time)) = (Instant::now(), IDLE);
    while since.elapsed() < LONGEST_WORK {
        let cpu = CpuTime::watch(process_id)?;
        sleep(time).await;
        if cpu.used_s()? < share * time.as_secs_f64() {
            break;
        }
    }
    Ok(())
}

/// The value of a metric that is a whole number; `None` if the server does not have it. `name` includes the labels.
///
/// # Errors
/// It does not answer.
pub fn metric(serving: &lineate_harness::Server, name: &str) -> Result<Option<u64>> {
    let metrics = serving.get("/metrics")?.body;
    Ok(metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()))
}

/// Applies definitions.
///
/// # Errors
/// The file cannot be read, or the server refuses it.
pub async fn define(client: &Client, definitions: &Path) -> Result<()> {
    let yaml = fs::read_to_string(definitions).map_err(Error::file(definitions))?;
    client.apply(vec![DefinitionFile { name: definitions.display().to_string(), yaml }]).await?;
    Ok(())
}

/// Sends and loads all histories of a job.
///
/// # Errors
/// A file cannot be read, or the server refuses it.
pub async fn ingest(client: &Client, job: &Job) -> Result<()> {
    for log in &job.logs {
        let file = upload(client, &log.path).await?;
        load(client, log, file).await?;
    }
    Ok(())
}

async fn upload(client: &Client, path: &Path) -> Result<Uploaded> {
    Ok(client.upload(UploadSource::File(path.to_owned()), |_| ()).await?)
}

async fn load(client: &Client, log: &Log, file: Uploaded) -> Result<LoadReport> {
    Ok(client.ingest(&log.view, vec![file], false, |_| ()).await?)
}

/// Several clients of one address, each with a connection of its own.
///
/// # Errors
/// Nothing answers there.
pub async fn clients(address: &str, connections: usize) -> Result<Vec<Client>> {
    let mut clients = Vec::with_capacity(connections);
    for _ in 0..connections {
        clients.push(Client::connect(address).await?);
    }
    Ok(clients)
}
