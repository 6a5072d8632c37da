//! Lets a browser reach the console of a server on a Unix socket, without opening its store to the other users of the machine.
//!
//! Invariants:
//! - it listens on 127.0.0.1, and passes a request on only if its path begins with the secret and goes on with a page of the console;
//! - it ends when the server does.
//!
//! The secret is in the path, because a browser would send a cookie to every port of this machine. All addresses of the console are
//! relative, and its pages send no referrer to other origins. The server admits callers as always.

use std::{
    convert::Infallible,
    io,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    body::Body,
    http::{Request, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use hyper::{body::Incoming, client, server, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{interval, sleep},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::transport::unix_socket::UnixStream;

/// The paths of the console, beside those in [`ASSETS`].
const PAGES: &[&str] = &[
    "/",
    "/approve",
    "/archive",
    "/audit",
    "/check",
    "/checks",
    "/differences",
    "/explain",
    "/feature",
    "/leaks",
    "/lineage",
    "/lineage.csv",
    "/lookup",
    "/node",
    "/operations",
    "/predictions",
    "/profile",
    "/promote",
    "/report",
    "/rows",
    "/search",
    "/sql",
    "/verify",
];
const ASSETS: &str = "/assets/";
/// The most open connections. Further ones wait to be accepted.
const CONNECTIONS: usize = 64;
/// How long a connection may be without a complete request header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the relay looks for the socket, and how long it waits after a failed accept.
const PAUSE: Duration = Duration::from_millis(200);

/// A port for the console of a server on a Unix socket.
pub struct ConsoleRelay {
    listener: TcpListener,
    address: SocketAddr,
    upstream: Arc<Upstream>,
}

/// The server, and what a request needs to reach it.
struct Upstream {
    socket: PathBuf,
    secret: String,
    /// Cancelled if the socket refuses a connection, as that of a killed server does.
    ended: CancellationToken,
}

impl ConsoleRelay {
    /// Whether a server listens on a socket that this user can open.
    pub async fn reaches(socket: &Path) -> bool {
        connect(socket).await.is_ok()
    }

    /// Listens on a port of 127.0.0.1, or with 0 on any free one.
    ///
    /// # Errors
    /// The port is taken.
    pub async fn bind(socket: PathBuf, port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        // Such a UUID has 122 random bits from the operating system.
        let upstream =
            Upstream { socket, secret: Uuid::new_v4().simple().to_string(), ended: CancellationToken::new() };
        Ok(Self { address: listener.local_addr()?, listener, upstream: Arc::new(upstream) })
    }

    /// The link to the home page, with the secret.
    pub fn url(&self) -> String {
        format!("http://{}/{}/", self.address, self.upstream.secret)
    }

    /// Answers requests until the server has ended. Dropping the future closes all connections.
    pub async fn run(self) {
        let (mut connections, mut looks) = (JoinSet::new(), interval(PAUSE));
        // A server removes its socket when it stops.
        while self.upstream.socket.exists() && !self.upstream.ended.is_cancelled() {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS => match accepted {
                    Ok((stream, _)) => drop(connections.spawn(serve(stream, self.upstream.clone()))),
                    Err(_) => sleep(PAUSE).await,
                },
                Some(_) = connections.join_next() => {}
                _ = looks.tick() => {}
            }
        }
    }
}

impl Upstream {
    async fn answer(&self, mut request: Request<Incoming>) -> Response {
        let Some(page) = without_secret(request.uri(), &self.secret) else {
            let text = "open the whole link that `store.ui()` or `lineate ui` has printed\n";
            return (StatusCode::FORBIDDEN, text).into_response();
        };
        if !is_of_console(page.path()) {
            return (StatusCode::NOT_FOUND, "this port has only the pages of the console\n").into_response();
        }
        *request.uri_mut() = page;
        // It has the secret, which the server need not see.
        request.headers_mut().remove(header::REFERER);
        match self.pass_on(request).await {
            Ok(response) => response,
            Err(cause) => {
                if cause.kind() == io::ErrorKind::ConnectionRefused {
                    self.ended.cancel();
                }
                (StatusCode::BAD_GATEWAY, "the store does not answer; open it again, and then its console\n")
                    .into_response()
            }
        }
    }

    /// Sends a request over a connection of its own, which ends with the response.
    async fn pass_on(&self, request: Request<Incoming>) -> io::Result<Response> {
        let stream = TokioIo::new(connect(&self.socket).await?);
        let (mut sender, connection) =
            client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(sender.send_request(request).await.map_err(io::Error::other)?.map(Body::new))
    }
}

async fn serve(stream: TcpStream, upstream: Arc<Upstream>) {
    let upstream = &*upstream;
    let answer = service_fn(|request| async move { Ok::<_, Infallible>(upstream.answer(request).await) });
    let mut http = server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), answer).await {
        tracing::debug!(%error, "a connection to the console failed");
    }
}

/// The path and the query after `/SECRET`. The time of the comparison does not depend on how much of the secret is right.
fn without_secret(address: &Uri, secret: &str) -> Option<Uri> {
    let (given, page) =
        address.path_and_query()?.as_str().strip_prefix('/')?.split_at_checked(secret.len())?;
    let difference = given.bytes().zip(secret.bytes()).fold(0, |bits, (left, right)| bits | (left ^ right));
    if difference == 0 && page.starts_with('/') { page.parse().ok() } else { None }
}

fn is_of_console(path: &str) -> bool {
    PAGES.contains(&path) || path.strip_prefix(ASSETS).is_some_and(|name| !name.contains('/'))
}

#[cfg(unix)]
async fn connect(socket: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(socket).await
}

#[cfg(not(unix))]
async fn connect(_: &Path) -> io::Result<UnixStream> {
    std::future::ready(Err(io::ErrorKind::Unsupported.into())).await
}
