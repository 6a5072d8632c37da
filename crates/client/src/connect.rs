//! Connections: over TCP, or over any other bidirectional byte stream.

use std::{
    fmt, io,
    sync::{Arc, atomic::AtomicI64},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use hyper_util::rt::TokioIo;
use lineate_proto::v1::{HealthReply, HealthRequest, admin_client::AdminClient};
use lineate_types::{Name, limits};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tonic::{
    service::interceptor::InterceptedService,
    transport::{Channel, Uri},
};

use crate::{
    Error, Result, TlsFiles, Token,
    change::Sessions,
    channels::{Channels, Connections, NodeChoice},
    online::Schemas,
    release::{CheckedChannel, ReleaseCheck},
    retry::Retry,
    route::{Keepalive, Route, tuned},
    token::Credentials,
    upload::OpenHold,
};

/// The default address of a server.
pub const DEFAULT_ADDRESS: &str = "127.0.0.1:7401";

/// How long a server may take for its first answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a server has to answer before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(300);

/// How long a lookup may take, with all its attempts.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long any other request with one answer may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum timeout of a request. Servers have the same limit.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// How a client connects to servers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectOptions {
    /// The files for TLS; none connects in plain text.
    pub tls: Option<TlsFiles>,
    /// The token that authenticates the client, if it has one.
    pub token: Option<Token>,
}

/// A channel that sends the token of the client, and refuses a server that is too old.
pub(crate) type Authorized = InterceptedService<CheckedChannel, Credentials>;

/// A connection on which a server has answered.
struct Answered {
    channel: Channel,
    /// `None` if the answer was an error.
    health: Option<HealthReply>,
}

/// Connects, and waits for a first answer.
async fn answering(route: &Route) -> Result<Answered> {
    let channel = route.connect().await?;
    // The operating system accepts connections also for a process that is stopped. Any answer will do: if it is an
    // error, the first request gets it as well.
    let mut admin = AdminClient::new(channel.clone());
    match timeout(ANSWER_TIMEOUT, admin.health(HealthRequest::default())).await {
        Ok(Ok(health)) => Ok(Answered { channel, health: Some(health.into_inner()) }),
        Ok(Err(failure)) => route.explain(&failure).await.map_or(Ok(Answered { channel, health: None }), Err),
        Err(_) => Err(Error::Silent { address: route.address.clone(), waited: ANSWER_TIMEOUT }),
    }
}

/// Connects to the first server that answers. Returns its position, too.
///
/// # Errors
/// If no server answers, returns the error of the first address where something listens, or else of the first address. That one is most
/// likely to be useful.
async fn first_answering(routes: &[Route]) -> Result<(usize, Answered)> {
    let (mut left, mut trying) = (routes.iter().enumerate(), FuturesUnordered::new());
    let mut failure: Option<((bool, usize), Error)> = None;
    loop {
        let next = left.next();
        let patience = if next.is_some() { HEAD_START } else { Duration::MAX };
        trying.extend(next.map(|(position, route)| async move { (position, answering(route).await) }));
        match timeout(patience, trying.next()).await {
            Ok(Some((position, Ok(answered)))) => return Ok((position, answered)),
            Ok(Some((position, Err(error)))) => {
                let rank = (matches!(error, Error::Unreachable { .. }), position);
                if failure.as_ref().is_none_or(|(first, _)| rank < *first) {
                    failure = Some((rank, error));
                }
            }
            Ok(None) => {
                let (_, error) = failure.expect("invariant: there is an address, and all of them failed");
                return Err(error);
            }
            // The next one is tried as well.
            Err(_) => {}
        }
    }
}

/// Creates a generated client on this client's channel, with limits on the message size.
macro_rules! service {
    ($client:expr, $module:ident :: $name:ident) => {
        lineate_proto::v1::$module::$name::new($client.channel())
            .max_decoding_message_size(lineate_types::limits::MESSAGE_BYTES)
            .max_encoding_message_size(lineate_types::limits::MESSAGE_BYTES)
    };
}
pub(crate) use service;

/// The server or embedded node that a client is connected to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// A server at an address.
    Address(String),
    /// A node in this process.
    Embedded,
}

/// A client. Cheap to clone; clones share the connection and the sessions.
#[derive(Clone)]
pub struct Client {
    channels: Arc<Channels>,
    endpoint: Endpoint,
    pub(crate) credentials: Credentials,
    sessions: Arc<Sessions>,
    schemas: Arc<Schemas>,
    /// The project of unqualified names, if not the store's default.
    pub(crate) project: Option<Name>,
    /// How old the answers of lookups may be.
    pub(crate) max_staleness: Duration,
    /// How long a request with one answer may take, if the caller has set it.
    timeout: Option<Duration>,
    /// The greatest read point of an answer, in microseconds.
    pub(crate) seen_us: Arc<AtomicI64>,
    /// Keeps the hold of uploads open, if this client is for one load.
    pub(crate) upload_hold: Option<Arc<OpenHold>>,
}

impl Client {
    /// Connects in plain text, and otherwise as [`Client::connect_with`].
    ///
    /// # Errors
    /// As [`Client::connect_with`].
    pub async fn connect(address: &str) -> Result<Self> {
        Self::connect_with(address, &ConnectOptions::default()).await
    }

