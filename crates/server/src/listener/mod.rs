//! Accepts a limited number of connections, serves HTTP/1.1 and HTTP/2, over TLS if there is a certificate, and closes
//! them gracefully. Connections over a Unix socket never use TLS, since they do not leave the machine.
//!
//! tonic's own server disables most limits. This module sets every limit that an attacker could exploit.

mod cork;
mod cut_off;

use std::{
    convert::Infallible,
    future::poll_fn,
    io,
    net::SocketAddr,
    path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{Router, body::Body, http::Request, response::Response};
use futures::{FutureExt, future::BoxFuture};
use hyper::body::Incoming;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use lineate_node::RequestMemory;
use lineate_service::{
    App, Bounds, ListenAddress,
    access::Sender,
    http::{is_grpc, refuse},
};
use lineate_tls::{Accepted, Acceptor, ServerStream};
use lineate_types::limits;
use prometheus_client::metrics::counter::Counter;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::Service;
use tracing::field::display;

use crate::{
    middleware::{HostCheck, activity::Activity},
    serving::{LookupQueue, Lookups, RequestExecutor, ServingThreads},
    transport::{Stream, origin::Origin, unix_socket::OwnSocket},
};
use cork::cork;
use cut_off::CutOff;

/// How long a new connection may take to send its first byte.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an HTTP/1.1 client may take to send the request header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long open connections get `Unavailable` before they are closed. A request on a closing connection would get a
/// less helpful error.
const LINGER: Duration = Duration::from_millis(300);
/// How long an idle client may take to acknowledge that the connection is closing.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait after a failed accept, which usually means that there are no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// One in this many concurrent requests of a connection can stay unread without blocking the others.
const REQUESTS_PER_WAITING: u32 = 64;
/// How many streams may be reset before they are accepted. Limits the HTTP/2 rapid reset attack.
const PENDING_RESETS: usize = 20;
/// How many streams may be reset for an error, such as a frame after their end. This count never falls while a connection lives, and
/// correct clients add to it now and then. The value is the default of `h2`.
const ERROR_RESETS: usize = 1024;

/// An address that is listened on.
pub(crate) struct Listener {
    socket: Socket,
    address: ListenAddress,
    /// None if clients connect in plain text.
    tls: Option<Acceptor>,
}

enum Socket {
    Tcp(TcpListener),
    Unix(OwnSocket),
}

impl Listener {
    /// Listens on an address. Port 0 picks a free port.
    pub(crate) async fn bind(address: &ListenAddress, tls: Option<Acceptor>) -> io::Result<Self> {
        match address {
            ListenAddress::Tcp(address) => {
                let tcp = TcpListener::bind(address).await?;
                Ok(Self { address: tcp.local_addr()?.into(), socket: Socket::Tcp(tcp), tls })
            }
            ListenAddress::Unix(path) => {
                // Clients are in other directories.
                let path = path::absolute(path)?;
                let socket = Socket::Unix(OwnSocket::bind(&path)?);
                Ok(Self { socket, address: ListenAddress::Unix(path), tls: None })
            }
        }
    }

    /// The address that it listens on.
    pub(crate) fn address(&self) -> &ListenAddress {
        &self.address
    }

    /// Does the handshakes; none if clients connect in plain text.
    pub(crate) fn tls(&self) -> Option<&Acceptor> {
        self.tls.as_ref()
    }

    /// Waits for the next connection. Returns it with the address of the client, if that has one.
    pub(crate) async fn accept(&self) -> (Stream, Option<SocketAddr>) {
        loop {
            let accepted = match &self.socket {
                Socket::Tcp(listener) => listener.accept().await.map(|(stream, peer)| {
                    // This only improves latency, so ignore a failure.
                    let _ = stream.set_nodelay(true);
                    (Stream::Tcp(stream), Some(peer))
                }),
                Socket::Unix(socket) => socket.accept().await.map(|stream| (Stream::Unix(stream), None)),
            };
            match accepted {
                Ok(accepted) => return accepted,
                Err(cause) => {
                    tracing::warn!(%cause, "failed to accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// Does the TLS handshake of a connection. Returns `None` if the client is refused, or takes too long.
pub(crate) async fn secure(
    stream: TcpStream,
    tls: &Acceptor,
    origin: Origin,
) -> Option<(ServerStream<TcpStream>, Origin)> {
    match timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(Accepted { stream, names })) => Some((stream, Origin { names: names.map(Arc::new), ..origin })),
        Ok(Err(error)) => {
            tracing::debug!(%error, "a connection was refused");
            None
        }
        Err(_) => {
            tracing::debug!("a TLS handshake took too long");
            None
        }
    }
}

/// Accepts and serves connections until shutdown.
pub(crate) struct Connections {
    served: Served,
    /// They serve the connections. Without them, the current runtime does.
    threads: Option<Arc<ServingThreads>>,
    permits: Arc<Semaphore>,
    tracker: TaskTracker,
}

/// What all connections share.
#[derive(Clone)]
struct Served {
    router: Router,
    /// None if the router answers lookups, too.
    lookups: Option<Lookups>,
    /// The runtime for all requests but lookups, if it is not that of the connection.
    server: Option<Handle>,
    bounds: Bounds,
    stop: CancellationToken,
    abort: CancellationToken,
    /// Concurrent requests on one connection.
    streams: u32,
    /// How many connections were open once this one was accepted.
    open: usize,
    /// Connections that were above the limit, failed the TLS handshake, or sent something that is not HTTP.
    refused: Counter,
    /// None if requests are answered whatever their host is.
    hosts: Option<HostCheck>,
    cut_off: CutOff,
}

impl Connections {
    /// Connections of clients. `threads` serve them, if there are any.
    pub(crate) fn new(
        app: &App,
        (router, lookups): (Router, Lookups),
        threads: Option<Arc<ServingThreads>>,
    ) -> Self {
        let stop = app.stop().clone();
        let clients = Self::to(router, app.bounds().clone(), stop, limits::STREAMS_PER_CONNECTION);
        let server = threads.is_some().then(Handle::current);
        Self { served: Served { lookups: Some(lookups), server, ..clients.served }, threads, ..clients }
    }

    /// Connections between the nodes of a cluster. Each carries the requests of many clients.
    pub(crate) fn between_nodes(router: Router, bounds: Bounds) -> Self {
        let streams = u32::try_from(limits::REQUESTS_IN_FLIGHT).unwrap_or(limits::STREAMS_PER_CONNECTION);
        Self::to(router, bounds, CancellationToken::new(), streams)
    }

    fn to(router: Router, bounds: Bounds, stop: CancellationToken, streams: u32) -> Self {
        let permits = Arc::new(Semaphore::new(bounds.connections));
        let (lookups, server, abort) = (None, None, CancellationToken::new());
        let (refused, hosts) = (Counter::default(), None);
        let served = Served {
            router,
            lookups,
            server,
            bounds,
            stop,
            abort,
            streams,
            open: 0,
            refused,
            hosts,
            cut_off: CutOff::default(),
        };
        Self { served, threads: None, permits, tracker: TaskTracker::new() }
    }

    /// Counts the connections that are above the limit, fail the TLS handshake, or send something that is not HTTP.
    pub(crate) fn counting_refusals(mut self, refused: Counter) -> Self {
        self.served.refused = refused;
        self
    }

    /// Refuses the requests that do not pass a check of their host, before anything else sees them.
    pub(crate) fn checking_hosts(mut self, hosts: Option<HostCheck>) -> Self {
        self.served.hosts = hosts;
        self
    }

    /// Asks clients to connect anew whenever the node stays cut off from its cluster, until the future is dropped.
    pub(crate) async fn close_while_cut_off(&self, app: &App) {
        self.served.cut_off.watch(app).await;
    }

    /// Limits the number of connections. Those of other protocols count too.
    pub(crate) fn permits(&self) -> Arc<Semaphore> {
        self.permits.clone()
    }

    /// Accepts and serves connections until it is dropped. Excess connections are closed immediately.
    pub(crate) async fn accept(&self, listener: &Listener) {
        loop {
            let (stream, peer) = listener.accept().await;
            let Ok(permit) = self.permits.clone().try_acquire_owned() else {
                let (peer, most) = (peer.map(display), self.served.bounds.connections);
                tracing::warn!(peer, most, "too many connections, one rejected");
                self.served.refused.inc();
                continue;
            };
            let open = self.served.bounds.connections - self.permits.available_permits();
            let (served, tls) = (Served { open, ..self.served.clone() }, listener.tls.clone());
            let connection = move |stream: Stream| async move {
                if spoke(&stream, &served.stop).await {
                    let origin = Origin::of(&stream, peer);
                    match (tls, stream) {
                        (Some(tls), Stream::Tcp(stream)) => {
                            serve_over_tls(stream, &tls, origin, served).await
                        }
                        (_, stream) => serve(stream, origin, served).await,
                    }
                }
                drop(permit);
            };
            match &self.threads {
                Some(threads) => threads.serve(&self.tracker, stream, connection),
                None => drop(self.tracker.spawn(connection(stream))),
            }
        }
    }

    /// Serves an existing connection, such as an in-memory pipe.
    pub(crate) fn adopt(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> io::Result<()> {
        let permit = self
            .permits
            .clone()
            .try_acquire_owned()
            .map_err(|_| io::Error::new(io::ErrorKind::ConnectionRefused, "too many connections"))?;
        let served = self.served.clone();
        self.tracker.spawn(async move {
            serve(stream, Origin { is_local: true, ..Origin::default() }, served).await;
            drop(permit);
        });
        Ok(())
    }

    /// Closes all connections now, whatever is in flight.
    pub(crate) async fn abort(&self) {
        self.served.abort.cancel();
        self.drain(Duration::ZERO).await;
    }

    /// Asks every connection to close after its requests in flight, waits for them up to `longest`, and then aborts
    /// the rest. This includes connections that are accepted meanwhile.
    pub(crate) async fn drain(&self, longest: Duration) {
        let Served { stop, abort, .. } = &self.served;
        stop.cancel();
        self.tracker.close();
        if timeout(longest, self.tracker.wait()).await.is_err() {
            tracing::warn!(
                connections = self.tracker.len(),
                "connections did not finish in time and are aborted"
            );
            abort.cancel();
            self.tracker.wait().await;
        }
    }
}

/// Waits for the first byte. Returns false if it does not arrive in time; the timeout is shorter during shutdown.
async fn spoke(stream: &Stream, stop: &CancellationToken) -> bool {
    let stopped = async {
        stop.cancelled().await;
        sleep(LINGER).await;
    };
    tokio::select! {
        () = stopped => false,
        has_spoken = timeout(FIRST_BYTE_TIMEOUT, stream.has_spoken()) => has_spoken.unwrap_or(false),
    }
}

/// Serves a connection after its TLS handshake.
async fn serve_over_tls(stream: TcpStream, tls: &Acceptor, origin: Origin, served: Served) {
    let secured = tokio::select! {
        secured = secure(stream, tls, origin) => secured,
        () = served.abort.cancelled() => return,
    };
    let Some((stream, origin)) = secured else {
        served.refused.inc();
        return;
    };
    let names = tls.names().await;
    let hosts = served.hosts.map(|hosts| hosts.with_certificate(names));
    serve(stream, origin, Served { hosts, ..served }).await;
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, origin: Origin, served: Served) {
    let Served { router, lookups, server, bounds, stop, abort, streams, open, refused, hosts, cut_off } =
        served;
    // Each connection polls tokens of its own, because those of all connections would be contended.
    let (stop, abort) = (stop.child_token(), abort.child_token());
    let (activity, executor) = (Activity::new(), RequestExecutor::new(server));
    let unread = if origin.is_local {
        limits::UNREAD_LOCAL_BYTES
    } else {
        unread_remote_bytes(open, RequestMemory::budget_bytes())
    };
    let builder = builder(streams, unread, executor.clone());
    let requests = Requests {
        router,
        lookups: lookups.map(|lookups| (lookups.queue(), Arc::new(lookups.with_address(origin.address)))),
        executor,
        activity: activity.clone(),
        sender: origin.sender(),
        origin,
        hosts,
    };
    let (stream, cork) = cork(stream);
    let connection = builder.serve_connection(TokioIo::new(stream), requests);
    let mut connection = std::pin::pin!(connection);
    let idle = AtomicBool::new(false);
    let mut ending = std::pin::pin!(async {
        tokio::select! {
            () = stop.cancelled() => sleep(LINGER).await,
            () = cut_off.outlasts(&activity) => {}
            () = activity.idle_for(bounds.idle_timeout) => idle.store(true, Ordering::Relaxed),
        }
    });
    let mut gone = std::pin::pin!(async {
        sleep(GOODBYE_TIMEOUT).await;
        activity.idle_for(GOODBYE_TIMEOUT).await;
    });
    let mut asked_to_end = false;
    loop {
        tokio::select! {
            ended = poll_fn(|context| cork.poll(connection.as_mut(), context)) => {
                if let Err(cause) = ended {
                    tracing::debug!(%cause, "a connection ended early");
                    if cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) {
                        refused.inc();
                    }
                }
                return;
            }
            () = ending.as_mut(), if !asked_to_end => {
                asked_to_end = true;
                connection.as_mut().graceful_shutdown();
            }
            () = gone.as_mut(), if idle.load(Ordering::Relaxed) => {
                tracing::debug!("an idle connection is closed");
                return;
            }
            () = abort.cancelled() => return,
        }
    }
}

/// Bytes of one request that a client on another machine may send before the server has read them. No request reserves them, so a server
/// with a small budget for requests gives the large window to fewer connections.
fn unread_remote_bytes(open: usize, budget_bytes: usize) -> u32 {
    match open <= budget_bytes / limits::UNREAD_REMOTE_BYTES as usize {
        true => limits::unread_remote_bytes(open),
        false => limits::UNREAD_LOCAL_BYTES,
    }
}

/// Answers the requests of one connection.
struct Requests {
    router: Router,
    /// None if the router answers lookups, too. Both are cloned for each lookup, so connections do not share reference counts.
    lookups: Option<(Arc<LookupQueue>, Arc<Lookups>)>,
    executor: RequestExecutor,
    activity: Activity,
    sender: Sender,
    origin: Origin,
    hosts: Option<HostCheck>,
}

impl hyper::service::Service<Request<Incoming>> for Requests {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        if let Some(Err(refusal)) = self.hosts.as_ref().map(|hosts| hosts.check(&request)) {
            tracing::debug!(%refusal, "request rejected");
            self.executor.expect(false);
            return std::future::ready(Ok(refuse(is_grpc(request.headers()), &refusal))).boxed();
        }
        let lookups = self.lookups.as_ref().filter(|(_, lookups)| lookups.takes(&request));
        self.executor.expect(lookups.is_some());
        let Some((queue, lookups)) = lookups else {
            request.extensions_mut().insert(self.activity.clone());
            request.extensions_mut().insert(self.origin.clone());
            return self.router.clone().call(request).boxed();
        };
        let (lookups, queued) = (lookups.clone(), queue.enter());
        let (sender, activity) = (self.sender.clone(), self.activity.clone());
        async move { Ok(lookups.answer(request.map(Body::new), sender, queued, &activity).await) }.boxed()
    }
}

/// `unread` is how many bytes of a request a client may send before the server has read them.
///
/// This window has a fixed size. Adaptive ones begin with 64 KB and rarely grow: then a client that sends a file waits for the server after
/// every 32 KB. The window of the connection is larger, so that requests that wait do not hold up the others. It is much larger between
/// nodes, where it has those of many clients.
fn builder(streams: u32, unread: u32, executor: RequestExecutor) -> auto::Builder<RequestExecutor> {
    let mut builder = auto::Builder::new(executor);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_headers(64)
        .max_buf_size(limits::HEADER_BYTES as usize);
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(unread)
        .initial_connection_window_size(unread * (streams / REQUESTS_PER_WAITING))
        .max_frame_size(limits::HTTP2_FRAME_BYTES)
        .max_concurrent_streams(streams)
        .max_header_list_size(limits::HEADER_BYTES)
        .max_pending_accept_reset_streams(PENDING_RESETS)
        .max_local_error_reset_streams(ERROR_RESETS)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    builder
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn a_small_server_lets_fewer_clients_send_far_ahead() {
        let far_ahead = |budget_mib: usize| {
            let windows = (1..=limits::CONNECTIONS).map(|open| unread_remote_bytes(open, budget_mib << 20));
            windows.filter(|window| *window == limits::UNREAD_REMOTE_BYTES).count()
        };
        assert_eq!([256, 16_384].map(far_ahead), [16, limits::CONNECTIONS_FAR_AHEAD]);
    }

    #[tokio::test]
    async fn a_connection_above_the_limit_is_counted() {
        let any_port = ListenAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], 0)));
        let listener = Listener::bind(&any_port, None).await.expect("binds");
        let address = listener.address().to_string();
        let refused: Counter = Counter::default();
        let bounds = Bounds { connections: 0, ..Bounds::default() };
        let connections =
            Connections::between_nodes(Router::new(), bounds).counting_refusals(refused.clone());
        let closed = async {
            let mut stream = TcpStream::connect(address).await.expect("connects");
            // The server may reset the connection.
            drop(stream.read_to_end(&mut Vec::new()).await);
        };
        tokio::select! {
            () = connections.accept(&listener) => {}
            () = closed => {}
        }
        assert_eq!(refused.get(), 1);
    }
}
