//! Reads a row file. All numbers are little-endian.
//!
//! | part | content |
//! |---|---|
//! | blocks | records in ascending order of their keys: the key, the size of its rows (4 bytes), and the [rows](super::run) |
//! | [`Tail`] | in CBOR, with the first key, the size and the CRC-32C of each block |
//! | last 12 bytes | the offset of the tail, and its CRC-32C |
//!
//! A key is its bucket (2 bytes), its size (2 bytes) and its bytes. A record without rows says that its key has too many for the file.
//! Nothing is synced, because the checksums find whatever a crash has left.

use std::{
    io,
    ops::Range,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Buf;
use lineate_segment::{
    packed::RowPacker,
    run::{KeyRef, KeyTable},
    segment::SegmentInfo,
};
use lineate_state::rows::{History, Rows};
use lineate_types::{Bucket, BucketRange, HistoryId, TimestampUs, Withdrawals, WithdrawnSpan};
use minicbor::{Decode, Encode};
use parking_lot::RwLock;

use super::{Basis, FileId, FileRun, descriptors::PooledFile, run::Draft};
use crate::table::TableId;

/// The bytes after the tail.
const END_BYTES: u64 = 12;
/// The approximate number of bytes that count as a row when a file is read in steps.
const ROW_BYTES: u64 = 256;

/// A file that can be read. Only the first key of each block is in memory.
pub(crate) struct RowFile {
    pub(crate) contents: Contents,
    pub(crate) basis: Basis,
    pub(crate) counts: Counts,
    pub(super) packer: Arc<RowPacker>,
    pooled: PooledFile,
    first_keys: KeyTable,
    /// The start of each block, and the end of the last.
    offsets: Vec<u64>,
    checksums: Vec<u32>,
    is_discarded: AtomicBool,
    /// The segments that compactions were found to have made of its sources alone.
    successors: RwLock<Vec<SegmentInfo>>,
    /// What it stood for in the last manifest that it was compared with. So a removal from other segments does not end it.
    latest: RwLock<Sources>,
}

/// What a file stands for.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Contents {
    /// See [`TableId::encode`].
    #[n(0)]
    pub(crate) table: HistoryId,
    #[n(1)]
    pub(crate) range: BucketRange,
    #[n(2)]
    pub(crate) sources: Sources,
    /// The file has the rows that can win from this time on, or the events from this event time on.
    #[n(3)]
    pub(crate) from: TimestampUs,
    /// The rows that did not count when winners were chosen.
    #[n(4)]
    pub(crate) withdrawn: Vec<WithdrawnSpan>,
}

/// Some segments.
#[derive(Debug, Clone, Default, Encode, Decode)]
pub(crate) struct Sources {
    /// With their numbers in the manifest.
    #[n(0)]
    pub(crate) segments: Vec<(u64, SegmentInfo)>,
    /// The last erasure that had left out lost segments. After another one, a file can have erased rows that no segment can give.
    #[n(1)]
    placeholder: u64,
    /// See [`last_removal`]. Files of earlier releases lack it.
    #[n(2)]
    last_removal: Option<TimestampUs>,
}

#[derive(Debug, Clone, Copy, Default, Encode, Decode)]
pub(crate) struct Counts {
    #[n(0)]
    pub(crate) rows: u64,
    /// The keys that have too many rows.
    #[n(1)]
    pub(crate) left_out: u64,
}

#[derive(Encode, Decode)]
pub(super) struct Tail {
    /// See [`Basis::describe`].
    #[n(0)]
    pub(super) basis: Vec<String>,
    #[n(1)]
    pub(super) contents: Contents,
    #[n(2)]
    pub(super) counts: Counts,
    #[cbor(n(3), with = "minicbor::bytes")]
    pub(super) blocks: Vec<u8>,
}

impl RowFile {
    /// Opens a file. `basis_of` returns the basis of its table.
    ///
    /// # Errors
    /// It cannot be read, is damaged or unfinished, or does not serve its table.
    pub(crate) fn open(
        pooled: PooledFile,
        basis_of: impl FnOnce(TableId) -> Option<Basis>,
    ) -> io::Result<Self> {
        let file = pooled.open()?;
        let end = file.length()?.checked_sub(END_BYTES).ok_or_else(damaged)?;
        let mut bytes = vec![0; END_BYTES as usize];
        file.read_at(end, &mut bytes)?;
        let mut last = bytes.as_slice();
        let (start, checksum) = (last.get_u64_le(), last.get_u32_le());
        // Room for the first keys of more blocks than any range has.
        let length = end.checked_sub(start).filter(|length| *length < 1 << 30).ok_or_else(damaged)?;
        bytes.resize(length as usize, 0);
        file.read_at(start, &mut bytes)?;
        if crc32c::crc32c(&bytes) != checksum {
            return Err(damaged());
        }
        let Tail { basis, contents, counts, blocks } = minicbor::decode(&bytes).map_err(|_| damaged())?;
        let basis = basis_of(TableId::decode(contents.table)).and_then(|table| table.as_described(&basis));
        let basis = basis.ok_or_else(|| io::Error::other("it is for another table or release"))?;
        let (mut first_keys, mut offsets, mut checksums) = (KeyTable::default(), vec![0], Vec::new());
        let (mut rest, mut offset) = (blocks.as_slice(), 0);
        while !rest.is_empty() {
            first_keys.push(take_key(&mut rest)?).map_err(io::Error::other)?;
            offset += u64::from(rest.try_get_u32_le()?);
            offsets.push(offset);
            checksums.push(rest.try_get_u32_le()?);
        }
        if offset != start {
            return Err(damaged());
        }
        let (packer, is_discarded) = (basis.packer()?, AtomicBool::new(false));
        Ok(Self {
            latest: RwLock::new(contents.sources.clone()),
            contents,
            basis,
            counts,
            packer,
            pooled,
            first_keys,
            offsets,
            checksums,
            is_discarded,
            successors: RwLock::default(),
        })
    }

