//! The clients of a run: pushers, loaders, readers and trainers that work until the server is gone.
//!
//! Each records in the history what it is about to do, and then what was answered. A failure before the server was
//! told to die is a violation; after it, an unknown outcome.

pub(crate) mod loader;
pub(crate) mod pusher;
mod reader;
mod trainer;
pub(crate) mod windows;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use lineate_client::{Client, v1::EntityColumn, v1::EntityColumns, v1::entity_column};
use lineate_proto::v1::store_client::StoreClient;
use lineate_types::limits;
use tokio::{sync::Notify, task::JoinSet};
use tonic::transport::Channel;

use crate::{
    Error, Result,
    history::{ENTITIES, Shared},
    random::Random,
};

pub use reader::look_up;
pub(crate) use trainer::reference;
pub use trainer::{pull, train};

/// How long clients may take to notice that the server is gone.
const GRACE: Duration = Duration::from_millis(300);
/// How long a server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pushers, each with its own writer.
const PUSHERS: u64 = 2;
/// Readers.
const READERS: u64 = 2;

/// What the clients of one round share.
#[derive(Clone)]
pub struct Context {
    /// What is asked and answered.
    pub history: Shared,
    /// The connection.
    pub client: Client,
    address: String,
    dying: Arc<AtomicBool>,
    finishing: Arc<AtomicBool>,
    moments: Arc<Moments>,
}

/// Moments in which a crash is of interest.
#[derive(Debug, Default)]
pub struct Moments {
    /// A load is about to be committed.
    pub loading: Notify,
    /// A training set is about to be made, which seals open runs.
    pub training: Notify,
}

/// The running clients of one round.
pub struct Workload {
    clients: JoinSet<Result<()>>,
    context: Context,
}

impl Workload {
    /// Starts the clients.
    pub fn start(history: &Shared, client: &Client, address: &str, random: &mut Random) -> Self {
        let context = Context {
            history: history.clone(),
            client: client.clone(),
            address: address.to_owned(),
            dying: Arc::default(),
            finishing: Arc::default(),
            moments: Arc::default(),
        };
        let mut clients = JoinSet::new();
        for _ in 0..PUSHERS {
            clients.spawn(pusher::run(context.clone(), random.fork()));
        }
        for _ in 0..READERS {
            clients.spawn(reader::run(context.clone(), random.fork()));
        }
        clients.spawn(loader::run(context.clone(), random.fork()));
        clients.spawn(trainer::run(context.clone(), random.fork()));
        clients.spawn(windows::run(context.clone(), random.fork()));
        Self { clients, context }
    }

    /// Moments in which a crash is of interest.
    pub fn moments(&self) -> &Moments {
        &self.context.moments
    }

    /// From now on a failure is not a violation. Call this before the server is killed.
    pub fn expect_the_end(&self) {
        self.context.dying.store(true, Ordering::SeqCst);
    }

    /// Lets the clients of a healthy server end after their current requests. Unlike [`Self::join`], it abandons none. A server can
    /// still carry out an abandoned request after a check has found it void.
    ///
    /// # Errors
    /// A client saw a violation, or was refused.
    pub async fn finish(mut self) -> Result<()> {
        self.context.finishing.store(true, Ordering::SeqCst);
        while let Some(ended) = self.clients.join_next().await {
            ended??;
        }
        Ok(())
    }

    /// Waits until the clients have ended.
    ///
    /// # Errors
    /// A client saw a violation.
    pub async fn join(mut self) -> Result<()> {
        let mut broken = None;
        let all = async {
            while let Some(ended) = self.clients.join_next().await {
                match ended {
                    Ok(Err(error)) => broken = broken.take().or(Some(error)),
                    Ok(Ok(())) => {}
                    Err(cause) => broken = broken.take().or(Some(cause.into())),
                }
            }
        };
        // Clients that still wait for the dead server will get no answer.
        let _ = tokio::time::timeout(GRACE, all).await;
        self.clients.shutdown().await;
        broken.map_or(Ok(()), Err)
    }
}

impl Context {
    fn is_dying(&self) -> bool {
        self.dying.load(Ordering::SeqCst)
    }

    /// Whether a client begins another request.
    fn goes_on(&self) -> bool {
        !self.finishing.load(Ordering::SeqCst)
    }

    /// Whether a failure ends a client's work quietly.
    fn forgive(&self, worked: Result<()>) -> Result<()> {
        match worked {
            Err(error @ (Error::Request { .. } | Error::Harness(_))) if !self.is_dying() => {
                Err(Error::violation(format!("a healthy server refused: {}", error.chain())))
            }
            Err(Error::Request { .. } | Error::Harness(_)) => Ok(()),
            other => other,
        }
    }

    /// The raw service, for pushes with session positions that we choose.
    async fn store(&self) -> Result<StoreClient<Channel>> {
        raw_store(&self.address).await
    }
}

/// The raw service of a server, for requests that the client does not allow.
///
/// # Errors
/// It does not answer.
pub async fn raw_store(address: &str) -> Result<StoreClient<Channel>> {
    // Any node of a cluster will do.
    let address = address.split(',').next().unwrap_or_default();
    let endpoint = Channel::from_shared(format!("http://{address}"))
        .map_err(|cause| Error::Harness(format!("{address} is not an address: {cause}")))?;
    let connected = endpoint.connect_timeout(CONNECT_TIMEOUT).connect().await;
    let channel = connected.map_err(|cause| Error::Harness(cause.to_string()))?;
    let store = StoreClient::new(channel).max_decoding_message_size(limits::MESSAGE_BYTES);
    Ok(store.max_encoding_message_size(limits::MESSAGE_BYTES))
}

/// Entities as a lookup names them.
pub fn entities(keys: &[i64]) -> EntityColumns {
    let values = entity_column::Integers { values: keys.to_vec() };
    let values = Some(entity_column::Values::Integers(values));
    EntityColumns { columns: vec![EntityColumn { name: "id".into(), values }] }
}

/// Every entity.
pub fn everyone() -> Vec<i64> {
    (0..ENTITIES as i64).collect()
}
