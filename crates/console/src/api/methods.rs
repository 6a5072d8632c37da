//! Translates the messages of gRPC methods without streams from JSON and to it, by the mapping that protobuf defines.

use std::sync::LazyLock;

use axum::{body::Body, http::HeaderMap, response::Response};
use bytes::Bytes;
use lineate_proto::{DESCRIPTORS, v1::ErrorDetail};
use lineate_service::json_size;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions};

use crate::failure::{Failure, Result, blocking};

/// The messages and services of `lineate.v1`.
pub(super) static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(DESCRIPTORS).expect("invariant: the build has compiled these descriptors")
});

pub(super) const ERROR_DETAIL: &str = "lineate.v1.ErrorDetail";

/// A method of gRPC that takes one message and returns one.
pub struct Method(MethodDescriptor);

impl Method {
    /// The method with a path such as `/lineate.v1.Catalog/List`.
    ///
    /// # Errors
    /// There is none, or it has a stream.
    pub fn at(path: &str) -> Result<Self> {
        let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let found = POOL
            .get_service_by_name(service)
            .and_then(|service| service.methods().find(|method| method.name() == name));
        match found {
            Some(method) if is_unary(&method) => Ok(Self(method)),
            Some(_) => Err(Failure::invalid(
                "this method has a stream, so it needs gRPC; /openapi.json lists those that take JSON",
            )),
            None => Err(Failure::not_found("there is no such method; /openapi.json lists them".to_owned())),
        }
    }

    /// Reads a request in JSON, and returns it as protobuf. An empty body is an empty message.
    ///
    /// # Errors
    /// The body is too large, or not this message.
    pub async fn request(&self, headers: &HeaderMap, body: Body) -> Result<Vec<u8>> {
        let (bytes, input) = (super::body(headers, body).await?, self.0.input());
        if bytes.trim_ascii().is_empty() {
            return Ok(Vec::new());
        }
        blocking(move || {
            json_size::check(&bytes)?;
            let (name, mut json) = (input.name().to_owned(), serde_json::Deserializer::from_slice(&bytes));
            let message = DynamicMessage::deserialize(input, &mut json)
                .and_then(|message| json.end().map(|()| message));
            let wrong = |cause| {
                Failure::invalid(format!("the body is no {name}: {cause}; /openapi.json describes it"))
            };
            Ok(message.map_err(wrong)?.encode_to_vec())
        })
        .await
    }

    /// The response with a reply that is given as protobuf.
    ///
    /// # Errors
    /// It is not this message.
    pub async fn response(&self, reply: Bytes) -> Result<Response> {
        let output = self.0.output();
        blocking(move || {
            json(output, reply).ok_or_else(|| Failure::internal("a reply cannot be written as JSON"))
        })
        .await
        .map(super::reply)
    }
}

pub(super) fn is_unary(method: &MethodDescriptor) -> bool {
    !method.is_client_streaming() && !method.is_server_streaming()
}

pub(super) fn error_json(detail: &ErrorDetail) -> Vec<u8> {
    let written = POOL
        .get_message_by_name(ERROR_DETAIL)
        .and_then(|message| json(message, detail.encode_to_vec().into()));
    written.expect("invariant: the type and its descriptor come from the same file")
}

/// Fields have their names from `proto/`, and are written even if they are zero or empty.
fn json(descriptor: MessageDescriptor, encoded: Bytes) -> Option<Vec<u8>> {
    let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);
    let mut writer = serde_json::Serializer::new(Vec::new());
    DynamicMessage::decode(descriptor, encoded).ok()?.serialize_with_options(&mut writer, &options).ok()?;
    Some(writer.into_inner())
}
