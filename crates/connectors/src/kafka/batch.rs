//! Collects the messages of one commit, and turns runs of them into what the sink takes.

use std::mem;

use bytes::{Bytes, BytesMut};
use lineate_sources::reader::{Content, Envelope, Messages, Offsets};
use lineate_types::TimestampUs;
use rdkafka::{Message as _, message::BorrowedMessage};

use super::position::Mark;

/// Keys and values are copied into buffers of this size, so that they need no allocation each.
const BUFFER_BYTES: usize = 256 * 1024;
/// Why a tombstone is rejected.
pub(super) const NULL_VALUE: &str =
    "the message has no value; to delete a row, send its key and time with `__deleted`";

pub(super) struct Message {
    pub(super) envelope: Envelope,
    pub(super) value: Option<Bytes>,
}

/// The messages since the last commit.
#[derive(Default)]
pub(super) struct Batch {
    buffer: BytesMut,
    messages: Vec<Message>,
    bytes: usize,
    offsets: Offsets,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn reaches(&self, most_messages: usize, most_bytes: usize) -> bool {
        !self.is_empty() && (self.messages.len() >= most_messages || self.bytes >= most_bytes)
    }

    /// Copies a message. Its value counts as `decoded_bytes` if these are more.
    pub(super) fn add(&mut self, message: &BorrowedMessage<'_>, decoded_bytes: usize) {
        let (partition, offset) = (message.partition(), message.offset());
        let key = message.key().map(|key| self.copy(key));
        let value = message.payload().map(|value| self.copy(value));
        self.bytes +=
            key.as_ref().map_or(0, Bytes::len) + value.as_ref().map_or(0, Bytes::len).max(decoded_bytes);
        let envelope = Envelope {
            place: String::new(),
            time: time_of(message),
            offset: Some((partition, offset)),
            key,
            is_inserted: false,
        };
        self.messages.push(Message { envelope, value });
        self.offsets.entry(partition).or_insert((offset, offset)).1 = offset;
    }

    /// The mark of its last message.
    pub(super) fn mark(&self) -> Option<Mark> {
        let Message { envelope, value } = self.messages.last()?;
        Some(Mark::new(envelope.offset?, envelope.time, value.as_deref()))
    }

    /// Empties it. The next batch is probably as long.
    pub(super) fn take(&mut self) -> (Vec<Message>, Offsets) {
        self.bytes = 0;
        let next = Vec::with_capacity(self.messages.len());
        (mem::replace(&mut self.messages, next), mem::take(&mut self.offsets))
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if self.buffer.capacity() < bytes.len() {
            self.buffer = BytesMut::with_capacity(bytes.len().max(BUFFER_BYTES));
        }
        self.buffer.extend_from_slice(bytes);
        self.buffer.split().freeze()
    }
}

pub(super) fn time_of(message: &BorrowedMessage<'_>) -> Option<TimestampUs> {
    message.timestamp().to_millis()?.checked_mul(1000).map(TimestampUs)
}

/// The runs of messages that should be JSON. Moves their content out.
pub(super) fn json_runs(messages: &mut [Message]) -> Vec<Messages> {
    let of_run = |run: &mut [Message]| {
        let mut values = Vec::with_capacity(run.len());
        values.extend(run.iter_mut().filter_map(|message| message.value.take()));
        if values.is_empty() { unreadable(run, NULL_VALUE) } else { with_content(run, Content::Json(values)) }
    };
    messages.chunk_by_mut(|one, next| one.value.is_some() == next.value.is_some()).map(of_run).collect()
}

/// Rejects some messages. Moves their content out.
pub(super) fn unreadable(run: &mut [Message], why: &str) -> Messages {
    let rejected = run.iter_mut().map(|message| (why.to_owned(), message.value.take())).collect();
    with_content(run, Content::Unreadable(rejected))
}

/// Moves the envelopes of some messages out.
pub(super) fn with_content(run: &mut [Message], content: Content) -> Messages {
    Messages { envelopes: run.iter_mut().map(|message| mem::take(&mut message.envelope)).collect(), content }
}
