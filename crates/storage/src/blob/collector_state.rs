//! The state machine of the [`GarbageCollector`](super::GarbageCollector).
//!
//! A blob is *referenced* while a manifest, a record or the log needs it. Only the callers know which blobs are
//! referenced. A blob that may have lost its last reference goes through four stages:
//! 1. *Candidate*: it may be unreferenced.
//! 2. *Checking*: the caller looks up which blobs are referenced.
//! 3. *Unreferenced*: the check found no reference.
//! 4. *Deleting*: its file is being deleted.
//!
//! Invariants:
//! - A writer leases a blob before the file is put in place, and holds the lease until the command that refers to the
//!   blob has been answered. A lease resets the stage of the blob. If the blob is being deleted, the writer waits and
//!   then writes it again. So an unreferenced blob cannot become referenced again before it is deleted.
//! - A reader pins the current epoch before it looks up references, and unpins it after it has opened the blobs. Every
//!   check ends an epoch. An unreferenced blob is deleted once no pin of the epoch of its check, or of an earlier
//!   epoch, is left. Readers that pin later do not find a reference to it.
//! - So a pin only delays the deletion of blobs that were found unreferenced while it is held. Garbage collection makes
//!   progress with any number of readers, if each of them finishes.
//! - Other processes can use blobs, too. Those that they use become candidates again instead of being deleted.
//! - Blobs that are kept stay unreferenced until they are released. This delays the deletion of no others.
//!
//! Deliberately absent: persistence. [`PendingBlobs`](super::PendingBlobs) records what a crash may leave behind.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_types::Hash;

/// Pins, leases, and the stages of possible garbage.
#[derive(Debug, Default)]
pub(super) struct CollectorState {
    epoch: u64,
    /// The number of active readers for each epoch.
    pins: BTreeMap<u64, usize>,
    /// The number of leases for each blob.
    leased: BTreeMap<Hash, usize>,
    stages: BTreeMap<Hash, Stage>,
    /// Blobs that are not deleted although they may be unreferenced, by the number of their keeper.
    kept: BTreeMap<u64, Arc<BTreeSet<Hash>>>,
    last_keeper: u64,
    /// Possible garbage whose last lease ended before a command was proposed.
    abandoned: BTreeSet<Hash>,
}

/// The stage of a blob on its way to deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Candidate,
    Checking,
    /// With the epoch of the check.
    Unreferenced(u64),
    Deleting,
}

impl CollectorState {
    /// Pins the current epoch, and returns it.
    pub(super) fn pin(&mut self) -> u64 {
        *self.pins.entry(self.epoch).or_default() += 1;
        self.epoch
    }

    /// Ends the current epoch, and returns it.
    pub(super) fn end_epoch(&mut self) -> u64 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// Whether a pin of an epoch, or of an earlier one, is left.
    pub(super) fn has_pins_until(&self, epoch: u64) -> bool {
        self.pins.first_key_value().is_some_and(|(oldest, _)| *oldest <= epoch)
    }

    /// Releases one pin of an epoch.
    pub(super) fn unpin(&mut self, epoch: u64) {
        decrement(&mut self.pins, &epoch);
    }

    /// Keeps blobs from being deleted. Returns the number of the keeper.
    pub(super) fn keep(&mut self, blobs: Arc<BTreeSet<Hash>>) -> u64 {
        self.last_keeper += 1;
        self.kept.insert(self.last_keeper, blobs);
        self.last_keeper
    }

    /// Allows the blobs of a keeper to be deleted.
    pub(super) fn stop_keeping(&mut self, keeper: u64) {
        self.kept.remove(&keeper);
    }

    /// Whether a blob is kept.
    pub(super) fn is_kept(&self, blob: &Hash) -> bool {
        self.kept.values().any(|kept| kept.contains(blob))
    }

    /// Leases a blob. Returns false if it is being deleted; then the caller must wait and retry.
    pub(super) fn lease(&mut self, blob: Hash) -> bool {
        if self.stages.get(&blob) == Some(&Stage::Deleting) {
            return false;
        }
        self.stages.remove(&blob);
        self.abandoned.remove(&blob);
        *self.leased.entry(blob).or_default() += 1;
        true
    }

    /// Ends one lease of a blob.
    pub(super) fn release(&mut self, blob: &Hash) {
        decrement(&mut self.leased, blob);
    }

    /// Ends one lease of a blob for which no command was proposed, and makes the blob a candidate.
    pub(super) fn abandon(&mut self, blob: Hash) {
        self.release(&blob);
        self.add_candidate(blob);
        if !self.is_leased(&blob) {
            self.abandoned.insert(blob);
        }
    }

