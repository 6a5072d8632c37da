//! Messages on a connection between two processes. Everything blocks.
//!
//! A message is its length in four bytes, a byte that says whether a batch follows, its CBOR, and the batch as an Arrow stream.

use std::{
    io::{BufReader, BufWriter, Read, Write},
    sync::{Mutex, PoisonError},
};

use arrow::{array::RecordBatch, error::ArrowError, ipc::writer::StreamWriter};
use lineate_os::Connection;
use lineate_segment::ipc::{IpcDecoder, IpcLimits, next_message};
use lineate_types::limits;

use super::Message;
use crate::{Error, Result, type_limits::TYPES};

/// Small messages are written and read with one system call.
const BUFFER_BYTES: usize = 32 * 1024;

/// Sends messages, from any thread.
pub(crate) struct Sender(Mutex<BufWriter<Box<dyn Write + Send>>>);

/// Receives messages. It trusts none of their lengths.
pub(crate) struct Receiver(BufReader<Box<dyn Read + Send>>);

/// Both ends of a connection in one process.
pub(crate) fn link((reader, writer): Connection) -> (Sender, Receiver) {
    let sender = Sender(Mutex::new(BufWriter::with_capacity(BUFFER_BYTES, writer)));
    (sender, Receiver(BufReader::with_capacity(BUFFER_BYTES, reader)))
}

impl Sender {
    /// # Errors
    /// The other process has ended, or the batch cannot be encoded. The connection is of no use afterwards.
    pub(crate) fn send(&self, message: &impl Message, batch: Option<&RecordBatch>) -> Result<()> {
        let encoded = minicbor::to_vec(message).map_err(|cause| Error::internal(cause.to_string()))?;
        let length = u32::try_from(encoded.len()).unwrap_or(u32::MAX).to_le_bytes();
        let mut writer = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut write = || -> Result<(), ArrowError> {
            for bytes in [&length[..], &[u8::from(batch.is_some())], &encoded] {
                writer.write_all(bytes)?;
            }
            if let Some(batch) = batch {
                let mut stream = StreamWriter::try_new(&mut *writer, batch.schema_ref())?;
                stream.write(batch)?;
                stream.finish()?;
            }
            Ok(writer.flush()?)
        };
        write().map_err(|cause| match cause {
            ArrowError::IoError(..) => Error::Disconnected,
            other => other.into(),
        })
    }
}

impl Receiver {
    /// # Errors
    /// The other process has ended, or its message is damaged or too large. The connection is of no use afterwards.
    pub(crate) fn receive<M: Message>(&mut self) -> Result<(M, Option<RecordBatch>)> {
        let mut prefix = [0; 5];
        self.0.read_exact(&mut prefix).map_err(|_| Error::Disconnected)?;
        let [length @ .., has_batch] = prefix;
        let length = u32::from_le_bytes(length) as usize;
        if length > limits::MESSAGE_BYTES {
            return Err(Error::exhausted(format!("a message of the query has {length} bytes")));
        }
        let encoded = self.bytes(length).ok_or(Error::Disconnected)?;
        let message: M = minicbor::decode(&encoded).map_err(|cause| Error::internal(cause.to_string()))?;
        let batch = if has_batch == 0 { None } else { self.batch(message.most_bytes())? };
        Ok((message, batch))
    }

    fn batch(&mut self, most_bytes: usize) -> Result<Option<RecordBatch>> {
        let limits = IpcLimits { bytes: most_bytes, fields: TYPES, batches: 1, ..IpcLimits::FILE };
        let (mut decoder, mut batch, mut is_closed) = (IpcDecoder::new(limits), None, false);
        loop {
            let next = next_message(&limits, |length| {
                let bytes = self.bytes(length);
                is_closed |= bytes.is_none();
                Ok(bytes.unwrap_or_default().into())
            });
            if is_closed {
                return Err(Error::Disconnected);
            }
            let Some(message) = next? else { return Ok(batch) };
            batch = decoder.message(&message.header, message.body)?;
        }
    }

    /// `None` if the connection ends before.
    fn bytes(&mut self, length: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).ok().map(|()| bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, Cursor},
        sync::Arc,
        thread,
    };

    use arrow::array::{ArrayRef, Int64Array};

    use super::*;
    use crate::protocol::ToHost;

    fn numbers(count: usize) -> RecordBatch {
        let column: ArrayRef = Arc::new(Int64Array::from_iter_values(0..count as i64));
        RecordBatch::try_from_iter([("a", column)]).expect("a table")
    }

    fn sent(batch: RecordBatch) -> Vec<u8> {
        let (mut reader, writer) = io::pipe().expect("a pipe");
        let (sender, _) = link((Box::new(io::empty()), Box::new(writer)));
        let sending = thread::spawn(move || sender.send(&ToHost::Rows, Some(&batch)).expect("sends"));
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).expect("reads");
        sending.join().expect("ends");
        bytes
    }

    fn received(bytes: &[u8]) -> Result<(ToHost, Option<RecordBatch>)> {
        link((Box::new(Cursor::new(bytes.to_vec())), Box::new(io::sink()))).1.receive()
    }

    #[test]
    fn a_message_that_is_cut_anywhere_is_a_closed_connection() {
        let bytes = sent(numbers(3));
        assert_eq!(received(&bytes).expect("is whole").1, Some(numbers(3)));
        for length in 0..bytes.len() {
            assert!(matches!(received(&bytes[..length]), Err(Error::Disconnected)), "{length} bytes");
        }
    }

    #[test]
    fn a_batch_that_is_too_large_is_refused_before_it_is_read() {
        let bytes = sent(numbers(limits::MESSAGE_BYTES / 8 + 1));
        let refusal = received(&bytes[..1_024]).expect_err("too large").to_string();
        assert!(refusal.contains("bytes of an arrow message"), "{refusal}");
    }
}
