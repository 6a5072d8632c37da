//! Copies of blobs on the nodes of a cluster.
//!
//! - [`placement`](super::placement) says which nodes hold a blob. The leader copies it to a majority of them before it proposes a
//!   command that names it ([`spread`]). The others get it as well unless they are slow. Only commands that replace files wait for them.
//! - What a node lacks, it reads on another one ([`remote_file`]), or that one matches labels with it ([`remote_join`]). A background task
//!   copies what it is to hold. If a connection breaks, the copy is continued from there, from any node that has the blob.
//! - A node that matched labels for another one keeps the result for a while ([`kept_outputs`]).
//! - What is damaged here is read on another node, too, and replaced ([`damage`]).
//! - Before a command names it, a node only keeps it because of a promise ([`promises`]).
//! - Before a node removes a blob, it asks the others ([`uses`]).

mod damage;
mod kept_outputs;
mod promises;
mod remote_file;
mod remote_join;
mod spread;
mod uses;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    pin::pin,
    sync::{Arc, Condvar, Mutex, PoisonError, atomic::AtomicU64},
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use lineate_storage::{
    Error as StorageError, Result as StorageResult,
    blob::{BlobFile, BlobStore, BlobWriter},
};
use lineate_types::{Hash, PeerId, limits};
use tokio::{sync::watch, task::coop::unconstrained};
use tokio_util::sync::CancellationToken;

use super::{open_files::OpenFiles, placement::Placement};
use crate::{
    Error, Result,
    peers::{BlobPart, Members, Peers},
};
use damage::Damage;
pub use kept_outputs::{KeptOutputs, OutputCounts};
pub(crate) use promises::Review;
use promises::{CopiedCheckpoint, Promised};
use remote_file::{Failures, RemoteFile, RemoteReads};
pub(crate) use remote_join::RangeSegments;
pub(crate) use spread::Space;
use spread::{FilesOnTheWay, SendLimits};
pub(super) use uses::OPENING;

/// How many blobs another node is asked about at a time.
const ASKED: usize = 1_024;

/// The other nodes of a cluster, and what they have of this one.
pub(crate) struct Copies {
    peers: Arc<dyn Peers>,
    /// This node.
    here: PeerId,
    /// Which nodes hold which blobs, as far as is known.
    placement: watch::Sender<Arc<Placement>>,
    local: Arc<dyn BlobStore>,
    limits: SendLimits,
    /// For files that are copied before their command is ready.
    limits_ahead: SendLimits,
    on_the_way: Arc<FilesOnTheWay>,
    /// See [`promises`].
    promised: Mutex<BTreeMap<Hash, Promised>>,
    checkpoint: Mutex<Option<CopiedCheckpoint>>,
    /// Missing blobs that are being copied from another node.
    fetching: Mutex<BTreeSet<Hash>>,
    fetched: Condvar,
    /// See [`uses`].
    held: Mutex<BTreeSet<Hash>>,
    remote: RemoteReads,
    pub(super) damage: Damage,
    /// The nodes that failed to match labels.
    failed_joins: Failures,
    /// Counts the ranges whose labels other nodes matched.
    pub(super) remote_joins: AtomicU64,
    /// Counts the tasks that were sent to other nodes and failed.
    pub(super) failed_tasks: AtomicU64,
    pub(super) kept_outputs: KeptOutputs,
    /// Cancelled when this node stops.
    stop: CancellationToken,
}

impl Copies {
    /// `here` is this node, and `voters` are those with which the log began; see [`Self::set_members`].
    pub(crate) fn new(
        peers: Arc<dyn Peers>,
        here: PeerId,
        voters: &[PeerId],
        local: Arc<dyn BlobStore>,
        stop: CancellationToken,
    ) -> Self {
        let placement = Placement::new(voters.to_vec(), peers.file_copies());
        Self {
            peers,
            here,
            placement: watch::Sender::new(Arc::new(placement)),
            local,
            limits: SendLimits::new(),
            limits_ahead: SendLimits::new(),
            on_the_way: Arc::default(),
            promised: Mutex::default(),
            checkpoint: Mutex::default(),
            fetching: Mutex::default(),
            fetched: Condvar::new(),
            held: Mutex::default(),
            remote: RemoteReads::new(),
            damage: Damage::default(),
            failed_joins: Failures::default(),
            remote_joins: AtomicU64::new(0),
            failed_tasks: AtomicU64::new(0),
            kept_outputs: KeptOutputs::default(),
            stop,
        }
    }

