//! The method `GetFeatures` on the serving threads, without the router.

use std::sync::Arc;

use axum::{body::Body, extract::Request, response::Response};
use futures::{FutureExt, future::BoxFuture};
use lineate_node::RequestMemory;
use lineate_proto::v1::{GetFeaturesReply, GetFeaturesRequest};
use lineate_service::{App, lookup};
use lineate_types::limits;
use prost::Message;
use tonic::{
    Status,
    server::{Grpc, UnaryService},
};

use super::{encoded::EncodedReplies, macros::ReplyFuture, messages};

/// The method for one caller.
struct GetFeatures(Arc<App>);

impl UnaryService<GetFeaturesRequest> for GetFeatures {
    type Response = Vec<u8>;
    type Future = ReplyFuture<'static, Vec<u8>>;

    fn call(&mut self, request: tonic::Request<GetFeaturesRequest>) -> Self::Future {
        let (app, request) = (Arc::clone(&self.0), request.into_inner());
        let answering = async move {
            let reply = sendable(lookup::get_features(&app, request).await?)?;
            Ok(tonic::Response::new(reply.encode_to_vec()))
        };
        answering.boxed()
    }
}

/// Refuses features that exceed a message. Tonic does so with the same code, but only after it has copied them.
pub(crate) fn check_message(bytes: usize) -> Result<(), Status> {
    if bytes <= limits::MESSAGE_BYTES {
        return Ok(());
    }
    Err(Status::out_of_range(format!(
        "the answer is too large for one message of {} bytes; use `GetFeaturesInPieces`, or split the lookup",
        limits::MESSAGE_BYTES
    )))
}

/// Returns a reply that passes [`check_message`].
pub(super) fn sendable(reply: GetFeaturesReply) -> Result<GetFeaturesReply, Status> {
    check_message(reply.features.len()).map(|()| reply)
}

/// Answers a lookup of a caller that was admitted.
pub(crate) fn look_up(app: App, request: Request) -> BoxFuture<'static, Response> {
    let answering = async move {
        // Kept until the lookup is answered, because the decoded request is.
        let memory = RequestMemory::default();
        let request = request.map(|body| messages::whole(body, &app, memory.clone()));
        let most = Some(limits::MESSAGE_BYTES);
        let mut grpc = Grpc::new(EncodedReplies::new()).apply_max_message_size_config(most, most);
        grpc.unary(GetFeatures(Arc::new(app)), request).await.map(Body::new)
    };
    answering.boxed()
}
