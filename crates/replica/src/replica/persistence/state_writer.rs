//! The thread that stores the state. It writes the changes to the key-value store in atomic batches, moves old ledger
//! entries to files, and writes checkpoints and hashes of the whole state.
//!
//! The log is the authority, and reads only use the state in memory. So no request waits for this thread. The stored
//! state shortens the replay after a restart, and is the source of checkpoints. Invariants:
//! - only this thread changes the store, and always by the changes of whole commands. So the store does not change
//!   while it is hashed or copied, as a checkpoint or to new files after an erasure;
//! - memory is bounded: one set of changes is being written, and at most one more is queued.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::JoinHandle,
};

use lineate_consensus::{Checkpointing, LogPosition};
use lineate_state::rows::UnstoredRows;
use lineate_storage::{
    Error as StorageError, Result as StorageResult,
    blob::{BlobInfo, BlobStore},
    kv::{KvBatch, KvOp, OrderedKv},
};
use parking_lot::Mutex;

use crate::{
    Error, Result,
    api::StateHash,
    blobs::DiskReserve,
    replica::{HashedState, LedgerFiles, Rewriting, checkpoint::StoredState},
};

/// All changes since the previous set, up to a position.
pub(crate) struct Changes {
    pub(crate) batch: KvBatch,
    pub(crate) rows: UnstoredRows,
    /// The log index of the last erasure.
    pub(crate) erased_at: u64,
    /// The number of ledger entries.
    pub(crate) ledger_size: u64,
    pub(crate) position: LogPosition,
}

enum Job {
    Store(Changes),
    /// Stores the changes, then writes the whole state to a blob.
    Checkpoint(Changes, SyncSender<StorageResult<BlobInfo>>),
    /// Stores the changes, then hashes the whole state.
    Hash(Changes),
}

/// What to do after changes were stored.
enum FollowUp {
    Nothing,
    Checkpoint(SyncSender<StorageResult<BlobInfo>>),
    Hash,
}

/// The handle of the thread. Dropping it stores all queued changes and joins the thread.
pub(crate) struct StateWriter {
    /// `None` after drop.
    jobs: Option<SyncSender<Job>>,
    shared: Arc<Inner>,
    thread: Option<JoinHandle<()>>,
}

struct Inner {
    /// Jobs that are queued or in progress.
    waiting: AtomicUsize,
    position: Mutex<LogPosition>,
    hashed_state: HashedState,
    /// Why storing failed. The thread has ended then.
    failure: Mutex<Option<StorageError>>,
}

impl StateWriter {
    /// Starts the thread.
    ///
    /// # Errors
    /// Returns an error if the stored state is damaged, or if the thread cannot be started.
    pub(crate) fn start(
        kv: Arc<dyn OrderedKv>,
        blobs: Arc<dyn BlobStore>,
        reserve: DiskReserve,
        rewriting: Rewriting,
        ledger_files: LedgerFiles,
    ) -> Result<Self> {
        let state = StoredState::open(kv, blobs)?;
        let shared = Arc::new(Inner {
            waiting: AtomicUsize::new(0),
            position: Mutex::new(state.position()),
            hashed_state: HashedState::default(),
            failure: Mutex::default(),
        });
        let (jobs, taken) = sync_channel(1);
        let inside = shared.clone();
        let thread = std::thread::Builder::new()
            .name("store".to_owned())
            .spawn(move || inside.run(state, &reserve, rewriting, &ledger_files, &taken))
            .map_err(|error| Error::Internal(format!("cannot start the storage thread: {error}")))?;
        Ok(Self { jobs: Some(jobs), shared, thread: Some(thread) })
    }

    /// The log position of the stored state.
    pub(crate) fn position(&self) -> LogPosition {
        *self.shared.position.lock()
    }

    /// The last hash of the state.
    pub(crate) fn hashed_state(&self) -> HashedState {
        self.shared.hashed_state.clone()
    }

    /// Whether changes would be written immediately.
    pub(crate) fn is_idle(&self) -> bool {
        self.shared.waiting.load(Ordering::Acquire) == 0
    }

    /// Queues changes. Blocks while the queue is full.
    ///
    /// # Errors
    /// Returns an error if earlier changes could not be stored. Then no later ones are stored either.
    pub(crate) fn store(&self, changes: Changes) -> StorageResult<()> {
        self.send(Job::Store(changes))
    }

    /// Queues changes, and returns a function that waits for a checkpoint of the resulting state.
    ///
    /// # Errors
    /// Returns the errors of [`Self::store`].
    pub(crate) fn checkpoint(&self, changes: Changes) -> StorageResult<Checkpointing> {
        let (done, written) = sync_channel(1);
        self.send(Job::Checkpoint(changes, done))?;
        Ok(Box::new(move || written.recv().unwrap_or_else(|_| Err(gone()))))
    }

