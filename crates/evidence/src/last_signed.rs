//! Remembers the last checkpoint of a log that was signed, beside the keys and not in the store.
//!
//! If the store is replaced by an older copy, other records can get the sequence numbers of those that were lost. The same keys would then
//! sign two ledgers that contradict each other. The file `UUID.checkpoint` prevents it: the next checkpoint has to continue that one.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
};

use lineate_ledger::merkle::TreeHash;
use lineate_os::Directory;
use uuid::Uuid;

use crate::{Checkpoint, Error, Result};

/// The last signed checkpoint of a log.
pub struct LastSigned {
    directory: PathBuf,
    path: PathBuf,
}

impl LastSigned {
    /// That of the log of a store. `log` is the UUID in its genesis record.
    pub fn new(directory: &Path, log: [u8; 16]) -> Self {
        let path = directory.join(format!("{}.checkpoint", Uuid::from_bytes(log)));
        Self { directory: directory.to_owned(), path }
    }

    /// Signs a checkpoint with `sign`, which returns the note, if it continues the last one. `root_at` returns the root of the first
    /// entries of the ledger. Other processes with the same directory wait meanwhile.
    ///
    /// # Errors
    /// The checkpoint contradicts the last one or is shorter, the directory cannot be written, or `sign` fails.
    pub fn sign(
        &self,
        checkpoint: &Checkpoint,
        root_at: impl FnOnce(u64) -> Option<TreeHash>,
        sign: impl FnOnce() -> Result<String>,
    ) -> Result<String> {
        let lock =
            lineate_os::open_directory_lock(&self.directory).map_err(|source| self.error("read", source))?;
        lock.lock().map_err(|source| self.error("write", source))?;
        let last = self.read()?;
        if let Some(last) = &last {
            self.check(last, checkpoint, root_at)?;
        }
        let note = sign()?;
        if last.as_ref() != Some(checkpoint) {
            self.write(&note)?;
        }
        Ok(note)
    }

    fn check(
        &self,
        last: &Checkpoint,
        next: &Checkpoint,
        root_at: impl FnOnce(u64) -> Option<TreeHash>,
    ) -> Result<()> {
        let found = if last.size <= next.size { root_at(last.size) } else { None };
        match found {
            Some(found) if found == last.root => Ok(()),
            Some(found) => {
                Err(Error::Forked { size: last.size, signed: last.root, found, path: self.path.clone() })
            }
            None => Err(Error::Shorter { size: next.size, signed: last.size, path: self.path.clone() }),
        }
    }

    /// The last checkpoint; `None` if there is none yet.
    fn read(&self) -> Result<Option<Checkpoint>> {
        let note = match fs::read_to_string(&self.path) {
            Ok(note) => note,
            Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(self.error("read", source)),
        };
        let wrong = |error: Error| Error::Content { path: self.path.clone(), why: error.to_string() };
        Checkpoint::read(&note).map(Some).map_err(wrong)
    }

    /// Replaces the file, durably: a signature that is known outside must never be forgotten here.
    fn write(&self, note: &str) -> Result<()> {
        let part = self.path.with_extension("checkpoint.part");
        let write = || {
            let mut file = File::create(&part)?;
            file.write_all(note.as_bytes())?;
            file.sync_all()?;
            fs::rename(&part, &self.path)?;
            Directory::open(&self.directory)?.sync()
        };
        write().map_err(|source| self.error("write", source))
    }

    fn error(&self, action: &'static str, source: std::io::Error) -> Error {
        Error::File { action, path: self.path.clone(), source }
    }
}

#[cfg(test)]
mod tests {
    use lineate_ledger::MerkleLog;

    use super::*;

    const LOG: [u8; 16] = [7; 16];

    fn log(entries: &[&str]) -> MerkleLog {
        let mut log = MerkleLog::new();
        entries.iter().for_each(|entry| drop(log.append(entry.as_bytes())));
        log
    }

    /// Signs the head of a log, with a process of its own each time.
    fn sign(directory: &Path, log: &MerkleLog) -> Result<String> {
        let checkpoint = Checkpoint::new(LOG, log.size(), log.root());
        let last = LastSigned::new(directory, LOG);
        last.sign(&checkpoint, |size| log.root_at(size).ok(), || Ok(checkpoint.unsigned()))
    }

    #[test]
    fn no_size_is_ever_signed_with_two_roots() {
        let directory = tempfile::tempdir().expect("a directory");
        let sign = |entries: &[&str]| sign(directory.path(), &log(entries));
        let first = sign(&["a", "b"]).expect("is the first");
        assert_eq!(sign(&["a", "b"]).expect("is the same"), first);
        sign(&["a", "b", "c"]).expect("continues it");
        // An older copy of the store, as it is and after others wrote to it.
        assert!(matches!(sign(&["a", "b"]), Err(Error::Shorter { size: 2, signed: 3, .. })));
        assert!(matches!(sign(&["a", "b", "d"]), Err(Error::Forked { size: 3, .. })));
        assert!(matches!(sign(&["a", "b", "d", "e"]), Err(Error::Forked { size: 3, .. })));
        sign(&["a", "b", "c", "d"]).expect("the newest copy is back");
    }

    #[test]
    fn a_failed_signature_is_not_remembered_and_another_log_is_free() {
        let directory = tempfile::tempdir().expect("a directory");
        let longer = log(&["a", "b"]);
        let checkpoint = Checkpoint::new(LOG, longer.size(), longer.root());
        let last = LastSigned::new(directory.path(), LOG);
        let failed = last.sign(&checkpoint, |_| None, || Err(Error::Random));
        assert!(matches!(failed, Err(Error::Random)));
        sign(directory.path(), &log(&["a"])).expect("nothing was signed before");
        let other = Checkpoint::new([8; 16], 0, TreeHash::empty());
        let note = LastSigned::new(directory.path(), [8; 16]).sign(&other, |_| None, || Ok(other.unsigned()));
        assert_eq!(note.expect("is another log"), other.unsigned());
    }
}
