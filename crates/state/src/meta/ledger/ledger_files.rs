//! Ledger files: old entries in immutable files (`docs/formats/ledger-files.md`).
//!
//! A file has the records of consecutive entries, and an index, from which the graph and the Merkle tree are restored without
//! decoding records. It depends only on the ledger up to its last entry, so all nodes write the same file. It can be written
//! at any time: the state is the same before and after, only stored in another way.
//!
//! Deliberately absent: when files are written. The thread that stores the state does that (`lineate-replica`). If a file were written
//! when its last entry is applied, all later commands would wait for it.

use std::{
    io::Write,
    ops::Range,
    sync::{Arc, mpsc},
    thread,
};

use bytes::Bytes;
use lineate_ledger::{
    Graph,
    merkle::{NodeIndex, TreeHash, UpperNodes},
};
use lineate_storage::{
    Error as StorageError, Result as StorageResult,
    blob::{BlobFile, BlobStore},
    kv::{KvBatch, OrderedKv},
};
use lineate_types::Hash;
use minicbor::{Decode, Encode};

use super::records::Records;
use crate::{
    Error, Result, codec,
    meta::{LedgerState, layout},
    scan::scan_kind,
};

/// The number of entries that are copied from the ledger at a time.
const STEP: u64 = 4_096;
/// The size of the end of a record.
const END_BYTES: u64 = 8;
const HASH_BYTES: usize = 32;

/// The index of a file: the sections of the graph, and the nodes of the Merkle tree.
type Index = (Vec<Bytes>, Vec<TreeHash>);

/// A ledger file, as the state names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct LedgerFile {
    /// The hash of the file.
    #[n(0)]
    pub blob: Hash,
    /// Its size.
    #[n(1)]
    pub bytes: u64,
    /// The base-2 logarithm of its number of entries.
    #[n(2)]
    level: u8,
    /// The size of its index, with which it begins.
    #[n(3)]
    index_bytes: u64,
    /// The hash of the index.
    #[n(4)]
    index: Hash,
}

impl LedgerFile {
    /// The number of its entries.
    pub(super) const fn entries(&self) -> u64 {
        1 << self.level
    }

    /// Reads a record by its place in the file.
    pub(super) fn read_record(&self, file: &dyn BlobFile, place: u64) -> StorageResult<Vec<u8>> {
        // The end of the record before it is where it begins.
        let before = place.checked_sub(1);
        let (at, count) = (before.unwrap_or(0), 1 + u64::from(before.is_some()));
        let ends = self.read(file, self.index_bytes + at * END_BYTES, count * END_BYTES)?;
        let mut ends = ends.as_chunks::<{ END_BYTES as usize }>().0.iter().copied().map(u64::from_le_bytes);
        let start = if before.is_some() { ends.next() } else { Some(0) };
        let range = start.zip(ends.next()).filter(|(start, end)| start <= end);
        let (start, end) = range.ok_or_else(|| self.damaged("its records are not in order"))?;
        let records_at = self.index_bytes + self.entries() * END_BYTES;
        if end > self.bytes.saturating_sub(records_at) {
            return Err(self.damaged("a record ends after it"));
        }
        Ok(self.read(file, records_at + start, end - start)?.to_vec())
    }

    /// Reads the index, and checks its hash.
    fn read_index(&self, blobs: &dyn BlobStore) -> StorageResult<Index> {
        let index = self.read(blobs.open(&self.blob)?.as_ref(), 0, self.index_bytes)?;
        if Hash::of(&index) != self.index {
            return Err(self.damaged("its index has another hash"));
        }
        let too_short = || self.damaged("its index is too short");
        let (count, mut left) = index.split_at_checked(END_BYTES as usize).ok_or_else(too_short)?;
        let mut sections = Vec::new();
        for _ in 0..number(count) {
            let (length, section) = left.split_at_checked(END_BYTES as usize).ok_or_else(too_short)?;
            let (section, after) = section.split_at_checked(number(length) as usize).ok_or_else(too_short)?;
            sections.push(index.slice_ref(section));
            left = after;
        }
        let hashes = left.as_chunks::<HASH_BYTES>().0.iter().copied();
        Ok((sections, hashes.map(TreeHash::from_bytes).collect()))
    }

