//! Reads a key index: the whole directory on opening, and single blocks on demand.

use std::{
    ops::Range,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::{Buf, Bytes};
use lineate_storage::blob::{BlobFile, BlobStore};
use lineate_types::Hash;

use super::filter::KeyFilter;
use super::format::{
    BlockEntry, CHECKSUM_BLOCK_BYTES, FOOTER_BYTES, Footer, HEADER_BYTES, MAGIC, VERSION, take_entry,
};
use crate::{
    Error, Result,
    run::{KeyRef, KeyTable},
};

/// Blocks that are read together have at most this many bytes.
const READ_BYTES: u64 = 256 * 1024;
/// An index gets its filter when it was asked for so many keys. Fewer are not worth reading it.
const KEYS_BEFORE_FILTER: usize = 256;
/// An index with more keys gets no filter. So a filter takes at most 2.8 MB, until its index is closed.
const BLOOM_KEYS: u64 = 2 * 1024 * 1024;

/// An open key index. Cheap to share; a lookup reads one block.
pub struct KeyIndex {
    file: Arc<dyn BlobFile>,
    hash: Hash,
    footer: Footer,
    directory: Vec<BlockEntry>,
    checksums: Arc<[u32]>,
    filter: OnceLock<KeyFilter>,
    /// How many keys were to be ruled out while there was no filter.
    unfiltered_keys: AtomicUsize,
}

/// The position of a key's rows in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyRows {
    /// The number of the first row.
    pub first: u32,
    /// The number of rows, at least one.
    pub count: u32,
}

impl KeyIndex {
    /// Opens an index, and checks its header, directory and footer.
    ///
    /// # Errors
    /// The blob is missing, cannot be read, is damaged or has another format version.
    pub fn open(blobs: &dyn BlobStore, hash: &Hash) -> Result<Self> {
        let file = blobs.open(hash)?;
        let corrupt = |why: String| Error::Corrupt { segment: *hash, why };
        let length = file.len();
        let footer_offset = length.checked_sub(FOOTER_BYTES as u64).filter(|offset| *offset >= HEADER_BYTES);
        let Some(footer_offset) = footer_offset else {
            return Err(corrupt(format!("a key index of {length} bytes is truncated")));
        };
        let header = file.read_at(0, HEADER_BYTES as usize)?;
        let expected_header: Vec<u8> = MAGIC.into_iter().chain(VERSION.to_le_bytes()).collect();
        if header != expected_header {
            return Err(corrupt("its header is not that of a key index of this version".to_owned()));
        }
        let footer = Footer::read(&file.read_at(footer_offset, FOOTER_BYTES)?).map_err(corrupt)?;

        let ascends =
            [HEADER_BYTES, footer.checksums_offset, footer.directory_offset, footer_offset].is_sorted();
        if !ascends {
            return Err(corrupt("the parts of its footer overlap".to_owned()));
        }
        let tail_bytes = (footer_offset - footer.checksums_offset) as usize;
        let mut tail = file.read_at(footer.checksums_offset, tail_bytes)?;
        if crc32c::crc32c(&tail) != footer.tail_checksum {
            return Err(corrupt("its directory does not match its checksum".to_owned()));
        }
        let checksums = tail.split_to((footer.directory_offset - footer.checksums_offset) as usize);
        let directory = read_directory(tail, &footer).map_err(corrupt)?;
        let checksums = read_checksums(checksums, &footer).map_err(corrupt)?;
        Ok(Self {
            file,
            hash: *hash,
            footer,
            directory,
            checksums,
            filter: OnceLock::new(),
            unfiltered_keys: AtomicUsize::new(0),
        })
    }

    /// Returns the number of keys.
    pub fn keys(&self) -> u64 {
        self.footer.keys
    }

    /// Returns the number of rows in the segment.
    pub fn rows(&self) -> u64 {
        self.footer.rows
    }

