//! Copies files to other nodes before a command names them.
//!
//! A majority of the nodes that are to hold a file must have it by then. If it replaces others, the remaining ones get it first, too, unless
//! they fail or are slow: after the command, they remove the files that have the same rows. A slow node at most doubles the time that
//! copying takes, so merges keep up with what is written. Keeping the old files on a node until it has the new one would not help: its log
//! names the new one by then, so to go on alone it would have to forget that command and all later ones.
//!
//! A bounded number of batches is in flight to each node. A slow one is not sent more, and copies the other files by itself when
//! it applies the commands. Large files are copied ahead, under limits of their own, so that small ones do not wait for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
    vec,
};

use lineate_storage::blob::BlobStore;
use lineate_types::{Hash, PeerId};
use tokio::{
    sync::{Notify, Semaphore},
    task::JoinSet,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::Copies;
use crate::{
    Error, Result,
    blobs::placement::Place,
    peers::{Peers, PromisedBlob},
};

/// How many commands may wait for copies of their files at a time.
const SPREADING: usize = 8;
/// How many batches a node is sent at a time. Each has the files of one command.
pub(super) const SENDING: usize = 8;

/// The disk space that large files may use on other nodes. Small ones, which belong on every node, may always use the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Space {
    /// What is not reserved, for new data.
    Free,
    /// All of it, for files that complete earlier work.
    Reserve,
}

/// Limits how much is sent at a time.
pub(super) struct SendLimits {
    commands: Semaphore,
    /// For each node, a permit for every batch that it can be sent.
    nodes: Mutex<BTreeMap<PeerId, Arc<Semaphore>>>,
}

impl SendLimits {
    pub(super) fn new() -> Self {
        Self { commands: Semaphore::new(SPREADING), nodes: Mutex::default() }
    }

    /// Forgets the nodes that are not members any more.
    pub(super) fn forget_all_except(&self, members: &[PeerId]) {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.retain(|node, _| members.contains(node));
    }

    fn permits_of(&self, node: PeerId) -> Arc<Semaphore> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.entry(node).or_insert_with(|| Arc::new(Semaphore::new(SENDING))).clone()
    }
}

/// The files that are in flight to each node. None is sent to the same node twice at a time.
#[derive(Default)]
pub(super) struct FilesOnTheWay {
    files: Mutex<BTreeSet<(PeerId, Hash)>>,
    arrived: Notify,
}

/// The exclusive permit to send a file to a node. Released when it is dropped.
struct SendPermit {
    on_the_way: Arc<FilesOnTheWay>,
    file: (PeerId, Hash),
}

impl FilesOnTheWay {
    /// Waits until no other task sends a file to a node.
    async fn acquire(self: Arc<Self>, to: PeerId, blob: Hash) -> SendPermit {
        loop {
            // Subscribe before the check, so that no release is missed.
            let arrived = self.arrived.notified();
            let is_free = self.files.lock().unwrap_or_else(PoisonError::into_inner).insert((to, blob));
            if is_free {
                return SendPermit { on_the_way: self.clone(), file: (to, blob) };
            }
            arrived.await;
        }
    }

    /// Filters files to those that are in flight to a node.
    pub(super) fn among(&self, blobs: &[Hash]) -> BTreeSet<Hash> {
        let files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        files.iter().map(|(_, blob)| *blob).filter(|blob| blobs.contains(blob)).collect()
    }
}

impl Drop for SendPermit {
    fn drop(&mut self) {
        self.on_the_way.files.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.file);
        self.on_the_way.arrived.notify_waiters();
    }
}

/// What must happen to a file before a command may name it.
struct RequiredCopies {
    /// To how many nodes it is copied.
    copies: usize,
    /// How many more of them must have it: a majority is enough.
    missing: usize,
    /// Nodes that take it instead of one that fails.
    replacements: vec::IntoIter<PeerId>,
}

/// Files to send, by node.
type Batches = BTreeMap<PeerId, BTreeSet<Hash>>;

impl Copies {
    /// Copies files of this node until, for each, a majority of the nodes that are to hold it has it. Another node takes the place of
    /// one that fails. Copying to the remaining nodes continues in the background, if it has begun.
    ///
    /// # Errors
    /// Too many nodes cannot be reached, or their disks are full.
    pub(in crate::blobs) async fn spread(
        &self,
        term: u64,
        blobs: &BTreeMap<Hash, Place>,
        space: Space,
    ) -> Result<()> {
        self.spread_within(&self.limits, term, blobs, space, None).await
    }

    /// Like [`Self::spread`], for new data of a command that is not ready yet. With a `grace_period`, this also waits for the remaining nodes:
    /// as long again as the majority took, and at least `grace_period`.
    ///
    /// # Errors
    /// Those of [`Self::spread`], or [`Error::Cancelled`] if this node stops.
    pub(in crate::blobs) async fn spread_ahead(
        &self,
        term: u64,
        blobs: &BTreeMap<Hash, Place>,
        grace_period: Option<Duration>,
    ) -> Result<()> {
        tokio::select! {
            spread = self.spread_within(&self.limits_ahead, term, blobs, Space::Free, grace_period) => spread,
            () = self.stop.cancelled() => Err(Error::Cancelled),
        }
    }

