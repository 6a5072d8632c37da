//! Makes a backup: copies from a store what the directory lacks.

use std::{collections::BTreeMap, io::Write};

use bytes::Bytes;
use lineate_consensus::LogBeginning;
use lineate_node::api::Progress;
use lineate_os::Place;
use lineate_storage::{
    Error as StorageError,
    blob::BlobInfo,
    log::{Cut, decode_part},
};
use lineate_types::{Hash, TimestampUs, limits};
use uuid::Uuid;

use crate::{BackupDirectory, Erased, Error, Found, Manifest, Result, Signature, Trust, contents::Contents};

/// A store from which a copy is made: a server, or a node in this process.
pub trait Source {
    /// The error type of the source. It includes the errors of the backup.
    type Error: From<Error>;

    /// Asks for a part of the store. Returns whether there is one.
    fn ask(&mut self, wanted: Wanted) -> impl Future<Output = Result<bool, Self::Error>>;

    /// Returns the hash of the part [`Wanted::LogFrom`], or `None` if the source cannot tell. Then the part is copied again.
    fn hash_of_log_from(&mut self, _index: u64) -> impl Future<Output = Result<Option<Hash>, Self::Error>> {
        async { Ok(None) }
    }

    /// Returns why a file is to be left out of the backup: it cannot be read. `None` if the backup must have it.
    fn problem_of(&mut self, file: Hash) -> impl Future<Output = Result<Option<String>, Self::Error>>;

    /// Returns the next bytes of the part that was asked for, or `None` at its end.
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, Self::Error>>;

    /// Signs the hash of a manifest. Returns `None` if the backup is to have no signature.
    fn sign(&mut self, manifest: Hash) -> impl Future<Output = Result<Option<Signature>, Self::Error>>;
}

/// A part of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// The entries of the log from this index on, up to the end of a part ([`decode_part`]).
    LogFrom(u64),
    /// A file.
    File(Hash),
    /// A file, but only if the store still refers to it at the end of the log.
    FileInUse(Hash),
}

/// The description of the store to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// The id of the store.
    pub store_id: Uuid,
    /// The version of the program that has it open.
    pub program: String,
    /// The time of the copy.
    pub as_of: TimestampUs,
    /// The position up to which the log was truncated.
    pub cut: Cut,
    /// The index of the last entry.
    pub end: u64,
    /// The record of the log.
    pub log_record: Bytes,
    /// The number of records in the ledger.
    pub records: u64,
    /// The root of the ledger.
    pub root: [u8; 32],
}

/// A backup that was made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewBackup {
    /// Its name.
    pub name: String,
    /// What it consists of.
    pub manifest: Manifest,
    /// The bytes that were copied. The others were there from earlier backups.
    pub copied_bytes: u64,
    /// The files that it lacks, and why.
    pub missing: BTreeMap<Hash, String>,
}

impl NewBackup {
    /// The last log index of the backup before this one, if it is among those that were found in the directory.
    pub fn previous_end(&self, found: &[Found]) -> Option<u64> {
        let name = self.manifest.previous.as_ref()?;
        Some(found.iter().find(|found| found.name == *name)?.manifest.as_ref().ok()?.end)
    }
}

