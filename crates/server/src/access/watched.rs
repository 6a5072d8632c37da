//! Ends a stream when the access of its caller ends.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, Bytes, HttpBody},
    http::HeaderMap,
};
use http_body::{Frame, SizeHint};
use lineate_state::access::Callers;
use tonic::Status;

use crate::{Error, app::App};

/// The body of a request or a response. It ends with an error before the first message after the caller lost its access.
pub(crate) struct Watched {
    body: Body,
    app: App,
    /// The version of the access list that the caller was last checked against. None at first: it may have changed since the
    /// request was admitted.
    checked: Option<Arc<Callers>>,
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
        Self { body, app: app.clone(), checked: None, stage: Stage::Request }
    }

    /// Watches the answer to a request that was admitted.
    pub(crate) fn answer(body: Body, app: &App) -> Self {
        Self { stage: Stage::Unanswered, ..Self::request(body, app) }
    }

    fn check(&mut self) -> Result<(), Error> {
        let (callers, caller) = (self.app.node().callers(), self.app.caller());
        if !self.checked.as_ref().is_some_and(|checked| Arc::ptr_eq(checked, &callers)) {
            self.app.check_access()?;
            self.checked = Some(callers.clone());
        }
        match caller.has_expired_among(&callers, self.app.node().now()) {
            true => Err(Error::Unauthenticated(format!("the access of `{}` has expired", caller.principal))),
            false => Ok(()),
        }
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
        let Err(refusal) = watched.check() else { return Poll::Ready(Some(Ok(frame))) };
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
