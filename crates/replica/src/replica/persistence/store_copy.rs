//! A copy of the store at one position of the log, taken while the store is in use.
//!
//! It consists of what a node gets that is too far behind: the checkpoint of the log, and the entries after it. In addition, it has
//! all files to which the state refers after the last of these entries. Invariants:
//! - all commands that were acknowledged before the copy began are in it;
//! - a file that [`StoreCopy::is_needed`] is there until the copy is dropped, or reading it fails with [`Error::CopyOutdated`].
//!
//! Deliberately absent: where the copy goes, and which files are there already. Readers ask for what they lack.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use lineate_consensus::{LogBeginning, committed};
use lineate_ledger::merkle::TreeHash;
use lineate_state::{codec, command::Request};
use lineate_storage::{
    Error as StorageError,
    blob::{BlobFile, KeptBlobs},
    log::{FileLog, RaftLog, encode_part},
};
use lineate_types::{ErrorKind, GroupId, HasKind, Hash, TimestampUs};

use crate::{Error, Result, api::Freshness, replica::Replica};

/// Parts of the log end at multiples of this index. So two copies have the same parts, except the last one.
const PART_ENTRIES: u64 = 4_096;
/// The size in bytes after which a part of the log ends.
const PART_BYTES: usize = 16 * 1024 * 1024;
/// How often a copy may begin while the store drops files.
const ATTEMPTS: usize = 20;
/// How long this node may take to apply what is committed, and how often it is asked.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(5);

/// A copy of the store. While it exists, its files stay on their nodes even if they become garbage, unless the disk of a node is nearly
/// full.
pub struct StoreCopy {
    replica: Replica,
    log: Arc<FileLog>,
    beginning: LogBeginning,
    end: u64,
    as_of: TimestampUs,
    needed: Arc<BTreeSet<Hash>>,
    head: (u64, TreeHash),
    keeper: Mutex<Option<KeptBlobs>>,
    /// Whether other nodes failed to say if they have kept a file.
    has_asked_in_vain: AtomicBool,
}

impl StoreCopy {
    /// Begins a copy that has everything that was acknowledged before.
    ///
    /// # Errors
    /// Returns an error if the leader cannot be reached, if this node is far behind, or if the store drops files all the time.
    pub async fn begin(replica: Replica, log: Arc<FileLog>) -> Result<Self> {
        let as_of = replica.commands.read_within(Freshness::default()).await?;
        until_current(move || Self::begin_at(replica.clone(), log.clone(), as_of)).await
    }

    /// Begins a copy. Returns `None` if the store may have dropped a file meanwhile, and [`Error::CopyOutdated`] if the log was truncated.
    fn begin_at(replica: Replica, log: Arc<FileLog>, as_of: TimestampUs) -> Result<Option<Self>> {
        // From here on, no needed file is removed.
        let _pin = replica.blobs.pin();
        let beginning = LogBeginning::of(log.as_ref(), GroupId::STORE)?;
        let end = replica.commands.status().commit;
        wait_until_applied(&replica, end)?;
        let mut files = replica.named_blobs();
        files.extend(beginning.checkpoint().map(|checkpoint| checkpoint.hash));
        let head = {
            let meta = replica.meta();
            (meta.ledger().size(), meta.ledger().tree().root())
        };
        // The state was later than `end`. It still refers to all that it referred to there, unless it dropped something in between.
        if drops_files_after(log.as_ref(), end)? {
            return Ok(None);
        }
        let needed = Arc::new(files);
        let keeper = Mutex::new(Some(replica.blobs.keep(needed.clone())));
        let has_asked_in_vain = AtomicBool::new(false);
        Ok(Some(Self { replica, log, beginning, end, as_of, needed, head, keeper, has_asked_in_vain }))
    }

    /// The beginning of the log.
    pub fn beginning(&self) -> &LogBeginning {
        &self.beginning
    }

    /// The index of the last entry.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The time of the copy. All commands up to it are in the copy, and no command will get such a commit time any more.
    pub fn as_of(&self) -> TimestampUs {
        self.as_of
    }

    /// The size and the root of the ledger when the copy began.
    pub fn head(&self) -> (u64, TreeHash) {
        self.head
    }

    /// Returns the entries of the log from an index on, up to the end of a part, as [`encode_part`] encodes them. Not for async tasks.
    ///
    /// # Errors
    /// Returns an error if the copy has no such entry, if it is outdated, or if the log is damaged.
    pub fn log_part(&self, from: u64) -> Result<Vec<u8>> {
        let first = self.beginning.cut().index + 1;
        if from < first || from > self.end {
            return Err(Error::Invalid(format!(
                "this copy of the log has the entries from {first} to {}, not {from}",
                self.end
            )));
        }
        let part_end = (from / PART_ENTRIES + 1) * PART_ENTRIES;
        let entries = self.log.entries(GroupId::STORE, from..part_end.min(self.end + 1), PART_BYTES);
        Ok(encode_part(&entries.map_err(outdated_if_truncated)?))
    }

    /// Whether the state refers to a file after the last entry.
    pub fn is_needed(&self, file: &Hash) -> bool {
        self.needed.contains(file)
    }