    /// Whether the last lease of a blob was [abandoned](Self::abandon).
    pub(super) fn is_abandoned(&self, blob: &Hash) -> bool {
        self.abandoned.contains(blob)
    }

    /// Adds a blob that may have lost its last reference. Unreferenced blobs keep their stage, because they cannot have
    /// become referenced since their check.
    pub(super) fn add_candidate(&mut self, blob: Hash) {
        let stage = self.stages.entry(blob).or_insert(Stage::Candidate);
        if *stage == Stage::Checking {
            // The check may have found a reference that has been dropped since. Check again.
            *stage = Stage::Candidate;
        }
    }

    /// Whether a blob is leased.
    pub(super) fn is_leased(&self, blob: &Hash) -> bool {
        self.leased.contains_key(blob)
    }

    /// Whether a blob is leased or has a stage.
    pub(super) fn is_in_use(&self, blob: &Hash) -> bool {
        self.is_leased(blob) || self.stages.contains_key(blob)
    }

    /// Whether a blob is on its way to deletion. Leased candidates do not count, because they wait for the end of their leases.
    pub(super) fn has_candidates(&self) -> bool {
        self.stages.iter().any(|(blob, stage)| *stage != Stage::Candidate || !self.leased.contains_key(blob))
    }

    /// How many of these blobs are on their way to deletion.
    pub(super) fn count_candidates(&self, blobs: &[Hash]) -> usize {
        blobs.iter().filter(|blob| self.stages.contains_key(*blob)).count()
    }

    /// Begins a check. Returns false if there are no candidates. The caller must look up the references after this
    /// call.
    pub(super) fn begin_check(&mut self) -> bool {
        let mut is_any_found = false;
        for (blob, stage) in &mut self.stages {
            if *stage == Stage::Candidate && !self.leased.contains_key(blob) {
                *stage = Stage::Checking;
                is_any_found = true;
            }
        }
        is_any_found
    }

    /// The candidates of the check that has begun.
    pub(super) fn being_checked(&self) -> BTreeSet<Hash> {
        self.stages.iter().filter(|(_, stage)| **stage == Stage::Checking).map(|(blob, _)| *blob).collect()
    }

    /// Ends a check. Returns the candidates that are still referenced. The others become unreferenced.
    pub(super) fn end_check(&mut self, referenced: &BTreeSet<Hash>) -> Vec<Hash> {
        let is_referenced =
            |blob: &Hash, stage: &mut Stage| *stage == Stage::Checking && referenced.contains(blob);
        let still_referenced = self.stages.extract_if(.., is_referenced).map(|(blob, _)| blob).collect();
        for stage in self.stages.values_mut().filter(|stage| **stage == Stage::Checking) {
            *stage = Stage::Unreferenced(self.epoch);
        }
        self.abandoned.retain(|blob| self.stages.contains_key(blob));
        self.epoch += 1;
        still_referenced
    }

    /// The unreferenced blobs that are not kept, and that no reader can still open.
    pub(super) fn unread(&self) -> Vec<Hash> {
        let oldest = self.pins.first_key_value().map_or(u64::MAX, |(epoch, _)| *epoch);
        let is_unread = |stage: &Stage| matches!(*stage, Stage::Unreferenced(epoch) if epoch < oldest);
        let unread = self.stages.iter().filter(|(blob, stage)| is_unread(stage) && !self.is_kept(blob));
        unread.map(|(blob, _)| *blob).collect()
    }

    /// Begins to delete [unread](Self::unread) blobs, and returns them. Those that other processes use become candidates
    /// again, and those that were leased in the meantime are skipped.
    pub(super) fn begin_deletion(&mut self, unread: Vec<Hash>, used: &BTreeSet<Hash>) -> Vec<Hash> {
        let mut deleting = unread;
        deleting.retain(|blob| match self.stages.get_mut(blob) {
            Some(stage @ Stage::Unreferenced(_)) => {
                let is_used = used.contains(blob);
                *stage = if is_used { Stage::Candidate } else { Stage::Deleting };
                !is_used
            }
            _ => false,
        });
        deleting
    }

    /// Begins to delete a blob although it is referenced. Returns false if it is leased or has a stage.
    pub(super) fn begin_copy_deletion(&mut self, blob: Hash) -> bool {
        let is_free = !self.is_in_use(&blob);
        if is_free {
            self.stages.insert(blob, Stage::Deleting);
        }
        is_free
    }

    /// Ends a deletion. If it failed, the blob becomes a candidate again.
    pub(super) fn end_deletion(&mut self, blob: &Hash, is_deleted: bool) {
        self.stages.remove(blob);
        if is_deleted {
            self.abandoned.remove(blob);
        } else {
            self.add_candidate(*blob);
        }
    }
}

fn decrement<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

#[cfg(test)]
mod tests;
