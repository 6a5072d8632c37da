//! The method `GetFeatures` on the serving threads, without the router. Tonic's framing would cost two buffers and a copy
//! of each reply.

use std::convert::Infallible;

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, header::CONTENT_TYPE},
    response::Response,
};
use bytes::{BufMut, Bytes};
use futures::{FutureExt, future::BoxFuture, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use lineate_node::RequestMemory;
use lineate_proto::v1::{GetFeaturesReply, GetFeaturesRequest};
use lineate_service::{App, lookup};
use lineate_types::limits;
use prost::Message;
use tonic::{Status, metadata::GRPC_CONTENT_TYPE};

use super::messages::{self, PREFIX_BYTES};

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

/// Answers a lookup of a caller that was admitted. The request must not name a compression.
pub(crate) fn look_up(app: App, request: Request) -> BoxFuture<'static, Response> {
    async move { answer(&app, request.into_body()).await.unwrap_or_else(Status::into_http) }.boxed()
}

async fn answer(app: &App, body: Body) -> Result<Response, Status> {
    // Kept until the lookup is answered, because the decoded request is.
    let memory = RequestMemory::default();
    let request: GetFeaturesRequest = messages::only(body, app, memory.clone()).await?;
    let message = with_prefix(&sendable(lookup::get_features(app, request).await?)?)?;
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let frames = [Frame::data(message), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::new(StreamBody::new(stream::iter(frames))));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    Ok(response)
}

/// Encodes a reply. The error is that of tonic.
fn with_prefix(reply: &GetFeaturesReply) -> Result<Bytes, Status> {
    let length = reply.encoded_len();
    let Some(announced) = u32::try_from(length).ok().filter(|_| length <= limits::MESSAGE_BYTES) else {
        return Err(Status::out_of_range(format!(
            "Error, encoded message length too large: found {length} bytes, the limit is: {} bytes",
            limits::MESSAGE_BYTES
        )));
    };
    let mut message = Vec::with_capacity(PREFIX_BYTES + length);
    message.put_u8(0);
    message.put_u32(announced);
    reply.encode_raw(&mut message);
    Ok(message.into())
}
