//! Reads files from other nodes, if this one has no copy.
//!
//! Invariants:
//! - a file that is open here stays on the other nodes: before they remove it, they ask which nodes use it;
//! - it can be read as long as any node has it, and is read here as soon as this node has a copy.
//!
//! Deliberately absent: comparing content with the hash, as when files of this node are read in parts. Their formats have checksums.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use lineate_storage::{Error as StorageError, Result as StorageResult, blob::BlobFile};
use lineate_types::{ErrorKind, HasKind, Hash, PeerId};

use super::{Copies, block_on};
use crate::{
    Error, Result,
    blobs::{
        block_cache::{BLOCK_BYTES, BLOCKS, BlockCache, read_blocks},
        open_files::{OpenFile, OpenFiles},
        placement::Place,
    },
    peers::BlobPart,
};

/// How long a node that failed is avoided.
const AVOIDED: Duration = Duration::from_secs(10);

/// The files that this node reads from other nodes.
pub(super) struct RemoteReads {
    /// The files that are open.
    open: Arc<OpenFiles>,
    /// Blocks of the files, by their number.
    blocks: Mutex<BlockCache<(Hash, u64), Bytes>>,
    /// The nodes that failed to answer.
    pub(super) failed: Failures,
}

/// When nodes failed to do something.
#[derive(Default)]
pub(super) struct Failures(Mutex<BTreeMap<PeerId, Instant>>);

impl Failures {
    pub(super) fn note(&self, peer: PeerId) {
        self.lock().insert(peer, Instant::now());
    }

