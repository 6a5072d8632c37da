//! Which node a connection belongs to, if the nodes have certificates.

use axum::{
    extract::{Request, State},
    http::HeaderMap,
    middleware::Next,
    response::Response,
};
use lineate_service::access::{is_node_name, node_name};
use lineate_tls::Names;
use prometheus_client::metrics::counter::Counter;
use tonic::Status;

use super::identity::Envelope;
use crate::transport::origin::Origin;

/// Rejects and counts a request unless its sender is the node named in the certificate of the connection.
pub(in crate::cluster) async fn require(
    State(refused): State<Counter>,
    request: Request,
    next: Next,
) -> Response {
    let names = request.extensions().get::<Origin>().and_then(|origin| origin.names.as_deref());
    match check(request.headers(), names) {
        Ok(()) => next.run(request).await,
        Err(status) => {
            refused.inc();
            status.into_http()
        }
    }
}

/// Requests without an envelope come from a node that does not know which peer it speaks to. Any node may send them.
fn check(headers: &HeaderMap, names: Option<&Names>) -> Result<(), Status> {
    let names =
        names.ok_or_else(|| Status::unauthenticated("nodes of a cluster must present a certificate"))?;
    let is_right = match Envelope::sender(headers) {
        Some(peer) => names.include(&node_name(peer.node())),
        None => names.dns().iter().any(|name| is_node_name(name)),
    };
    match is_right {
        true => Ok(()),
        false => Err(Status::permission_denied(format!(
            "the certificate is for {}, and not for the node that sends the request",
            names.dns().join(", ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use axum::{Router, body::Body, middleware};
    use lineate_tls::{Authority, Identity};
    use lineate_types::PeerId;
    use tonic::metadata::MetadataMap;
    use tower::ServiceExt;
    use uuid::Uuid;

    use super::*;

    /// The names of a certificate, as they are read from one.
    fn names(names: &[&str]) -> Names {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let (authority, _) = Authority::new(SystemTime::now()).expect("makes");
        let issued = authority.issue(&names, SystemTime::now()).expect("issues");
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), issued.certificate).expect("writes");
        let certificate = file.path().to_owned();
        Identity { key: certificate.clone(), certificate }.names().expect("reads")
    }

    #[tokio::test]
    async fn a_request_without_a_certificate_is_counted() {
        let refused: Counter = Counter::default();
        let router: Router = Router::new()
            .fallback(async || "answered")
            .layer(middleware::from_fn_with_state(refused.clone(), require));
        let response = router.oneshot(Request::new(Body::empty())).await.expect("answers");
        assert_eq!(
            Status::from_header_map(response.headers()).map(|status| status.code()),
            Some(tonic::Code::Unauthenticated)
        );
        assert_eq!(refused.get(), 1);
    }

    #[test]
    fn a_node_speaks_for_itself_only_and_a_client_for_none() {
        let mut metadata = MetadataMap::new();
        Envelope { store: Uuid::from_u128(7), from: PeerId::new(1, 2), to: PeerId::new(3, 4) }
            .write(&mut metadata);
        let (from_node_1, without) = (metadata.into_headers(), HeaderMap::new());
        for (certificate, with_envelope, without_one) in [
            (Some(names(&["node-1", "localhost"])), true, true),
            (Some(names(&["localhost", "node-1"])), true, true),
            (Some(names(&["node-2"])), false, true),
            (Some(names(&["client", "node-x"])), false, false),
            (None, false, false),
        ] {
            let passes = |headers| check(headers, certificate.as_ref()).is_ok();
            assert_eq!((passes(&from_node_1), passes(&without)), (with_envelope, without_one));
        }
    }
}
