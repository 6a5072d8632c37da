//! Brings a request to the node that the table of routes names, so that a client can use any of them.
//!
//! - Lookups, previews, stored training sets, exports, backups and verifications are answered where they arrive. So they spread over the nodes.
//!   The same holds for definitions and records if the answer may be old.
//! - Everything else is passed on to the leader.
//!
//! Invariant: an answer includes everything that was acknowledged before the request, unless the request allows an older
//! one. A node that was just elected, or does not know yet that another one was, waits until that is certain.
//!
//! Deliberately absent: retries. A request that fails because the leader changed is answered with `Unavailable`, and clients
//! repeat it.

use std::time::Duration;

use arrow_flight::{FlightData, flight_service_client::FlightServiceClient};
use axum::{body::Body, extract::Request, http::HeaderMap, response::Response};
use futures::Stream;
use lineate_node::{Node, api::Freshness};
use lineate_proto::MAX_STALENESS;
use lineate_service::{
    Error,
    health::removed,
    routes::{self, AnsweredBy},
};
use lineate_types::{PeerId, limits};
use tokio::time::{Instant, sleep};
use tonic::{Status, Streaming, metadata::MetadataMap};
use tower::{Service, ServiceExt};

use super::{Network, connection::link::reason};
use crate::transport::origin::{Forwarded, Origin, address_of, sender_of, write_address, write_sender};

/// How long a request waits for a leader: longer than an election takes.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
const ELECTION_PAUSE: Duration = Duration::from_millis(10);
const NO_LEADER: &str =
    "the cluster has no leader yet; `lineate cluster status` says what is wrong with its nodes";
const LEADER_CHANGED: &str = "the leader of the cluster has changed; retry";

/// Forwards requests to the leader. Clones share their state.
#[derive(Clone)]
pub(crate) struct Forwarder {
    network: Network,
    node: Node,
}

impl Forwarder {
    pub(crate) fn new(network: Network, node: Node) -> Self {
        Self { network, node }
    }

    /// Passes a request on to the leader and returns its answer. Returns the request if it is to be answered here.
    #[expect(
        clippy::result_large_err,
        reason = "most requests are handed back, and a box would cost each an allocation"
    )]
    pub(crate) async fn pass_on(&self, request: Request) -> Result<Response, Request> {
        let answered_by = routes::at(request.uri().path()).answered_by;
        if answered_by == AnsweredBy::Asked {
            return Err(request);
        }
        if self.node.cluster().is_removed() {
            return Ok(Status::unavailable(removed(self.node.cluster().peer().node())).into_http());
        }
        let max_staleness =
            max_staleness(request.headers()).filter(|_| answered_by == AnsweredBy::LeaderUnlessStale);
        let is_for_any =
            matches!(answered_by, AnsweredBy::AtReadPoint | AnsweredBy::UpToDate) || max_staleness.is_some();
        if is_for_any && self.node.cluster().keeps_up() {
            return self.answer_here(request, answered_by, max_staleness.unwrap_or_default()).await;
        }
        if let Some(Forwarded { from }) = request.extensions().get::<Forwarded>() {
            if self.node.health().log().leads {
                return self.answer_here(request, answered_by, Duration::ZERO).await;
            }
            tracing::debug!(from = from.node(), "another node mistook this one for the leader");
            return Ok(Status::unavailable(LEADER_CHANGED).into_http());
        }
        match self.leader().await {
            Ok(leader) if leader == self.node.cluster().peer() => {
                self.answer_here(request, answered_by, Duration::ZERO).await
            }
            Ok(leader) => Ok(self.send(leader, request).await.unwrap_or_else(Status::into_http)),
            Err(status) => Ok(status.into_http()),
        }
    }

    /// Returns a request when this node may answer it, or the reason why it cannot.
    #[expect(clippy::result_large_err, reason = "as for `pass_on`")]
    async fn answer_here(
        &self,
        request: Request,
        answered_by: AnsweredBy,
        max_staleness: Duration,
    ) -> Result<Response, Request> {
        if answered_by == AnsweredBy::AtReadPoint {
            return Err(request);
        }
        let freshness = Freshness { max_staleness, ..Freshness::default() };
        match self.node.cluster().include(freshness).await {
            Ok(()) => Err(request),
            Err(error) => Ok(Status::from(Error::from(error)).into_http()),
        }
    }

    /// The leader, if there is one soon. Does not wait if too few nodes are left to elect one.
    async fn leader(&self) -> Result<PeerId, Status> {
        let since = Instant::now();
        loop {
            if let Some(leader) = self.node.health().log().leader {
                return Ok(PeerId(leader));
            }
            self.node.cluster().check_majority().map_err(Error::from)?;
            if since.elapsed() > ELECTION_TIMEOUT {
                return Err(Status::unavailable(NO_LEADER));
            }
            sleep(ELECTION_PAUSE).await;
        }
    }

    /// Passes an exchange of Flight on to the leader. Unlike for other requests, only its first message says that it is for the leader.
    ///
    /// # Errors
    /// There is no other leader, or it cannot be reached.
    pub(crate) async fn exchange(
        &self,
        request: tonic::Request<impl Stream<Item = FlightData> + Send + 'static>,
    ) -> Result<Streaming<FlightData>, Status> {
        let (metadata, extensions, messages) = request.into_parts();
        let leader = self.leader().await?;
        if leader == self.node.cluster().peer() || extensions.get::<Forwarded>().is_some() {
            return Err(Status::unavailable(LEADER_CHANGED));
        }
        let mut headers = metadata.into_headers();
        // The leader checks what the sender may do.
        write_sender(extensions.get::<Origin>().map(Origin::sender).unwrap_or_default(), &mut headers);
        write_address(extensions.get::<Origin>().and_then(|origin| origin.address), &mut headers);
        let (channel, envelope) = self.network.channel_to(leader)?;
        let mut request = tonic::Request::new(messages);
        *request.metadata_mut() = MetadataMap::from_headers(headers);
        envelope.write(request.metadata_mut());
        let mut client = FlightServiceClient::new(channel)
            .max_decoding_message_size(limits::MESSAGE_BYTES)
            .max_encoding_message_size(limits::MESSAGE_BYTES);
        Ok(client.do_exchange(request).await?.into_inner())
    }

    async fn send(&self, leader: PeerId, mut request: Request) -> Result<Response, Status> {
        // The leader checks what the sender may do.
        write_sender(sender_of(&request), request.headers_mut());
        write_address(address_of(&request), request.headers_mut());
        let lost = |why: String| {
            Status::unavailable(format!("node {} leads and cannot be reached: {why}", leader.node()))
        };
        let (mut channel, envelope) = self.network.channel_to(leader)?;
        let mut request = request.map(tonic::body::Body::new);
        let mut metadata = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
        envelope.write(&mut metadata);
        *request.headers_mut() = metadata.into_headers();
        let channel =
            channel.ready().await.map_err(|error| lost(reason(&Status::from_error(error.into()))))?;
        let answered = channel.call(request).await;
        let response = answered.map_err(|error| lost(reason(&Status::from_error(error.into()))))?;
        Ok(response.map(Body::new))
    }
}

/// Whether only the leader answers a request.
pub(crate) fn is_for_leader(path: &str) -> bool {
    routes::at(path).answered_by == AnsweredBy::Leader
}

/// How old the answer to a request may be, if the request says so.
fn max_staleness(headers: &HeaderMap) -> Option<Duration> {
    headers.get(MAX_STALENESS)?.to_str().ok()?.parse().ok().map(Duration::from_micros)
}