    /// Reads bytes that the intact file has.
    fn read(&self, file: &dyn BlobFile, offset: u64, length: u64) -> StorageResult<Bytes> {
        if offset.saturating_add(length) > file.len() {
            return Err(self.damaged(&format!("it has {} bytes instead of {}", file.len(), self.bytes)));
        }
        file.read_at(offset, length as usize)
    }

    /// The error of a store that cannot be opened without this file.
    fn unusable(&self, error: StorageError) -> Error {
        let why = match error {
            StorageError::NotFound { .. } => "it is missing".to_owned(),
            StorageError::Corrupt { found, .. } => found,
            other => return other.into(),
        };
        let why = format!("{why}; copy it from another node, or restore it or the whole store from a backup");
        Error::Corrupt { what: format!("ledger file {}", self.blob), why }
    }

    fn damaged(&self, found: &str) -> StorageError {
        StorageError::Corrupt { what: format!("ledger file {}", self.blob), found: found.to_owned() }
    }
}

/// Reads 8 bytes as a number.
fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_le_bytes)
}

/// Writes the next ledger file. It does not borrow the ledger, so a caller can lock that for a short time per step.
#[derive(Debug)]
pub struct LedgerFileWriter {
    entries: Range<u64>,
    level: u8,
    next: u64,
    sections: Vec<Vec<u8>>,
    tree: Vec<TreeHash>,
    records: Vec<u8>,
    lengths: Vec<usize>,
}

impl LedgerFileWriter {
    /// Begins the next file, which gets two to the power of `level` entries. `None` if there are fewer among the first `stored`
    /// ones.
    pub fn begin(ledger: &LedgerState, stored: u64, level: u8) -> Option<Self> {
        let first = ledger.records.filed();
        let entries = first..first + (1_u64 << level);
        (entries.end <= stored.min(ledger.size())).then(|| Self {
            next: first,
            entries,
            level,
            sections: Vec::new(),
            tree: Vec::new(),
            records: Vec::new(),
            lengths: Vec::new(),
        })
    }

    /// Copies the next entries of the ledger. Returns true once the file has all of them.
    pub fn advance(&mut self, ledger: &LedgerState) -> bool {
        let step = self.next..self.entries.end.min(self.next + STEP);
        self.sections.push(ledger.graph().section(step.clone()));
        ledger.records.copy(step.clone(), &mut self.records, &mut self.lengths);
        self.next = step.end;
        let is_done = self.next == self.entries.end;
        if is_done {
            let root = NodeIndex { level: self.level, index: self.entries.start >> self.level };
            self.tree = ledger.upper_nodes().subtree(root);
        }
        is_done
    }

    /// About how many bytes the file will have.
    pub fn bytes(&self) -> u64 {
        let sections: usize = self.sections.iter().map(Vec::len).sum();
        let hashes = self.tree.len() * HASH_BYTES;
        (sections + hashes + self.lengths.len() * END_BYTES as usize + self.records.len()) as u64
    }

    /// Writes the file. Call this after [`Self::advance`] has returned true.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn finish(self, blobs: &dyn BlobStore) -> StorageResult<NewLedgerFile> {
        let Self { entries, level, sections, tree, records, lengths, .. } = self;
        let mut index = (sections.len() as u64).to_le_bytes().to_vec();
        for section in sections {
            index.extend_from_slice(&(section.len() as u64).to_le_bytes());
            index.extend_from_slice(&section);
        }
        tree.iter().for_each(|hash| index.extend_from_slice(hash.as_bytes()));
        let mut end = 0_u64;
        let ends = lengths.iter().flat_map(|length| {
            end += *length as u64;
            end.to_le_bytes()
        });
        let ends: Vec<u8> = ends.collect();
        let mut writer = blobs.writer()?;
        for part in [&index, &ends, &records] {
            let written = writer.write_all(part);
            written.map_err(|source| StorageError::io("write a ledger file in", "the blob store", source))?;
        }
        let written = writer.finish()?;
        let (index_bytes, index) = (index.len() as u64, Hash::of(&index));
        let file = LedgerFile { blob: written.hash, bytes: written.bytes, level, index_bytes, index };
        Ok(NewLedgerFile { first: entries.start, file })
    }
}

