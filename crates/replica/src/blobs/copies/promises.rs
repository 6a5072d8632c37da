//! Blobs that this node keeps although its state does not name them yet.
//!
//! Invariant: a promised blob stays until a command names it, or none can any more. That is the case if
//! - an entry of a later term is applied here, because the leader only proposes the command in the term of the promise; or
//! - the leader of this term says so: the command was rejected, or a later one has dropped the name again. This node only compares what is
//!   named from time to time, so it may never see such a name.
//!
//! The leader is asked about promises that are old, and at once about *doubtful* ones. These are all that were made before something was
//! erased, those of blobs that another node is about to remove, and those of blobs that were left over when this node was started. So while
//! nothing is doubtful, no promise keeps what was erased, except for a command that is still in flight.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lineate_storage::{
    Error as StorageError,
    blob::{BlobWriter, Lease},
};
use lineate_types::{Hash, PeerId};

use super::{ASKED, Copies, keep};
use crate::{Result, blobs::placement::PlacedFiles, peers::Promise};

/// The leader is asked about promises that are older than this. Most are fulfilled within seconds.
const REVIEW_AGE: Duration = Duration::from_secs(60);

/// A blob that no command names yet, as far as this node knows.
pub(super) struct Promised {
    lease: Lease,
    /// The latest term whose leader it was promised to.
    term: u64,
    times: Times,
}

/// When something happened to a promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Times {
    /// When it was last made.
    made: Instant,
    /// When it last became doubtful. `None` if the leader has said since that it must be kept.
    doubted: Option<Instant>,
}

/// A checkpoint that was copied from another node, because this one must restart from it.
pub(super) struct CopiedCheckpoint {
    lease: Lease,
    /// The index of the last entry that it includes.
    index: u64,
}

/// What is known about some promises.
pub struct Review {
    /// The promises as they were when it began.
    asked: BTreeMap<Hash, Times>,
    void: BTreeSet<Hash>,
}

impl Review {
    /// Whether no promise is due.
    pub fn is_empty(&self) -> bool {
        self.asked.is_empty()
    }

    /// Whether a promise is void.
    pub fn has_void(&self) -> bool {
        !self.void.is_empty()
    }

    /// The same review, with every promise marked void whose blob is not in `named`.
    #[must_use]
    pub fn by_names(self, named: &BTreeSet<Hash>) -> Self {
        let void = self.asked.keys().filter(|blob| !named.contains(blob)).copied().collect();
        Self { void, ..self }
    }
}

impl Copies {
    /// See [`Inbox::promise`](crate::peers::Inbox::promise).
    pub(in crate::blobs) fn promise(&self, lease: Lease, blob: Hash, term: u64) -> Result<Promise> {
        // First the lease: from then on the blob is not removed.
        lease.hold(blob)?;
        match self.local.open(&blob) {
            Ok(_) => {
                self.hold(lease, blob, term);
                Ok(Promise::Made)
            }
            Err(StorageError::NotFound { .. }) => Ok(Promise::Missing(self.local.writer()?)),
            Err(error) => Err(error.into()),
        }
    }

    /// See [`Inbox::keep`](crate::peers::Inbox::keep).
    pub(in crate::blobs) fn keep(
        &self,
        lease: Lease,
        blob: Hash,
        term: u64,
        written: Box<dyn BlobWriter>,
    ) -> Result<()> {
        lease.hold(blob)?;
        keep(&blob, written)?;
        self.hold(lease, blob, term);
        Ok(())
    }

    fn hold(&self, lease: Lease, blob: Hash, term: u64) {
        let mut promised = self.promised();
        let made = Instant::now();
        if let Some(earlier) = promised.get_mut(&blob) {
            earlier.term = earlier.term.max(term);
            earlier.times.made = made;
            return;
        }
        // If the process ends before it is known what became of the blob, it must stay.
        lease.mark_in_flight();
        promised.insert(blob, Promised { lease, term, times: Times { made, doubted: None } });
    }