    /// Returns the size of the segment in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.footer.segment_bytes
    }

    /// Returns the checksums of the segment, one per [`CHECKSUM_BLOCK_BYTES`].
    pub(crate) fn checksums(&self) -> &Arc<[u32]> {
        &self.checksums
    }

    /// Returns the rows of a key, or `None` if the segment does not contain the key.
    ///
    /// # Errors
    /// The block cannot be read or is damaged.
    pub fn find(&self, key: KeyRef<'_>) -> Result<Option<KeyRows>> {
        Ok(self.find_all([key])?.first().map(|(_, rows)| *rows))
    }

    /// Looks up several keys, which must be in ascending order. Returns the existing ones with their rows. Reads each
    /// block only once.
    ///
    /// # Errors
    /// A block cannot be read or is damaged.
    pub fn find_all<'k>(
        &self,
        keys: impl IntoIterator<Item = KeyRef<'k>>,
    ) -> Result<Vec<(KeyRef<'k>, KeyRows)>> {
        let mut found = Vec::new();
        let mut last: Option<(usize, Bytes)> = None;
        for key in keys {
            let Some(position) = self.directory.partition_point(|entry| entry.key() <= key).checked_sub(1)
            else {
                continue;
            };
            let Some(entry) = self.directory.get(position).filter(|entry| entry.bucket == key.bucket) else {
                continue;
            };
            let block = match last.take() {
                Some((held, block)) if held == position => block,
                _ => self.read_block(entry)?,
            };
            found.extend(self.find_in_block(entry, &block, key)?.map(|rows| (key, rows)));
            last = Some((position, block));
        }
        Ok(found)
    }

    /// See [`RowSource::possible_keys`](crate::run::RowSource::possible_keys).
    pub(crate) fn possible_keys<'k>(&self, keys: &[KeyRef<'k>]) -> Vec<KeyRef<'k>> {
        if self.filter.get().is_none() && self.keys() <= BLOOM_KEYS {
            // Only the caller that reaches the number builds the filter. The others go on without it.
            let before = self.unfiltered_keys.fetch_add(keys.len(), Ordering::Relaxed);
            if (before..before + keys.len()).contains(&KEYS_BEFORE_FILTER) {
                match self.build_filter() {
                    Ok(filter) => drop(self.filter.set(filter)),
                    // A caller that needs the unreadable block reports it.
                    Err(_) => self.unfiltered_keys.store(0, Ordering::Relaxed),
                }
            }
        }
        let filter = self.filter.get();
        keys.iter().copied().filter(|key| filter.is_none_or(|filter| filter.may_have(key.bytes))).collect()
    }

    fn build_filter(&self) -> Result<KeyFilter> {
        let mut filter = KeyFilter::new(self.keys() as usize);
        self.visit_blocks(&self.directory, |entry, mut block| {
            for _ in 0..entry.keys {
                filter.add(self.take_entry(&mut block)?.0);
            }
            Ok(())
        })?;
        Ok(filter)
    }

    /// Returns the greatest wanted key, or no bytes if there is none. All wanted keys must be within `bounds`.
    ///
    /// # Errors
    /// A block cannot be read or is damaged.
    pub fn greatest_key(&self, bounds: &Range<&[u8]>, is_wanted: fn(&[u8]) -> bool) -> Result<Vec<u8>> {
        let mut greatest: Vec<u8> = Vec::new();
        for bucket in self.directory.chunk_by(|one, next| one.bucket == next.bucket) {
            // Read backwards, until the earlier blocks can only have lesser keys.
            for entry in bucket.iter().rev().skip_while(|entry| entry.key().bytes >= bounds.end) {
                let block = self.read_block(entry)?;
                let mut rest: &[u8] = &block;
                for _ in 0..entry.keys {
                    let (key, _) = self.take_entry(&mut rest)?;
                    if key > greatest.as_slice() && is_wanted(key) {
                        key.clone_into(&mut greatest);
                    }
                }
                let first = entry.key().bytes;
                if first <= bounds.start || first <= greatest.as_slice() {
                    break;
                }
            }
        }
        Ok(greatest)
    }

    fn find_in_block(
        &self,
        entry: &BlockEntry,
        mut block: &[u8],
        key: KeyRef<'_>,
    ) -> Result<Option<KeyRows>> {
        let mut first = entry.first_row;
        for _ in 0..entry.keys {
            let (bytes, count) = self.take_entry(&mut block)?;
            if bytes == key.bytes {
                return Ok(Some(KeyRows { first, count }));
            }
            first = first.checked_add(count).ok_or_else(|| self.corrupt("it declares too many rows"))?;
        }
        Ok(None)
    }

    /// Returns all keys and the number of the first row of each. The last number is the total number of rows.
    ///
    /// # Errors
    /// A block cannot be read or is damaged, or the counts do not add up.
    pub fn load(&self) -> Result<(KeyTable, Vec<u32>)> {
        let (keys, starts) = self.load_blocks(0..self.directory.len())?;
        let rows = starts.last().copied().map(u64::from);
        if keys.len() as u64 != self.footer.keys || rows != Some(self.footer.rows) {
            return Err(self.corrupt("the number of keys or rows in its blocks does not match its footer"));
        }
        Ok((keys, starts))
    }

    /// Like [`Self::load`], but only for keys in a range of buckets, end exclusive. Reads no other blocks.
    ///
    /// # Errors
    /// Those of [`Self::load`].
    pub fn load_buckets(&self, buckets: Range<u16>) -> Result<(KeyTable, Vec<u32>)> {
        let start = self.directory.partition_point(|entry| entry.bucket.0 < buckets.start);
        let end = self.directory.partition_point(|entry| entry.bucket.0 < buckets.end);
        self.load_blocks(start..end.max(start))
    }

    /// Returns the keys of some blocks and the number of the first row of each. The last number is the end of the last
    /// rows.
    fn load_blocks(&self, blocks: Range<usize>) -> Result<(KeyTable, Vec<u32>)> {
        let entries = self.directory.get(blocks.clone());
        let entries = entries.expect("invariant: the blocks come from the directory");
        let count = entries.iter().map(|entry| usize::from(entry.keys)).sum();
        let mut keys = KeyTable::with_capacity(count);
        let mut starts = Vec::with_capacity(count + 1);
        let first_row = |block: usize| self.directory.get(block).map(|entry| entry.first_row);
        let mut row = if blocks.start == 0 { 0 } else { first_row(blocks.start).unwrap_or(0) };
        self.visit_blocks(entries, |entry, mut block| {
            if entry.first_row != row {
                return Err(self.corrupt("the rows of its blocks are not contiguous"));
            }
            for _ in 0..entry.keys {
                let (bytes, count) = self.take_entry(&mut block)?;
                keys.push(KeyRef { bucket: entry.bucket, bytes })
                    .map_err(|_| self.corrupt("its keys are not in ascending order"))?;
                starts.push(row);
                row = row.checked_add(count).ok_or_else(|| self.corrupt("it declares too many rows"))?;
            }
            Ok(())
        })?;
        starts.push(row);
        if !entries.is_empty() && first_row(blocks.end).is_some_and(|next| next != row) {
            return Err(self.corrupt("the rows of its blocks are not contiguous"));
        }
        Ok((keys, starts))
    }

    /// Calls `visit` with each of some consecutive blocks. Most blocks are small, so many are read at once.
    fn visit_blocks(
        &self,
        mut entries: &[BlockEntry],
        mut visit: impl FnMut(&BlockEntry, &[u8]) -> Result<()>,
    ) -> Result<()> {
        while let Some(first) = entries.first() {
            // Each block begins where the one before it ends.
            let is_near =
                |entry: &BlockEntry| entry.offset - first.offset + u64::from(entry.bytes) <= READ_BYTES;
            let (now, later) = entries.split_at(entries.partition_point(is_near).max(1));
            let length = now.iter().map(|entry| entry.bytes as usize).sum();
            let read = self.file.read_scratch(first.offset, length)?;
            let mut rest: &[u8] = &read;
            for entry in now {
                let (block, tail) = rest.split_at(entry.bytes as usize);
                visit(entry, self.other_if_damaged(entry, block)?.as_deref().unwrap_or(block))?;
                rest = tail;
            }
            entries = later;
        }
        Ok(())
    }

    fn read_block(&self, entry: &BlockEntry) -> Result<Bytes> {
        let block = self.file.read_at(entry.offset, entry.bytes as usize)?;
        Ok(self.other_if_damaged(entry, &block)?.unwrap_or(block))
    }

    /// Verifies a block. If it is damaged, returns it from another copy of the file.
    fn other_if_damaged(&self, entry: &BlockEntry, block: &[u8]) -> Result<Option<Bytes>> {
        let is_intact = |block: &[u8]| crc32c::crc32c(block) == entry.checksum;
        if is_intact(block) {
            return Ok(None);
        }
        let damaged = || self.corrupt(&format!("the block at {} does not match its checksum", entry.offset));
        self.file.read_other_copy(entry.offset, block.len(), &is_intact).map(Some).ok_or_else(damaged)
    }

    fn take_entry<'b>(&self, block: &mut &'b [u8]) -> Result<(&'b [u8], u32)> {
        let entry = take_entry(block).filter(|(_, rows)| *rows > 0);
        entry.ok_or_else(|| self.corrupt("a block has fewer keys than its directory declares"))
    }

    fn corrupt(&self, why: &str) -> Error {
        Error::Corrupt { segment: self.hash, why: why.to_owned() }
    }
}