    pub(crate) fn id(&self) -> FileId {
        (TableId::decode(self.contents.table), self.contents.range)
    }

    pub(super) fn path(&self) -> &Path {
        self.pooled.path()
    }

    /// Whether it can be used: all its segments or their successors are among `rows`, and nothing was wrong with it.
    pub(crate) fn is_current(&self, rows: &Rows) -> bool {
        let latest = self.latest.read();
        let Some(successors) = latest.successors(rows) else { return false };
        let history = latest.iter().next().and_then(|info| rows.history(info.history));
        let changed = history
            .filter(|history| !successors.is_empty() || latest.last_removal != Some(last_removal(history)));
        drop(latest);
        if let Some(history) = changed {
            // Other threads that get here have locked the same rows, and find the same.
            self.successors.write().extend(successors.into_iter().cloned());
            let sources = Sources::of(Some(self), rows, history);
            *self.latest.write() = sources;
        }
        !self.is_discarded.load(Ordering::SeqCst)
    }

    /// Whether a segment is one of its sources, or a successor that [`Self::is_current`] has found.
    pub(crate) fn stands_for(&self, info: &SegmentInfo) -> bool {
        self.contents.sources.has(info) || self.successors.read().contains(info)
    }

    /// Ends its use, so that it gets deleted.
    pub(crate) fn discard(&self) {
        self.is_discarded.store(true, Ordering::SeqCst);
    }

    /// Discards it, unless the process only lacked a descriptor to open it.
    pub(crate) fn note_failed_read(&self, error: &io::Error) {
        if !lineate_os::is_out_of_descriptors(error) {
            self.discard_because(error);
        }
    }

    pub(crate) fn discard_because(&self, error: &dyn std::fmt::Display) {
        // A lookup can still have a file that was deleted on purpose.
        if !self.is_discarded.swap(true, Ordering::SeqCst) {
            tracing::warn!(path = %self.path().display(), %error, "a row file cannot be read, and is written again");
        }
    }

    /// Its rows, or more if they are wide.
    pub(crate) fn weight(&self) -> u64 {
        self.counts.rows.max(self.offsets.last().map_or(0, |bytes| bytes / ROW_BYTES))
    }

    /// Returns the rows of a key, if it has a record. Reads one block into `buffer`.
    pub(super) fn find<'b>(&self, key: KeyRef<'_>, buffer: &'b mut Vec<u8>) -> io::Result<Option<&'b [u8]>> {
        let next = self.first_keys.lower_bound(0, key);
        let is_first = self.first_keys.get(next) == Some(key);
        let Some(block) = next.checked_sub(usize::from(!is_first)) else { return Ok(None) };
        let mut records = self.read(block..block + 1, buffer)?;
        while !records.is_empty() {
            let (found, rows) = take_record(&mut records)?;
            if found == key {
                return Ok(Some(rows));
            }
        }
        Ok(None)
    }

    /// Returns the rows of some buckets, and the keys that have too many.
    ///
    /// # Errors
    /// The file cannot be read or is damaged.
    pub(crate) fn read_buckets(&self, buckets: &Range<u16>) -> io::Result<(FileRun, KeyTable)> {
        let first = self.first_keys.first_of_bucket(buckets.start).saturating_sub(1);
        let (mut buffer, mut draft, mut left_out) = (Vec::new(), Draft::new(self), KeyTable::default());
        let mut records = self.read(first..self.first_keys.first_of_bucket(buckets.end), &mut buffer)?;
        while !records.is_empty() {
            let (key, rows) = take_record(&mut records)?;
            if buckets.contains(&key.bucket.0) && !draft.add(key, rows, |_| false)? {
                left_out.push(key).map_err(io::Error::other)?;
            }
        }
        Ok((draft.finish()?, left_out))
    }

    /// Reads some blocks, and verifies them.
    fn read<'b>(&self, blocks: Range<usize>, buffer: &'b mut Vec<u8>) -> io::Result<&'b [u8]> {
        let offsets = self.offsets.get(blocks.start..=blocks.end).unwrap_or_default();
        let Some((start, end)) = offsets.first().zip(offsets.last()) else { return Ok(&[]) };
        buffer.resize((end - start) as usize, 0);
        self.pooled.open()?.read_at(*start, buffer)?;
        let checksums = self.checksums.get(blocks).unwrap_or_default();
        let is_intact = offsets.array_windows().zip(checksums).all(|([from, to], checksum)| {
            let block = buffer.get((from - start) as usize..(to - start) as usize);
            block.is_some_and(|block| crc32c::crc32c(block) == *checksum)
        });
        if is_intact { Ok(buffer) } else { Err(damaged()) }
    }
}

