//! Ends a stream when the access of its caller ends.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, Bytes, HttpBody},
    http::HeaderMap,
};
use http_body::{Frame, SizeHint};
use lineate_service::{AccessWatch, App};
use tonic::Status;

/// The body of a request or a response. It ends with an error before the first message after the caller lost its access.
pub(crate) struct Watched {
    body: Body,
    access: AccessWatch,
    stage: Stage,
}

#[derive(PartialEq, Eq)]
enum Stage {
    /// The body is a request.
    Request,
    /// The body is an answer, of which nothing was sent yet. Its first message is the only one of most methods.
    Unanswered,
    Answering,
    /// The response was aborted.
    Over,
}

impl Watched {
    /// Watches the body of a request that was admitted.
    pub(crate) fn request(body: Body, app: &App) -> Self {
        Self { body, access: AccessWatch::new(app.clone()), stage: Stage::Request }
    }

    /// Watches the answer to a request that was admitted.
    pub(crate) fn answer(body: Body, app: &App) -> Self {
        Self { stage: Stage::Unanswered, ..Self::request(body, app) }
    }
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let watched = self.get_mut();
        if watched.stage == Stage::Over {
            return Poll::Ready(None);
        }
        let frame = match ready!(Pin::new(&mut watched.body).poll_frame(context)) {
            Some(Ok(frame)) if frame.is_data() => frame,
            other => return Poll::Ready(other),
        };
        if watched.stage == Stage::Unanswered {
            watched.stage = Stage::Answering;
            return Poll::Ready(Some(Ok(frame)));
        }
        let Err(refusal) = watched.access.check() else { return Poll::Ready(Some(Ok(frame))) };
        let status = Status::from(refusal);
        if watched.stage == Stage::Request {
            return Poll::Ready(Some(Err(axum::Error::new(status))));
        }
        watched.stage = Stage::Over;
        let mut trailers = HeaderMap::new();
        let written = status.add_header(&mut trailers);
        Poll::Ready(Some(written.map(|()| Frame::trailers(trailers)).map_err(axum::Error::new)))
    }

    fn is_end_stream(&self) -> bool {
        self.stage == Stage::Over || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        HttpBody::size_hint(&self.body)
    }
}