/// Adds a backup to a directory, which can be in an object store. `erased` is what was ever erased from the store.
///
/// A part of the log is only reused if the store names its hash. The same id and the same indexes do not mean the same entries: a recovery
/// replaces some, and so does a copy of the data directory. The last manifest that `trust` accepts only says since when
/// dropped files were not needed.
///
/// If this is interrupted, there is no new backup, and the next attempt continues with what was copied.
///
/// # Errors
/// The source fails, the store lost a file that the backup must have, the directory cannot be used, or its disk is full.
pub async fn back_up<S: Source>(
    place: &Place,
    start: Start,
    erased: Erased,
    source: &mut S,
    trust: &dyn Trust,
    on_progress: impl FnMut(Progress),
) -> Result<NewBackup, S::Error> {
    let directory = BackupDirectory::open_to_add(place, start.store_id)?;
    let beginning = LogBeginning::decode(start.cut, start.log_record.clone()).map_err(Error::from)?;
    let missing = BTreeMap::new();
    let mut copying = Copying { directory: &directory, source, on_progress, copied_bytes: 0, missing };
    if let Some(BlobInfo { hash, bytes }) = beginning.checkpoint()
        && !is_there(&directory, &hash, Some(bytes))?
    {
        let progress = Progress { total: Some(bytes), ..progress("copying the state", "bytes") };
        copying.file(Wanted::File(hash), &hash, progress).await?;
    }
    let mut contents = Contents::of_checkpoint(directory.blobs(), &beginning)?;
    let mut earlier = BackupDirectory::list(place)?.into_iter().rev();
    if let Some(earlier) = earlier.find_map(|found| found.checked(trust).manifest.ok()) {
        contents.follow(directory.blobs(), earlier);
    }
    let log = copying.log(&start, &mut contents).await?;
    copying.files(&mut contents).await?;
    let Copying { copied_bytes, missing, .. } = copying;
    let (from, last) = contents
        .times()
        .ok_or_else(|| Error::Invalid("the store is empty: nothing was ever committed to it".into()))?;
    let mut manifest = Manifest {
        store_id: start.store_id,
        program: start.program,
        from,
        until: last.max(start.as_of),
        records: start.records,
        root: start.root,
        cut: start.cut,
        end: start.end,
        log_record: start.log_record,
        previous: directory.last_name()?,
        log,
        files: contents.files().iter().map(|(hash, bytes)| (*hash, bytes.unwrap_or_default())).collect(),
        missing: missing.keys().copied().collect(),
        erased,
        signature: None,
    };
    manifest.signature = source.sign(manifest.signed_hash()).await?;
    let name = directory.add(&manifest)?;
    Ok(NewBackup { name, manifest, copied_bytes, missing })
}

/// Copies parts of a store to a directory.
struct Copying<'a, S, OnProgress> {
    directory: &'a BackupDirectory,
    source: &'a mut S,
    on_progress: OnProgress,
    copied_bytes: u64,
    /// See [`NewBackup::missing`].
    missing: BTreeMap<Hash, String>,
}

