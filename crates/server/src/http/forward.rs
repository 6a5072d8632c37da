//! Passes changes over HTTP on to the leader of a cluster.

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::{IntoResponse, Response},
};
use lineate_proto::status;
use lineate_service::http::http_status;

use crate::cluster::Forwarder;

/// Passes a request on to the leader of a cluster.
pub(super) async fn pass_on(
    State(forwarder): State<Option<Forwarder>>,
    request: Request,
    next: Next,
) -> Response {
    let here = match &forwarder {
        Some(forwarder) => forwarder.pass_on(request).await,
        None => Err(request),
    };
    match here {
        Ok(response) => without_grpc(response),
        Err(request) => next.run(request).await,
    }
}

/// Other nodes reject requests with a gRPC status. Converts such a response to a plain HTTP error.
fn without_grpc(response: Response) -> Response {
    let Some(refusal) = tonic::Status::from_header_map(response.headers()) else { return response };
    let kind = status::kind_of_detail(&status::to_detail(&refusal));
    (http_status(kind), format!("{}\n", refusal.message())).into_response()
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use super::*;

    #[test]
    fn a_refusal_of_another_node_is_one_in_http() {
        let refused = without_grpc(tonic::Status::unavailable("no leader").into_http());
        assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(without_grpc(StatusCode::CREATED.into_response()).status(), StatusCode::CREATED);
    }
}