    /// Queues changes, and then hashes the resulting state ([`Self::hashed_state`]).
    ///
    /// # Errors
    /// Returns the errors of [`Self::store`].
    pub(crate) fn hash(&self, changes: Changes) -> StorageResult<()> {
        self.send(Job::Hash(changes))
    }

    fn send(&self, job: Job) -> StorageResult<()> {
        if let Some(failure) = self.shared.failure.lock().take() {
            return Err(failure);
        }
        self.shared.waiting.fetch_add(1, Ordering::AcqRel);
        let sent = self.jobs.as_ref().is_some_and(|jobs| jobs.send(job).is_ok());
        if sent { Ok(()) } else { Err(gone()) }
    }
}

impl Drop for StateWriter {
    fn drop(&mut self) {
        drop(self.jobs.take());
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the state is rebuilt from the log.
            drop(thread.join());
        }
    }
}

impl Inner {
    fn run(
        &self,
        mut state: StoredState,
        reserve: &DiskReserve,
        mut rewriting: Rewriting,
        ledger_files: &LedgerFiles,
        jobs: &Receiver<Job>,
    ) {
        let mut unstored = KvBatch::new();
        loop {
            let job = match rewriting.receive(jobs) {
                Ok(job) => job,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let (Changes { batch, rows, erased_at, ledger_size, position }, then) = match job {
                Job::Store(changes) => (changes, FollowUp::Nothing),
                Job::Checkpoint(changes, done) => (changes, FollowUp::Checkpoint(done)),
                Job::Hash(changes) => (changes, FollowUp::Hash),
            };
            unstored.append(batch);
            let stored = match rows.encode(&mut unstored) {
                Ok(()) => store(&mut state, reserve, &mut unstored, position),
                Err(error) => Err(StorageError::io("encode", "the rows in memory", io::Error::other(error))),
            };
            // Before the state is copied or hashed: all nodes have the same pairs then.
            let stored = match stored {
                Ok(true) => ledger_files.write(&mut state, ledger_size),
                other => other,
            };
            *self.position.lock() = state.position();
            match then {
                FollowUp::Nothing => {}
                FollowUp::Checkpoint(done) => {
                    let written = match stored {
                        Ok(true) => state.write_checkpoint(),
                        Ok(false) => Err(full()),
                        Err(_) => Err(gone()),
                    };
                    // The receiver is gone if the node is stopping.
                    drop(done.send(written));
                }
                FollowUp::Hash => {
                    let hashed = if matches!(stored, Ok(true)) { state.hash() } else { Err(full()) };
                    match hashed {
                        Ok(hash) => self.hashed_state.set(StateHash { index: position.index, hash }),
                        Err(error) => tracing::warn!(%error, "failed to hash the state"),
                    }
                }
            }
            if let Err(error) = stored {
                tracing::error!(%error, "failed to store the state");
                *self.failure.lock() = Some(error);
                // Appear idle, so that the next changes are queued immediately and return the error.
                self.waiting.store(0, Ordering::Release);
                return;
            }
            if unstored.is_empty() {
                rewriting.forget(erased_at);
                ledger_files.spill_commitments();
            }
            self.waiting.fetch_sub(1, Ordering::AcqRel);
        }
    }
}

/// Stores changes if there is disk space beyond the reserve, because the key-value store cannot recover from a full
/// disk. Otherwise keeps them for the next call and returns false.
fn store(
    state: &mut StoredState,
    reserve: &DiskReserve,
    unstored: &mut KvBatch,
    position: LogPosition,
) -> StorageResult<bool> {
    let bytes: u64 = unstored.ops().iter().map(bytes).sum();
    if reserve.grant(bytes.saturating_mul(ROOM_PER_BYTE)).is_err() {
        tracing::debug!(bytes, "no disk space to store the state; it can be rebuilt from the log");
        return Ok(false);
    }
    state.apply(std::mem::take(unstored), position)?;
    // Otherwise sled keeps small batches in its buffer, and a killed process would have to replay them all.
    state.sync()?;
    Ok(true)
}

/// The disk space that the key-value store may need per byte of changes.
const ROOM_PER_BYTE: u64 = 2;

fn bytes(op: &KvOp) -> u64 {
    let bytes = match op {
        KvOp::Put { key, value } => key.len() + value.len(),
        KvOp::Delete { key } => key.len(),
    };
    bytes as u64
}

fn full() -> StorageError {
    StorageError::io("store", "the state", io::Error::from(io::ErrorKind::StorageFull))
}

fn gone() -> StorageError {
    StorageError::io("store", "the state", io::Error::other("the storage thread has ended"))
}
