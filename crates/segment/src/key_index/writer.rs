//! Writes a key index as a stream. Only the directory is kept in memory.

use std::io::Write;

use bytes::{BufMut, Bytes};
use lineate_storage::blob::{BlobInfo, BlobStore, BlobWriter};
use lineate_types::{Bucket, KeyError, limits};

use super::format::{
    BLOCK_BYTES, BLOCK_KEYS, BlockEntry, CHECKSUM_BLOCK_BYTES, Footer, HEADER_BYTES, MAGIC, VERSION,
    put_entry,
};
use crate::{Error, Result, error::write_error, run::KeyRef};

/// Computes the CRC-32C of each block of `CHECKSUM_BLOCK_BYTES` while a segment is written.
#[derive(Debug, Clone, Default)]
pub struct SegmentChecksums {
    checksums: Vec<u32>,
    current: u32,
    bytes: u64,
}

/// Writes keys in run order, with the number of rows per key.
pub struct KeyIndexWriter {
    blob: Box<dyn BlobWriter>,
    offset: u64,
    directory: Vec<BlockEntry>,
    block: Option<OpenBlock>,
    /// The bucket of the last key, and its rows. More of them may follow.
    pending: Option<(Bucket, u32)>,
    /// The bytes of the last key.
    last_key: Vec<u8>,
    keys: u64,
    /// The number of rows so far.
    rows: u32,
    /// The number of rows whose keys are in blocks.
    written_rows: u32,
}

struct OpenBlock {
    entry: BlockEntry,
    payload: Vec<u8>,
}

impl SegmentChecksums {
    /// Adds the next bytes of the segment.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let filled = (self.bytes % CHECKSUM_BLOCK_BYTES as u64) as usize;
            let (now, later) = bytes.split_at(bytes.len().min(CHECKSUM_BLOCK_BYTES - filled));
            self.current = crc32c::crc32c_append(self.current, now);
            self.bytes += now.len() as u64;
            if filled + now.len() == CHECKSUM_BLOCK_BYTES {
                self.checksums.push(std::mem::take(&mut self.current));
            }
            bytes = later;
        }
    }

    /// Returns the number of bytes so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn finish(mut self) -> (Vec<u32>, u64) {
        if !self.bytes.is_multiple_of(CHECKSUM_BLOCK_BYTES as u64) {
            self.checksums.push(self.current);
        }
        (self.checksums, self.bytes)
    }
}

impl KeyIndexWriter {
    /// Starts an index.
    ///
    /// # Errors
    /// The blob cannot be written.
    pub fn new(blobs: &dyn BlobStore) -> Result<Self> {
        let mut blob = blobs.writer()?;
        let mut header = Vec::with_capacity(HEADER_BYTES as usize);
        header.put_slice(&MAGIC);
        header.put_u32_le(VERSION);
        blob.write_all(&header).map_err(write_error)?;
        let offset = HEADER_BYTES;
        let (directory, block, pending) = (Vec::new(), None, None);
        let last_key = Vec::new();
        Ok(Self { blob, offset, directory, block, pending, last_key, keys: 0, rows: 0, written_rows: 0 })
    }

    /// Adds rows of a key, which must be the last key or a greater one.
    ///
    /// # Errors
    /// The key is less than the last one or too long, there are more than `u32::MAX` rows, or the blob cannot be
    /// written.
    pub fn push(&mut self, key: KeyRef<'_>, rows: u32) -> Result<()> {
        self.rows = self.rows.checked_add(rows).ok_or_else(|| Error::LimitExceeded {
            what: "rows of a segment",
            actual: u64::from(self.rows) + u64::from(rows),
            limit: u64::from(u32::MAX),
        })?;
        if let Some((bucket, pending_rows)) = &mut self.pending {
            let order = KeyRef { bucket: *bucket, bytes: &self.last_key }.cmp(&key);
            if order.is_eq() {
                *pending_rows += rows;
                return Ok(());
            }
            if order.is_gt() {
                return Err(Error::Invalid(
                    "the keys of a run must be in ascending order of bucket and key bytes".into(),
                ));
            }
        }
        if key.bytes.len() > limits::KEY_BYTES {
            return Err(KeyError::TooLong { bytes: key.bytes.len() }.into());
        }
        self.write_pending()?;
        self.pending = Some((key.bucket, rows));
        self.last_key.clear();
        self.last_key.extend_from_slice(key.bytes);
        Ok(())
    }

    /// Returns the number of rows so far.
    pub fn rows(&self) -> u32 {
        self.rows
    }

    /// Returns the number of keys so far.
    pub fn keys(&self) -> u64 {
        self.keys + u64::from(self.pending.is_some())
    }

    /// Completes the index with the checksums of the segment, and makes it durable.
    ///
    /// # Errors
    /// The blob cannot be written.
    pub fn finish(self, checksums: SegmentChecksums) -> Result<BlobInfo> {
        Ok(self.complete(checksums)?.finish()?)
    }

    /// Completes the index with the checksums of the segment. Returns its blob, which is not durable yet.
    ///
    /// # Errors
    /// The blob cannot be written.
    pub(crate) fn complete(mut self, checksums: SegmentChecksums) -> Result<Box<dyn BlobWriter>> {
        self.write_pending()?;
        self.close_block()?;
        let (checksums, segment_bytes) = checksums.finish();
        let mut tail = Vec::with_capacity(checksums.len() * 4);
        checksums.iter().for_each(|checksum| tail.put_u32_le(*checksum));
        let directory_offset = self.offset + tail.len() as u64;
        self.directory.iter().for_each(|entry| entry.write(&mut tail));
        let footer = Footer {
            checksums_offset: self.offset,
            directory_offset,
            segment_bytes,
            keys: self.keys,
            rows: u64::from(self.rows),
            blocks: self.directory.len() as u64,
            tail_checksum: crc32c::crc32c(&tail),
        };
        footer.write(&mut tail);
        self.blob.write_all(&tail).map_err(write_error)?;
        Ok(self.blob)
    }

    /// Writes the pending key to a block, once all its rows are known.
    fn write_pending(&mut self) -> Result<()> {
        let Some((bucket, rows)) = self.pending.take() else { return Ok(()) };
        let is_full = |block: &OpenBlock| {
            usize::from(block.entry.keys) >= BLOCK_KEYS
                || block.payload.len() >= BLOCK_BYTES
                || block.entry.bucket != bucket
        };
        if self.block.as_ref().is_some_and(is_full) {
            self.close_block()?;
        }
        let first_row = self.written_rows;
        let block = self.block.get_or_insert_with(|| OpenBlock {
            entry: BlockEntry {
                bucket,
                keys: 0,
                first_row,
                offset: self.offset,
                bytes: 0,
                checksum: 0,
                first_key: Bytes::copy_from_slice(&self.last_key),
            },
            payload: Vec::with_capacity(BLOCK_BYTES * 2),
        });
        put_entry(&self.last_key, rows, &mut block.payload);
        block.entry.keys += 1;
        self.keys += 1;
        self.written_rows += rows;
        Ok(())
    }

    fn close_block(&mut self) -> Result<()> {
        let Some(OpenBlock { mut entry, payload }) = self.block.take() else { return Ok(()) };
        entry.bytes = payload.len() as u32;
        entry.checksum = crc32c::crc32c(&payload);
        self.blob.write_all(&payload).map_err(write_error)?;
        self.offset += payload.len() as u64;
        self.directory.push(entry);
        Ok(())
    }
}
