//! Reads Avro container files (Avro 1.12, "Object Container Files").
//!
//! The library decodes the rows. The blocks are cut and unpacked here, because its reader of files unpacks without a limit, takes a truncated
//! block for the end, and never returns from a block that has more bytes than rows.

use std::{
    borrow::Cow,
    io::{self, BufReader, Read},
};

use arrow::{array::RecordBatch, error::ArrowError};
use arrow_avro::{
    compression::CompressionCodec,
    reader::{ReaderBuilder, read_header_info},
};
use lineate_storage::catch_panic;
use lineate_types::{limits, phrase};

use super::{
    ForeignFile, Losses, TypedBatches,
    avro_sizes::Sizes,
    unpacking::{check_unpacked, xz_decoder},
};
use crate::{Error, Result, conversion_error::excerpt};

/// The first bytes of a file.
pub(super) const MAGIC: &[u8] = b"Obj\x01";
const SCHEMA_KEY: &[u8] = b"avro.schema";
/// The size of the marker after each block.
const MARKER_BYTES: usize = 16;
/// The most bytes of the two numbers before a block.
const COUNTS_BYTES: u64 = 20;
/// The most bytes of a block, packed or unpacked.
const BLOCK_BYTES: usize = limits::INTAKE_LEAST_BYTES;

pub(super) fn open(file: &ForeignFile) -> Result<TypedBatches> {
    let start = BufReader::new(file.reader(0).take(limits::INTAKE_TEXT_BYTES as u64));
    let header = guarded(|| Ok(read_header_info(start)?))?;
    let (codec, text) = guarded(|| Ok((header.compression()?, header.writer_schema()?.json_string)))?;
    let sizes =
        Sizes::of(&text).map_err(|why| Error::Format(phrase!("the schema of the avro file {why}")))?;
    let plain_header = [
        MAGIC,
        &encoded(1),
        &encoded(SCHEMA_KEY.len() as u64),
        SCHEMA_KEY,
        &encoded(text.len() as u64),
        text.as_bytes(),
        &encoded(0),
        &header.sync(),
    ]
    .concat();
    let schema = guarded(|| Ok(ReaderBuilder::new().build(plain_header.as_slice())?.schema()))?;
    let (offset, marker) = (header.header_len(), header.sync());
    let blocks = Blocks { file: file.clone(), offset, marker, codec, sizes, plain_header, unpacked: 0 };
    Ok(TypedBatches { schema, batches: Box::new(blocks), total_rows: None, losses: Losses::default() })
}

struct Blocks {
    file: ForeignFile,
    /// Where the next block begins.
    offset: u64,
    marker: [u8; MARKER_BYTES],
    codec: Option<CompressionCodec>,
    sizes: Sizes,
    /// The header of a file with the same schema and marker, and no compression.
    plain_header: Vec<u8>,
    /// The bytes of the blocks so far, unpacked.
    unpacked: u64,
}

impl Blocks {
    /// Decodes as many blocks as make a batch.
    fn step(&mut self) -> Result<Option<RecordBatch>> {
        let (mut rows, mut data) = (0, Vec::new());
        while self.offset < self.file.bytes()
            && rows < limits::INTAKE_BATCH_ROWS as u64
            && self.sizes.decoded_bytes(rows, data.len()) < limits::INTAKE_BATCH_BYTES as u64
        {
            rows += self.add_block(&mut data)?;
        }
        if rows == 0 {
            return Ok(None);
        }
        // With twice the rows declared, bytes that are left over are decoded as a second batch, or fail.
        let counts = [encoded(2 * rows), encoded(data.len() as u64)].concat();
        let parts = self.plain_header.as_slice().chain(counts.as_slice()).chain(data.as_slice());
        let (batch, has_more) = guarded(|| {
            let builder = ReaderBuilder::new().with_batch_size(usize::try_from(rows).unwrap_or(usize::MAX));
            let mut batches = builder.build(parts.chain(self.marker.as_slice()))?;
            Ok((batches.next().transpose()?, batches.next().is_some()))
        })?;
        batch.filter(|batch| batch.num_rows() as u64 == rows && !has_more).map(Some).ok_or_else(miscounted)
    }

