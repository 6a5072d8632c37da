//! Reads pages that follow each other together.
//!
//! The Parquet decoder asks for one page after the other. Checksums belong to blocks that can be larger than a page, so reading each page
//! alone would read and check some blocks twice.

use std::{
    ops::Range,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use parquet::{
    errors::Result as ParquetResult,
    file::{
        metadata::ParquetMetaData,
        page_index::offset_index::PageLocation,
        reader::{ChunkReader, Length},
    },
};

use super::checked_file::{CheckedFile, CheckedReader};
use crate::key_index::CHECKSUM_BLOCK_BYTES;

/// Bytes that are read together, at most. A larger page is read alone.
const AHEAD_BYTES: u64 = 512 * 1024;
/// Bytes that are read ahead for all columns together, if they are decoded side by side.
const ALL_AHEAD_BYTES: u64 = 16 * AHEAD_BYTES;

/// A segment file of which some pages are read in turn.
pub(super) struct ReadAhead {
    file: CheckedFile,
    /// Where these pages are. Others are read one by one.
    in_turn: Vec<Range<u64>>,
    /// The bytes that were read last, and where they begin: one buffer for all ranges, or one for each.
    last: Vec<Mutex<(u64, Bytes)>>,
}

impl ReadAhead {
    /// Reads ahead in some ranges of a file, which are decoded one after the other.
    pub(super) fn new(file: &CheckedFile, in_turn: Vec<Range<u64>>) -> Self {
        Self { file: file.clone(), in_turn, last: vec![Mutex::default()] }
    }

    /// Like [`Self::new`], for a decoder that alternates between the ranges.
    pub(super) fn side_by_side(file: &CheckedFile, in_turn: Vec<Range<u64>>) -> Self {
        let last = in_turn.iter().map(|_| Mutex::default()).collect();
        Self { file: file.clone(), in_turn, last }
    }

    /// Returns the range of some pages that follow each other, or `None` if there are none.
    pub(super) fn range_of(pages: &[PageLocation]) -> Option<Range<u64>> {
        let (first, last) = (pages.first()?, pages.last()?);
        let last_bytes = u64::from(last.compressed_page_size.max(0).unsigned_abs());
        Some(first.offset.max(0).unsigned_abs()..last.offset.max(0).unsigned_abs().saturating_add(last_bytes))
    }

    /// Reads a page of the range `in_turn`, whose bytes are kept in `last`.
    fn read(
        &self,
        page: Range<u64>,
        in_turn: &Range<u64>,
        last: &Mutex<(u64, Bytes)>,
    ) -> ParquetResult<Bytes> {
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        let (start, bytes) = &*last;
        if page.start < *start || page.end > start + bytes.len() as u64 {
            // Releases the memory first, so that it can be used again.
            *last = Default::default();
            let block_bytes = CHECKSUM_BLOCK_BYTES as u64;
            let ahead_bytes = AHEAD_BYTES.min(ALL_AHEAD_BYTES / self.last.len() as u64);
            let end = in_turn.end.min(page.start / block_bytes * block_bytes + ahead_bytes).max(page.end);
            *last = (page.start, self.file.read_or_keep_failure(page.start..end)?);
        }
        let (start, bytes) = &*last;
        Ok(bytes.slice((page.start - start) as usize..(page.end - start) as usize))
    }
}

impl Length for ReadAhead {
    fn len(&self) -> u64 {
        self.file.len()
    }
}

impl ChunkReader for ReadAhead {
    type T = CheckedReader;

    fn get_read(&self, start: u64) -> ParquetResult<CheckedReader> {
        self.file.get_read(start)
    }

    /// Reads a page.
    fn get_bytes(&self, start: u64, length: usize) -> ParquetResult<Bytes> {
        let page = start..start.saturating_add(length as u64);
        let mut ranges = self.in_turn.iter().zip(self.last.iter().cycle());
        match ranges.find(|(range, _)| range.start <= page.start && page.end <= range.end) {
            Some((in_turn, last)) => {
                self.file.count_page();
                self.read(page, in_turn, last)
            }
            None => self.file.get_bytes(start, length),
        }
    }
}

/// Returns where the pages are that have some rows of some root columns: a range for each column of a row group.
pub(super) fn pages_of(metadata: &ParquetMetaData, rows: &Range<u32>, roots: &[usize]) -> Vec<Range<u64>> {
    let schema = metadata.file_metadata().schema_descr();
    let (mut ranges, mut group_end) = (Vec::new(), 0_u64);
    for (number, group) in metadata.row_groups().iter().enumerate() {
        let group_start = group_end;
        group_end += group.num_rows().max(0).unsigned_abs();
        let wanted = group_start.max(u64::from(rows.start))..group_end.min(u64::from(rows.end));
        if wanted.is_empty() {
            continue;
        }
        let index = metadata.page_index_for_row_group(number);
        for leaf in 0..schema.num_columns() {
            if !roots.contains(&schema.get_column_root_idx(leaf)) {
                continue;
            }
            let Some(pages) = index.page_locations(leaf) else { continue };
            let first_row = |page: &PageLocation| group_start + page.first_row_index.max(0).unsigned_abs();
            let first = pages.partition_point(|page| first_row(page) <= wanted.start).saturating_sub(1);
            let end = pages.partition_point(|page| first_row(page) < wanted.end);
            ranges.extend(pages.get(first..end).and_then(ReadAhead::range_of));
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lineate_storage::blob::{BlobStore, MemBlobs};
    use lineate_types::Hash;

    use super::*;
    use crate::segment::ReadCounts;

    #[test]
    fn pages_in_turn_are_read_together_and_others_alone() {
        let content: Vec<u8> = (0..2_000_000_u32).map(|byte| (byte / 7) as u8).collect();
        let blobs = MemBlobs::new();
        let name = blobs.put(&content).expect("room").hash;
        let checksums = content.chunks(CHECKSUM_BLOCK_BYTES).map(crc32c::crc32c).collect();
        let counts = Arc::new(ReadCounts::default());
        let file =
            CheckedFile::new(blobs.open(&name).expect("just written"), Hash::of(b"a segment"), checksums);
        let file = ReadAhead::new(&file.counting(&counts), vec![1_000..1_500_000, 1_600_000..1_600_010]);
        let read = |start: usize, length: usize| {
            let before = counts.bytes();
            let page = file.get_bytes(start as u64, length).expect("whole");
            assert_eq!(page, &content[start..start + length]);
            counts.bytes() - before
        };
        for start in (1_000..1_500_000).step_by(9_990) {
            read(start, 9_990.min(1_500_000 - start));
        }
        assert!(counts.bytes() < 1_600_000, "{} bytes", counts.bytes());
        assert_eq!(read(1_600_000, 10), CHECKSUM_BLOCK_BYTES as u64);
        assert_eq!(read(1_600_004, 6), 0, "it is in memory");
        assert_eq!(read(1_600_004, 7), CHECKSUM_BLOCK_BYTES as u64, "it is not in a range");
        read(1_000, 1_400_000);
        assert_eq!(counts.pages(), 155);
        assert!(file.get_bytes(1_999_999, 2).is_err());
    }
}
