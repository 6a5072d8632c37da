//! Long values, each in a file of its own. sled only has their names.
//!
//! sled writes a whole page again after a few changes. With long values in its pages, it would write them several times, and its file would
//! grow to many times their size. Invariants:
//! - a file is durable before sled gets its name, and never changes;
//! - a file is deleted only after the batch that dropped its name is durable.
//!
//! Rewriting sled's file whenever it is mostly free would not do: under steady pushes it is so again within seconds. With one file for each
//! batch, the rows of one slow view would keep all these files until they are sealed.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use super::value::LongValue;
use crate::{
    Error, Result,
    disk::OsDisk,
    kv::{
        envelope::corrupt,
        guard::waiting_for_descriptors,
        quarantine::{make_directory, sync_directory},
    },
};

/// The directory of the files, in that of sled. It is created with the first file.
const DIRECTORY: &str = "values";

/// The files of long values of one store.
#[derive(Debug)]
pub(super) struct LongValues {
    directory: PathBuf,
    next_file: AtomicU64,
    /// Files that no tree names any more.
    garbage: Mutex<Vec<u64>>,
}

impl LongValues {
    /// The files of the store in a directory. [`Self::load`] must follow before any is written.
    pub(super) fn new(store: &Path) -> Self {
        Self { directory: store.join(DIRECTORY), next_file: AtomicU64::new(0), garbage: Mutex::default() }
    }

    /// Lists the files. Those that are not `named` become garbage: a crash lost their batch, or came before they were deleted.
    pub(super) fn load(&self, named: &BTreeSet<u64>) -> Result<()> {
        let found = self.list()?;
        let last = found.iter().chain(named).max();
        self.next_file.store(last.map_or(0, |last| last.saturating_add(1)), Ordering::Relaxed);
        self.discard(found.into_iter().filter(|file| !named.contains(file)));
        Ok(())
    }

    /// Writes a value to a new file. [`Self::sync`] makes it durable.
    pub(super) fn write(&self, value: &[u8]) -> Result<LongValue> {
        if !self.directory.exists() {
            waiting_for_descriptors(|| make_directory(&OsDisk, &self.directory))?;
        }
        let file = self.next_file.fetch_add(1, Ordering::Relaxed);
        let path = self.path(file);
        let failed = |source| Error::io("write", &path, source);
        waiting_for_descriptors(|| File::create_new(&path).map_err(failed))?
            .write_all(value)
            .map_err(failed)?;
        Ok(LongValue { file, bytes: value.len() as u64, checksum: crc32c::crc32c(value) })
    }

    /// Makes new files durable. If all are written first, the file system can commit them together.
    pub(super) fn sync(&self, files: &[u64]) -> Result<()> {
        if files.is_empty() {
            return Ok(());
        }
        for path in files.iter().map(|file| self.path(*file)) {
            let failed = |source| Error::io("sync", &path, source);
            waiting_for_descriptors(|| lineate_os::open_to_sync(&path).map_err(failed))?
                .sync_all()
                .map_err(failed)?;
        }
        waiting_for_descriptors(|| sync_directory(&OsDisk, &self.directory))
    }

    /// Reads and verifies a value of a tree.
    pub(super) fn read(&self, tree: &str, value: LongValue) -> Result<Vec<u8>> {
        let path = self.path(value.file);
        let mut bytes = Vec::with_capacity(value.bytes as usize);
        // One more byte shows whether the file is too long.
        match File::open(&path).and_then(|file| file.take(value.bytes + 1).read_to_end(&mut bytes)) {
            Err(source) if source.kind() == io::ErrorKind::NotFound => {
                Err(corrupt(tree, &format!("its file {DIRECTORY}/{} is missing", value.file)))
            }
            Err(source) => Err(Error::io("read", path, source)),
            Ok(read) if read as u64 == value.bytes && crc32c::crc32c(&bytes) == value.checksum => Ok(bytes),
            Ok(_) => Err(corrupt(
                tree,
                &format!("its file {DIRECTORY}/{} does not match its checksum", value.file),
            )),
        }
    }

    /// Notes that no tree names these files any more.
    pub(super) fn discard(&self, files: impl IntoIterator<Item = u64>) {
        self.lock_garbage().extend(files);
    }

    /// Takes the discarded files. They may be [deleted](Self::delete) after the next sync of sled.
    pub(super) fn take_garbage(&self) -> Vec<u64> {
        std::mem::take(&mut self.lock_garbage())
    }

    /// Deletes files. Those that cannot be deleted remain garbage.
    pub(super) fn delete(&self, garbage: Vec<u64>) {
        for file in garbage {
            match fs::remove_file(self.path(file)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(%error, file, "failed to delete a value of the key-value store, will retry");
                    self.discard([file]);
                }
                _ => {}
            }
        }
    }

    /// The size of all files in bytes.
    pub(super) fn size_on_disk(&self) -> Result<u64> {
        // Garbage may be deleted meanwhile.
        let sizes = self.list()?.into_iter().filter_map(|file| fs::metadata(self.path(file)).ok());
        Ok(sizes.map(|metadata| metadata.len()).sum())
    }

    fn list(&self) -> Result<Vec<u64>> {
        let entries = match fs::read_dir(&self.directory).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Err(source) if source.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(|source| Error::io("list", &self.directory, source))?,
        };
        Ok(entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
    }

    fn path(&self, file: u64) -> PathBuf {
        self.directory.join(file.to_string())
    }

    fn lock_garbage(&self) -> MutexGuard<'_, Vec<u64>> {
        self.garbage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
