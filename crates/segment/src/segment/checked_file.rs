//! Reads the bytes of a segment, and verifies their checksums before anything decodes them.

use std::{
    io::{self, Read},
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use lineate_storage::{blob::BlobFile, catch_panic};
use lineate_types::Hash;
use parquet::{
    errors::ParquetError,
    file::reader::{ChunkReader, Length},
};

use super::ReadCounts;
use crate::{Error, Result, key_index::CHECKSUM_BLOCK_BYTES};

/// A segment file for the Parquet decoder. The decoder converts errors to text, so the first error is kept here for
/// the caller.
#[derive(Clone)]
pub(super) struct CheckedFile {
    file: Arc<dyn BlobFile>,
    segment: Hash,
    checksums: Arc<[u32]>,
    failure: Arc<Mutex<Option<Error>>>,
    counts: Option<Arc<ReadCounts>>,
}

impl CheckedFile {
    pub(super) fn new(file: Arc<dyn BlobFile>, segment: Hash, checksums: Arc<[u32]>) -> Self {
        Self { file, segment, checksums, failure: Arc::default(), counts: None }
    }

    /// The same file, which counts what is read.
    pub(super) fn counting(&self, counts: &Arc<ReadCounts>) -> Self {
        Self { counts: Some(counts.clone()), ..self.clone() }
    }

    /// Counts a page that is decoded.
    pub(super) fn count_page(&self) {
        self.counts.iter().for_each(|counts| counts.add_page());
    }

    /// The same file with its own error slot, for one read.
    pub(super) fn for_one_read(&self) -> Self {
        Self { failure: Arc::default(), ..self.clone() }
    }

    /// Runs a decoder that reads this file. The Parquet library panics on some invalid bytes, which checksums do not rule out.
    ///
    /// # Errors
    /// The file cannot be read or is damaged. The decoder must not be used again.
    pub(super) fn decoding<T, E: std::error::Error>(
        &self,
        decode: impl FnOnce() -> Result<T, E>,
    ) -> Result<T> {
        // The message of a panic can contain values.
        let decoded = catch_panic(decode).map_err(|_| self.corrupt("it is not valid Parquet"))?;
        decoded.map_err(|cause| self.failure(&cause))
    }

    /// Returns the cause of a decoder failure: the first error of this file. If there is none, the checksums are valid
    /// but the data cannot be decoded.
    fn failure(&self, decoder_says: &dyn std::error::Error) -> Error {
        let kept = self.failure.lock().unwrap_or_else(PoisonError::into_inner).take();
        kept.unwrap_or_else(|| self.corrupt(decoder_says.to_string()))
    }

    /// Creates an error that says that this segment is damaged.
    pub(super) fn corrupt(&self, why: impl Into<String>) -> Error {
        Error::Corrupt { segment: self.segment, why: why.into() }
    }

    /// Reads and verifies all checksum blocks that contain a range, then returns the range.
    fn read(&self, range: Range<u64>) -> Result<Bytes> {
        if range.start > range.end || range.end > self.file.len() {
            let (start, end) = (range.start, range.end);
            let length = self.file.len();
            return Err(self.corrupt(format!("bytes {start} to {end} are beyond its {length} bytes")));
        }
        let block_bytes = CHECKSUM_BLOCK_BYTES as u64;
        let first_block = range.start / block_bytes;
        let start = first_block * block_bytes;
        let end = range.end.div_ceil(block_bytes).saturating_mul(block_bytes).min(self.file.len());
        self.counts.iter().for_each(|counts| counts.add_bytes(end - start));
        let mut bytes = self.file.read_scratch(start, (end - start) as usize)?;
        let checksums = self.checksums.get(first_block as usize..).unwrap_or_default();
        let first_damaged = |bytes: &[u8]| {
            let mut blocks = bytes.chunks(CHECKSUM_BLOCK_BYTES).enumerate();
            blocks.position(|(number, block)| checksums.get(number) != Some(&crc32c::crc32c(block)))
        };
        if let Some(number) = first_damaged(&bytes) {
            let other =
                self.file.read_other_copy(start, bytes.len(), &|bytes| first_damaged(bytes).is_none());
            let offset = start + number as u64 * block_bytes;
            bytes = other
                .ok_or_else(|| self.corrupt(format!("the bytes at {offset} do not match their checksum")))?;
        }
        Ok(bytes.slice((range.start - start) as usize..(range.end - start) as usize))
    }

    /// Reads a range of any size.
    pub(super) fn read_or_keep_failure(&self, range: Range<u64>) -> std::result::Result<Bytes, ParquetError> {
        self.read(range).map_err(|cause| {
            let text = cause.to_string();
            self.failure.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(cause);
            ParquetError::General(text)
        })
    }
}

impl Length for CheckedFile {
    fn len(&self) -> u64 {
        self.file.len()
    }
}

impl ChunkReader for CheckedFile {
    type T = CheckedReader;

    fn get_read(&self, start: u64) -> parquet::errors::Result<CheckedReader> {
        Ok(CheckedReader { file: self.clone(), offset: start, buffer: Bytes::new() })
    }

    /// Reads a page.
    fn get_bytes(&self, start: u64, length: usize) -> parquet::errors::Result<Bytes> {
        self.count_page();
        self.read_or_keep_failure(start..start.saturating_add(length as u64))
    }
}

/// Reads sequentially from an offset, one checksum block at a time.
pub(super) struct CheckedReader {
    file: CheckedFile,
    offset: u64,
    buffer: Bytes,
}

impl Read for CheckedReader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() {
            let block_bytes = CHECKSUM_BLOCK_BYTES as u64;
            let end = (self.offset / block_bytes + 1).saturating_mul(block_bytes).min(self.file.len());
            if self.offset >= end {
                return Ok(0);
            }
            self.buffer = self.file.read_or_keep_failure(self.offset..end).map_err(io::Error::other)?;
            self.offset = end;
        }
        let length = to.len().min(self.buffer.len());
        let now = self.buffer.split_to(length);
        if let Some(to) = to.get_mut(..length) {
            to.copy_from_slice(&now);
        }
        Ok(length)
    }
}
