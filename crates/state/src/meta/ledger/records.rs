//! The canonical bytes of all records: those of old entries in files, and the others in memory.

use std::{fmt, ops::Range, sync::Arc};

use super::ledger_files::LedgerFile;
use crate::{Error, Result};
use lineate_storage::{
    Result as StorageResult,
    blob::{BlobFile, BlobStore},
};
use lineate_types::Hash;

/// The number of records in a piece of memory.
const PIECE: u64 = 4_096;

/// The bytes of all records.
#[derive(Default)]
pub(in crate::meta) struct Records {
    /// The files, which have the records from the first one on.
    files: Vec<OpenFile>,
    /// The records in memory. Those of the first piece can also be in a file.
    pieces: Vec<Piece>,
    /// The number of records.
    size: u64,
}

/// A ledger file that is open for reading.
struct OpenFile {
    /// The sequence number of its first entry.
    first: u64,
    file: LedgerFile,
    blobs: Arc<dyn BlobStore>,
    open: Arc<dyn BlobFile>,
}

/// Consecutive records.
#[derive(Default)]
struct Piece {
    first: u64,
    bytes: Vec<u8>,
    /// Where each record ends.
    ends: Vec<usize>,
}

impl Records {
    /// The number of records in files.
    pub(super) fn filed(&self) -> u64 {
        self.files.last().map_or(0, |last| last.first + last.file.entries())
    }

    /// The files, in order.
    pub(super) fn files(&self) -> impl Iterator<Item = &LedgerFile> {
        self.files.iter().map(|open| &open.file)
    }

    /// The sequence numbers of the records in a file. `None` if the blob is not a ledger file.
    pub(super) fn in_file(&self, blob: &Hash) -> Option<Range<u64>> {
        let open = self.files.iter().find(|open| open.file.blob == *blob)?;
        Some(open.first..open.first + open.file.entries())
    }

    /// Adds the next record.
    pub(super) fn push(&mut self, record: &[u8]) {
        if self.pieces.last().is_none_or(|last| last.ends.len() as u64 == PIECE) {
            self.pieces.push(Piece { first: self.size, ..Piece::default() });
        }
        if let Some(last) = self.pieces.last_mut() {
            last.bytes.extend_from_slice(record);
            last.ends.push(last.bytes.len());
        }
        self.size += 1;
    }

    /// Adds the file with the next records. Those that are in memory are removed from there, unless others share their piece.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub(super) fn add_file(&mut self, file: LedgerFile, blobs: Arc<dyn BlobStore>) -> StorageResult<()> {
        let open = blobs.open(&file.blob)?;
        self.files.push(OpenFile { first: self.filed(), file, blobs, open });
        let filed = self.filed();
        self.pieces.retain(|piece| piece.end() > filed);
        self.size = self.size.max(filed);
        Ok(())
    }

    /// Returns the bytes of a record, which must hash to its id.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if it cannot be read. A replica cannot apply commands without it.
    pub(super) fn read(&self, seq: u64, is_intact: impl Fn(&[u8]) -> bool) -> Result<Vec<u8>> {
        let corrupt = |why: String| Error::Corrupt { what: format!("the record of ledger entry {seq}"), why };
        let after = self.files.partition_point(|open| open.first <= seq);
        let file = after.checked_sub(1).and_then(|place| self.files.get(place));
        let Some(file) = file.filter(|_| seq < self.filed()) else {
            let record = self.in_memory(seq).filter(|record| is_intact(record));
            return record.map(<[u8]>::to_vec).ok_or_else(|| corrupt("it has another hash in memory".into()));
        };
        match file.file.read_record(file.open.as_ref(), seq - file.first) {
            Ok(record) if is_intact(&record) => return Ok(record),
            _ => {}
        }
        // The file may have been replaced by an intact copy since it was opened.
        let again = file.blobs.open(&file.file.blob);
        let again = again.and_then(|open| file.file.read_record(open.as_ref(), seq - file.first));
        match again {
            Ok(record) if is_intact(&record) => Ok(record),
            Ok(_) => Err(corrupt(format!("file {} is damaged", file.file.blob))),
            Err(error) => Err(corrupt(error.to_string())),
        }
    }

    /// Appends the bytes of some records in memory to `bytes`, and their lengths to `lengths`.
    pub(super) fn copy(&self, entries: Range<u64>, bytes: &mut Vec<u8>, lengths: &mut Vec<usize>) {
        for record in entries.filter_map(|seq| self.in_memory(seq)) {
            bytes.extend_from_slice(record);
            lengths.push(record.len());
        }
    }

    /// The size of a record. `None` if reading it needs a file.
    pub(in crate::meta) fn bytes_in_memory(&self, seq: u64) -> Option<usize> {
        self.in_memory(seq).filter(|_| seq >= self.filed()).map(<[u8]>::len)
    }

    fn in_memory(&self, seq: u64) -> Option<&[u8]> {
        let after = self.pieces.partition_point(|piece| piece.first <= seq);
        let piece = self.pieces.get(after.checked_sub(1)?)?;
        let place = usize::try_from(seq - piece.first).ok()?;
        let start = place.checked_sub(1).map_or(Some(0), |before| piece.ends.get(before).copied())?;
        piece.bytes.get(start..*piece.ends.get(place)?)
    }
}

impl Piece {
    fn end(&self) -> u64 {
        self.first + self.ends.len() as u64
    }
}

/// Shows no content, of which there is a lot.
impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").field("size", &self.size).finish_non_exhaustive()
    }
}
