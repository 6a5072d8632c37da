//! Answers lookups over gRPC. They do not pass through the router, whose layers take as long as the lookup itself.

use std::{net::IpAddr, pin::pin, sync::Arc};

use axum::{extract::Request, http, response::Response};
use lineate_service::{
    App,
    access::{Sender, log_refused_token},
    http::{is_grpc, refuse},
    lookup, methods,
};

use super::queue::{AllLookups, LookupQueue, QueuedLookup};
use crate::{
    grpc,
    middleware::{
        activity::Activity,
        gate::{Gate, Head, too_late},
    },
};

static GRPC_ENCODING: http::HeaderName = http::HeaderName::from_static("grpc-encoding");

/// Answers lookups. Clones share the limits.
#[derive(Clone)]
pub(crate) struct Lookups {
    app: App,
    gate: Gate,
    all: Arc<AllLookups>,
    address: Option<IpAddr>,
}

impl Lookups {
    pub(crate) fn new(app: App, gate: Gate) -> Self {
        Self { app, gate, all: AllLookups::new(), address: None }
    }

    /// For one client, whose address is logged if its token is refused.
    pub(crate) fn with_address(self, address: Option<IpAddr>) -> Self {
        Self { address, ..self }
    }

    /// The queue of a new connection.
    pub(crate) fn queue(&self) -> Arc<LookupQueue> {
        LookupQueue::new(self.all.clone())
    }

    /// Whether a request is a lookup that this node answers. The router passes it on if this node is far behind its cluster, and refuses
    /// it if this node was taken out, or if it names a compression.
    pub(crate) fn takes<Body>(&self, request: &http::Request<Body>) -> bool {
        let is_lookup = request.uri().path() == methods::LOOKUP && is_grpc(request.headers());
        let is_plain = || request.headers().get(&GRPC_ENCODING).is_none_or(|name| name == "identity");
        is_lookup && is_plain() && lookup::is_answered_here(&self.app)
    }

    /// Answers a lookup.
    pub(crate) async fn answer(
        &self,
        request: Request,
        sender: Sender,
        queued: QueuedLookup,
        activity: &Activity,
    ) -> Response {
        let arrived = queued.arrived();
        let head = Head::new(methods::LOOKUP, true, request.headers(), arrived);
        let deadline = head.deadline();
        let request = self.gate.receive(request);
        // Futures are passed on pinned. Each function that takes one by value would have room for it twice, and copy it.
        let answering = pin!(async {
            // It is in flight until it is answered.
            let running = match queued.turn().await {
                Ok(running) => running,
                Err(refusal) => return refuse(true, &refusal),
            };
            if let Some(deadline) = deadline.filter(|deadline| *deadline <= running.began()) {
                return too_late(true, deadline - arrived);
            }
            let looking_up = pin!(self.look_up(request, sender, activity));
            running.run(looking_up).await
        });
        self.gate.pass(head, Some(activity), answering).await
    }

    async fn look_up(&self, request: Request, sender: Sender, activity: &Activity) -> Response {
        let headers = request.headers();
        match self.app.admit_lookup(headers, sender).await {
            Ok(app) => grpc::look_up(app.with_stale_lookups(Some(activity.stale_lookups())), request).await,
            Err(refusal) => {
                log_refused_token(self.address, request.headers(), &refusal);
                refuse(true, &refusal)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn future_bytes<'a, Answering>(
        _: impl FnOnce(&'a Lookups, Request, Sender, QueuedLookup, &'a Activity) -> Answering,
    ) -> usize {
        size_of::<Answering>()
    }

    #[test]
    fn the_future_that_is_copied_for_each_lookup_is_small() {
        let bytes = future_bytes(Lookups::answer);
        assert!(bytes < 5_000, "{bytes} bytes");
    }
}
