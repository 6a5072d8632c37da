//! Collects the messages of one commit.

use std::mem;

use bytes::{Bytes, BytesMut};
use lineate_sources::reader::{Envelope, Failure, Offsets};
use lineate_storage::catch_panic;
use lineate_types::TimestampUs;
use rdkafka::{
    Message as _,
    message::{BorrowedMessage, Headers},
};

use super::{
    decoder::Decoder,
    framing::unframe,
    position::Mark,
    runs::{Message, Payload},
};

/// Keys and values are copied into buffers of this size, so that they need no allocation each.
const BUFFER_BYTES: usize = 256 * 1024;
/// The headers in which Confluent's serializers can put what they otherwise write before a key or a value.
const KEY_SCHEMA_ID: &str = "__key_schema_id";
const VALUE_SCHEMA_ID: &str = "__value_schema_id";

/// The messages since the last commit.
#[derive(Default)]
pub(super) struct Batch {
    buffer: BytesMut,
    messages: Vec<Message>,
    /// The value of the last message as Kafka has it, if it was decoded.
    last_encoded: Option<Bytes>,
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

    /// Copies and decodes a message. After a failure, the batch does not have it.
    pub(super) fn add(
        &mut self,
        message: &BorrowedMessage<'_>,
        decoder: &mut Decoder,
    ) -> Result<(), Failure> {
        let (partition, offset) = (message.partition(), message.offset());
        let mut envelope =
            Envelope { time: time_of(message), offset: Some((partition, offset)), ..Envelope::default() };
        // An id from a header is put before the bytes. A rejected message keeps it for a retry, which can be the first to need the key.
        if let Some(key) = message.key() {
            let id = schema_id(message, KEY_SCHEMA_ID);
            let mut key = self.copy(id, key);
            envelope.decoded_key = decoder.key(&key)?;
            if let Some(Ok(json)) = &envelope.decoded_key {
                self.bytes += json.len();
            }
            self.bytes += key.len();
            envelope.key_schema_id = (!id.is_empty()).then(|| key.split_to(id.len()));
            envelope.key = Some(key);
        }
        let id = if decoder.decodes_values() { schema_id(message, VALUE_SCHEMA_ID) } else { &[] };
        let value = message.payload().map(|value| self.copy(id, value));
        let encoded =
            value.as_ref().filter(|_| decoder.decodes_values()).map(|value| value.slice(id.len()..));
        let decoded = decoder.message(envelope, value)?;
        self.last_encoded = encoded;
        self.bytes += decoded.payload.bytes().max(message.payload_len());
        self.messages.push(decoded);
        self.offsets.entry(partition).or_insert((offset, offset)).1 = offset;
        Ok(())
    }

    /// The mark of its last message.
    pub(super) fn mark(&self) -> Option<Mark> {
        let Message { envelope, payload } = self.messages.last()?;
        let value = match (&self.last_encoded, payload) {
            (Some(value), _) | (None, Payload::Json(value)) => Some(&value[..]),
            (None, _) => None,
        };
        Some(Mark::new(envelope.offset?, envelope.time, value))
    }

    /// Empties it. The next batch is probably as long.
    pub(super) fn take(&mut self) -> (Vec<Message>, Offsets) {
        self.bytes = 0;
        let next = Vec::with_capacity(self.messages.len());
        (mem::replace(&mut self.messages, next), mem::take(&mut self.offsets))
    }

    fn copy(&mut self, prefix: &[u8], bytes: &[u8]) -> Bytes {
        let length = prefix.len() + bytes.len();
        if self.buffer.capacity() < length {
            self.buffer = BytesMut::with_capacity(length.max(BUFFER_BYTES));
        }
        self.buffer.extend_from_slice(prefix);
        self.buffer.extend_from_slice(bytes);
        self.buffer.split().freeze()
    }
}

pub(super) fn time_of(message: &BorrowedMessage<'_>) -> Option<TimestampUs> {
    message.timestamp().to_millis()?.checked_mul(1000).map(TimestampUs)
}

/// The id of a schema in the last header with a name. Empty if there is none.
fn schema_id<'m>(message: &'m BorrowedMessage<'_>, name: &str) -> &'m [u8] {
    let Some(headers) = message.headers() else { return &[] };
    // `rdkafka` panics at a name that is not UTF-8.
    let mut readable =
        (0..headers.count()).filter_map(|at| catch_panic(|| headers.try_get(at)).ok().flatten());
    let id = readable.rfind(|header| header.key == name).and_then(|header| header.value);
    id.filter(|id| unframe(id).is_some()).unwrap_or_default()
}
