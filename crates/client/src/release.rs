//! Refuses a server that is older than this client, because it would ignore the fields that it does not know. A load with `once` would then
//! load twice, for example.
//!
//! A cluster counts as old until all its nodes are upgraded, since any node can pass a request on to the leader. The level of its store
//! says when that is. The level never falls, and a release that lacks it does not start. So one good answer holds for all nodes, and for good.
//!
//! Requests of `Admin` always pass, so that the new program shows and changes the members of a cluster during its upgrade.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::{
    FutureExt, TryFutureExt,
    future::{BoxFuture, Either, MapErr},
};
use lineate_proto::v1::{HealthReply, HealthRequest, admin_client::AdminClient};
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response},
    transport::{self, Channel, channel::ResponseFuture},
};
use tower::{Service, ServiceExt};

/// The minor number of this release, which is also the greatest level that it supports.
const LEVEL: u32 = match u32::from_str_radix(env!("CARGO_PKG_VERSION_MINOR"), 10) {
    Ok(minor) => minor,
    Err(_) => panic!("Cargo gives a number"),
};

/// The beginnings of the paths that any release may be asked for.
const UNCHECKED: [&str; 2] = ["/lineate.v1.Admin/", "/health"];

/// Whether the servers of a client are known to be as new as the client. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReleaseCheck {
    has_passed: Arc<AtomicBool>,
}

/// A channel that sends a request only after the [`ReleaseCheck`] has passed. Until then, each request first asks its node. If that fails,
/// the request fails with the same status, so it is retried and fails over like any other.
#[derive(Debug, Clone)]
pub(crate) struct CheckedChannel {
    channel: Channel,
    check: ReleaseCheck,
}

impl ReleaseCheck {
    /// The check for a node in this process, which has the release of this client.
    pub(crate) fn passed() -> Self {
        Self { has_passed: Arc::new(AtomicBool::new(true)) }
    }

    /// The check after the first answer of a server, if there was one. A good answer saves asking again.
    pub(crate) fn after(health: Option<&HealthReply>) -> Self {
        if health.is_some_and(|health| refusal(health).is_none()) { Self::passed() } else { Self::default() }
    }

    pub(crate) fn guard(&self, channel: Channel) -> CheckedChannel {
        CheckedChannel { channel, check: self.clone() }
    }
}

impl CheckedChannel {
    async fn check_and_send(self, request: Request<Body>) -> Result<Response<Body>, Status> {
        // `Health` needs no token, and no server records it as a read.
        let mut admin = AdminClient::new(self.channel.clone());
        // A new cluster has its level only after its first election, which can take longer than the pauses between all retries.
        let health = admin.health(HealthRequest { wait_for_level: true }).await?;
        if let Some(refusal) = refusal(health.get_ref()) {
            return Err(refusal);
        }
        self.check.has_passed.store(true, Ordering::Relaxed);
        self.channel.oneshot(request).await.map_err(status_of)
    }
}

impl Service<Request<Body>> for CheckedChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Either<
        MapErr<ResponseFuture, fn(transport::Error) -> Status>,
        BoxFuture<'static, Result<Response<Body>, Status>>,
    >;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.channel.poll_ready(context).map_err(status_of)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let may_send = self.check.has_passed.load(Ordering::Relaxed)
            || UNCHECKED.iter().any(|start| request.uri().path().starts_with(start));
        if may_send {
            let convert: fn(transport::Error) -> Status = status_of;
            return Either::Left(self.channel.call(request).map_err(convert));
        }
        // `poll_ready` has reserved a place in the queue of the channel. Requests that kept theirs could leave none for `Health`.
        self.channel = self.channel.clone();
        Either::Right(self.clone().check_and_send(request).boxed())
    }
}

/// Why a node with this health must not get requests. `None` if it may.
fn refusal(health: &HealthReply) -> Option<Status> {
    let HealthReply { supported_level, common_level, .. } = *health;
    if common_level >= LEVEL {
        return None;
    }
    if supported_level < LEVEL {
        let release = match supported_level {
            0 => "0.19 or earlier".to_owned(),
            minor => format!("0.{minor}"),
        };
        return Some(Status::invalid_argument(format!(
            "the server runs Lineate {release}, which is older than this client (0.{LEVEL}); upgrade the server first, or use the \
             client of its release"
        )));
    }

    // The node itself is new enough. Its cluster raises the level within seconds after the last upgrade, so a retry can succeed.
    if !health.reads && !health.reasons.is_empty() {
        return Some(Status::unavailable(health.reasons.join("; ")));
    }
    Some(Status::unavailable(format!(
        "the cluster still works as Lineate 0.{common_level}, which is older than this client (0.{LEVEL}); upgrade all its servers \
         first, or use the client of that release; `lineate cluster status` shows which node is old or missing"
    )))
}

/// Keeps the failure as the source of the status, by which [`crate::Error`] recognises a lost connection.
fn status_of(failure: transport::Error) -> Status {
    Status::from_error(Box::new(failure))
}
