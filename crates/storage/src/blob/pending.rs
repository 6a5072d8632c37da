//! Markers for blobs that may be garbage after a crash. They are the empty files `blobs/pending/<64 hex digits>`.
//!
//! A blob is *pending* while a command is in flight that adds or drops a reference to it. The marker is written before
//! the blob is put in place, or before a command that drops references is proposed. It is removed before the command is
//! acknowledged. So a restart knows what the earlier process may have left behind: it deletes the blobs that are
//! pending and unreferenced, and no others. Other blobs that look unreferenced may belong to a newer state than the one
//! that was loaded. Moving them aside for a while would let the garbage of every crash take disk space until then.
//!
//! Each marker is a file, because on most file systems its name becomes durable with that of the blob. One list of all
//! pending blobs would need a sync of its own for each of them.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use lineate_types::Hash;

use crate::{
    Error, Result,
    disk::{Disk, OsDisk},
};

/// The name of the directory, inside the directory of the blobs.
const NAME: &str = "pending";

/// The markers of pending blobs.
#[derive(Debug)]
pub struct PendingBlobs {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
}

impl PendingBlobs {
    /// Opens the markers in the directory of a blob store.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open(blobs: &Path) -> Result<Self> {
        Self::open_on(Arc::new(OsDisk), blobs)
    }

    /// Like [`PendingBlobs::open`], on a given disk.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open_on(disk: Arc<dyn Disk>, blobs: &Path) -> Result<Self> {
        let directory = blobs.join(NAME);
        disk.create_directory(&directory).map_err(|source| Error::io("create", &directory, source))?;
        disk.sync_directory(blobs).map_err(|source| Error::io("sync", blobs, source))?;
        Ok(Self { disk, directory })
    }

    /// Lists the pending blobs.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn list(&self) -> Result<BTreeSet<Hash>> {
        let names = self.disk.list(&self.directory);
        let names = names.map_err(|source| Error::io("list", &self.directory, source))?;
        Ok(names.iter().filter_map(|name| format!("b3:{name}").parse().ok()).collect())
    }

    /// Marks a blob as pending, unless it is marked. The marker immediately survives a crash of the process. It
    /// survives a power failure after [`Self::sync`], or after the blob was put in place if the file system journals
    /// names in order, as ext4 and XFS do.
    pub(super) fn mark(&self, blob: &Hash) -> Result<()> {
        let path = self.path(blob);
        match self.disk.create(&path) {
            Err(source) if source.kind() != io::ErrorKind::AlreadyExists => {
                Err(Error::io("create", path, source))
            }
            _ => Ok(()),
        }
    }

    /// Removes the marker of a blob, if there is one.
    pub(super) fn unmark(&self, blob: &Hash) -> Result<()> {
        let path = self.path(blob);
        match self.disk.remove(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", path, source)),
            _ => Ok(()),
        }
    }

    /// Makes the markers durable.
    pub(super) fn sync(&self) -> Result<()> {
        let synced = self.disk.sync_directory(&self.directory);
        synced.map_err(|source| Error::io("sync", &self.directory, source))
    }

    fn path(&self, blob: &Hash) -> PathBuf {
        self.directory.join(blob.to_hex())
    }
}
