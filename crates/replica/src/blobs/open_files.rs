//! Counts the files that this node reads in other places, so that they stay there.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_types::Hash;

/// How often each file is open.
#[derive(Debug, Default)]
pub(super) struct OpenFiles(Mutex<BTreeMap<Hash, usize>>);

/// Counts a file as open until it is dropped.
#[derive(Debug)]
pub(super) struct OpenFile {
    files: Arc<OpenFiles>,
    blob: Hash,
}

impl OpenFiles {
    /// Counts a file as open.
    pub(super) fn open(self: &Arc<Self>, blob: Hash) -> OpenFile {
        *self.counts().entry(blob).or_default() += 1;
        OpenFile { files: self.clone(), blob }
    }

    /// Filters files to those that are open.
    pub(super) fn among(&self, blobs: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        let counts = self.counts();
        blobs.iter().copied().filter(|blob| counts.contains_key(blob)).collect()
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Hash, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenFile {
    /// The file.
    pub(super) fn blob(&self) -> &Hash {
        &self.blob
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let mut counts = self.files.counts();
        if let Some(count) = counts.get_mut(&self.blob) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.blob);
            }
        }
    }
}