/// Reads the directory and checks that its blocks fill the blob and ascend.
fn read_directory(mut bytes: Bytes, footer: &Footer) -> Result<Vec<BlockEntry>, String> {
    let mut directory: Vec<BlockEntry> = Vec::new();
    let mut offset = HEADER_BYTES;
    while bytes.has_remaining() {
        let entry = BlockEntry::read(&mut bytes).ok_or("its directory is truncated")?;
        if entry.offset != offset || directory.last().is_some_and(|last| last.key() >= entry.key()) {
            return Err("the blocks of its directory do not follow one another".to_owned());
        }
        offset += u64::from(entry.bytes);
        directory.push(entry);
    }
    let keys: u64 = directory.iter().map(|entry| u64::from(entry.keys)).sum();
    if offset != footer.checksums_offset || directory.len() as u64 != footer.blocks || keys != footer.keys {
        return Err("its directory holds another number of blocks or keys than its footer says".to_owned());
    }
    Ok(directory)
}

fn read_checksums(mut bytes: Bytes, footer: &Footer) -> Result<Arc<[u32]>, String> {
    let expected = footer.segment_bytes.div_ceil(CHECKSUM_BLOCK_BYTES as u64);
    if expected.checked_mul(4) != Some(bytes.len() as u64) {
        return Err(format!("it holds {} bytes of checksums; expected {expected} of 4 bytes", bytes.len()));
    }
    Ok(std::iter::from_fn(|| bytes.try_get_u32_le().ok()).collect())
}