    /// The nodes that failed recently.
    pub(super) fn lately(&self) -> BTreeSet<PeerId> {
        self.lock().iter().filter(|(_, since)| since.elapsed() < AVOIDED).map(|(peer, _)| *peer).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PeerId, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RemoteReads {
    pub(super) fn new() -> Self {
        Self {
            open: Arc::default(),
            blocks: Mutex::new(BlockCache::new(BLOCKS)),
            failed: Failures::default(),
        }
    }

    /// The files that are open.
    pub(super) fn open(&self) -> &Arc<OpenFiles> {
        &self.open
    }

    /// Forgets the content of a file that was removed.
    pub(super) fn forget(&self, blob: &Hash) {
        self.blocks().retain(|(of, _)| of != blob);
    }

    fn blocks(&self) -> MutexGuard<'_, BlockCache<(Hash, u64), Bytes>> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open file of another node.
pub(super) struct RemoteFile {
    copies: Arc<Copies>,
    open: OpenFile,
    bytes: u64,
    /// The peer that answered last.
    source: AtomicU64,
    /// The copy of this node, if it has one by now.
    local: OnceLock<Arc<dyn BlobFile>>,
}

impl RemoteFile {
    /// Opens a blob on any other node that has it.
    ///
    /// # Errors
    /// Those of [`Copies::ask_others`].
    pub(super) fn open(copies: &Arc<Copies>, blob: &Hash) -> StorageResult<Self> {
        // First, so that no node removes it after it was found.
        let open = copies.remote.open.open(*blob);
        let (source, first) = copies.ask_others(blob, None, |peer| copies.read_block(peer, blob, 0))?;
        copies.remote.blocks().insert((*blob, 0), first.bytes);
        let source = AtomicU64::new(source.0);
        Ok(Self { copies: copies.clone(), open, bytes: first.blob_bytes, source, local: OnceLock::new() })
    }

    /// A block of the file. All have the same size except the last one.
    fn block(&self, number: u64) -> StorageResult<Bytes> {
        let (copies, blob) = (&self.copies, self.open.blob());
        if let Some(block) = copies.remote.blocks().get(&(*blob, number)) {
            return Ok(block);
        }
        if let Ok(local) = copies.local.open(blob) {
            let offset = number * BLOCK_BYTES;
            let length = BLOCK_BYTES.min(self.bytes.saturating_sub(offset));
            return self.local.get_or_init(|| local).read_at(offset, length as usize);
        }
        let read = |peer: PeerId| {
            let BlobPart { blob_bytes, bytes } = copies.read_block(peer, blob, number)?;
            let why = || format!("blob {blob} has {blob_bytes} bytes there, and {} elsewhere", self.bytes);
            if blob_bytes == self.bytes {
                Ok(bytes)
            } else {
                Err(Error::Peer { node: peer.node(), why: why() })
            }
        };
        let last = PeerId(self.source.load(Ordering::Relaxed));
        let asked = copies.ask_others(blob, Some(last), read);
        if matches!(asked, Err(StorageError::NotFound { .. })) {
            copies.check_lost(blob)?;
        }
        let (source, block) = asked?;
        self.source.store(source.0, Ordering::Relaxed);
        copies.remote.blocks().insert((*blob, number), block.clone());
        Ok(block)
    }
}

impl BlobFile for RemoteFile {
    fn len(&self) -> u64 {
        self.bytes
    }

    fn read_at(&self, offset: u64, length: usize) -> StorageResult<Bytes> {
        if let Some(local) = self.local.get() {
            return local.read_at(offset, length);
        }
        read_blocks(self.bytes, offset, length, |number, _| self.block(number))
    }

    fn read_other_copy(
        &self,
        offset: u64,
        length: usize,
        is_intact: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Bytes> {
        self.copies.remote.forget(self.open.blob());
        self.copies.read_intact(self.open.blob(), offset, length, is_intact)
    }
}

impl Copies {
    /// Asks the other nodes in turn for a blob, until one has it. Begins with `first`, and ends with nodes that have not answered recently,
    /// or whose copy is damaged.
    ///
    /// # Errors
    /// [`StorageError::NotFound`] only if all other nodes say that they do not have it. Otherwise a retry may help.
    pub(super) fn ask_others<T>(
        &self,
        blob: &Hash,
        first: Option<PeerId>,
        mut ask: impl FnMut(PeerId) -> Result<T>,
    ) -> StorageResult<(PeerId, T)> {
        let mut failure = None;
        for peer in self.order(blob, first) {
            match ask(peer) {
                Ok(answer) => return Ok((peer, answer)),
                Err(error) => {
                    tracing::debug!(%blob, from = %peer, %error, "failed to fetch a blob from another node");
                    if matches!(error, Error::Peer { .. }) {
                        self.remote.failed.note(peer);
                    }
                    failure = failure.or(Some(error).filter(|error| error.kind() != ErrorKind::NotFound));
                }
            }
        }
        Err(match failure {
            None => StorageError::NotFound { what: format!("blob {blob}, on any node of the cluster,") },
            Some(error) => {
                let place = format!("blob {blob} from another node");
                StorageError::io("get", place, io::Error::other(error.to_string()))
            }
        })
    }

    /// Whether another node that can be reached has a blob.
    pub(in crate::blobs) fn is_elsewhere(&self, blob: &Hash) -> bool {
        self.ask_others(blob, None, |peer| block_on(self.peers.read_blob(peer, *blob, 0, 1))).is_ok()
    }

    /// The other nodes, in the order in which they are asked for a blob.
    fn order(&self, blob: &Hash, first: Option<PeerId>) -> Vec<PeerId> {
        // For most files, the ones that hold it come first.
        let mut order = self.placement().ranked(Place::Hash(*blob));
        order.retain(|peer| *peer != self.here);
        let failed = self.remote.failed.lately();
        order.sort_by_key(|peer| {
            (self.damage.is_avoided(blob, *peer), failed.contains(peer), Some(*peer) != first)
        });
        order
    }

    /// Reads a block of a blob of another node.
    fn read_block(&self, peer: PeerId, blob: &Hash, number: u64) -> Result<BlobPart> {
        let offset = number * BLOCK_BYTES;
        let part = block_on(self.peers.read_blob(peer, *blob, offset, BLOCK_BYTES))?;
        let (found, expected) =
            (part.bytes.len() as u64, part.blob_bytes.saturating_sub(offset).min(BLOCK_BYTES));
        if found == expected {
            return Ok(part);
        }
        let why = format!("it returned {found} bytes of blob {blob} instead of {expected}");
        Err(Error::Peer { node: peer.node(), why })
    }
}
