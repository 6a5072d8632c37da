//! A key-value store in sled whose files can be replaced by new ones.
//!
//! sled appends to its files, so they still contain pairs that were deleted long ago. A copy of the current pairs in new files does
//! not contain them.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
};

use lineate_types::limits;

use super::{KvBatch, OrderedKv, Pair, SledKv, SledOptions, Visit, guard::close, quarantine::sync_directory};
use crate::{Error, Result, disk::OsDisk};

/// Ordered keys and values in sled, in files that can be replaced.
#[derive(Debug)]
pub struct RewritableKv {
    directory: PathBuf,
    options: SledOptions,
    /// `None` if the new files could not be opened.
    current: RwLock<Option<Arc<SledKv>>>,
}

impl RewritableKv {
    /// Wraps a store that was opened in this directory with these options.
    pub fn new(kv: SledKv, directory: PathBuf, options: SledOptions) -> Self {
        Self { directory, options, current: RwLock::new(Some(Arc::new(kv))) }
    }

    /// Copies all pairs to new files and deletes the old ones. `scratch` must be a path on the same file system that does not exist.
    /// The store temporarily needs twice its disk space. Returns false, and does nothing, if another thread is using the store.
    ///
    /// A crash leaves the old files or the new ones. If the file system cannot exchange directories, it can also leave none. Then the
    /// next start rebuilds the state from the checkpoint and the log.
    ///
    /// # Errors
    /// Any I/O error. If it occurs before the old files are replaced, the store remains usable.
    pub fn rewrite(&self, scratch: &Path) -> Result<bool> {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let old = match current.take().map(Arc::try_unwrap) {
            Some(Ok(old)) => old,
            Some(Err(shared)) => {
                *current = Some(shared);
                return Ok(false);
            }
            None => return Err(self.gone()),
        };
        if let Err(error) = self.copy(&old, scratch) {
            *current = Some(Arc::new(old));
            // The next start deletes what is left.
            let _ = fs::remove_dir_all(scratch);
            return Err(error);
        }
        close(old);
        let replaced = match exchange(scratch, &self.directory) {
            Ok(replaced) => replaced,
            Err(error) => {
                // The old files are still in place. If they are not, do not open an empty store.
                if self.directory.exists() {
                    *current = Some(Arc::new(SledKv::open(&self.directory, &self.options)?));
                    let _ = fs::remove_dir_all(scratch);
                }
                return Err(error);
            }
        };
        sync_directory(&OsDisk, self.directory.parent().unwrap_or(Path::new(".")))?;
        *current = Some(Arc::new(SledKv::open(&self.directory, &self.options)?));
        fs::remove_dir_all(&replaced).map_err(|source| Error::io("remove", &replaced, source))?;
        Ok(true)
    }

    fn copy(&self, old: &SledKv, scratch: &Path) -> Result<()> {
        let new = SledKv::open(scratch, &self.options)?;
        let copied = old.trees()?.iter().try_for_each(|tree| copy_tree(old, &new, tree));
        let copied = copied.and_then(|()| new.sync());
        close(new);
        copied
    }

    /// Returns the size of the store on disk in bytes.
    ///
    /// # Errors
    /// As [`SledKv::size_on_disk`].
    pub fn size_on_disk(&self) -> Result<u64> {
        self.current()?.size_on_disk()
    }

    /// Reads all files again: see [`SledKv::verify_files`].
    ///
    /// # Errors
    /// As [`SledKv::verify_files`].
    pub fn verify_files(&self, scratch: &Path) -> Result<u64> {
        self.current()?.verify_files(scratch)
    }

    fn current(&self) -> Result<Arc<SledKv>> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        current.clone().ok_or_else(|| self.gone())
    }

    fn gone(&self) -> Error {
        let reason = format!("{} was rewritten and could not be opened again", self.directory.display());
        Error::Poisoned { store: "the key-value store", reason }
    }
}

/// Puts a new directory in place of the current one, and returns the path of the old one. This is a single step if the file system
/// supports it.
fn exchange(new: &Path, current: &Path) -> Result<PathBuf> {
    if lineate_os::exchange_directories(new, current)
        .map_err(|source| Error::io("replace", current, source))?
    {
        return Ok(new.to_owned());
    }
    let old = new.with_extension("old");
    for (from, to) in [(current, old.as_path()), (new, current)] {
        lineate_os::rename_closed(from, to).map_err(|source| Error::io("rename", from, source))?;
    }
    Ok(old)
}

fn copy_tree(old: &SledKv, new: &SledKv, tree: &str) -> Result<()> {
    // An empty batch creates the tree even if it has no pairs.
    new.apply(tree, KvBatch::new())?;
    let mut last: Option<Vec<u8>> = None;
    loop {
        let pairs = old.pairs_after(tree, last.as_deref(), limits::CHECKPOINT_PIECE_BYTES)?;
        let Some((key, _)) = pairs.last() else { return Ok(()) };
        last = Some(key.clone());
        let mut batch = KvBatch::new();
        for (key, value) in pairs {
            batch.put(key, value);
        }
        new.apply(tree, batch)?;
    }
}

impl OrderedKv for RewritableKv {
    fn apply(&self, tree: &str, batch: KvBatch) -> Result<()> {
        self.current()?.apply(tree, batch)
    }

    fn get(&self, tree: &str, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.current()?.get(tree, key)
    }

    fn scan(&self, tree: &str, prefix: &[u8], visit: Visit<'_>) -> Result<()> {
        self.current()?.scan(tree, prefix, visit)
    }

    fn pairs_after(&self, tree: &str, after: Option<&[u8]>, max_bytes: usize) -> Result<Vec<Pair>> {
        self.current()?.pairs_after(tree, after, max_bytes)
    }

    fn sync(&self) -> Result<()> {
        self.current()?.sync()
    }

    fn trees(&self) -> Result<Vec<String>> {
        self.current()?.trees()
    }

    fn drop_tree(&self, tree: &str) -> Result<()> {
        self.current()?.drop_tree(tree)
    }
}
