//! The body of a response. Its request counts as in flight, and keeps its permit, until the body is sent or dropped.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use axum::body::{Body, Bytes, HttpBody};
use http_body::{Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;
use tracing::Span;

use super::activity::Busy;

/// A response body that holds the permit of its request, and runs in the span of the request.
pub(crate) struct ResponseBody {
    body: Body,
    span: Span,
    _permit: Option<OwnedSemaphorePermit>,
    _busy: Option<Busy>,
}

impl ResponseBody {
    pub(crate) fn new(
        body: Body,
        span: Span,
        permit: Option<OwnedSemaphorePermit>,
        busy: Option<Busy>,
    ) -> Self {
        Self { body, span, _permit: permit, _busy: busy }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, span, .. } = self.get_mut();
        let _within = span.enter();
        Pin::new(body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        HttpBody::size_hint(&self.body)
    }
}