impl<S: Source, OnProgress: FnMut(Progress)> Copying<'_, S, OnProgress> {
    /// Copies the parts of the log that the directory lacks, and notes the files that its commands name. Returns all its parts.
    async fn log(&mut self, start: &Start, contents: &mut Contents) -> Result<Vec<BlobInfo>, S::Error> {
        let first = start.cut.index + 1;
        let total = Some(start.end.saturating_sub(start.cut.index));
        let mut log = Log { parts: Vec::new(), next: first };
        while log.next <= start.end {
            let done = log.next - first;
            (self.on_progress)(Progress { done, total, ..progress("copying the log", "entries") });
            let (stored, part) = match self.known_part(log.next).await? {
                Some(known) => known,
                None => self.copy_part(log.next).await?,
            };
            log.add(stored, part, start.end, contents)?;
        }
        Ok(log.parts)
    }

    /// Returns the part of the log that begins at an index, if the directory has an intact copy of it.
    async fn known_part(&mut self, index: u64) -> Result<Option<(BlobInfo, Bytes)>, S::Error> {
        let Some(hash) = self.source.hash_of_log_from(index).await? else { return Ok(None) };
        let part = self.directory.blobs().read(&hash).ok();
        Ok(part.map(|part| (BlobInfo { hash, bytes: part.len() as u64 }, part)))
    }

    /// Copies the part of the log that begins at an index.
    async fn copy_part(&mut self, index: u64) -> Result<(BlobInfo, Bytes), S::Error> {
        if !self.source.ask(Wanted::LogFrom(index)).await? {
            return Err(Error::Corrupt(format!("the store lost entry {index} of its log")).into());
        }
        let mut part = Vec::new();
        while let Some(piece) = self.source.next().await? {
            if part.len() + piece.len() > PART_BYTES_MAX {
                return Err(Error::Corrupt("a part of the log is too large".into()).into());
            }
            part.extend_from_slice(&piece);
        }
        self.copied_bytes += part.len() as u64;
        let stored = self.directory.blobs().put(&part).map_err(Error::from)?;
        Ok((stored, part.into()))
    }

    /// Copies the files that the directory lacks.
    async fn files(&mut self, contents: &mut Contents) -> Result<(), S::Error> {
        let mut lacking = Vec::new();
        let mut sizes = Vec::new();
        for (file, bytes) in contents.files() {
            // An earlier backup may have a file whose texts or rows were erased since. Only the store knows.
            if contents.is_replaced(file) || !is_there(self.directory, file, *bytes)? {
                lacking.push((*file, *bytes));
            } else if bytes.is_none() {
                sizes.push((*file, self.directory.blobs().open(file).map_err(Error::from)?.len()));
            }
        }
        sizes.into_iter().for_each(|(file, bytes)| contents.set_size(file, bytes));
        let total = Some(lacking.iter().filter_map(|(_, bytes)| *bytes).sum());
        let mut done = 0;
        for (file, known) in lacking {
            if let Some(problem) = self.source.problem_of(file).await? {
                contents.leave_out(&file);
                self.missing.insert(file, problem);
                continue;
            }
            let is_replaced = contents.is_replaced(&file);
            let wanted = if is_replaced { Wanted::FileInUse(file) } else { Wanted::File(file) };
            let progress = Progress { done, total, ..progress("copying files", "bytes") };
            match self.file(wanted, &file, progress).await? {
                Some(bytes) => contents.set_size(file, bytes),
                None => contents.remove(&file),
            }
            done += known.unwrap_or_default();
        }
        Ok(())
    }

    /// Copies a file and checks its hash. Returns its size, or `None` if the store does not have it any more.
    async fn file(
        &mut self,
        wanted: Wanted,
        file: &Hash,
        mut progress: Progress,
    ) -> Result<Option<u64>, S::Error> {
        (self.on_progress)(progress);
        if !self.source.ask(wanted).await? {
            return Ok(None);
        }
        let mut writer = self.directory.blobs().writer().map_err(Error::from)?;
        while let Some(piece) = self.source.next().await? {
            writer.write_all(&piece).map_err(|source| match self.directory.is_remote() {
                true => Error::from(StorageError::io("write a file in", std::env::temp_dir(), source)),
                false => Error::from(StorageError::io("write", self.directory.path(), source)),
            })?;
            self.copied_bytes += piece.len() as u64;
            progress.done += piece.len() as u64;
            (self.on_progress)(progress);
        }
        let staged = writer.stage().map_err(Error::from)?;
        let found = staged.info().hash;
        if found != *file {
            return Err(Error::Corrupt(format!(
                "file {file} of the store is damaged: its bytes hash to {found}; `lineate verify` says what it belongs to"
            ))
            .into());
        }
        Ok(Some(staged.persist().map_err(Error::from)?.bytes))
    }
}

/// The largest part of the log: one entry, or several smaller ones.
const PART_BYTES_MAX: usize = 2 * limits::LOG_ENTRY_BYTES;

/// The copied entries of a log.
struct Log {
    parts: Vec<BlobInfo>,
    /// The index of the next entry.
    next: u64,
}

impl Log {
    fn add(&mut self, stored: BlobInfo, part: Bytes, end: u64, contents: &mut Contents) -> Result<()> {
        let entries = decode_part(part)?;
        let (first, last) =
            (entries.first().map(|entry| entry.index), entries.last().map(|entry| entry.index));
        if first != Some(self.next) || last > Some(end) {
            return Err(Error::Corrupt(format!(
                "a part of the log does not continue with entry {}",
                self.next
            )));
        }
        for entry in entries {
            self.next = entry.index + 1;
            contents.add(entry)?;
        }
        self.parts.push(stored);
        Ok(())
    }
}

/// Whether a directory has a file of this size.
fn is_there(directory: &BackupDirectory, file: &Hash, bytes: Option<u64>) -> Result<bool> {
    match directory.blobs().open(file) {
        Ok(found) => Ok(bytes.is_none_or(|bytes| found.len() == bytes)),
        Err(StorageError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn progress(phase: &'static str, unit: &'static str) -> Progress {
    Progress { phase, done: 0, total: None, unit, rows: 0 }
}
