//! Garbage collection of blobs while they are read and written, and after a crash.
//!
//! [`CollectorState`] explains why concurrent collection is safe, and [`PendingBlobs`] what is removed after a crash.
//!
//! Invariant: if a blob was written or retired through a [`Lease`] and is unreferenced, it is marked as pending until
//! it has been deleted.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use lineate_types::Hash;

use super::{BlobStore, collector_state::CollectorState, lease::Lease, pending::PendingBlobs};
use crate::{Error, Result};

/// Deletes unreferenced blobs. Clones share the state.
///
/// To write blobs that a command will refer to, use a [`Lease`]. To open blobs whose references may be dropped
/// meanwhile, hold a [`Pin`]. To read known blobs for hours, [keep](Self::keep) them.
#[derive(Clone)]
pub struct GarbageCollector {
    inner: Arc<Inner>,
}

struct Inner {
    blobs: Arc<dyn BlobStore>,
    state: Mutex<CollectorState>,
    /// Held during I/O, so never lock it while `state` is locked.
    pending: Mutex<PendingBlobs>,
    /// Notified after each deletion, and when a reader has opened its blobs.
    changed: Condvar,
    collecting: Mutex<()>,
    wake: Box<dyn Fn() + Send + Sync>,
}

/// Protects the blobs that a reader has found references to. Drop it once they are open: open blobs stay readable.
#[derive(Debug)]
pub struct Pin {
    collector: GarbageCollector,
    epoch: u64,
}

/// Keeps blobs from being deleted until it is dropped.
#[derive(Debug)]
pub struct KeptBlobs {
    collector: GarbageCollector,
    number: u64,
}

impl GarbageCollector {
    /// Creates a garbage collector. It calls `wake` when there are new candidates. `wake` must not block.
    pub fn new(
        blobs: Arc<dyn BlobStore>,
        pending: PendingBlobs,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let inner = Inner {
            blobs,
            state: Mutex::default(),
            pending: Mutex::new(pending),
            changed: Condvar::new(),
            collecting: Mutex::default(),
            wake: Box::new(wake),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Pins the current epoch. Call this before looking up references.
    #[must_use]
    pub fn pin(&self) -> Pin {
        Pin { epoch: self.state().pin(), collector: self.clone() }
    }

    /// Keeps blobs that may lose their last reference. Unlike a [`Pin`], this can be held for a long time, because it delays the deletion
    /// of no others. Until this returns, a pin must protect the blobs.
    #[must_use]
    pub fn keep(&self, blobs: Arc<BTreeSet<Hash>>) -> KeptBlobs {
        KeptBlobs { number: self.state().keep(blobs), collector: self.clone() }
    }

    /// Filters blobs to those that are [kept](Self::keep).
    pub fn kept_among(&self, blobs: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        let state = self.state();
        blobs.iter().copied().filter(|blob| state.is_kept(blob)).collect()
    }

    /// Creates a lease, to write blobs that a command will refer to.
    pub fn lease(&self) -> Lease {
        Lease::new(self.clone())
    }

    /// Leases blobs whose references a command is about to drop. [Release](Lease::release) the lease once the command
    /// has been answered. Then the blobs that have become unreferenced are deleted. If the process ends earlier, they
    /// are deleted at the next start.
    ///
    /// # Errors
    /// The blobs cannot be marked as pending. Then the command must not be proposed.
    pub fn retire(&self, blobs: impl IntoIterator<Item = Hash>) -> Result<Lease> {
        let lease = self.lease();
        blobs.into_iter().try_for_each(|blob| lease.hold(blob))?;
        self.pending().sync()?;
        lease.mark_in_flight();
        Ok(lease)
    }

    /// Deletes the pending and unreferenced blobs of an earlier process. Call this after the whole log was applied, and
    /// before any blob is read or written.
    ///
    /// If a referenced blob is missing, nothing is deleted, because the blobs may belong to another store or to another
    /// version of this one.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn collect_leftovers(&self, referenced: impl FnOnce() -> BTreeSet<Hash>) -> Result<()> {
        let pending = self.pending();
        let leftovers = pending.list()?;
        if leftovers.is_empty() {
            return Ok(());
        }
        let referenced = referenced();
        leftovers.intersection(&referenced).try_for_each(|blob| pending.unmark(blob))?;
        let garbage: Vec<&Hash> = leftovers.difference(&referenced).collect();
        if garbage.is_empty() {
            return Ok(());
        }
        if let Some(missing) = self.first_missing(&referenced)? {
            let kept = garbage.len();
            tracing::error!(%missing, kept, "a blob is missing, so no garbage is removed; run `lineate verify` for details");
            return Ok(());
        }
        for blob in garbage {
            self.inner.blobs.delete(blob)?;
            pending.unmark(blob)?;
        }
        Ok(())
    }

    fn first_missing(&self, referenced: &BTreeSet<Hash>) -> Result<Option<Hash>> {
        for blob in referenced {
            match self.inner.blobs.open(blob) {
                Ok(_) => {}
                Err(Error::NotFound { .. }) => return Ok(Some(*blob)),
                Err(other) => return Err(other),
            }
        }
        Ok(None)
    }

    /// Lists the pending blobs: those that commands in flight add or drop a reference to, and those that wait to be
    /// deleted.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn list_pending(&self) -> Result<BTreeSet<Hash>> {
        self.pending().list()
    }

