//! Lookups in the protocol of Redis, RESP (`docs/integrate/protocols.md#redis-clients`), on a port of their own.
//!
//! - `connection` reads input and sends answers, `parser` splits input into commands, `session` answers them;
//! - `question` is what a lookup wants besides its key, `keys` reads the key, `value` and `reply` write the answer;
//! - `repeated` recognizes lookups that differ only in their keys, and answers them together.
//!
//! Invariants:
//! - each command gets one answer, in the order of the commands;
//! - a lookup returns the same values as over gRPC, read after the command arrived, and needs the same role;
//! - memory is limited per connection: one command, one answer, and the answers that are not sent yet.
//!
//! Deliberately absent: writes, transactions, subscriptions, and commands about anything but features. In a cluster, nothing is passed on:
//! every node answers with its own rows, at a read point of the leader.

mod auth;
mod client;
mod commands;
mod connection;
#[cfg(test)]
mod fuzz;
mod keys;
mod parser;
mod prepared_lookup;
mod refusal;
mod repeated;
mod reply;
mod session;
mod value;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use lineate_service::{App, Login};
use lineate_tls::Acceptor;
use tokio::{io::AsyncWriteExt, net::TcpStream, sync::Semaphore, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    listener::{Listener, secure},
    serving::ServingThreads,
    transport::{Stream, origin::Origin},
};
use session::Session;

/// The connections of clients that speak RESP.
pub(crate) struct Sessions {
    app: App,
    /// Shared with the connections of other protocols.
    permits: Arc<Semaphore>,
    threads: Arc<ServingThreads>,
    tracker: TaskTracker,
    abort: CancellationToken,
    next_id: AtomicI64,
}

impl Sessions {
    pub(crate) fn new(app: &App, permits: Arc<Semaphore>, threads: Arc<ServingThreads>) -> Self {
        Self {
            app: app.clone(),
            permits,
            threads,
            tracker: TaskTracker::new(),
            abort: CancellationToken::new(),
            next_id: AtomicI64::new(1),
        }
    }

    /// Accepts and serves connections until it is dropped. Excess connections are closed immediately. Without a listener, it waits.
    pub(crate) async fn accept(&self, listener: Option<&Listener>) {
        let Some(listener) = listener else { return std::future::pending().await };
        loop {
            let (stream, peer) = listener.accept().await;
            let Ok(permit) = self.permits.clone().try_acquire_owned() else {
                tracing::warn!(peer = peer.map(display), "too many connections, one rejected");
                continue;
            };
            // Each connection polls tokens of its own, because those of all connections would be contended.
            let (stop, abort) = (self.app.stop().child_token(), self.abort.child_token());
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            let (origin, tls, app) = (Origin::of(&stream, peer), listener.tls().cloned(), self.app.clone());
            self.threads.serve(&self.tracker, stream, move |stream| async move {
                let serving = async {
                    match (tls, stream) {
                        (Some(tls), Stream::Tcp(stream)) => {
                            serve_over_tls(stream, &tls, origin, &app, id, &stop).await
                        }
                        (_, stream) => {
                            connection::serve(stream, session(&app, &origin, id), app.bounds(), &stop).await
                        }
                    }
                };
                let served = tokio::select! {
                    biased;
                    served = serving => served,
                    () = abort.cancelled() => Ok(()),
                };
                if let Err(cause) = served {
                    tracing::debug!(peer = peer.map(display), %cause, "a connection ended early");
                }
                drop(permit);
            });
        }
    }

    /// Closes each connection once the commands that it sent are answered. Waits up to `longest`, and then aborts the rest.
    pub(crate) async fn drain(&self, longest: Duration) {
        self.app.stop().cancel();
        self.tracker.close();
        if timeout(longest, self.tracker.wait()).await.is_err() {
            self.abort.cancel();
            self.tracker.wait().await;
        }
    }
}

/// The state of a connection whose client has said nothing yet.
fn session(app: &App, origin: &Origin, id: i64) -> Session {
    Session::new(app.clone(), Login::new(app.clone(), origin.sender()).with_address(origin.address), id)
}

/// Serves a connection after its TLS handshake.
async fn serve_over_tls(
    stream: TcpStream,
    tls: &Acceptor,
    origin: Origin,
    app: &App,
    id: i64,
    stop: &CancellationToken,
) -> io::Result<()> {
    let secured = tokio::select! {
        secured = secure(stream, tls, origin) => secured,
        () = stop.cancelled() => None,
    };
    match secured {
        Some((stream, origin)) => {
            connection::serve(stream, session(app, &origin, id), app.bounds(), stop).await
        }
        None => Ok(()),
    }
}

/// Tells clients that there is no store yet, until it is dropped. Over TLS, their connections are just closed.
pub(crate) async fn reject(listener: Option<&Listener>) {
    let Some(listener) = listener else { return std::future::pending().await };
    loop {
        let (mut stream, _) = listener.accept().await;
        if listener.tls().is_none() {
            // It fits into the send buffer of a connection, so this does not wait.
            let _ = stream.write_all(b"-LOADING this node belongs to no cluster yet\r\n").await;
        }
    }
}