impl Contents {
    /// Whether the rows that did not count are still withdrawn for a reader.
    pub(crate) fn only_lacks(&self, withdrawn: &Withdrawals) -> bool {
        self.withdrawn.iter().all(|span| withdrawn.has_all(span.first, span.last))
    }

    /// Whether exactly these withdrawals were followed.
    pub(crate) fn has_followed(&self, withdrawn: &Withdrawals) -> bool {
        self.withdrawn == self.sources.touched_by(withdrawn)
    }
}

impl Sources {
    /// The segments of a history that a current file stands for, or none.
    pub(crate) fn of(file: Option<&RowFile>, rows: &Rows, history: &History) -> Self {
        let sealed = history
            .sealed
            .iter()
            .filter(|(_, sealed)| file.is_some_and(|file| file.stands_for(&sealed.segment)));
        Self {
            segments: sealed.map(|(number, sealed)| (*number, sealed.segment.clone())).collect(),
            placeholder: rows.erasures().last_placeholder(),
            last_removal: Some(last_removal(history)),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &SegmentInfo> {
        self.segments.iter().map(|(_, info)| info)
    }

    pub(crate) fn has(&self, info: &SegmentInfo) -> bool {
        self.iter().any(|source| source == info)
    }

    /// Whether all of them are in the manifest.
    pub(crate) fn are_in(&self, rows: &Rows) -> bool {
        self.successors(rows).is_some_and(|successors| successors.is_empty())
    }

    /// The segments that have exactly the rows of those that have left the manifest. `None` if some of these rows may have been removed,
    /// or merged with others.
    pub(crate) fn successors<'r>(&self, rows: &'r Rows) -> Option<Vec<&'r SegmentInfo>> {
        if self.placeholder != rows.erasures().last_placeholder() {
            return None;
        }
        let (mut successors, mut moved_rows) = (Vec::<&SegmentInfo>::new(), 0_u64);
        for (number, info) in &self.segments {
            let history = rows.history(info.history)?;
            if history.sealed.get(number).is_some_and(|sealed| sealed.segment == *info) {
                continue;
            }
            if self.last_removal != Some(last_removal(history)) {
                return None;
            }
            // So it was compacted, and one later segment has all its rows.
            let later = history.sealed.range(number + 1..).map(|(_, sealed)| &sealed.segment);
            let mut possible = later.filter(|later| may_include(later, info) && !self.has(later));
            let (Some(successor), None) = (possible.next(), possible.next()) else { return None };
            if !successors.contains(&successor) {
                successors.push(successor);
            }
            moved_rows += info.rows;
        }
        (successors.iter().map(|info| info.rows).sum::<u64>() == moved_rows).then_some(successors)
    }

    /// The spans that can have rows of the segments, in ascending order.
    pub(crate) fn touched_by(&self, withdrawn: &Withdrawals) -> Vec<WithdrawnSpan> {
        let commits = self.iter().filter_map(SegmentInfo::commit_times);
        let mut spans: Vec<_> =
            commits.flat_map(|times| withdrawn.touching(times.min, times.max)).copied().collect();
        spans.sort_unstable();
        spans.dedup();
        spans
    }
}

/// When an erasure or a retention last replaced segments of a history. Otherwise, only compactions do.
fn last_removal(history: &History) -> TimestampUs {
    let erased = history.erased.map(|erased| erased.at);
    erased.max(history.removal.map(|removal| removal.at)).unwrap_or(TimestampUs::MIN)
}

/// Whether compactions can have moved the rows of a segment into another one. They keep commit times, and never merge a segment of one
/// range of buckets with one that has other ranges.
fn may_include(merged: &SegmentInfo, part: &SegmentInfo) -> bool {
    let commits = merged.commit_times().zip(part.commit_times());
    merged.bucket_range() == part.bucket_range()
        && merged.rows > part.rows
        && commits.is_some_and(|(merged, part)| merged.min <= part.min && part.max <= merged.max)
}

pub(super) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is damaged")
}

/// Reads some bytes, and advances.
pub(super) fn take<'b>(from: &mut &'b [u8], length: usize) -> io::Result<&'b [u8]> {
    from.split_off(..length).ok_or_else(damaged)
}

fn take_key<'b>(from: &mut &'b [u8]) -> io::Result<KeyRef<'b>> {
    let (bucket, length) = (Bucket(from.try_get_u16_le()?), from.try_get_u16_le()?);
    Ok(KeyRef { bucket, bytes: take(from, length.into())? })
}

fn take_record<'b>(from: &mut &'b [u8]) -> io::Result<(KeyRef<'b>, &'b [u8])> {
    let (key, length) = (take_key(from)?, from.try_get_u32_le()?);
    Ok((key, take(from, length as usize)?))
}
