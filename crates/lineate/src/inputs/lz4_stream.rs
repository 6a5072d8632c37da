//! Writes an Arrow stream whose LZ4 frames each declare the smallest block size that holds their buffer.
//!
//! Up to 0.19, a view recorded only the hash of the bytes for the copy of a Delta table that it got beside other files. Those copies had
//! such frames, and the library now declares one size for all. Without this, the view would load such a version again.

use std::io::Write;

use arrow::{
    array::RecordBatch,
    datatypes::Schema,
    error::ArrowError,
    ipc::{
        CompressionType, root_as_message,
        writer::{
            DictionaryTracker, EncodedData, IpcDataGenerator, IpcWriteContext, IpcWriteOptions, write_message,
        },
    },
};

/// The block size with which all buffers are compressed. One that fits a smaller block has the same bytes in this one.
const BLOCK_BYTES: usize = 4 * 1024 * 1024;
/// The smaller block sizes, each with the end of a frame header that declares it: its code, and the checksum of the header.
const SMALLER_BLOCKS: [(usize, [u8; 2]); 2] = [(64 * 1024, [0x40, 0x82]), (256 * 1024, [0x50, 0xfb])];
/// The rest of a frame header: the magic number and the flags.
const FRAME_START: [u8; 5] = [0x04, 0x22, 0x4d, 0x18, 0x60];
/// A marker and a length of zero.
const END_OF_STREAM: [u8; 8] = [0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0];

/// A stream that is being written.
pub(super) struct Lz4Stream<W> {
    sink: W,
    options: IpcWriteOptions,
    dictionaries: DictionaryTracker,
    context: IpcWriteContext,
}

impl<W: Write> Lz4Stream<W> {
    /// Writes the schema.
    pub(super) fn begin(mut sink: W, schema: &Schema) -> Result<Self, ArrowError> {
        let options = IpcWriteOptions::default()
            .try_with_compression(Some(CompressionType::LZ4_FRAME))?
            .try_with_lz4_block_size(Some(BLOCK_BYTES))?;
        let (encoder, mut dictionaries) = (IpcDataGenerator::default(), DictionaryTracker::new(false));
        let message = encoder.schema_to_bytes_with_dictionary_tracker(schema, &mut dictionaries, &options);
        write_message(&mut sink, message, &options)?;
        Ok(Self { sink, options, dictionaries, context: IpcWriteContext::default() })
    }

    /// Writes a batch.
    pub(super) fn write(&mut self, rows: &RecordBatch) -> Result<(), ArrowError> {
        let encoder = IpcDataGenerator::default();
        let (dictionaries, mut batch) =
            encoder.encode(rows, &mut self.dictionaries, &self.options, &mut self.context)?;
        declare_smallest_blocks(&mut batch)?;
        for message in dictionaries.into_iter().chain([batch]) {
            write_message(&mut self.sink, message, &self.options)?;
        }
        Ok(())
    }

    /// Ends the stream, and flushes it.
    pub(super) fn finish(mut self) -> Result<(), ArrowError> {
        self.sink.write_all(&END_OF_STREAM)?;
        Ok(self.sink.flush()?)
    }
}

fn declare_smallest_blocks(
    EncodedData { ipc_message, arrow_data }: &mut EncodedData,
) -> Result<(), ArrowError> {
    let message =
        root_as_message(ipc_message.as_slice()).map_err(|cause| ArrowError::IpcError(cause.to_string()))?;
    let buffers = message.header_as_record_batch().and_then(|batch| batch.buffers());
    for buffer in buffers.into_iter().flatten() {
        let start = buffer.offset() as usize;
        let stored = arrow_data.get_mut(start..start + buffer.length() as usize).unwrap_or_default();
        // An empty buffer has no length before it, and one that is not compressed has -1.
        if let Some((length, frame)) = stored.split_first_chunk_mut::<8>()
            && let Ok(length) = usize::try_from(i64::from_le_bytes(*length))
            && let Some((_, header_end)) = SMALLER_BLOCKS.into_iter().find(|(most, _)| length <= *most)
            && let Some(declared) = frame.get_mut(FRAME_START.len()..FRAME_START.len() + header_end.len())
        {
            declared.copy_from_slice(&header_end);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::{ArrayRef, Int64Array},
        ipc::reader::StreamReader,
    };

    use super::*;

    #[test]
    fn each_frame_declares_the_smallest_block_that_holds_its_buffer() {
        for (count, code) in [(8_192, 0x40_u8), (8_193, 0x50), (32_768, 0x50), (32_769, 0x70)] {
            let zeros: ArrayRef = Arc::new(Int64Array::from(vec![0_i64; count]));
            let rows = RecordBatch::try_from_iter([("zero", zeros)]).expect("a table");
            let mut bytes = Vec::<u8>::new();
            let mut stream = Lz4Stream::begin(&mut bytes, rows.schema_ref()).expect("begins");
            stream.write(&rows).expect("writes");
            stream.finish().expect("ends");

            let headers = bytes.windows(FRAME_START.len() + 1).filter(|at| at.starts_with(&FRAME_START));
            let codes: Vec<u8> = headers.filter_map(|header| header.last().copied()).collect();
            assert_eq!(codes, [code], "{count} rows");
            // The reader compares the checksum of each header.
            let reader = StreamReader::try_new(bytes.as_slice(), None).expect("a stream");
            assert_eq!(reader.map(|batch| batch.expect("decodes")).collect::<Vec<_>>(), [rows]);
        }
    }
}
