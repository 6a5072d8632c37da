//! Decodes incoming batches, which may be malicious.

use std::sync::{Mutex, PoisonError};

use arrow::{array::RecordBatch, datatypes::SchemaRef, ipc::root_as_message};
use arrow_flight::{FlightData, FlightDescriptor};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use lineate_node::RequestMemory;
use lineate_segment::ipc::{IpcDecoder, IpcLimits};
use tonic::Status;

use super::{Events, unavailable};
use crate::{Error, Result};

/// The metadata of the message with which a node ends a stream that it forwards, if it could not take the caller's next one.
const NOT_TAKEN: &str = "the node that forwards this stream could not take a message; retry later";

/// A stream of batches. Its first message must have a descriptor.
pub struct Incoming {
    /// Never locked. The mutex only makes this type `Sync`, which programs rely on.
    messages: Mutex<Events<FlightData>>,
    first: Option<FlightData>,
    decoder: Option<IpcDecoder>,
}

/// A batch and its metadata.
pub struct IncomingBatch {
    /// The rows.
    pub batch: RecordBatch,
    /// The `app_metadata` of their message.
    pub metadata: Bytes,
}

impl Incoming {
    /// Waits for the descriptor. The limits apply to each message; the number of messages is unlimited.
    ///
    /// # Errors
    /// The first message has no descriptor.
    pub async fn open(
        messages: impl Stream<Item = Result<FlightData, Status>> + Send + 'static,
        limits: IpcLimits,
    ) -> Result<(FlightDescriptor, Self)> {
        let mut messages = messages.boxed();
        let mut first = match messages.next().await {
            Some(Ok(first)) => first,
            Some(Err(status)) => return Err(cut_short(&status)),
            None => {
                return Err(Error::Invalid("the stream is empty; its first message must name a path".into()));
            }
        };
        let descriptor = first
            .flight_descriptor
            .take()
            .ok_or_else(|| Error::Invalid("the first message has no descriptor".into()))?;
        let decoder = Some(IpcDecoder::new(limits.open_ended()));
        Ok((descriptor, Self { messages: Mutex::new(messages), first: Some(first), decoder }))
    }

    /// The metadata before or in the first Arrow message; empty if there is none.
    ///
    /// # Errors
    /// There is metadata twice, or the caller disconnected.
    pub async fn opening(&mut self) -> Result<Bytes> {
        let mut opening = Bytes::new();
        while let Some(mut message) = self.any_message().await? {
            let metadata = std::mem::take(&mut message.app_metadata);
            match (opening.is_empty(), metadata.is_empty()) {
                (true, _) => opening = metadata,
                (false, true) => {}
                (false, false) => {
                    return Err(Error::Invalid(
                        "there is metadata twice before the rows; send it once".into(),
                    ));
                }
            }
            if !message.data_header.is_empty() {
                self.first = Some(message);
                break;
            }
        }
        Ok(opening)
    }

    /// The columns of the rows. Does not consume the stream.
    ///
    /// # Errors
    /// It does not begin with a schema, or the caller disconnected.
    pub async fn schema(&mut self) -> Result<SchemaRef> {
        let missing = || Error::Invalid("the stream must begin with the columns of its rows".into());
        let first = self.message().await?.ok_or_else(missing)?;
        let mut decoder = IpcDecoder::new(IpcLimits::FILE);
        decoder.message(&first.data_header, first.data_body.clone())?;
        self.first = Some(first);
        decoder.schema().cloned().ok_or_else(missing)
    }

