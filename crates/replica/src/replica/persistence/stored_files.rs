//! Verifies the files of the Raft log, of the stored state and of the data directory itself while the node is running.

use std::{
    path::PathBuf,
    sync::{Arc, Weak},
};

use lineate_storage::{
    DataDir,
    kv::RewritableKv,
    log::{FileLog, LogCheck},
    verify_format,
};
use lineate_types::PeerId;
use uuid::Uuid;

use crate::{Error, Result, blobs::DiskReserve, replica::Membership};

/// The files that the next start would read. Clones share them.
#[derive(Clone)]
pub struct StoredFiles {
    log: Arc<FileLog>,
    /// Weak, so that it does not keep the directory locked after the node has stopped.
    kv: Weak<RewritableKv>,
    directory: PathBuf,
    tmp: PathBuf,
    store_id: Uuid,
    membership: Membership,
    reserve: DiskReserve,
}

impl StoredFiles {
    /// The files of an open store, which belongs to a peer.
    pub(crate) fn new(
        log: Arc<FileLog>,
        kv: &Arc<RewritableKv>,
        dir: &DataDir,
        membership: Membership,
        reserve: DiskReserve,
    ) -> Self {
        let (directory, tmp, store_id) = (dir.path().to_owned(), dir.tmp_dir(), dir.store_id());
        Self { log, kv: Arc::downgrade(kv), directory, tmp, store_id, membership, reserve }
    }

    /// The log.
    pub fn log(&self) -> &Arc<FileLog> {
        &self.log
    }

    /// Reads the files again that say to which store and node the directory belongs.
    ///
    /// # Errors
    /// Returns an error if they are missing, damaged or those of another node.
    pub fn verify_identity(&self) -> Result<()> {
        verify_format(&self.directory, self.store_id)?;
        let (expected, file) = (&self.membership, self.directory.join("MEMBER"));
        let found = Membership::read(&self.directory, expected.peer != PeerId::LONE)?;
        if found.peer != expected.peer {
            return Err(Error::Corrupt(format!(
                "{} is that of peer {} and not of {}; restore that file",
                file.display(),
                found.peer,
                expected.peer
            )));
        }
        let cluster = |membership: &Membership| membership.founding().map(|founding| founding.store_id);
        if cluster(&found) != cluster(expected) || found.voters != expected.voters {
            return Err(Error::Corrupt(format!(
                "{} names another cluster or other first voters than when the node started; restore that file",
                file.display()
            )));
        }
        Ok(())
    }

    /// Reads the log again and compares it with what was acknowledged.
    ///
    /// # Errors
    /// Returns an error if the log is damaged or cannot be read.
    pub fn verify_log(&self) -> Result<LogCheck> {
        Ok(self.log.verify()?)
    }

    /// Reads the key-value store again and compares it with what was written to it. Returns the number of its pairs.
    /// Needs a temporary copy, which takes as much disk space as the store.
    ///
    /// # Errors
    /// Returns an error if the store is damaged, if there is no disk space, or if the node has stopped.
    pub fn verify_state(&self) -> Result<u64> {
        let kv = self.kv.upgrade().ok_or(Error::Cancelled)?;
        let _grant = self.reserve.grant(kv.size_on_disk()?)?;
        Ok(kv.verify_files(&self.tmp.join(format!("verify-{}", uuid::Uuid::new_v4())))?)
    }
}
