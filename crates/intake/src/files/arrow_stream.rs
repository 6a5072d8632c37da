//! Reads the Arrow IPC streaming format.

use arrow::array::RecordBatch;
use bytes::Bytes;
use lineate_segment::ipc::{IpcDecoder, IpcLimits, next_message};
use lineate_types::phrase;

use super::{ForeignFile, Losses, TypedBatches};
use crate::{Error, Result};

pub(super) fn open(file: &ForeignFile) -> Result<TypedBatches> {
    let decoder = IpcDecoder::new(IpcLimits::of_file(file.bytes()));
    let mut messages = Messages { file: file.clone(), offset: 0, decoder, done: false };
    // The first message must be the schema. The decoder rejects anything else.
    messages.step()?;
    let schema = messages.decoder.schema().cloned();
    let schema = schema.ok_or_else(|| Error::Format("the arrow stream has no schema".into()))?;
    Ok(TypedBatches { schema, batches: Box::new(messages), total_rows: None, losses: Losses::default() })
}

struct Messages {
    file: ForeignFile,
    offset: u64,
    decoder: IpcDecoder,
    done: bool,
}

impl Messages {
    /// Decodes the next message. Sets `done` at the end-of-stream marker.
    fn step(&mut self) -> Result<Option<RecordBatch>> {
        let Self { file, offset, decoder, done } = self;
        if let Some(message) = next_message(&IpcLimits::FILE, |length| take(file, offset, length))? {
            return decoder.message(&message.header, message.body);
        }
        *done = true;
        match file.bytes() - *offset {
            0 => Ok(None),
            more => Err(Error::Format(phrase!("{more} bytes follow the end of the arrow stream"))),
        }
    }
}

fn take(file: &ForeignFile, offset: &mut u64, length: usize) -> Result<Bytes> {
    if length as u64 > file.bytes() - *offset {
        return Err(Error::Format(
            "the arrow stream is truncated: its end-of-stream marker is missing".into(),
        ));
    }
    let bytes = file.read_at(*offset, length)?;
    *offset += length as u64;
    file.set_bytes_read(*offset);
    Ok(bytes)
}

impl Iterator for Messages {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.done {
            match self.step() {
                Ok(Some(batch)) => return Some(Ok(batch)),
                Ok(None) => {}
                Err(cause) => {
                    self.done = true;
                    return Some(Err(cause));
                }
            }
        }
        None
    }
}