    /// Connects to a server at `HOST:PORT` or `unix:PATH`, and waits for a first answer. For a cluster, `address` can be a list of
    /// addresses, separated by commas. If the first one does not answer soon, the others are tried at the same time. The client
    /// stays with the node that answers first, and fails over to the next one when it fails.
    ///
    /// If the server, or any node of its cluster, is older than this client, all requests fail but those about its status and its members.
    ///
    /// # Errors
    /// An address or the token is invalid, a file for TLS cannot be used, or no server answers at any of the addresses.
    pub async fn connect_with(address: &str, options: &ConnectOptions) -> Result<Self> {
        let credentials = Credentials::new(options.token.as_ref())?;
        let tls = options.tls.as_ref().map(TlsFiles::connector).transpose()?;
        let addresses: Vec<&str> = address.split(',').map(str::trim).collect();
        let routes = |keepalive| {
            let route = |address: &&str| Route::new(address, tls.clone(), keepalive);
            addresses.iter().map(route).collect::<Result<Vec<Route>>>()
        };
        let is_lone = addresses.len() == 1;
        let main = routes(if is_lone { Keepalive::PATIENT } else { Keepalive::OF_CLUSTER })?;
        let (first, answered) = first_answering(&main).await?;
        let bulk = routes(Keepalive::PATIENT)?;
        let connections = main.iter().zip(&bulk).enumerate().map(|(position, (main, bulk))| {
            let main = if position == first { answered.channel.clone() } else { main.connect_lazily() };
            Connections { bulk: if is_lone { main.clone() } else { bulk.connect_lazily() }, main }
        });
        let channels =
            Channels::new(connections.collect(), first, ReleaseCheck::after(answered.health.as_ref()));
        Ok(Self::new(channels, Endpoint::Address(addresses.join(",")), credentials))
    }

    /// A client of a node in this process, over connections made by `open`, such as in-memory pipes. The first connection is opened with
    /// the first request.
    pub fn over<Open, Opening, Io>(open: Open) -> Self
    where
        Open: Fn() -> Opening + Send + Sync + 'static,
        Opening: Future<Output = io::Result<Io>> + Send + 'static,
        Io: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connector = tower::service_fn(move |_: Uri| {
            let opening = open();
            async move { opening.await.map(TokioIo::new) }
        });
        let main = tuned(tonic::transport::Endpoint::from_static("http://embedded"), Keepalive::PATIENT)
            .connect_with_connector_lazy(connector);
        let connections = Connections { bulk: main.clone(), main };
        Self::new(
            Channels::new(vec![connections], 0, ReleaseCheck::passed()),
            Endpoint::Embedded,
            Credentials::default(),
        )
    }

    fn new(channels: Channels, endpoint: Endpoint, credentials: Credentials) -> Self {
        Self {
            channels: Arc::new(channels),
            endpoint,
            credentials,
            sessions: Arc::default(),
            schemas: Arc::default(),
            project: None,
            max_staleness: Duration::ZERO,
            timeout: None,
            seen_us: Arc::new(AtomicI64::new(i64::MIN)),
            upload_hold: None,
        }
    }

    /// The same client, whose requests fail with [`Error::TimedOut`] if they have no answer after this time, with all their attempts. By default,
    /// it is 30 seconds for lookups and five minutes for other requests.
    ///
    /// Requests with a stream of answers, such as loads and downloads, can take any time. They fail if the server is silent for a while.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout.min(LONGEST_TIMEOUT));
        self
    }

    /// The server or embedded node that this client is connected to.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The connection for a request with a stream of answers.
    pub(crate) fn channel(&self) -> Authorized {
        self.authorized(&self.channels.of(self.channels.current()).main)
    }

    /// The connection for a request with a lot of data.
    pub(crate) fn bulk(&self) -> Bulk<'_> {
        Bulk { client: self, choice: self.channels.current() }
    }

    fn authorized(&self, channel: &Channel) -> Authorized {
        InterceptedService::new(self.channels.release.guard(channel.clone()), self.credentials.clone())
    }

    pub(crate) fn channels(&self) -> &Arc<Channels> {
        &self.channels
    }

    pub(crate) fn retry(&self) -> Retry {
        self.retry_within(REQUEST_TIMEOUT)
    }

    pub(crate) fn retry_lookup(&self) -> Retry {
        self.retry_within(LOOKUP_TIMEOUT)
    }

    fn retry_within(&self, timeout: Duration) -> Retry {
        Retry::new(self.channels.clone(), self.credentials.clone(), self.timeout.unwrap_or(timeout))
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) fn schemas(&self) -> &Schemas {
        &self.schemas
    }
}

/// The connection for requests with a lot of data. See [`Client::silence`].
pub(crate) struct Bulk<'a> {
    client: &'a Client,
    /// The node that it goes to.
    pub(crate) choice: NodeChoice,
}

impl Bulk<'_> {
    pub(crate) fn channel(&self) -> Authorized {
        self.client.authorized(&self.client.channels.of(self.choice).bulk)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => f.write_str(address),
            Self::Embedded => f.write_str("a node in this process"),
        }
    }
}

const _: () = assert!(limits::CHUNK_BYTES < limits::MESSAGE_BYTES, "a chunk fits in a message");
