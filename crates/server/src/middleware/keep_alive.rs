//! Limits the pauses in a response stream. A client can ask for an empty message now and then, as a keep-alive. Repeating the last
//! progress would not do, since only some streams have any.
//!
//! Invariant: only clients that ask for such messages get them ([`KEEP_ALIVE`]). Others could mistake them for a part of the answer.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, Bytes, HttpBody},
    http::HeaderMap,
    response::Response,
};
use http_body::Frame;
use lineate_proto::KEEP_ALIVE;
use lineate_service::Error;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;

/// The time after which an empty message is sent. A proxy that closes silent connections does no harm if it waits for longer.
const PAUSE: Duration = Duration::from_secs(10);
/// The time after which an answer ends with an error. No work takes as long without any progress. Clients retry that error, so a
/// push that has no rows for this long goes on over a new stream.
const LONGEST: Duration = Duration::from_secs(24 * 3600);
/// A gRPC message without content: not compressed, and 0 bytes long.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

/// An answer over gRPC. Each frame of the inner body must have whole messages, as tonic makes them.
pub(crate) struct KeepAliveBody {
    body: Body,
    limits: Limits,
    /// Since the last message of the answer.
    silence: Option<Silence>,
    is_over: bool,
}

#[derive(Debug, Clone, Copy)]
struct Limits {
    pause: Duration,
    longest: Duration,
    is_kept_alive: bool,
}

struct Silence {
    since: Instant,
    pause: Pin<Box<Sleep>>,
}

impl KeepAliveBody {
    /// Whether the sender of a request skips empty messages.
    pub(crate) fn is_kept_alive(headers: &HeaderMap) -> bool {
        headers.contains_key(KEEP_ALIVE)
    }

    /// Limits the silence of an answer. With `is_kept_alive`, tells the client how long a pause can be, and sends empty messages.
    pub(crate) fn answer(mut response: Response, is_kept_alive: bool) -> Response {
        if is_kept_alive {
            response.headers_mut().insert(KEEP_ALIVE, PAUSE.as_secs().into());
        }
        let limits = Limits { pause: PAUSE, longest: LONGEST, is_kept_alive };
        response.map(|body| Body::new(Self::new(body, limits)))
    }

    fn new(body: Body, limits: Limits) -> Self {
        Self { body, limits, silence: None, is_over: false }
    }
}

impl HttpBody for KeepAliveBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, limits, silence, is_over } = self.get_mut();
        if *is_over {
            return Poll::Ready(None);
        }
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(context) {
            *silence = None;
            return Poll::Ready(frame);
        }
        let pause = || Box::pin(sleep(limits.pause));
        let current = silence.get_or_insert_with(|| Silence { since: Instant::now(), pause: pause() });
        loop {
            ready!(current.pause.as_mut().poll(context));
            if current.since.elapsed() >= limits.longest {
                *is_over = true;
                let mut trailers = HeaderMap::new();
                let written = Status::from(Error::Silent).add_header(&mut trailers);
                return Poll::Ready(Some(
                    written.map(|()| Frame::trailers(trailers)).map_err(axum::Error::new),
                ));
            }
            current.pause = pause();
            if limits.is_kept_alive {
                return Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(EMPTY_MESSAGE)))));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.is_over || self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use axum::BoxError;
    use futures::{StreamExt, stream};

    use super::*;

    /// The frames of an answer that pauses before each of two messages, and then for ever.
    async fn frames(is_kept_alive: bool) -> Vec<Frame<Bytes>> {
        let messages = stream::iter(["first", "last"]).then(|message| async move {
            sleep(Duration::from_millis(50)).await;
            Ok::<_, BoxError>(Bytes::from_static(message.as_bytes()))
        });
        let limits =
            Limits { pause: Duration::from_millis(1), longest: Duration::from_secs(2), is_kept_alive };
        let mut body = KeepAliveBody::new(Body::from_stream(messages.chain(stream::pending())), limits);
        let mut frames = Vec::new();
        while let Some(frame) = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
        {
            frames.push(frame.expect("no error"));
        }
        frames
    }

    #[tokio::test]
    async fn a_silent_answer_has_empty_messages_if_they_are_wanted_and_an_end() {
        for is_kept_alive in [true, false] {
            let mut frames = frames(is_kept_alive).await;
            let end = frames.pop().and_then(|frame| frame.into_trailers().ok()).expect("trailers");
            assert_eq!(end.get("grpc-status").map(|status| status.as_bytes()), Some(&b"14"[..]));
            let data = frames.into_iter().map(|frame| frame.into_data().expect("data"));
            let (empty, messages): (Vec<Bytes>, Vec<Bytes>) = data.partition(|data| data == EMPTY_MESSAGE);
            assert_eq!(messages, ["first", "last"]);
            assert_eq!(empty.len() > 4, is_kept_alive, "{} empty messages", empty.len());
        }
    }
}