    /// The whole stream as it came, for another node. If the caller aborts, the last message is one that is refused there: otherwise the
    /// rows would look complete.
    pub fn into_messages(
        self,
        descriptor: FlightDescriptor,
    ) -> impl Stream<Item = FlightData> + Send + 'static {
        let Self { messages, first, .. } = self;
        let messages = messages.into_inner().unwrap_or_else(PoisonError::into_inner);
        let first = FlightData { flight_descriptor: Some(descriptor), ..first.unwrap_or_default() };
        let broken = |status: Status| {
            let may_retry = status.code() == tonic::Code::Unavailable;
            FlightData::new().with_app_metadata(if may_retry { NOT_TAKEN } else { "the caller disconnected" })
        };
        stream::iter([first]).chain(messages.map(move |message| message.unwrap_or_else(broken)))
    }

    /// The next Arrow message, without decoding it; `None` at the end.
    ///
    /// # Errors
    /// A message has metadata but no data, or the caller disconnected.
    pub(crate) async fn message(&mut self) -> Result<Option<FlightData>> {
        while let Some(message) = self.any_message().await? {
            if !message.data_header.is_empty() {
                return Ok(Some(message));
            }
            // The sender would assume that the metadata had an effect.
            if !message.app_metadata.is_empty() {
                return Err(Error::Invalid("a message after the first rows has metadata but no data".into()));
            }
        }
        Ok(None)
    }

    /// Reads to the end of the stream, and drops its messages.
    ///
    /// # Errors
    /// A message has metadata but no data, or the caller disconnected.
    pub async fn skip_rest(&mut self) -> Result<()> {
        while self.message().await?.is_some() {}
        Ok(())
    }

    async fn any_message(&mut self) -> Result<Option<FlightData>> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let messages = self.messages.get_mut().unwrap_or_else(PoisonError::into_inner);
        match messages.next().await.transpose().map_err(|status| cut_short(&status))? {
            Some(last) if last.data_header.is_empty() && last.app_metadata == NOT_TAKEN => {
                Err(unavailable(&Status::unavailable(NOT_TAKEN)))
            }
            message => Ok(message),
        }
    }

    /// The next batch; `None` at the end.
    ///
    /// # Errors
    /// A message is not valid Arrow, out of order or too large, or the caller disconnected.
    pub async fn next(&mut self) -> Result<Option<IncomingBatch>> {
        while let Some(message) = self.message().await? {
            let Some(mut decoder) = self.decoder.take() else { return Ok(None) };
            let FlightData { data_header, data_body, app_metadata, .. } = message;
            let memory = RequestMemory::default();
            if is_compressed(&data_header) {
                memory.reserve(IpcLimits::PUSH.bytes).await?;
            }
            let decoding = tokio::task::spawn_blocking(move || {
                let _memory = memory;
                let batch = decoder.message(&data_header, data_body);
                (decoder, batch)
            });
            let (decoder, batch) = decoding.await.map_err(lineate_node::Error::from)?;
            self.decoder = Some(decoder);
            if let Some(batch) = batch? {
                return Ok(Some(IncomingBatch { batch, metadata: app_metadata }));
            }
        }
        Ok(None)
    }
}

/// Whether decoding a message can take more memory than it has.
fn is_compressed(header: &[u8]) -> bool {
    let Ok(message) = root_as_message(header) else { return false };
    let batch = message.header_as_record_batch().or_else(|| message.header_as_dictionary_batch()?.data());
    batch.is_some_and(|batch| batch.compression().is_some())
}

fn cut_short(status: &Status) -> Error {
    match status.code() {
        tonic::Code::Unavailable => unavailable(status),
        // The caller lost its access.
        tonic::Code::Unauthenticated => Error::Unauthenticated(status.message().into()),
        _ => Error::Invalid(format!("the stream was interrupted: {}", status.message())),
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::{ErrorKind, HasKind};

    use super::*;

    const fn can_be_shared<T: Send + Sync + Unpin>() {}
    const _: () = can_be_shared::<Incoming>();

    #[tokio::test]
    async fn a_forwarded_stream_fails_as_it_did_where_it_arrived() {
        for (status, kind) in [
            (Status::unavailable("full"), ErrorKind::Unavailable),
            (Status::cancelled("gone"), ErrorKind::Invalid),
        ] {
            let first = FlightData::new().with_descriptor(FlightDescriptor::new_cmd("write"));
            let sent = stream::iter([Ok(first), Err(status)]);
            let (descriptor, at_follower) = Incoming::open(sent, IpcLimits::PUSH).await.expect("opens");
            let forwarded = at_follower.into_messages(descriptor).map(Ok);
            let (_, mut at_leader) = Incoming::open(forwarded, IpcLimits::PUSH).await.expect("opens");
            assert_eq!(at_leader.message().await.expect_err("fails").kind(), kind);
        }
    }
}