    async fn spread_within(
        &self,
        limits: &SendLimits,
        term: u64,
        blobs: &BTreeMap<Hash, Place>,
        space: Space,
        grace_period: Option<Duration>,
    ) -> Result<()> {
        if blobs.is_empty() {
            return Ok(());
        }
        let _permit = limits.commands.acquire().await.map_err(|_| Error::Cancelled)?;
        let since = Instant::now();
        let (mut wanted, mut batches) = self.choose(blobs);
        let is_new = |(_, place): &(&Hash, &Place)| space == Space::Free && **place != Place::Everywhere;
        let sender = Sender {
            peers: self.peers.clone(),
            local: self.local.clone(),
            term,
            new_data: Arc::new(blobs.iter().filter(is_new).map(|(blob, _)| *blob).collect()),
            on_the_way: self.on_the_way.clone(),
            enough: CancellationToken::new(),
        };
        let (mut sending, mut failure) = (JoinSet::new(), None);
        loop {
            for (peer, batch) in std::mem::take(&mut batches) {
                sending.spawn(sender.clone().send(peer, limits.permits_of(peer), batch));
            }
            if wanted.values().all(|wanted| wanted.missing == 0) {
                break;
            }
            match sending.join_next().await {
                Some(Ok((batch, Ok(())))) => {
                    for blob in &batch {
                        if let Some(wanted) = wanted.get_mut(blob) {
                            wanted.missing = wanted.missing.saturating_sub(1);
                        }
                    }
                }
                Some(Ok((batch, Err(error)))) => {
                    failure = Some(error);
                    self.replace_holders(batch, &mut wanted, &mut batches);
                }
                Some(Err(ended)) => failure = Some(ended.into()),
                None => return Err(too_few(&wanted, failure)),
            }
        }
        if let Some(grace_period) = grace_period {
            let remaining = async { while sending.join_next().await.is_some() {} };
            drop(timeout(since.elapsed().max(grace_period), remaining).await);
        }
        // Batches that have not started yet would pile up for a slow node.
        sender.enough.cancel();
        sending.detach_all();
        Ok(())
    }

    /// Chooses the nodes that each file is sent to at first.
    fn choose(&self, blobs: &BTreeMap<Hash, Place>) -> (BTreeMap<Hash, RequiredCopies>, Batches) {
        let placement = self.placement();
        let (mut wanted, mut batches) = (BTreeMap::new(), Batches::new());
        for (blob, place) in blobs {
            let (holders, replacements) = placement.first_holders(*place);
            let (copies, replacements) = (holders.len(), replacements.into_iter());
            let mut missing = copies / 2 + 1;
            for holder in holders {
                if holder == self.here {
                    missing -= 1;
                } else {
                    batches.entry(holder).or_default().insert(*blob);
                }
            }
            wanted.insert(*blob, RequiredCopies { copies, missing, replacements });
        }
        (wanted, batches)
    }

    /// Chooses other nodes for files that one node did not take.
    fn replace_holders(
        &self,
        failed: BTreeSet<Hash>,
        wanted: &mut BTreeMap<Hash, RequiredCopies>,
        batches: &mut Batches,
    ) {
        for blob in failed {
            let Some(wanted) = wanted.get_mut(&blob) else { continue };
            match wanted.replacements.next() {
                // It keeps the file until the nodes that belong to it have it.
                Some(here) if here == self.here => wanted.missing = wanted.missing.saturating_sub(1),
                Some(other) => {
                    batches.entry(other).or_default().insert(blob);
                }
                None => {}
            }
        }
    }
}

/// The error if a file could not be copied to a majority.
fn too_few(wanted: &BTreeMap<Hash, RequiredCopies>, failure: Option<Error>) -> Error {
    let least = wanted.values().max_by_key(|wanted| wanted.missing);
    let (of, missing) = least.map_or((0, 0), |wanted| (wanted.copies, wanted.missing));
    let why = failure.map_or_else(String::new, |error| format!(": {error}"));
    Error::NoCopies { have: (of / 2 + 1).saturating_sub(missing), of, why }
}

/// Sends the files of a command.
#[derive(Clone)]
struct Sender {
    peers: Arc<dyn Peers>,
    local: Arc<dyn BlobStore>,
    term: u64,
    /// Files that may not use the reserved space of a disk.
    new_data: Arc<BTreeSet<Hash>>,
    on_the_way: Arc<FilesOnTheWay>,
    /// Cancelled when enough nodes have the files.
    enough: CancellationToken,
}

impl Sender {
    /// Sends a batch to a node. Returns the batch with the outcome.
    async fn send(
        self,
        to: PeerId,
        permits: Arc<Semaphore>,
        batch: BTreeSet<Hash>,
    ) -> (BTreeSet<Hash>, Result<()>) {
        let outcome = self.send_each(to, permits, &batch).await;
        (batch, outcome)
    }

    /// Sends files one after the other. If enough nodes have them before there is a permit, sends nothing.
    async fn send_each(&self, to: PeerId, permits: Arc<Semaphore>, blobs: &BTreeSet<Hash>) -> Result<()> {
        let permit = tokio::select! {
            // Prefer the permit, so that only a slow node is skipped.
            biased;
            permit = permits.acquire_owned() => permit,
            () = self.enough.cancelled() => return Ok(()),
        };
        let _permit = permit.map_err(|_| Error::Cancelled)?;
        for blob in blobs.iter().copied() {
            let _send_permit = tokio::select! {
                biased;
                permit = self.on_the_way.clone().acquire(to, blob) => permit,
                () = self.enough.cancelled() => return Ok(()),
            };
            let local = self.local.clone();
            let file = tokio::task::spawn_blocking(move || local.open(&blob)).await??;
            let new_bytes = self.new_data.contains(&blob).then(|| file.len());
            self.peers.send_blob(to, PromisedBlob { blob, term: self.term, new_bytes }, file).await?;
        }
        Ok(())
    }
}
