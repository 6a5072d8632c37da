//! Asks the readiness probe, which is a page of HTTP on the port of gRPC.

use std::{future::poll_fn, pin::pin};

use tonic::{
    body::Body,
    codegen::{Body as _, http::Request},
    transport::Uri,
};
use tower::ServiceExt;

use crate::{Client, Result};

/// The rest of a longer answer is not read.
const BODY_BYTES: usize = 1024 * 1024;

impl Client {
    /// Asks `/health/ready` once, without a timeout. Returns whether the server is ready, and the body of its answer.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn probe_readiness(&self) -> Result<(bool, Vec<u8>)> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = Uri::from_static("/health/ready");
        let response = self.channel().oneshot(request).await?;
        let is_ready = response.status().is_success();
        let mut body = pin!(response.into_body());
        let mut bytes = Vec::new();
        while bytes.len() < BODY_BYTES
            && let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await
        {
            if let Ok(data) = frame?.into_data() {
                bytes.extend_from_slice(&data);
            }
        }
        Ok((is_ready, bytes))
    }
}
