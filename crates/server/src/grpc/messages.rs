//! Reads the messages of gRPC and Flight requests, within the budget for the memory of requests
//! (`docs/design/apis.md#messages-that-arrive`).
//!
//! Invariant: a message never waits for memory while it arrives. Its unread bytes would fill the HTTP/2 window of its connection, and block
//! both small lookups and the messages that already have the memory. If there is no room, it is read to its end, dropped and refused.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    body::{Body, BodyDataStream},
    extract::Request,
};
use bytes::{Buf, Bytes};
use futures::{StreamExt, stream};
use lineate_node::{Error as NodeError, RequestMemory};
use lineate_service::{App, Error, streams::Events};
use lineate_types::{ErrorKind, limits};
use prost::{Message, Name};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

/// What precedes a message: a flag for compression, and its length.
pub(super) const PREFIX_BYTES: usize = 5;
/// So much of a message is read without the budget and without a timeout. Most messages are smaller.
const FREE_BYTES: usize = 64 * 1024;
/// Each further part of this size must arrive within the timeout, so a sender cannot keep memory by sending a byte now and then.
const STEP_BYTES: usize = 256 * 1024;
/// A buffer grows by this factor, so that little is copied, and a prefix alone reserves nothing.
const GROWTH: usize = 4;

/// Splits the body of a request into messages.
struct MessageReader {
    frames: BodyDataStream,
    /// The rest of the last frame.
    unread: Bytes,
    memory: RequestMemory,
    timeout: Duration,
}

/// The body of a request that was [`set_aside`].
#[derive(Clone)]
struct SetAside(Arc<Mutex<Option<MessageReader>>>);

/// Returns a body whose frames are whole messages, because tonic allocates whatever a prefix announces. `memory` grows to the size of the
/// largest one.
pub(crate) fn whole(body: Body, app: &App, memory: RequestMemory) -> Body {
    Body::from_stream(stream::try_unfold(MessageReader::new(body, app, memory), async |mut reader| {
        Ok::<_, Status>(reader.next().await?.map(|message| (message, reader)))
    }))
}

/// Hides the body of a long stream from tonic, which would keep the buffer of its largest message until it ends. The method gets the
/// messages from [`streamed`].
pub(crate) fn set_aside(request: Request, app: &App) -> Request {
    let (mut head, body) = request.into_parts();
    let reader = MessageReader::new(body, app, RequestMemory::default());
    head.extensions.insert(SetAside(Arc::new(Mutex::new(Some(reader)))));
    Request::from_parts(head, Body::empty())
}

/// Returns the messages of a request that was [`set_aside`]. Each keeps its memory until the method asks for the next. `full_name` is that
/// of their type.
pub(crate) fn streamed<Sent: Message + Default + 'static>(
    request: tonic::Request<Streaming<Sent>>,
    full_name: fn() -> String,
) -> tonic::Request<Events<Sent>> {
    let (metadata, mut extensions, _) = request.into_parts();
    let reader = extensions.remove::<SetAside>().and_then(|body| body.0.lock().ok()?.take());
    let messages = stream::try_unfold(reader, move |reader| async move {
        let mut reader =
            reader.ok_or_else(|| Status::internal("the router has not set this stream aside"))?;
        reader.memory.release_message();
        let Some(message) = reader.next().await? else { return Ok(None) };
        Ok::<_, Status>(Some((decode(message, full_name)?, Some(reader))))
    });
    tonic::Request::from_parts(metadata, extensions, messages.boxed())
}

/// Returns the message of a unary call. As in tonic, further ones are ignored.
pub(super) async fn only<Sent: Name + Default>(
    body: Body,
    app: &App,
    memory: RequestMemory,
) -> Result<Sent, Status> {
    let mut reader = MessageReader::new(body, app, memory);
    let message = match reader.has_more().await? && reader.has_one_small_message()? {
        true => std::mem::take(&mut reader.unread),
        false => reader.next().await?.ok_or_else(|| Status::internal("Missing request message."))?,
    };
    while reader.next().await?.is_some() {}
    decode(message, Sent::full_name)
}

/// Decodes a message that has its prefix.
fn decode<Sent: Message + Default>(mut message: Bytes, full_name: fn() -> String) -> Result<Sent, Status> {
    message.advance(PREFIX_BYTES);
    lineate_proto::codec::check(full_name, &message).map_err(Status::invalid_argument)?;
    // gRPC prescribes this status for messages that cannot be parsed.
    Sent::decode(message).map_err(|cause| Status::internal(cause.to_string()))
}