    /// Adds blobs that may have lost their last reference.
    pub fn add_candidates(&self, blobs: impl IntoIterator<Item = Hash>) {
        let mut is_added = false;
        {
            let mut state = self.state();
            for blob in blobs {
                state.add_candidate(blob);
                is_added = true;
            }
        }
        if is_added {
            (self.inner.wake)();
        }
    }

    /// Whether a blob is leased. If not, no command in flight refers to it.
    pub fn is_leased(&self, blob: &Hash) -> bool {
        self.state().is_leased(blob)
    }

    /// Whether a blob is possible garbage because its writer gave up before it proposed a command.
    pub fn is_abandoned(&self, blob: &Hash) -> bool {
        self.state().is_abandoned(blob)
    }

    /// Whether there are candidates, also if they are being checked or deleted. They may still be referenced, or pinned by a reader.
    pub fn has_candidates(&self) -> bool {
        self.state().has_candidates()
    }

    /// Counts the candidates among some blobs, also those that are being checked or deleted.
    pub fn count_candidates(&self, blobs: &[Hash]) -> usize {
        self.state().count_candidates(blobs)
    }

    /// While [`Self::collect`] calls `referenced`, the only blobs whose references matter.
    pub fn being_checked(&self) -> BTreeSet<Hash> {
        self.state().being_checked()
    }

    /// Deletes the candidates that are unreferenced, and calls `on_deleted` for each. Pinned blobs are left for the
    /// next call.
    ///
    /// # Errors
    /// A blob cannot be deleted. The next call tries it and the remaining ones again.
    pub fn collect(
        &self,
        referenced: impl FnOnce() -> BTreeSet<Hash>,
        on_deleted: impl FnMut(&Hash),
    ) -> Result<()> {
        self.collect_unless_used(referenced, |_| BTreeSet::new(), on_deleted)
    }

    /// Like [`Self::collect`], but first asks which of the unreferenced blobs other processes use. These are left for a later
    /// call. `used` may take its time: leases, pins and references are possible meanwhile.
    ///
    /// # Errors
    /// Those of [`Self::collect`].
    pub fn collect_unless_used(
        &self,
        referenced: impl FnOnce() -> BTreeSet<Hash>,
        used: impl FnOnce(&[Hash]) -> BTreeSet<Hash>,
        mut on_deleted: impl FnMut(&Hash),
    ) -> Result<()> {
        let _collecting = self.inner.collecting.lock().unwrap_or_else(PoisonError::into_inner);
        if self.state().begin_check() {
            let referenced = referenced();
            let still_referenced = self.state().end_check(&referenced);
            self.unmark_unused(&still_referenced);
        }
        let unread = self.state().unread();
        if unread.is_empty() {
            return Ok(());
        }
        let used = used(&unread);
        let deleting = self.state().begin_deletion(unread, &used);
        let mut outcome = Ok(());
        for blob in &deleting {
            if outcome.is_ok() {
                outcome = self.inner.blobs.delete(blob);
            }
            if outcome.is_ok() {
                on_deleted(blob);
            }
            self.state().end_deletion(blob, outcome.is_ok());
            self.inner.changed.notify_all();
            self.unmark_unused([blob]);
        }
        outcome
    }

