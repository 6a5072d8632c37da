//! The Arrow IPC streaming format: a sequence of messages, each with a marker and a length. Rows whose schema the
//! reader knows are a single message.

use arrow::{
    array::RecordBatch,
    datatypes::SchemaRef,
    ipc::writer::{
        DictionaryTracker, IpcDataGenerator, IpcWriteContext, IpcWriteOptions, StreamWriter, write_message,
    },
};
use bytes::Bytes;
use lineate_types::phrase;

use super::{
    IpcDecoder, IpcLimits,
    check::{self, damaged},
};
use crate::{Error, Result};

/// The marker before the length of every message.
pub(super) const MARKER: [u8; 4] = [0xff; 4];
/// The size of the marker and the length.
pub(super) const PREFIX: usize = 8;
/// Headers are padded to a multiple of this.
const ALIGNMENT: usize = 64;

/// One message of a stream.
#[derive(Debug, Clone)]
pub struct IpcMessage {
    /// The flatbuffer that describes the body.
    pub header: Bytes,
    /// The buffers.
    pub body: Bytes,
}

/// Reads the next message; `None` at the end-of-stream marker. `take` must return exactly the requested number of
/// bytes or fail. It is never called with more than the limits allow.
///
/// # Errors
/// The message has no marker, declares an invalid length, or is truncated.
pub fn next_message(
    limits: &IpcLimits,
    mut take: impl FnMut(usize) -> Result<Bytes>,
) -> Result<Option<IpcMessage>> {
    let prefix = take(PREFIX)?;
    let length = prefix.strip_prefix(&MARKER).and_then(|length| length.try_into().ok());
    let length =
        length.map(i32::from_le_bytes).ok_or_else(|| damaged("a message has no continuation marker"))?;
    if length == 0 {
        return Ok(None);
    }
    let bounded = usize::try_from(length).ok().filter(|length| *length <= limits.bytes);
    let header =
        take(bounded.ok_or_else(|| damaged(format!("a message declares a header of {length} bytes")))?)?;
    let body = take(check::body_length(&header, limits.bytes)?)?;
    Ok(Some(IpcMessage { header, body }))
}

/// Decodes a complete Arrow IPC stream, including its end-of-stream marker, to a schema and batches. They are in memory together, so they
/// share the limit on the bytes of a message, unless the stream itself is longer.
///
/// # Errors
/// The bytes are damaged, truncated, or exceed the limits.
pub fn decode_ipc_stream(bytes: &Bytes, limits: IpcLimits) -> Result<(SchemaRef, Vec<RecordBatch>)> {
    let mut decoder = IpcDecoder::new(limits);
    let mut batches = Vec::new();
    let most_bytes = limits.bytes.max(bytes.len());
    let mut rest = bytes.clone();
    let mut take =
        |length| take(&mut rest, length).ok_or_else(|| truncated("its end-of-stream marker is missing"));
    while let Some(message) = next_message(&limits, &mut take)? {
        batches.extend(decoder.message(&message.header, message.body)?);
        if decoder.decoded_bytes() > most_bytes {
            return Err(Error::LimitExceeded {
                what: "bytes of an arrow stream once decompressed",
                actual: decoder.decoded_bytes() as u64,
                limit: most_bytes as u64,
            });
        }
    }
    if !rest.is_empty() {
        return Err(Error::Format(phrase!("{} bytes follow the end of the arrow stream", rest.len())));
    }
    let schema = decoder.schema().cloned();
    let schema = schema.ok_or_else(|| Error::Format("the arrow stream has no schema".into()))?;
    Ok((schema, batches))
}

/// Takes bytes from the start, if there are enough.
fn take(rest: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= rest.len()).then(|| rest.split_to(length))
}

fn truncated(why: &str) -> Error {
    Error::Format(phrase!("the arrow stream is truncated: {why}"))
}

/// Encodes a batch as a complete Arrow IPC stream. Equal batches have equal bytes.
///
/// # Errors
/// Arrow cannot encode the batch.
pub fn encode_ipc(batch: &RecordBatch) -> Result<Bytes> {
    let mut bytes = Vec::new();
    let options = IpcWriteOptions::default();
    let mut writer = StreamWriter::try_new_with_options(&mut bytes, batch.schema_ref(), options)?;
    writer.write(batch)?;
    writer.finish()?;
    drop(writer);
    Ok(Bytes::from(bytes))
}

/// Encodes a batch as one message, without its schema. This is much smaller than a stream if there are few rows. Equal
/// batches have equal bytes.
///
/// # Errors
/// The batch has dictionaries, or Arrow cannot encode it.
pub fn encode_rows(batch: &RecordBatch) -> Result<Vec<u8>> {
    let options = IpcWriteOptions::default();
    let (mut tracker, mut context) = (DictionaryTracker::new(false), IpcWriteContext::default());
    let (dictionaries, rows) =
        IpcDataGenerator::default().encode(batch, &mut tracker, &options, &mut context)?;
    if !dictionaries.is_empty() {
        return Err(Error::Invalid("rows with dictionaries cannot be encoded without their schema".into()));
    }
    let mut bytes = Vec::with_capacity(PREFIX + rows.ipc_message.len() + rows.arrow_data.len() + ALIGNMENT);
    write_message(&mut bytes, rows, &options)?;
    Ok(bytes)
}

/// Decodes the message of [`encode_rows`]. The schema must be that of the encoded batch.
///
/// # Errors
/// The bytes are damaged, truncated, exceed the limits, or do not fit the schema.
pub fn decode_rows(bytes: &Bytes, schema: &SchemaRef, limits: IpcLimits) -> Result<RecordBatch> {
    let mut rest = bytes.clone();
    let message = next_message(&limits, |length| {
        take(&mut rest, length).ok_or_else(|| damaged("a message is truncated"))
    })?;
    if !rest.is_empty() {
        return Err(damaged(format!("{} bytes follow its message", rest.len())));
    }
    let mut decoder = IpcDecoder::with_schema(limits, schema.clone());
    let rows = message.map(|message| decoder.message(&message.header, message.body)).transpose()?;
    rows.flatten().ok_or_else(|| damaged("its message has no rows"))
}