    /// Notes which nodes the cluster has now.
    pub(super) fn set_members(&self, members: &Members) {
        let current = Placement::of(members, self.peers.file_copies());
        let has_changed = self.placement.send_if_modified(|placement| {
            let has_changed = **placement != current;
            if has_changed {
                *placement = Arc::new(current.clone());
            }
            has_changed
        });
        if has_changed {
            self.limits.forget_all_except(current.members());
            self.limits_ahead.forget_all_except(current.members());
        }
    }

    /// Which nodes hold which blobs.
    pub(super) fn placement(&self) -> Arc<Placement> {
        self.placement.borrow().clone()
    }

    /// Follows changes of [`Self::placement`].
    pub(super) fn watch_placement(&self) -> watch::Receiver<Arc<Placement>> {
        self.placement.subscribe()
    }

    /// The files that this node reads from other nodes.
    pub(super) fn open_files(&self) -> &Arc<OpenFiles> {
        self.remote.open()
    }

    fn others(&self) -> Vec<PeerId> {
        self.placement().members().iter().copied().filter(|member| *member != self.here).collect()
    }

    /// Waits until no other thread copies a blob, so that many readers of a missing blob copy it once.
    fn begin_fetch(&self, blob: Hash) -> Fetching<'_> {
        let mut fetching = self.fetching.lock().unwrap_or_else(PoisonError::into_inner);
        while !fetching.insert(blob) {
            fetching = self.fetched.wait(fetching).unwrap_or_else(PoisonError::into_inner);
        }
        Fetching { copies: self, blob }
    }

    /// Copies a blob that is missing here from any node that has it.
    ///
    /// # Errors
    /// [`StorageError::NotFound`] only if all other nodes say that they do not have it. Otherwise a retry may help.
    pub(super) fn fetch(&self, blob: &Hash) -> StorageResult<()> {
        let _fetching = self.begin_fetch(*blob);
        if self.local.open(blob).is_ok() {
            // Another thread has copied it.
            return Ok(());
        }
        self.copy(blob, Arrived::default())
    }

    /// Like [`Self::fetch`], but first asks a node that offers the blob. This node may know only nodes that are gone by now.
    ///
    /// # Errors
    /// Those of [`Self::fetch`].
    pub(super) fn fetch_offered(&self, from: PeerId, blob: &Hash) -> StorageResult<()> {
        let _fetching = self.begin_fetch(*blob);
        if self.local.open(blob).is_ok() {
            return Ok(());
        }
        let mut arrived = Arrived::default();
        self.fetch_from(from, blob, &mut arrived).or_else(|error| {
            tracing::debug!(%blob, %from, %error, "failed to fetch a blob from the node that offers it");
            self.copy(blob, arrived)
        })
    }

    /// Copies a blob from another node, even if it is here.
    ///
    /// # Errors
    /// Those of [`Self::fetch`].
    pub(super) fn replace(&self, blob: &Hash) -> StorageResult<()> {
        let _fetching = self.begin_fetch(*blob);
        self.copy(blob, Arrived::default())
    }

    /// Copies the rest of a blob. Asks all nodes again as long as more of it arrives each time.
    fn copy(&self, blob: &Hash, mut arrived: Arrived) -> StorageResult<()> {
        loop {
            let before = arrived.bytes;
            match self.ask_others(blob, None, |peer| self.fetch_from(peer, blob, &mut arrived)) {
                Ok((from, ())) => {
                    tracing::debug!(%blob, %from, "copied a blob");
                    return Ok(());
                }
                Err(error) if arrived.bytes <= before => return Err(error),
                Err(_) => {}
            }
        }
    }

    /// Copies the rest of a blob from a peer. If that fails midway, the copy can be resumed.
    fn fetch_from(&self, peer: PeerId, blob: &Hash, arrived: &mut Arrived) -> Result<()> {
        // If these bytes cannot be written, or are not those of the blob, the next copy begins again.
        let Arrived { writer, mut bytes } = std::mem::take(arrived);
        let mut writer = match writer {
            Some(writer) => writer,
            None => self.local.writer()?,
        };
        let mut pieces = match bytes {
            0 => self.peers.fetch_blob(peer, *blob),
            _ => self.read_from(peer, *blob, bytes),
        };
        while let Some(piece) = block_on(pieces.next()) {
            let piece = match piece {
                Ok(piece) => piece,
                Err(error) => {
                    *arrived = Arrived { writer: Some(writer), bytes };
                    return Err(error);
                }
            };
            let written = writer.write_all(&piece);
            written.map_err(|source| StorageError::io("write a blob in", "the blob store", source))?;
            bytes += piece.len() as u64;
        }
        keep(blob, writer)
    }

    /// Reads a blob of a peer from an offset on.
    fn read_from(&self, peer: PeerId, blob: Hash, offset: u64) -> BoxStream<'static, Result<Bytes>> {
        let peers = self.peers.clone();
        let next = move |offset: u64| {
            let part = peers.read_blob(peer, blob, offset, limits::CHUNK_BYTES as u64);
            async move {
                let BlobPart { bytes, .. } = part.await?;
                let end = offset + bytes.len() as u64;
                Ok::<_, Error>((!bytes.is_empty()).then_some((bytes, end)))
            }
        };
        stream::try_unfold(offset, next).boxed()
    }
}