impl MessageReader {
    fn new(body: Body, app: &App, memory: RequestMemory) -> Self {
        Self {
            frames: body.into_data_stream(),
            unread: Bytes::new(),
            memory,
            timeout: app.bounds().send_timeout,
        }
    }

    /// Returns the next message with its prefix, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut message = Vec::with_capacity(PREFIX_BYTES);
        self.read(PREFIX_BYTES, Some(&mut message)).await?;
        let end = PREFIX_BYTES + announced_bytes(&message)?;
        let free = end.min(FREE_BYTES) - PREFIX_BYTES;
        message.reserve_exact(free.min(self.unread.len()));
        self.read(free, Some(&mut message)).await?;
        if end > FREE_BYTES {
            // Boxed, so that small lookups do not carry its timers.
            message = Box::pin(self.read_rest(message, end)).await?;
        }
        Ok(Some(message.into()))
    }

    /// Whether the unread bytes are just one message, which needs no budget.
    fn has_one_small_message(&self) -> Result<bool, Status> {
        let bytes = self.unread.len();
        Ok((PREFIX_BYTES..=FREE_BYTES).contains(&bytes)
            && PREFIX_BYTES + announced_bytes(&self.unread)? == bytes)
    }

    /// Completes a large message, which has `end` bytes in all.
    async fn read_rest(&mut self, begun: Vec<u8>, end: usize) -> Result<Vec<u8>, Status> {
        let (mut received, mut kept) = (begun.len(), Ok(begun));
        while received < end {
            let step = STEP_BYTES.min(end - received);
            kept = kept.and_then(|message| self.with_room(message, step, end));
            // A refused message is read too. HTTP/2 closes a connection that keeps sending on streams that were reset.
            let waited = self.timeout;
            let reading = timeout(waited, self.read(step, kept.as_mut().ok()));
            reading.await.map_err(|_| stalled(waited))??;
            received += step;
        }
        kept.map_err(|busy| Error::from(busy).into())
    }

    /// Makes room for more bytes of a message, or drops it.
    fn with_room(&self, mut message: Vec<u8>, more: usize, end: usize) -> Result<Vec<u8>, NodeError> {
        let needed = message.len() + more;
        if needed > message.capacity() {
            let capacity = (GROWTH * message.len()).clamp(needed, end);
            self.memory.grow_message(capacity, end).inspect_err(|_| self.memory.release_message())?;
            message.reserve_exact(capacity - message.len());
        }
        Ok(message)
    }

    /// Appends so many bytes to a message, or skips them.
    async fn read(&mut self, mut bytes: usize, mut message: Option<&mut Vec<u8>>) -> Result<(), Status> {
        while bytes > 0 {
            if !self.has_more().await? {
                return Err(Status::internal("the request ended within a message"));
            }
            let taken = bytes.min(self.unread.len());
            if let Some(message) = &mut message {
                message.extend_from_slice(&self.unread[..taken]);
            }
            self.unread.advance(taken);
            bytes -= taken;
        }
        Ok(())
    }

    /// Waits for unread bytes. Returns false at the end of the body. As in tonic, a caller that cancels ends it.
    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.unread.is_empty() {
            // An empty slice would keep its frame in memory.
            self.unread = Bytes::new();
            match self
                .frames
                .next()
                .await
                .map(|frame| frame.map_err(|it| Status::from_error(it.into_inner())))
            {
                Some(Ok(frame)) => self.unread = frame,
                Some(Err(status)) if status.code() != Code::Cancelled => return Err(status),
                _ => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// The length in a prefix. The codes of the errors are those of tonic, as is the text about the limit, which clients may look for.
fn announced_bytes(mut prefix: &[u8]) -> Result<usize, Status> {
    match (prefix.get_u8(), prefix.get_u32() as usize) {
        (0, length) if length <= limits::MESSAGE_BYTES => Ok(length),
        (0, length) => Err(Status::out_of_range(format!(
            "Error, decoded message length too large: found {length} bytes, the limit is: {} bytes",
            limits::MESSAGE_BYTES
        ))),
        _ => Err(Status::internal(
            "a message is marked as compressed; send it without the compression of gRPC",
        )),
    }
}

fn stalled(waited: Duration) -> Status {
    let why = format!("less than {STEP_BYTES} bytes of a large message arrived in {waited:?}; send it again");
    Error::from(NodeError::Query { kind: ErrorKind::Unavailable, why }).into()
}