    /// Ends the promises that are fulfilled or void: `named` are the blobs that the applied commands name, and
    /// `applied_term` is the term of the last one. Returns the blobs of the fulfilled promises, which are on this node.
    pub(in crate::blobs) fn end_resolved(&self, named: &PlacedFiles, applied_term: u64) -> Vec<Hash> {
        let is_kept = |blob: &Hash, _: &mut Promised| named.contains_key(blob);
        let kept: Vec<(Hash, Promised)> = self.promised().extract_if(.., is_kept).collect();
        kept.iter().for_each(|(_, promised)| promised.lease.mark_referenced());
        self.end(|_, promised| promised.term < applied_term);
        kept.into_iter().map(|(blob, _)| blob).collect()
    }

    /// Marks the promises of some blobs as doubtful, so that the leader is asked about them at once.
    pub(in crate::blobs) fn doubt(&self, is_meant: impl Fn(&Hash) -> bool) {
        let now = Instant::now();
        for (blob, promised) in self.promised().iter_mut() {
            if is_meant(blob) {
                promised.times.doubted = Some(now);
            }
        }
    }

    /// Whether a promise is doubtful.
    pub(in crate::blobs) fn has_doubts(&self) -> bool {
        self.promised().values().any(|promised| promised.times.doubted.is_some())
    }

    /// Begins a review of the doubtful and the old promises to the leader of a term. [`Self::finish_review`] ends those that are void.
    pub(in crate::blobs) fn begin_review(&self, term: u64) -> Review {
        let is_due = |times: &Times| times.doubted.is_some() || times.made.elapsed() >= REVIEW_AGE;
        let promised = self.promised();
        let due = promised.iter().filter(|(_, promised)| promised.term == term && is_due(&promised.times));
        Review { asked: due.map(|(blob, promised)| (*blob, promised.times)).collect(), void: BTreeSet::new() }
    }

    /// Begins a review, and asks the leader which promises are void.
    ///
    /// # Errors
    /// The leader cannot be reached, or does not lead any more.
    pub(in crate::blobs) async fn review(&self, leader: PeerId, term: u64) -> Result<Review> {
        let mut review = self.begin_review(term);
        let blobs: Vec<Hash> = review.asked.keys().copied().collect();
        for some in blobs.chunks(ASKED) {
            review.void.extend(self.peers.void_promises(leader, term, some.to_vec()).await?);
        }
        Ok(review)
    }

    /// Ends the promises that are void. The others are not doubtful any more. Skips those that changed since the leader was asked.
    pub(in crate::blobs) fn finish_review(&self, Review { asked, void }: &Review) {
        let is_current = |blob: &Hash, promised: &Promised| asked.get(blob) == Some(&promised.times);
        self.end(|blob, promised| void.contains(blob) && is_current(blob, promised));
        for (blob, promised) in self.promised().iter_mut() {
            if is_current(blob, promised) {
                promised.times.doubted = None;
            }
        }
    }

    /// Ends void promises. Their blobs become garbage before they leave the list, so at any time they are in at least one of the two.
    fn end(&self, is_void: impl Fn(&Hash, &Promised) -> bool) {
        self.promised().retain(|blob, promised| {
            let is_void = is_void(blob, promised);
            if is_void {
                promised.lease.release();
            }
            !is_void
        });
    }

    fn promised(&self) -> MutexGuard<'_, BTreeMap<Hash, Promised>> {
        self.promised.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a copied checkpoint until the store is opened again, or until [`Self::release_checkpoint`]. `index` is that of the last entry
    /// that it includes. The leader knows nothing of it, so it is not a promise.
    pub(in crate::blobs) fn keep_checkpoint(&self, lease: Lease, index: u64) {
        // If the process ends before the log names it, it must stay.
        lease.mark_in_flight();
        let earlier = self.checkpoint().replace(CopiedCheckpoint { lease, index });
        if let Some(earlier) = earlier {
            earlier.lease.release();
        }
    }

    /// Removes a copied checkpoint if the log has reached it without it. `applied` is the index of the last applied entry.
    pub(in crate::blobs) fn release_checkpoint(&self, applied: u64) {
        let reached = self.checkpoint().take_if(|checkpoint| checkpoint.index <= applied);
        if let Some(reached) = reached {
            reached.lease.release();
        }
    }

    fn checkpoint(&self) -> MutexGuard<'_, Option<CopiedCheckpoint>> {
        self.checkpoint.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