#[cfg(test)]
mod tests {
    use lineate_storage::blob::MemBlobs;
    use lineate_types::Bucket;

    use super::*;
    use crate::key_index::{KeyIndexWriter, SegmentChecksums};

    #[test]
    fn a_filter_passes_all_stored_keys_and_few_others() {
        let texts: Vec<String> = (0..4_000).map(|number| format!("{number:036}")).collect();
        let key =
            |number: usize| KeyRef { bucket: Bucket((number % 3) as u16), bytes: texts[number].as_bytes() };
        let mut stored: Vec<KeyRef<'_>> = (0..4_000).step_by(2).map(key).collect();
        stored.sort_unstable();
        let absent: Vec<KeyRef<'_>> = (1..4_000).step_by(2).map(key).collect();
        let blobs = MemBlobs::new();
        let mut writer = KeyIndexWriter::new(&blobs).unwrap();
        stored.iter().for_each(|key| writer.push(*key, 1).unwrap());
        let mut checksums = SegmentChecksums::default();
        checksums.update(b"a segment");
        let index = KeyIndex::open(&blobs, &writer.finish(checksums).unwrap().hash).unwrap();

        assert_eq!(index.possible_keys(&absent[..10]).len(), 10);
        assert!(index.possible_keys(&absent).len() < 100);
        assert_eq!(index.possible_keys(&stored), stored);
        let bounds = key(0).bytes..key(3_999).bytes;
        assert_eq!(index.greatest_key(&bounds, |_| true).unwrap(), key(3_998).bytes);
        assert_eq!(index.greatest_key(&bounds, |bytes| bytes[32] == b'1').unwrap(), key(1_998).bytes);
        assert!(index.greatest_key(&bounds, |_| false).unwrap().is_empty());
        let middle = key(1_000).bytes..key(2_000).bytes;
        assert_eq!(index.greatest_key(&middle, |bytes| bytes.ends_with(b"1000")).unwrap(), key(1_000).bytes);
    }
}
