//! Bodies of requests and responses, within the budget for the memory of requests ([`RequestMemory`]).

use std::{io, time::Duration};

use axum::{
    body::Body,
    http::header::{CONTENT_LENGTH, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use lineate_node::RequestMemory;
use serde::Serialize;
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{App, Error, Result};

/// A buffer that grows can have this many times the size of its content.
const BUFFER_GROWTH: usize = 2;
/// Two bytes can become a structure of hundreds. Beyond `DENSE_BYTES`, requests are counted before they are parsed.
const DENSE_GROWTH: usize = 128;
const DENSE_BYTES: usize = 1024 * 1024;
/// How often the text of a request is copied.
const TEXT_COPIES: usize = 6;
/// What precedes a message of gRPC: a flag and its length.
const PREFIX_BYTES: usize = 5;
/// The most bytes of an answer in JSON, which can be many times as long as its values.
const DOCUMENT_BYTES: usize = 1024 * 1024 * 1024;
const CHUNK_BYTES: usize = 256 * 1024;
/// The time that each chunk adds to the deadline for reading a whole answer.
const CHUNK_TIME: Duration = Duration::from_secs(1);

/// An answer in JSON. It is written in chunks, so it is never copied as a whole, and is released while it is sent.
pub struct JsonDocument {
    chunks: Vec<Bytes>,
    /// What follows the chunks.
    rest: Vec<u8>,
    memory: RequestMemory,
}

/// Reads a body, and waits for the memory to parse it. Until it is complete, a slow client only reserves what it has sent.
///
/// # Errors
/// It has more than `limit` bytes or is cut off, or other requests keep the memory.
pub async fn read(body: Body, limit: usize) -> Result<Bytes> {
    let unreadable =
        |cause: &str| Error::Invalid(format!("the body cannot be read ({cause}); it may have {limit} bytes"));
    let (memory, mut frames, mut bytes) = (RequestMemory::current(), body.into_data_stream(), Vec::new());
    while let Some(frame) = frames.try_next().await.map_err(|cause| unreadable(&cause.to_string()))? {
        if bytes.len() + frame.len() > limit {
            return Err(unreadable("length limit exceeded"));
        }
        memory.reserve(BUFFER_GROWTH * frame.len()).await?;
        bytes.extend_from_slice(&frame);
    }
    memory.reserve(parsed_bytes(bytes.len())).await?;
    Ok(bytes.into())
}

/// Like [`read`], for a body of gRPC, which tonic reads. The end of its first message is held back until there is memory to decode it.
pub fn reserving(body: Body, memory: RequestMemory) -> Body {
    let (mut prefix, mut received) = ([0_u8; PREFIX_BYTES], 0_usize);
    Body::from_stream(body.into_data_stream().and_then(move |frame: Bytes| {
        prefix.iter_mut().skip(received).zip(frame.iter()).for_each(|(to, from)| *to = *from);
        let [_, length @ ..] = prefix;
        let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
        let decoded = if received < end && end <= received + frame.len() { parsed_bytes(end) } else { 0 };
        received += frame.len();
        let memory = memory.clone();
        async move {
            let reserved = memory.reserve(BUFFER_GROWTH * frame.len() + decoded).await;
            reserved.map(|()| frame).map_err(|busy| axum::Error::new(Status::from(Error::from(busy))))
        }
    }))
}

/// An estimate of the most memory that a request of this size takes once it is parsed.
pub fn parsed_bytes(body_bytes: usize) -> usize {
    DENSE_GROWTH * body_bytes.min(DENSE_BYTES) + TEXT_COPIES * body_bytes
}

impl JsonDocument {
    /// An empty answer to the current request.
    pub fn begin() -> Self {
        Self { chunks: Vec::new(), rest: Vec::new(), memory: RequestMemory::current() }
    }

    /// Its length so far.
    pub fn written_bytes(&self) -> usize {
        self.chunks.len() * CHUNK_BYTES + self.rest.len()
    }

    /// Appends a value.
    ///
    /// # Errors
    /// The document gets too long, or other requests have the memory.
    pub fn push(&mut self, value: &impl Serialize) -> Result<()> {
        serde_json::to_writer(self, value).map_err(|cause| {
            let refusal = io::Error::from(cause).downcast::<Error>();
            refusal.unwrap_or_else(|other| Error::Invalid(format!("the answer is not JSON: {other}")))
        })
    }

    /// Appends text as it is.
    ///
    /// # Errors
    /// Those of [`Self::push`].
    #[inline]
    pub fn push_raw(&mut self, mut text: &[u8]) -> Result<()> {
        while let Some((fitting, more)) = text.split_at_checked(CHUNK_BYTES - self.rest.len()) {
            self.rest.extend_from_slice(fitting);
            self.end_chunk()?;
            text = more;
        }
        self.rest.extend_from_slice(text);
        Ok(())
    }

    /// The response with this document. The request must have dropped everything else that is large.
    pub fn send(self, app: &App) -> Response {
        let headers = [(CONTENT_TYPE, "application/json"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
        if self.chunks.is_empty() {
            return (headers, self.rest).into_response();
        }
        // By its length, a client notices that an answer was cut off.
        let length = [(CONTENT_LENGTH, self.written_bytes().to_string())];
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(self.feed(sender, app.bounds().send_timeout));
        let body = Body::from_stream(ReceiverStream::new(receiver).map(Ok::<Bytes, io::Error>));
        (headers, length, body).into_response()
    }

    /// Ends when the client has everything, disconnects or reads too slowly. So a stalled client does not keep the memory.
    async fn feed(self, sender: mpsc::Sender<Bytes>, timeout: Duration) {
        let mut unsent = self.written_bytes();
        let (began, allowed) =
            (Instant::now(), timeout.saturating_add(CHUNK_TIME * self.chunks.len() as u32));
        for chunk in self.chunks.into_iter().chain([Bytes::from(self.rest)]) {
            self.memory.shrink_to(unsent);
            unsent -= chunk.len();
            if began.elapsed() > allowed || sender.send_timeout(chunk, timeout).await.is_err() {
                return;
            }
        }
    }

    fn end_chunk(&mut self) -> Result<()> {
        if self.written_bytes() > DOCUMENT_BYTES {
            return Err(Error::Invalid(format!(
                "the answer is too large: it has more than {DOCUMENT_BYTES} bytes as JSON; send fewer entities"
            )));
        }
        self.memory.try_reserve(CHUNK_BYTES)?;
        self.chunks.push(std::mem::replace(&mut self.rest, Vec::with_capacity(CHUNK_BYTES)).into());
        Ok(())
    }
}

impl io::Write for JsonDocument {
    #[inline]
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.push_raw(text).map(|()| text.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
