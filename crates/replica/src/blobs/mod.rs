//! The files beside the log: blobs, among them segments and erasable texts. Also keeps disk space in reserve.
//!
//! A blob is durable before a command references it, and is removed only when nothing references it
//! ([`lineate_storage::blob::GarbageCollector`] explains why this is safe). After a crash, only blobs that are known to be
//! unfinished are removed. Deliberately absent: which blobs are referenced. The state knows that, and callers pass it
//! in.

mod block_cache;
mod copies;
mod disk_reserve;
mod disk_use;
mod erasable_texts;
mod intact;
mod kept_files;
mod objects;
mod open_files;
mod placement;
mod segments;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use lineate_segment::segment::{Segment, SegmentInfo};
use lineate_storage::{
    Result as StorageResult,
    blob::{
        BlobFile, BlobInfo, BlobStore, BlobWriter, GarbageCollector, KeptBlobs, Lease, PendingBlobs, Pin,
    },
};
use lineate_types::{BucketRange, BucketRanges, ErrorKind, HasKind, Hash, PeerId};
use tokio::sync::{Notify, watch};

use copies::OPENING;
pub(crate) use copies::{Copies, RangeSegments, Review, Space};
pub use copies::{KeptOutputs, OutputCounts};
pub use disk_reserve::{DiskReserve, DiskSpace, NewBlobs, SystemDisk};
pub use disk_use::DiskUse;
pub(crate) use erasable_texts::{ErasableTexts, NewTexts};
pub use erasable_texts::{OpenedText, RewriteOutcome, random_salt};
pub(crate) use kept_files::{KeptFiles, Present};
pub(crate) use objects::{AllBlobs, ObjectFiles};
pub(crate) use placement::PlacedFile;
pub use placement::{Place, PlacedFiles, Placement};
use segments::Segments;

use crate::{
    Error, Result,
    api::Answered,
    peers::{MatchTask, MatchedRows, Members, Promise, PromisedBlob},
};

/// The blobs of a node. Clones share them.
#[derive(Clone)]
pub struct Blobs {
    store: Arc<dyn BlobStore>,
    /// Those on this node.
    local: Arc<dyn BlobStore>,
    objects: Arc<ObjectFiles>,
    collector: GarbageCollector,
    segments: Arc<Segments>,
    reserve: DiskReserve,
    /// None if the store is not a cluster.
    copies: Option<Arc<Copies>>,
    holdings: Arc<Mutex<Holdings>>,
    lost: Arc<Mutex<BTreeSet<Hash>>>,
    trusted: Arc<intact::Trusted>,
}

/// The files that a node of a cluster is to hold.
#[derive(Debug, Clone, Copy, Default)]
pub struct Holdings {
    /// Those that it has.
    pub files: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// Those that it still has to copy, except those that are lost on all nodes.
    pub missing: u64,
    /// The last log index at which it had all of them, except those that are lost on all nodes.
    pub copied_index: u64,
}

impl Blobs {
    /// The blobs of a store. `changed` is notified when there is garbage to remove. At most `open_segments` segments
    /// are kept open.
    pub(crate) fn new(
        all: AllBlobs,
        copies: Option<Arc<Copies>>,
        pending: PendingBlobs,
        reserve: DiskReserve,
        open_segments: usize,
        changed: Arc<Notify>,
    ) -> Self {
        let (local, objects) = (all.local.clone(), all.objects.clone());
        let store: Arc<dyn BlobStore> = Arc::new(all);
        Self {
            collector: GarbageCollector::new(store.clone(), pending, move || changed.notify_one()),
            segments: Arc::new(Segments::new(store.clone(), open_segments)),
            store,
            local,
            objects,
            reserve,
            copies,
            holdings: Arc::default(),
            lost: Arc::default(),
            trusted: Arc::default(),
        }
    }

    /// The blob store. Writes through it may use the reserved disk space, so only use it to read, or to finish work in
    /// progress.
    pub fn store(&self) -> &Arc<dyn BlobStore> {
        &self.store
    }

    /// Returns a lease for writing blobs that a command will reference. `end_leases` ends it.
    pub fn lease(&self) -> Lease {
        self.collector.lease()
    }

    /// Returns a writer for blobs of new data. It cannot use the reserved disk space.
    pub fn new_blobs(&self, lease: &Lease) -> NewBlobs {
        NewBlobs::new(lease.clone(), self.reserve.clone())
    }