    /// Deletes a blob that stays referenced, if it is elsewhere as well. Returns false if it is not, if a command in flight refers to
    /// it, or if it is on its way to deletion anyway. While `is_elsewhere` looks, no command can begin to refer to it.
    ///
    /// # Errors
    /// The blob cannot be deleted.
    pub fn delete_copy(&self, blob: &Hash, is_elsewhere: impl FnOnce() -> bool) -> Result<bool> {
        if !self.state().begin_copy_deletion(*blob) {
            return Ok(false);
        }
        let outcome = if is_elsewhere() { self.inner.blobs.delete(blob).map(|()| true) } else { Ok(false) };
        self.state().end_deletion(blob, true);
        self.inner.changed.notify_all();
        outcome
    }

    /// Waits until every reader that holds a [`Pin`] now has dropped it. Returns false if that takes longer than `patience`.
    pub fn wait_for_readers(&self, patience: Duration) -> bool {
        let mut state = self.state();
        let epoch = state.end_epoch();
        let are_reading = |state: &mut CollectorState| state.has_pins_until(epoch);
        let waited = self.inner.changed.wait_timeout_while(state, patience, are_reading);
        let (state, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        drop(state);
        !waited.timed_out()
    }

    pub(super) fn blobs(&self) -> &Arc<dyn BlobStore> {
        &self.inner.blobs
    }

    /// Leases a blob. If it is being deleted, this waits for the deletion, which is short.
    pub(super) fn begin_lease(&self, blob: Hash) -> Result<()> {
        {
            let mut state = self.state();
            while !state.lease(blob) {
                state = self.inner.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
        }
        let marked = self.pending().mark(&blob);
        // A blob without a marker must not be written. If it exists already, it may have been a candidate, so make it
        // one again.
        marked.inspect_err(|_| self.release_unreferenced(&BTreeSet::from([blob])))
    }

    /// Releases blobs that are referenced now. They are no longer pending, even if other leases hold them, because a
    /// crash cannot make them garbage.
    pub(super) fn release_referenced(&self, blobs: &BTreeSet<Hash>) {
        self.release(blobs);
        blobs.iter().for_each(|blob| unmark(&self.pending(), blob));
    }

    /// Releases blobs that may be unreferenced.
    pub(super) fn release_unreferenced(&self, blobs: &BTreeSet<Hash>) {
        self.release(blobs);
        self.add_candidates(blobs.iter().copied());
    }

    /// Releases blobs for which no command was proposed.
    pub(super) fn abandon(&self, blobs: &BTreeSet<Hash>) {
        if blobs.is_empty() {
            return;
        }
        {
            let mut state = self.state();
            blobs.iter().for_each(|blob| state.abandon(*blob));
        }
        (self.inner.wake)();
    }

    fn release(&self, blobs: &BTreeSet<Hash>) {
        let mut state = self.state();
        blobs.iter().for_each(|blob| state.release(blob));
    }

    /// Removes the markers of blobs that are neither leased nor candidates.
    fn unmark_unused<'a>(&self, blobs: impl IntoIterator<Item = &'a Hash>) {
        for blob in blobs {
            let pending = self.pending();
            let is_in_use = self.state().is_in_use(blob);
            if !is_in_use {
                unmark(&pending, blob);
            }
        }
    }

    fn pending(&self) -> MutexGuard<'_, PendingBlobs> {
        self.inner.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, CollectorState> {
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unmark(pending: &PendingBlobs, blob: &Hash) {
    if let Err(error) = pending.unmark(blob) {
        tracing::warn!(%blob, %error, "a blob stays marked as pending until the next start");
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.collector.state().unpin(self.epoch);
        self.collector.inner.changed.notify_all();
    }
}

impl Drop for KeptBlobs {
    fn drop(&mut self) {
        self.collector.state().stop_keeping(self.number);
    }
}

impl fmt::Debug for GarbageCollector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("GarbageCollector").field(&*self.state()).finish()
    }
}