/// A file that was written, and that the state does not name yet.
#[derive(Debug, Clone, Copy)]
pub struct NewLedgerFile {
    first: u64,
    file: LedgerFile,
}

impl NewLedgerFile {
    /// The stored pairs that it replaces, and the one that names it.
    pub fn changes(&self) -> KvBatch {
        let mut batch = KvBatch::new();
        for seq in self.first..self.first + self.file.entries() {
            batch.delete(layout::entry(seq));
        }
        batch.put(layout::ledger_file(self.first), codec::encode(&self.file));
        batch
    }
}

impl LedgerState {
    /// The ledger files, in order.
    pub fn files(&self) -> impl Iterator<Item = &LedgerFile> {
        self.records.files()
    }

    /// Returns the ids of the records in a file. `None` if the blob is not a ledger file.
    pub fn records_in_file(&self, blob: &Hash) -> Option<Vec<Hash>> {
        let entries = self.records.in_file(blob)?.filter_map(|seq| self.entry_at(seq));
        Some(entries.map(|entry| entry.record).collect())
    }

    /// Reads records from a file from now on, and removes them from memory.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub(in crate::meta) fn use_file(
        &mut self,
        new: NewLedgerFile,
        blobs: Arc<dyn BlobStore>,
    ) -> StorageResult<()> {
        self.records.add_file(new.file, blobs)
    }

    /// Restores the entries that are in files. A second thread reads and hashes the next index meanwhile.
    pub(in crate::meta) fn restore_files(
        &mut self,
        files: &[LedgerFile],
        blobs: &Arc<dyn BlobStore>,
        on_progress: &dyn Fn(u64, u64),
    ) -> Result<()> {
        let (mut done, total) = (0, files.iter().map(LedgerFile::entries).sum::<u64>());
        let read = |file: &LedgerFile| file.read_index(blobs.as_ref());
        thread::scope(|scope| {
            // The reader ends when the receiver is dropped.
            let (sender, receiver) = mpsc::sync_channel::<StorageResult<Index>>(0);
            let read_ahead = move || files.iter().all(|file| sender.send(read(file)).is_ok());
            // If there is no thread, the sender is dropped, and the files are read here.
            let _reader =
                thread::Builder::new().name("ledger-files".to_owned()).spawn_scoped(scope, read_ahead);
            let indexes =
                files.iter().map(move |file| (*file, receiver.recv().unwrap_or_else(|_| read(file))));
            let counted = indexes.inspect(|(file, _)| {
                on_progress(done, total);
                done += file.entries();
            });
            self.restore_indexes(counted, blobs)
        })
    }

    fn restore_indexes(
        &mut self,
        files: impl Iterator<Item = (LedgerFile, StorageResult<Index>)>,
        blobs: &Arc<dyn BlobStore>,
    ) -> Result<()> {
        let (mut records, mut upper) = (Records::default(), UpperNodes::default());
        let indexes = files.map(|(file, index)| -> Result<Vec<Bytes>> {
            let (sections, hashes) = index.map_err(|error| file.unusable(error))?;
            upper.append_subtree(file.level, &hashes)?;
            records.add_file(file, blobs.clone())?;
            Ok(sections)
        });
        let sections = indexes.flat_map(|index| -> Vec<Result<Bytes>> {
            match index {
                Ok(sections) => sections.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            }
        });
        let graph = Graph::restore(sections)?;
        if graph.size() != records.filed() {
            let why = format!("its files have {} entries instead of {}", graph.size(), records.filed());
            return Err(Error::Corrupt { what: "the ledger".into(), why });
        }
        self.continue_from(graph, upper, records)
    }
}

/// Returns the ledger files that a stored state names, in order.
///
/// # Errors
/// The stored state is damaged: a file is missing, for example.
pub fn stored_files(kv: &dyn OrderedKv, tree: &str) -> Result<Vec<LedgerFile>> {
    let (mut files, mut next) = (Vec::new(), 0);
    scan_kind(kv, tree, layout::LEDGER_FILE, |key, value| {
        let file: LedgerFile = codec::decode("ledger file", value)?;
        if layout::read_number(key)? != next {
            let why = format!("the file with entry {next} is missing");
            return Err(Error::Corrupt { what: "the ledger".into(), why });
        }
        next += file.entries();
        files.push(file);
        Ok(())
    })?;
    Ok(files)
}