    /// Reads a whole file, and returns why that is not possible; `None` if it is, or if the file is not [needed](Self::is_needed). Not for
    /// async tasks.
    ///
    /// # Errors
    /// Returns an error if the copy is outdated.
    pub fn problem_of(&self, file: &Hash) -> Result<Option<String>> {
        if !self.is_needed(file) {
            return Ok(None);
        }
        let blobs = &self.replica.blobs;
        let Err(problem) = blobs.verify(file).or_else(|_| {
            blobs.prefer_intact(file);
            blobs.verify(file)
        }) else {
            return Ok(None);
        };
        match self.open(file) {
            Err(Error::CopyOutdated) => Err(Error::CopyOutdated),
            _ => Ok(Some(problem.to_string())),
        }
    }

    /// Opens a file. Returns `None` if it is gone, which is only possible if it is not [needed](Self::is_needed). Not for async tasks.
    ///
    /// # Errors
    /// Returns an error if the copy is outdated, or if the file is lost or cannot be read.
    pub fn open(&self, file: &Hash) -> Result<Option<Arc<dyn BlobFile>>> {
        if self.replica.commands.check_space().is_err() && self.release() {
            tracing::warn!("the disk is nearly full, so files are removed that a copy of the store may need");
        }
        if !self.is_needed(file) {
            return self.open_dropped(file);
        }
        self.replica.blobs.prefer_intact(file);
        match self.replica.blobs.store().open(file) {
            Ok(open) => Ok(Some(open)),
            Err(StorageError::NotFound { .. }) if !self.replica.named_blobs().contains(file) => {
                Err(Error::CopyOutdated)
            }
            Err(StorageError::NotFound { what }) => {
                Err(Error::Corrupt(format!("{what} is missing; `lineate verify` says what it belongs to")))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Opens a file that only earlier states refer to, if a node still has it.
    fn open_dropped(&self, file: &Hash) -> Result<Option<Arc<dyn BlobFile>>> {
        // First, so that nothing is opened that was kept from before an erasure.
        let is_keeping = self.replica.review_kept().unwrap_or(false);
        match self.replica.blobs.open_here_or_kept(file) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            opened => return opened.map(Some),
        }
        if !is_keeping || self.has_asked_in_vain.load(Ordering::Relaxed) {
            return Ok(None);
        }
        // A node that is away must neither fail the backup, nor delay it once for each file.
        let opened = self.replica.blobs.store().open(file);
        let has_failed = opened.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotFound);
        self.has_asked_in_vain.store(has_failed, Ordering::Relaxed);
        Ok(opened.ok())
    }

    /// Allows the files to be removed. Returns whether it was not allowed before.
    fn release(&self) -> bool {
        let were_kept = self.keeper.lock().unwrap_or_else(PoisonError::into_inner).take().is_some();
        if were_kept {
            self.replica.changed.notify_one();
        }
        were_kept
    }
}

impl Drop for StoreCopy {
    fn drop(&mut self) {
        self.release();
    }
}

/// Repeats an attempt to begin a copy on a blocking thread while the store drops files or truncates its log.
async fn until_current<T: Send + 'static>(
    begin: impl Fn() -> Result<Option<T>> + Clone + Send + 'static,
) -> Result<T> {
    for _ in 0..ATTEMPTS {
        match tokio::task::spawn_blocking(begin.clone()).await? {
            Ok(Some(begun)) => return Ok(begun),
            Ok(None) | Err(Error::CopyOutdated) => {}
            Err(error) => return Err(error),
        }
    }
    Err(Error::CopyOutdated)
}

fn wait_until_applied(replica: &Replica, index: u64) -> Result<()> {
    let since = Instant::now();
    while replica.commands.status().applied < index {
        if since.elapsed() > APPLY_TIMEOUT {
            let waited_for = "this node to apply its log";
            return Err(lineate_consensus::Error::NoQuorum { waited_for }.into());
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// Whether the log has a command after an index that may drop files. It may be applied already, or never be committed.
fn drops_files_after(log: &FileLog, index: u64) -> Result<bool> {
    let last = log.state(GroupId::STORE).map_or(index, |state| state.last_index);
    let mut next = index + 1;
    while next <= last {
        let entries = log.entries(GroupId::STORE, next..last + 1, PART_BYTES);
        for entry in entries.map_err(outdated_if_truncated)? {
            next = entry.index + 1;
            let Some((_, payload)) = committed(entry)?.command else { continue };
            let request: Request = codec::decode("command", &payload)?;
            if request.command.may_drop_files() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The log was truncated, or another leader replaced its end.
fn outdated_if_truncated(error: StorageError) -> Error {
    match error {
        StorageError::Truncated { .. } | StorageError::PastEnd { .. } => Error::CopyOutdated,
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_copy_begins_again_after_the_log_was_truncated() {
        let attempts = Arc::new(AtomicUsize::new(0));
        let counted = attempts.clone();
        let begun = until_current(move || match counted.fetch_add(1, Ordering::Relaxed) {
            0 => Err(Error::CopyOutdated),
            1 => Ok(None),
            attempt => Ok(Some(attempt)),
        });
        assert_eq!(begun.await.expect("begins"), 2);
        let lost = until_current::<()>(|| Err(Error::NotReady)).await;
        assert!(matches!(lost, Err(Error::NotReady)), "other errors are returned");
        assert_eq!(attempts.load(Ordering::Relaxed), 3);
    }
}