    /// Appends the next block, unpacked. Returns the number of its rows.
    fn add_block(&mut self, data: &mut Vec<u8>) -> Result<u64> {
        let head =
            self.file.read_at(self.offset, (self.file.bytes() - self.offset).min(COUNTS_BYTES) as usize)?;
        let mut rest = head.as_ref();
        let counts = decoded(&mut rest).zip(decoded(&mut rest));
        let (rows, length) = counts.ok_or_else(|| damaged("a block has no size"))?;
        let length =
            usize::try_from(length).ok().filter(|length| *length <= BLOCK_BYTES).ok_or_else(too_large)?;
        let start = self.offset + (head.len() - rest.len()) as u64;
        let block = self.file.read_at(start, length + MARKER_BYTES)?;
        let packed = block.strip_suffix(&self.marker).ok_or_else(|| damaged("a block lacks its marker"))?;
        self.offset = start + block.len() as u64;
        self.file.set_bytes_read(self.offset);

        let block = unpack(self.codec, packed).map_err(|cause| damaged(excerpt(&cause.to_string())))?;
        let limit = limits::intake_bytes(self.file.bytes()).min(limits::INTAKE_MESSAGE_BYTES as u64);
        let block = block
            .filter(|block| self.sizes.decoded_bytes(rows, block.len()) <= limit)
            .ok_or_else(too_large)?;
        if rows > block.len() as u64 || rows == 0 && !block.is_empty() {
            return Err(miscounted());
        }
        self.unpacked += block.len() as u64;
        check_unpacked(self.unpacked, self.offset)
            .map_err(|cause| Error::Format(cause.to_string().into()))?;
        data.extend_from_slice(&block);
        Ok(rows)
    }
}

impl Iterator for Blocks {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().inspect_err(|_| self.offset = self.file.bytes()).transpose()
    }
}

/// Returns `None` if the block has more than [`BLOCK_BYTES`].
fn unpack(codec: Option<CompressionCodec>, packed: &[u8]) -> io::Result<Option<Cow<'_, [u8]>>> {
    let decoder: Box<dyn Read + '_> = match codec {
        None => return Ok(Some(packed.into())),
        Some(CompressionCodec::Snappy) => return Ok(unpack_snappy(packed)?.map(Cow::Owned)),
        Some(CompressionCodec::Deflate) => Box::new(flate2::bufread::DeflateDecoder::new(packed)),
        Some(CompressionCodec::ZStandard) => Box::new(zstd::Decoder::with_buffer(packed)?),
        Some(CompressionCodec::Bzip2) => Box::new(bzip2::bufread::BzDecoder::new(packed)),
        Some(CompressionCodec::Xz) => Box::new(xz_decoder(packed)?),
    };
    let mut block = Vec::new();
    decoder.take(BLOCK_BYTES as u64 + 1).read_to_end(&mut block)?;
    Ok((block.len() <= BLOCK_BYTES).then_some(block.into()))
}

/// Such a block ends with the checksum of its unpacked bytes.
fn unpack_snappy(block: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let (packed, checksum) = block.split_last_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
    if snap::raw::decompress_len(packed)? > BLOCK_BYTES {
        return Ok(None);
    }
    let (block, mut found) = (snap::raw::Decoder::new().decompress_vec(packed)?, flate2::Crc::new());
    found.update(&block);
    if found.sum() != u32::from_be_bytes(*checksum) {
        return Err(io::Error::other("the checksum of a block is wrong"));
    }
    Ok(Some(block))
}

/// A number as Avro writes it: doubled, in groups of seven bits.
fn encoded(number: u64) -> Vec<u8> {
    let (mut rest, mut bytes) = (number << 1, Vec::new());
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

/// Takes such a number. Returns `None` if it is negative or has no end.
fn decoded(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(9).position(|byte| *byte < 0x80)?;
    let doubled =
        bytes.split_off(..=last)?.iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f));
    (doubled & 1 == 0).then_some(doubled >> 1)
}

/// Runs the library, which can panic on a damaged file.
fn guarded<T>(decode: impl FnOnce() -> std::result::Result<T, ArrowError>) -> Result<T> {
    let result = catch_panic(decode).and_then(|result| result.map_err(|cause| cause.to_string()));
    let shown = |why: String| why.chars().take(200).flat_map(char::escape_debug).collect::<String>();
    result.map_err(|why| Error::Format(phrase!("the avro file is damaged or not supported: {}", shown(why))))
}

fn damaged(why: impl std::fmt::Display) -> Error {
    Error::Format(phrase!("the avro file is truncated or damaged: {why}"))
}

fn miscounted() -> Error {
    damaged("a block does not have the rows that it declares")
}

fn too_large() -> Error {
    Error::Format(
        "a block of the avro file is too large; if it is not damaged, write it with smaller blocks".into(),
    )
}