/// The part of a blob that has arrived.
#[derive(Default)]
struct Arrived {
    /// `None` if nothing has.
    writer: Option<Box<dyn BlobWriter>>,
    bytes: u64,
}

/// The exclusive right of a thread to copy a blob.
struct Fetching<'a> {
    copies: &'a Copies,
    blob: Hash,
}

impl Drop for Fetching<'_> {
    fn drop(&mut self) {
        self.copies.fetching.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.blob);
        self.copies.fetched.notify_all();
    }
}

/// Waits for a future on any thread. Unlike a runtime's, it can also be called on a thread that serves one.
pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // A runtime wakes a task that has used up its budget only when the thread returns to the runtime, so no budget may apply here.
    let (mut context, mut future) = (Context::from_waker(&waker), pin!(unconstrained(future)));
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// Stores a blob if it has the expected hash.
fn keep(blob: &Hash, written: Box<dyn BlobWriter>) -> Result<()> {
    let staged = written.stage()?;
    let found = staged.info().hash;
    if found != *blob {
        return Err(Error::Invalid(format!("blob {blob} arrived with bytes that hash to {found}")));
    }
    staged.persist()?;
    Ok(())
}

/// The blobs of a cluster, as one of its nodes sees them: a blob that is missing here is read on another node.
pub(crate) struct SharedBlobs(pub(crate) Arc<Copies>);

impl BlobStore for SharedBlobs {
    fn writer(&self) -> StorageResult<Box<dyn BlobWriter>> {
        self.0.local.writer()
    }

    fn open(&self, hash: &Hash) -> StorageResult<Arc<dyn BlobFile>> {
        match self.0.local.open(hash) {
            Err(StorageError::NotFound { .. }) => Ok(Arc::new(RemoteFile::open(&self.0, hash)?)),
            opened => opened,
        }
    }

    fn delete(&self, hash: &Hash) -> StorageResult<()> {
        self.0.local.delete(hash)
    }

    fn list(&self, visit: &mut dyn FnMut(Hash, u64) -> StorageResult<()>) -> StorageResult<()> {
        self.0.local.list(visit)
    }
}

#[cfg(test)]
mod tests;
