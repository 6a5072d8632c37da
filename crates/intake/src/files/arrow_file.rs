//! Reads the Arrow IPC file format, whose footer contains the positions of all messages.

use std::{ops::Range, vec};

use arrow::{
    array::RecordBatch,
    ipc::{Block, root_as_footer},
};
use bytes::Bytes;
use lineate_segment::ipc::{IpcDecoder, IpcLimits, next_message};
use lineate_types::phrase;

use super::{ForeignFile, Losses, TypedBatches};
use crate::{Error, Result};

const MAGIC: &[u8] = b"ARROW1";
/// The size of the footer length and the magic.
const TAIL: usize = 4 + MAGIC.len();

pub(super) fn open(file: &ForeignFile) -> Result<TypedBatches> {
    let footer = footer(file)?;
    let footer = root_as_footer(&footer).map_err(|cause| damaged(cause.to_string()))?;
    let mut decoder = IpcDecoder::new(IpcLimits::of_file(file.bytes()));
    decoder.take_schema(footer.schema().ok_or_else(|| damaged("its footer has no schema"))?)?;
    for block in footer.dictionaries().into_iter().flatten() {
        read(file, &mut decoder, place(block)?)?;
    }
    let places = footer.recordBatches().into_iter().flatten().map(place);
    let places = places.collect::<Result<Vec<_>>>()?.into_iter();
    let schema = decoder.schema().cloned().ok_or_else(|| damaged("its footer has no schema"))?;
    let batches = Box::new(Batches { file: file.clone(), decoder, places });
    Ok(TypedBatches { schema, batches, total_rows: None, losses: Losses::default() })
}

fn damaged(why: impl Into<String>) -> Error {
    Error::Format(phrase!("the arrow file is damaged: {}", why.into()))
}

fn footer(file: &ForeignFile) -> Result<Bytes> {
    let truncated = || Error::Format("the arrow file is truncated".into());
    let tail_at = file.bytes().checked_sub(TAIL as u64).ok_or_else(truncated)?;
    let tail = file.read_at(tail_at, TAIL)?;
    let (length, magic) = tail.split_first_chunk::<4>().ok_or_else(truncated)?;
    if magic != MAGIC {
        return Err(truncated());
    }
    let length = u32::from_le_bytes(*length);
    let at = tail_at.checked_sub(u64::from(length)).ok_or_else(|| damaged("its footer is too long"))?;
    file.read_at(at, usize::try_from(length).unwrap_or(usize::MAX))
}

/// Returns the byte range of a message, as declared in the footer.
fn place(block: &Block) -> Result<Range<u64>> {
    let offset = u64::try_from(block.offset()).ok();
    let header = u64::try_from(block.metaDataLength()).ok();
    let body = u64::try_from(block.bodyLength()).ok();
    let length = header.zip(body).and_then(|(header, body)| header.checked_add(body));
    let place = offset.zip(length).and_then(|(start, length)| Some(start..start.checked_add(length)?));
    place.ok_or_else(|| damaged("its footer refers to a message outside of the file"))
}

fn read(file: &ForeignFile, decoder: &mut IpcDecoder, mut place: Range<u64>) -> Result<Option<RecordBatch>> {
    let message = next_message(&IpcLimits::FILE, |length| {
        let start = place.start;
        if length as u64 > place.end - start {
            return Err(damaged("a message is longer than its footer declares"));
        }
        place.start += length as u64;
        file.read_at(start, length)
    })?;
    let message =
        message.ok_or_else(|| damaged("its footer refers to the end-of-stream marker as a message"))?;
    decoder.message(&message.header, message.body)
}

struct Batches {
    file: ForeignFile,
    decoder: IpcDecoder,
    places: vec::IntoIter<Range<u64>>,
}

impl Iterator for Batches {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let place = self.places.next()?;
        self.file.set_bytes_read(place.end);
        match read(&self.file, &mut self.decoder, place) {
            Ok(Some(batch)) => Some(Ok(batch)),
            Ok(None) => Some(Err(damaged("its footer refers to a message that is not a record batch"))),
            Err(cause) => Some(Err(cause)),
        }
    }
}
