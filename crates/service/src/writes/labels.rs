//! Stores labels sent over Flight as an upload, which `create_dataset` then uses.
//!
//! The messages are stored unchanged, in the Arrow IPC streaming format. They are only decoded and validated when a
//! training set is created from them, like any other uploaded file.

use arrow_flight::FlightData;
use bytes::{BufMut, Bytes, BytesMut};
use futures::{Stream, stream};
use lineate_proto::v1::UploadReply;

use super::uploads;
use crate::{App, Error, Result, streams::Incoming};

/// The marker at the start of every message.
const MARKER: u32 = u32::MAX;
/// Headers are padded to a multiple of this, after the marker and the length.
const ALIGNMENT: usize = 8;

/// Stores the stream as an upload and returns its id. An interrupted stream leaves nothing behind.
///
/// # Errors
/// The errors of an upload, or there is no Arrow message.
pub async fn upload(app: &App, incoming: Incoming) -> Result<UploadReply> {
    uploads::store(app, None, parts(incoming)).await
}

/// The bytes of the file, message by message.
fn parts(incoming: Incoming) -> impl Stream<Item = Result<Bytes>> {
    let start = Some((incoming, 0_u64));
    stream::try_unfold(start, async |state| {
        let Some((mut incoming, before)) = state else { return Ok(None) };
        match incoming.message().await? {
            Some(message) => Ok(Some((framed(&message), Some((incoming, before + 1))))),
            None if before == 0 => {
                Err(Error::Invalid("the stream has no labels; send a schema first".into()))
            }
            None => Ok(Some((end(), None))),
        }
    })
}

/// Encodes a message: the marker, the length of its header, the header, its body.
fn framed(message: &FlightData) -> Bytes {
    let FlightData { data_header, data_body, .. } = message;
    let padded = data_header.len().next_multiple_of(ALIGNMENT);
    let mut bytes = BytesMut::with_capacity(ALIGNMENT + padded + data_body.len());
    bytes.put_u32_le(MARKER);
    bytes.put_u32_le(u32::try_from(padded).expect("invariant: a message that was taken is far below 4 GiB"));
    bytes.put_slice(data_header);
    bytes.put_bytes(0, padded - data_header.len());
    bytes.put_slice(data_body);
    bytes.freeze()
}

/// The end-of-stream marker.
fn end() -> Bytes {
    let mut bytes = BytesMut::with_capacity(ALIGNMENT);
    bytes.put_u32_le(MARKER);
    bytes.put_u32_le(0);
    bytes.freeze()
}
