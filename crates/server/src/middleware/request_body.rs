//! The body of a request. During shutdown, a body that pauses is aborted, and one that keeps arriving may finish.
//!
//! A gRPC method can answer before its caller has ended the stream of requests. Dropping the body then would reset the stream, and HTTP/2
//! closes a connection after too many late frames for such streams. So the rest is drained, which does not delay the answer.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::{Body, Bytes, HttpBody};
use futures::StreamExt;
use http_body::{Frame, SizeHint};
use lineate_service::Error;
use tokio::{
    runtime::Handle,
    time::{Sleep, sleep},
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// How long a body may pause during shutdown.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a dropped body is drained. Meanwhile it counts among the streams of its connection.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Draining ends after so many bytes.
const DRAIN_BYTES: usize = 4 * 1024 * 1024;

/// A request body that is being received.
pub(crate) struct RequestBody {
    body: Body,
    /// Shared, because a clone of a token locks all of them for a moment.
    stop: Arc<CancellationToken>,
    stopped: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    pause: Option<Pin<Box<Sleep>>>,
    needs_draining: bool,
}

impl RequestBody {
    pub(crate) fn new(body: Body, stop: Arc<CancellationToken>) -> Self {
        Self { body, stop, stopped: None, pause: None, needs_draining: false }
    }

    /// The same body, which is drained if it is dropped before its end.
    pub(crate) fn drained_on_drop(mut self) -> Self {
        self.needs_draining = true;
        self
    }

    /// Ready if the server is shutting down and the body has paused for too long.
    fn poll_given_up(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let stop = &self.stop;
        let stopped = || Box::pin(CancellationToken::clone(stop).cancelled_owned());
        let stopped = self.stopped.get_or_insert_with(stopped);
        if !stop.is_cancelled() {
            ready!(stopped.as_mut().poll(context));
        }
        self.pause.get_or_insert_with(|| Box::pin(sleep(PAUSE))).as_mut().poll(context)
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let arrival = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut arrival.body).poll_frame(context) {
            arrival.pause = None;
            arrival.needs_draining &= matches!(frame, Some(Ok(_)));
            return Poll::Ready(frame);
        }
        ready!(arrival.poll_given_up(context));
        Poll::Ready(Some(Err(axum::Error::new(tonic::Status::from(Error::Stopping)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        HttpBody::size_hint(&self.body)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if self.needs_draining
            && !self.body.is_end_stream()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(drain(std::mem::take(&mut self.body), self.stop.clone()));
        }
    }
}

/// Discards the rest of a body, until it ends, a limit is reached or the server stops.
async fn drain(body: Body, stop: Arc<CancellationToken>) {
    let discarding = async move {
        let mut frames = body.into_data_stream();
        let mut discarded_bytes = 0;
        while discarded_bytes < DRAIN_BYTES
            && let Some(Ok(frame)) = frames.next().await
        {
            discarded_bytes += frame.len();
        }
    };
    tokio::select! {
        () = discarding => {}
        () = sleep(DRAIN_TIMEOUT) => {}
        () = stop.cancelled() => {}
    }
}

#[cfg(test)]
mod tests {
    use axum::BoxError;
    use futures::{FutureExt, stream};

    use super::*;

    #[tokio::test]
    async fn a_body_that_pauses_is_given_up_once_the_server_stops_and_not_before() {
        let stop = Arc::new(CancellationToken::new());
        let forever = stream::iter([Ok::<_, BoxError>(Bytes::from_static(b"a"))]).chain(stream::pending());
        let mut frames =
            Body::new(RequestBody::new(Body::from_stream(forever), stop.clone())).into_data_stream();
        assert!(frames.next().await.is_some_and(|frame| frame.is_ok()));
        assert!(frames.next().now_or_never().is_none());
        stop.cancel();
        let given_up = frames.next().await.expect("an end").expect_err("an error").to_string();
        assert!(given_up.contains("stopping"), "{given_up}");
    }

    #[tokio::test]
    async fn a_body_that_is_there_is_read_to_its_end_although_the_server_stops() {
        let stop = Arc::new(CancellationToken::new());
        stop.cancel();
        let mut frames = Body::new(RequestBody::new(Body::from("whole"), stop)).into_data_stream();
        assert_eq!(frames.next().await.expect("a frame").expect("no error"), "whole");
        assert!(frames.next().await.is_none());
    }
}
