//! Verifies the files while the store is in use.
//!
//! sled answers reads from its cache, and cannot open a directory twice. So the files are copied, the copy is opened as
//! after a restart, and its content is compared with the state of the store.

use std::{collections::BTreeMap, fs, io, path::Path};

use super::{SledKv, SledOptions, value::TreeState};
use crate::{Error, Result, kv::guard::close};

/// The size of the page cache for the copy.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;
/// The number of attempts. sled may free disk space in the background during a copy.
const ATTEMPTS: usize = 3;

impl SledKv {
    /// Verifies the files on disk, and returns the number of stored pairs. `scratch` must not exist. It needs as much
    /// disk space as the store, and is removed afterwards. Batches have to wait while the files are copied.
    ///
    /// On Windows, sled's lock keeps its file from being copied. There all pairs are verified in place, partly from the cache.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a restart would not find all data. Other errors mean that the files could not be verified.
    pub fn verify_files(&self, scratch: &Path) -> Result<u64> {
        if !lineate_os::CAN_READ_LOCKED_FILES {
            self.verify()?;
            return Ok(self.states().values().map(|state| state.pairs).sum());
        }
        let mut attempt = 1;
        loop {
            let verified = self.verify_copy(scratch);
            let removed = fs::remove_dir_all(scratch);
            match verified {
                Err(Error::Corrupt { .. }) if attempt < ATTEMPTS => attempt += 1,
                Err(error) => return Err(error),
                Ok(pairs) => {
                    removed.map_err(|source| Error::io("remove", scratch, source))?;
                    return Ok(pairs);
                }
            }
        }
    }

    fn verify_copy(&self, scratch: &Path) -> Result<u64> {
        let expected = self.copy_files(scratch)?;
        let opened = Self::open(scratch, &SledOptions { cache_bytes: CACHE_BYTES });
        let found = opened.and_then(|copy| {
            let verified = copy.verify().map(|()| copy.states());
            close(copy);
            verified
        });
        // Report the directory of the store, not the one of the copy.
        let found = found.map_err(|error| match error {
            Error::Corrupt { found, .. } => self.guard.corrupt(found),
            other => other,
        })?;
        if found != expected {
            return Err(self.guard.corrupt("its files do not match the data that was written".to_owned()));
        }
        Ok(found.values().map(|state| state.pairs).sum())
    }

    /// Copies the files between two batches, and returns the state of the trees at that point.
    fn copy_files(&self, scratch: &Path) -> Result<BTreeMap<String, TreeState>> {
        let _synced = self.lock_synced();
        let trees = self.lock_trees();
        self.guarded(|| self.db.flush())?;
        copy_directory(self.guard.directory(), scratch)
            .map_err(|source| Error::io("copy the key-value store to", scratch, source))?;
        Ok(trees.iter().map(|(name, tree)| (name.clone(), tree.state)).collect())
    }

    fn states(&self) -> BTreeMap<String, TreeState> {
        self.lock_trees().iter().map(|(name, tree)| (name.clone(), tree.state)).collect()
    }
}

/// Copies a directory. Files that are deleted meanwhile are not needed.
fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        let copied = match entry.file_type()?.is_dir() {
            true => copy_directory(&entry.path(), &target),
            false => fs::copy(entry.path(), &target).map(drop),
        };
        match copied {
            Err(source) if source.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}