    /// Protects blobs from removal. Must be held from looking up the reference to a blob until the blob is open.
    pub fn pin(&self) -> Pin {
        self.collector.pin()
    }

    /// Keeps files for a backup or a hot table, even if nothing refers to them any more. Until this returns, a pin or the lock of the rows
    /// must protect them.
    pub fn keep(&self, files: Arc<BTreeSet<Hash>>) -> KeptBlobs {
        self.collector.keep(files)
    }

    /// Filters files to those that a backup of this node needs.
    pub(crate) fn kept_among(&self, files: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        self.collector.kept_among(files)
    }

    /// Returns a segment of a manifest. Opens it if it is not cached.
    ///
    /// # Errors
    /// Returns an error if the segment is missing or damaged.
    pub fn open_segment(&self, info: &SegmentInfo) -> Result<Arc<Segment>> {
        let mut opened = self.segments.open(info);
        if self.copies.is_some() && opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corrupt) {
            self.repair_if_damaged(&info.key_index)?;
            self.repair_if_damaged(&info.segment)?;
            opened = self.segments.open(info);
        }
        if let Some(copies) = &self.copies
            && opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound)
        {
            copies.check_lost(&info.segment)?;
        }
        opened
    }

    /// Like [`Self::open_segment`], but returns `None` if the segment is lost: neither this node nor any other has one of its files. If a
    /// node that may have it is unreachable, this cannot be decided, and an error is returned.
    pub fn open_unless_lost(&self, info: &SegmentInfo) -> Result<Option<Arc<Segment>>> {
        match self.open_segment(info) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// How many segments a lookup may hold open at a time, so that concurrent lookups have enough file descriptors.
    pub fn segments_at_once(&self) -> usize {
        self.segments.at_once()
    }

    /// Checks that `bytes` of new data fit on the disk without touching the reserve.
    ///
    /// # Errors
    /// Returns an error if they do not fit, or if the free space cannot be determined.
    pub fn check_space_for(&self, bytes: u64) -> Result<()> {
        self.reserve.grant(bytes).map(|_| ())
    }

    /// Whether the disk has `bytes` free, for caches. Unlike [`Self::check_space_for`], it frees nothing.
    pub fn has_spare_space(&self, bytes: u64) -> bool {
        self.reserve.has_spare(bytes)
    }

    /// How often there was no space for new data.
    pub fn space_refusals(&self) -> u64 {
        self.reserve.refusals()
    }

    /// Notes which nodes a cluster has now. The files are distributed over them.
    pub fn set_members(&self, members: &Members) {
        if let Some(copies) = &self.copies {
            copies.set_members(members);
        }
    }

    /// Makes sure that a majority of the nodes that are to hold the blobs of some leases have them, before a command names them.
    /// Blobs that are not among the `placed` ones belong on every node. `space` is what the placed ones may use there. Returns the term in
    /// which the other nodes promise to keep them: the command must be proposed in it. None if the store is not a cluster.
    ///
    /// # Errors
    /// Too many nodes cannot be reached, or their disks are full.
    pub(crate) async fn spread(
        &self,
        leases: &[Lease],
        placed: &PlacedFiles,
        space: Space,
        term: u64,
    ) -> Result<Option<u64>> {
        let Some(copies) = &self.copies else { return Ok(None) };
        let place = |blob: &Hash| placed.get(blob).map_or(Place::Everywhere, |file| file.place);
        let blobs: BTreeMap<Hash, Place> =
            leases.iter().flat_map(Lease::blobs).map(|blob| (blob, place(&blob))).collect();
        copies.spread(term, &blobs, space).await?;
        Ok(Some(term))
    }

    /// Copies files of this node to a majority of the nodes that are to hold them, while their command is not ready yet.
    /// [`Self::spread`] then has little left to do. With a `grace_period`, also waits for the remaining nodes ([`Copies::spread_ahead`]). Does
    /// nothing if the store is not a cluster.
    ///
    /// # Errors
    /// Those of [`Self::spread`].
    pub(crate) async fn spread_ahead(
        &self,
        files: &BTreeMap<Hash, Place>,
        term: u64,
        grace_period: Option<Duration>,
    ) -> Result<()> {
        match &self.copies {
            Some(copies) => copies.spread_ahead(term, files, grace_period).await,
            None => Ok(()),
        }
    }

    /// Ends leases after the command that names their blobs. If it was rejected, or was already applied with other blobs, they become
    /// garbage. If its outcome is unknown, they stay until the store is opened again; in a cluster, until it is known whether a command of
    /// this `term` names them.
    pub(crate) async fn end_leases(&self, leases: Vec<Lease>, term: Option<u64>, outcome: &Result<Answered>) {
        match outcome {
            Ok(Answered { repeated: false, .. }) => {
                // If the runtime ends meanwhile, the next start cleans up. The command was applied.
                drop(
                    tokio::task::spawn_blocking(move || leases.iter().for_each(Lease::mark_referenced)).await,
                );
            }
            Err(error) if error.is_outcome_unknown() => {
                if let Some(term) = term {
                    let blobs = self.clone();
                    // If this fails, the leases last as long as this process uses the store.
                    drop(tokio::task::spawn_blocking(move || blobs.promise_leased(&leases, term)).await);
                }
            }
            Ok(_) | Err(_) => leases.iter().for_each(Lease::release),
        }
    }

    /// Keeps the blobs of some leases as if this node had promised them to the leader of a term.
    fn promise_leased(&self, leases: &[Lease], term: u64) -> Result<()> {
        for lease in leases {
            for blob in lease.blobs() {
                drop(self.promise(PromisedBlob { blob, term, new_bytes: None })?);
            }
            lease.release();
        }
        Ok(())
    }

    /// See [`Inbox::promise`](crate::peers::Inbox::promise).
    pub(crate) fn promise(&self, promised: PromisedBlob) -> Result<Promise> {
        let PromisedBlob { blob, term, new_bytes } = promised;
        match (self.copies()?.promise(self.lease(), blob, term)?, new_bytes) {
            (Promise::Missing(writer), Some(bytes)) => {
                // Refused before anything is sent, and again if others have taken the space meanwhile.
                self.check_space_for(bytes)?;
                Ok(Promise::Missing(self.reserve.limit(writer)))
            }
            (promise, _) => Ok(promise),
        }
    }

    /// See [`Inbox::keep`](crate::peers::Inbox::keep).
    pub(crate) fn keep_promised(&self, blob: Hash, term: u64, written: Box<dyn BlobWriter>) -> Result<()> {
        self.copies()?.keep(self.lease(), blob, term, written)
    }

    /// Opens a blob if it is on this node.
    ///
    /// # Errors
    /// It is not here.
    pub fn open_here(&self, blob: &Hash) -> Result<Arc<dyn BlobFile>> {
        Ok(self.local.open(blob)?)
    }

    /// Opens a blob for another node, which may not know yet that the blob moved to the object store and that this node removed its copy.
    ///
    /// # Errors
    /// It is neither here, nor kept for a backup, nor in the object store.
    pub(crate) fn open_for_others(&self, blob: &Hash) -> Result<Arc<dyn BlobFile>> {
        self.open_here_or_kept(blob).or_else(|error| self.objects.open(blob).ok_or(error))
    }

    /// Opens a blob if it is on this node, even if it is only kept for the next backup.
    ///
    /// # Errors
    /// It is not here.
    pub(crate) fn open_here_or_kept(&self, blob: &Hash) -> Result<Arc<dyn BlobFile>> {
        // In this order, because a blob is kept before it is deleted.
        let kept = || self.reserve.kept.as_ref()?.open_file(blob);
        self.open_here(blob).or_else(|error| kept().ok_or(error))
    }

    /// Reads a whole blob, wherever it is, and verifies its hash. Not for async tasks.
    ///
    /// # Errors
    /// It is missing or damaged, or cannot be read.
    pub fn verify(&self, blob: &Hash) -> StorageResult<BlobInfo> {
        if self.local.open(blob).is_err()
            && let Some(verified) = self.objects.verify(blob)
        {
            return verified;
        }
        self.store.verify(blob)
    }

    /// The files that are in the object store.
    pub fn objects(&self) -> &Arc<ObjectFiles> {
        &self.objects
    }

    /// Whether this node may lack a named blob: it is in the object store, others hold it, or it still has to be copied. If not, a missing
    /// one was lost.
    pub fn may_lack(&self, blob: &Hash) -> bool {
        let of_it = BTreeSet::from([*blob]);
        let is_not_held = || self.copies.as_ref().is_some_and(|copies| copies.held_among(&of_it).is_empty());
        self.objects.has(blob) || is_not_held()
    }

    /// Whether a blob is on this node, in the object store, or on another node that can be reached. Not for async tasks.
    pub fn is_anywhere(&self, blob: &Hash) -> bool {
        let is_elsewhere = || self.copies.as_ref().is_some_and(|copies| copies.is_elsewhere(blob));
        self.open_here(blob).is_ok() || self.objects.has(blob) || is_elsewhere()
    }

    /// Replaces a damaged or lost blob by the copy of another node. Not for async tasks.
    ///
    /// # Errors
    /// No node that can be reached has an intact one, or the disk fails.
    pub fn repair(&self, blob: &Hash) -> Result<()> {
        let copies = self.copies()?;
        // If the last command that names it goes meanwhile, the copy is removed after this.
        let lease = self.lease();
        lease.hold(*blob)?;
        copies.replace(blob)?;
        copies.damage.repaired.fetch_add(1, Ordering::Relaxed);
        // Segments that are open still read the damaged file.
        self.segments.close_all();
        Ok(())
    }

    fn copies(&self) -> Result<&Copies> {
        self.copies.as_deref().ok_or_else(|| Error::Invalid("this store is not a cluster".into()))
    }

    /// After a restart of a cluster's node: blobs whose commands may still be committed by others stay for now, as if they had
    /// been promised in `term`.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) fn promise_pending(&self, term: u64) -> Result<()> {
        for blob in self.collector.list_pending()? {
            // Blobs that are missing here are only cleaned up.
            drop(self.promise(PromisedBlob { blob, term, new_bytes: None })?);
        }
        Ok(())
    }

    /// Copies a file that is missing here. Not for async tasks.
    ///
    /// # Errors
    /// No node that can be reached has it, or the disk fails.
    pub fn fetch(&self, blob: &Hash) -> Result<()> {
        Ok(self.copies()?.fetch(blob)?)
    }

    /// Whether most nodes do not name a file any more, so that this one only misses it because it is behind. Not for async tasks.
    pub fn is_dropped_by_others(&self, blob: &Hash) -> bool {
        self.copies.as_ref().is_some_and(|copies| copies.check_lost(blob).is_err())
    }

    /// Copies a checkpoint that another node offers, and keeps it until the log names it, or until [`Self::release_checkpoint`]. `index` is
    /// that of the last entry that it includes. Not for async tasks.
    ///
    /// # Errors
    /// No node that can be reached has it, or the disk fails.
    pub(crate) fn obtain(&self, from: PeerId, checkpoint: &Hash, index: u64) -> Result<()> {
        let lease = self.lease();
        lease.hold(*checkpoint)?;
        self.copies()?.fetch_offered(from, checkpoint)?;
        self.store.verify(checkpoint)?;
        self.copies()?.keep_checkpoint(lease, index);
        Ok(())
    }

    /// Removes a checkpoint of another node if the log has reached it without it. `applied` is the index of the last applied entry.
    pub fn release_checkpoint(&self, applied: u64) {
        if let Some(copies) = &self.copies {
            copies.release_checkpoint(applied);
        }
    }

    /// Keeps a blob until this store is opened again, which removes it if nothing refers to it then. Not for async tasks.
    ///
    /// # Errors
    /// This cannot be recorded.
    pub(crate) fn remove_when_reopened(&self, blob: Hash) -> Result<()> {
        // Without an outcome, the lease lasts as long as this process uses the store.
        drop(self.collector.retire([blob])?);
        Ok(())
    }

    /// Notes how many files this node holds.
    pub fn set_holdings(&self, holdings: Holdings) {
        *self.holdings.lock().unwrap_or_else(PoisonError::into_inner) = holdings;
    }

    /// How many files this node holds. All zero if the store is not a cluster.
    pub fn holdings(&self) -> Holdings {
        *self.holdings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes which files this node of a cluster is to hold, although no node has them.
    pub fn set_lost(&self, lost: BTreeSet<Hash>) {
        *self.lost.lock().unwrap_or_else(PoisonError::into_inner) = lost;
    }

    /// The files of [`Self::set_lost`].
    pub fn lost(&self) -> BTreeSet<Hash> {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Which nodes hold which files.
    ///
    /// # Errors
    /// The store is not a cluster.
    pub fn placement(&self) -> Result<Arc<Placement>> {
        Ok(self.copies()?.placement())
    }

    /// Follows which nodes hold which files. `None` if the store is not a cluster.
    pub fn watch_placement(&self) -> Option<watch::Receiver<Arc<Placement>>> {
        self.copies.as_ref().map(|copies| copies.watch_placement())
    }

    /// Whether other nodes can match labels for this one at all.
    pub(crate) fn has_remote_joins(&self) -> bool {
        self.copies.as_ref().is_some_and(|copies| copies.has_remote_joins())
    }

    /// How many ranges of labels other nodes matched for this one.
    pub fn remote_joins(&self) -> u64 {
        self.copies.as_ref().map_or(0, |copies| copies.remote_joins.load(Ordering::Relaxed))
    }

    /// How many tasks of this node failed on other ones.
    pub fn failed_joins(&self) -> u64 {
        self.copies.as_ref().map_or(0, |copies| copies.failed_tasks.load(Ordering::Relaxed))
    }

    /// The ranges whose labels other nodes are to match ([`Copies::route`]).
    pub(crate) fn ranges_elsewhere(&self, segments: RangeSegments) -> BucketRanges {
        let Some(copies) = &self.copies else { return BucketRanges::default() };
        let segments = self.without_objects(segments).into_iter();
        segments.filter_map(|(range, segments)| copies.route(range, &segments).map(|_| range)).collect()
    }

    /// Lets other nodes match labels ([`Copies::match_elsewhere`]).
    pub(crate) fn match_elsewhere<T>(
        &self,
        segments: RangeSegments,
        task: impl Fn(BucketRange) -> Option<MatchTask>,
        take: impl Fn(BucketRange, Vec<MatchedRows>) -> Result<T>,
    ) -> BTreeMap<BucketRange, T> {
        let Some(copies) = &self.copies else { return BTreeMap::new() };
        copies.match_elsewhere(self.without_objects(segments), task, take)
    }

    /// Leaves out what is in the object store, because all nodes read that equally well.
    fn without_objects(&self, mut segments: RangeSegments) -> RangeSegments {
        for of_range in segments.values_mut() {
            of_range.retain(|segment| !self.objects.has(&segment.segment));
        }
        segments
    }

    /// The outputs of the tasks that this node ran for others. `None` if the store is not a cluster.
    pub fn kept_outputs(&self) -> Option<&KeptOutputs> {
        self.copies.as_ref().map(|copies| &copies.kept_outputs)
    }

    /// Notes which named files this node has and intends to keep. All others may rely on that.
    pub fn set_held(&self, held: BTreeSet<Hash>) {
        if let Some(copies) = &self.copies {
            copies.set_held(held);
        }
    }

    /// Filters files to those that this node has and intends to keep.
    pub(crate) fn held_among(&self, blobs: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        self.copies.as_ref().map_or_else(BTreeSet::new, |copies| copies.held_among(blobs))
    }

    /// Filters files that this node does not name to those that its readers use on other nodes, or may be about to open there. Not
    /// for async tasks.
    pub(crate) fn read_among(&self, blobs: BTreeSet<Hash>) -> BTreeSet<Hash> {
        self.segments.forget_all(&blobs);
        match &self.copies {
            Some(copies) => copies.read_among(blobs, &self.collector),
            None => BTreeSet::new(),
        }
    }

    /// Removes files that this node has and need not hold, if all nodes that are to hold them say that they do. They must not be
    /// among those of [`Self::set_held`]. Returns the removed ones. Not for async tasks.
    pub fn remove_surplus(&self, placement: &Placement, surplus: &[(Hash, Place)]) -> Vec<Hash> {
        let Some(copies) = &self.copies else { return Vec::new() };
        let (moved, others): (Vec<_>, Vec<_>) =
            surplus.iter().copied().partition(|(_, place)| *place == Place::Object);
        let mut removed = self.remove_moved(moved.into_iter().map(|(blob, _)| blob).collect());
        removed.extend(self.remove_copies(copies.held_elsewhere(placement, &others), |_| true));
        removed
    }

    /// Removes the copies of files that are in the object store, if this node can read them there. Returns the removed ones. Not for async
    /// tasks.
    pub fn remove_moved(&self, files: Vec<Hash>) -> Vec<Hash> {
        self.remove_copies(files, |blob| self.objects.is_usable() && self.objects.has(blob))
    }

    /// Removes the copies that this node has of some files, unless a command in flight may name them.
    fn remove_copies(&self, files: Vec<Hash>, is_elsewhere: impl Fn(&Hash) -> bool) -> Vec<Hash> {
        let mut removed = files;
        removed.retain(|blob| {
            let outcome = self.collector.delete_copy(blob, || is_elsewhere(blob));
            outcome.unwrap_or_else(|error| {
                tracing::warn!(%blob, %error, "failed to remove a file that is held elsewhere, will retry");
                false
            })
        });
        // After all of them, because a segment has two files. It is opened elsewhere from now on.
        removed.iter().for_each(|blob| self.segments.forget(blob));
        removed
    }

    /// Of some files that nothing names any more, those that a node still reads in the object store, or that a backup needs. Not for async
    /// tasks.
    pub fn used_objects(&self, files: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        if files.is_empty() || !self.collector.wait_for_readers(OPENING) {
            return files.clone();
        }
        self.segments.forget_all(files);
        let mut used = self.objects.open_among(files);
        used.extend(self.collector.kept_among(files));
        if let Some(copies) = &self.copies {
            let asked: Vec<Hash> = files.iter().copied().collect();
            let (by_others, have_answered) = copies.used_by_others(&asked, true);
            if !have_answered {
                // Unlike a copy on this node, an object can be read by a node that this one cannot reach.
                return files.clone();
            }
            used.extend(by_others);
        }
        used
    }

    /// Whether a command in flight may name a blob.
    pub(crate) fn is_in_use(&self, blob: &Hash) -> bool {
        self.collector.is_leased(blob)
    }

    /// Marks all promises to keep blobs as doubtful. They may be of files that were named and dropped since the last comparison.
    pub fn doubt_promises(&self) {
        if let Some(copies) = &self.copies {
            copies.doubt(|_| true);
        }
    }

    /// Whether this node may only keep a blob because it does not know yet that its promise is void.
    pub fn has_doubts(&self) -> bool {
        self.copies.as_ref().is_some_and(|copies| copies.has_doubts())
    }

    /// Keeps files that nothing names like those that were promised in a `term`, but doubts these promises. Not for async tasks.
    ///
    /// # Errors
    /// The disk fails.
    pub fn doubt_files(&self, files: &BTreeSet<Hash>, term: u64) -> Result<()> {
        for blob in files {
            drop(self.promise(PromisedBlob { blob: *blob, term, new_bytes: None })?);
        }
        self.copies()?.doubt(|blob| files.contains(blob));
        Ok(())
    }

    /// Begins a review of the promises that this node made in a term in which it leads itself (`Copies::begin_review`).
    ///
    /// # Errors
    /// The store is not a cluster.
    pub fn begin_review(&self, term: u64) -> Result<Review> {
        Ok(self.copies()?.begin_review(term))
    }

    /// Asks the leader of a term which promises are void (`Copies::review`).
    ///
    /// # Errors
    /// The leader cannot be reached, or does not lead any more.
    pub async fn review_promises(&self, leader: PeerId, term: u64) -> Result<Review> {
        self.copies()?.review(leader, term).await
    }

    /// Ends the promises that are void (`Copies::finish_review`).
    pub fn finish_review(&self, review: &Review) {
        if let Some(copies) = &self.copies {
            copies.finish_review(review);
        }
    }

    /// Ends promises that are fulfilled or void (`Copies::end_resolved`).
    pub fn end_resolved_promises(&self, named: &PlacedFiles, applied_term: u64) -> Vec<Hash> {
        self.copies.as_ref().map_or_else(Vec::new, |copies| copies.end_resolved(named, applied_term))
    }

    /// Records durably that a command is about to stop referencing some blobs. After its answer,
    /// [`RetiredBlobs::release`] allows them to be removed. If the process ends before that, the next start removes
    /// them.
    ///
    /// # Errors
    /// Returns an error if this cannot be recorded. Then the command must not be proposed.
    pub async fn retire(
        &self,
        blobs: impl IntoIterator<Item = Hash> + Send + 'static,
    ) -> Result<RetiredBlobs> {
        let collector = self.collector.clone();
        let lease = tokio::task::spawn_blocking(move || collector.retire(blobs)).await??;
        Ok(RetiredBlobs { lease, is_in_cluster: self.copies.is_some() })
    }

    /// Counts those of some blobs that wait to be removed.
    pub fn count_waiting(&self, blobs: &[Hash]) -> usize {
        self.collector.count_candidates(blobs)
    }

    /// Whether there is garbage to remove.
    pub fn is_waiting(&self) -> bool {
        self.collector.has_candidates()
    }

    /// Removes garbage. Skips blobs that are still referenced, and postpones those that a reader may be about to open, and those that
    /// other nodes of a cluster use. `last_index` returns that of the log.
    ///
    /// # Errors
    /// Returns an error if a blob cannot be removed.
    pub(crate) async fn remove_garbage(
        &self,
        named_among: impl FnOnce(&BTreeSet<Hash>) -> BTreeSet<Hash> + Send + 'static,
        last_index: impl FnOnce() -> u64 + Send + 'static,
    ) -> Result<()> {
        if !self.is_waiting() {
            return Ok(());
        }
        let Self { collector, segments, copies, reserve, .. } = self.clone();
        tokio::task::spawn_blocking(move || {
            let used = |blobs: &[Hash]| {
                let used = copies.as_ref().map_or_else(BTreeSet::new, |copies| {
                    // Segments that are only open in case they are needed again must not keep other nodes from removing them.
                    blobs.iter().for_each(|blob| segments.forget(blob));
                    copies.used_elsewhere(blobs, reserve.grant(0).is_ok())
                });
                if let Some(kept) = &reserve.kept {
                    let is_dropped = |blob: &Hash| !used.contains(blob) && !collector.is_abandoned(blob);
                    kept.keep(blobs.iter().copied().filter(is_dropped), last_index());
                }
                used
            };
            let named = || named_among(&collector.being_checked());
            collector.collect_unless_used(named, used, |blob| {
                segments.forget(blob);
                copies.iter().for_each(|copies| copies.forget(blob));
            })
        })
        .await??;
        Ok(())
    }

    /// Removes the blobs that an earlier process left behind ([`GarbageCollector::collect_leftovers`]). Must be called before any
    /// other use of the blobs, and after the whole log is applied.
    ///
    /// # Errors
    /// Returns an error if a blob cannot be removed.
    pub(crate) async fn remove_left_over(
        &self,
        named: impl FnOnce() -> BTreeSet<Hash> + Send + 'static,
        last_index: u64,
    ) -> Result<()> {
        let (collector, kept) = (self.collector.clone(), self.reserve.kept.clone());
        let removing = tokio::task::spawn_blocking(move || {
            let pending = collector.list_pending()?;
            collector.collect_leftovers(|| {
                let named = named();
                kept.iter().for_each(|kept| kept.keep(pending.difference(&named).copied(), last_index));
                named
            })
        });
        Ok(removing.await??)
    }

    /// The blobs that commands in flight start or stop referencing, and the garbage that is not removed yet.
    ///
    /// # Errors
    /// Returns an error if they cannot be listed.
    pub fn list_pending(&self) -> Result<BTreeSet<Hash>> {
        Ok(self.collector.list_pending()?)
    }
}

/// Blobs that a command is about to stop referencing.
pub struct RetiredBlobs {
    lease: Lease,
    is_in_cluster: bool,
}

impl RetiredBlobs {
    /// Allows the blobs to be removed if they are no longer referenced. `outcome` is the answer of the command. If it
    /// is unknown, the blobs remain until the store is reopened; in a cluster, until it is known.
    pub fn release<T>(self, outcome: &Result<T>) {
        let is_unknown = outcome.as_ref().is_err_and(Error::is_outcome_unknown);
        // If the command is applied later, this node notices that like the commands of another leader.
        let is_noticed = self.is_in_cluster
            && matches!(outcome, Err(Error::Consensus(lineate_consensus::Error::OutcomeUnknown { .. })));
        if !is_unknown || is_noticed {
            self.lease.release();
        }
    }
}

impl Error {
    /// Whether the command that returned this error may still be applied.
    pub fn is_outcome_unknown(&self) -> bool {
        use lineate_consensus::Error::{Failed, OutcomeUnknown, Stopped};
        matches!(self, Self::Consensus(OutcomeUnknown { .. } | Stopped | Failed { .. }))
    }
}
