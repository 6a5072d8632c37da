//! What the nodes of a cluster ask each other before they remove files.
//!
//! **A file that is named** can be removed by a node that does not belong to its holders, if all of these say that they hold it.
//! A node says so only of files that it has and intends to keep, and stops saying so before it asks the others itself. So the
//! last copy is never removed, even if the nodes disagree about who the holders are: the node that removed it would have asked one
//! that still held it then. That one can only have removed it later, after asking another one, and so on.
//!
//! **A file that is not named any more** is removed when no node names it, reads it elsewhere, or has a reader that is about to. The
//! backups of other nodes keep it, too, but not on a disk that is nearly full. A node that is asked doubts its promise to keep the file. A
//! file that is in flight to another node stays, so that it arrives before that node is asked.
//!
//! **A node that was cut off** was not asked. So its readers can miss a file that was replaced meanwhile. That is no loss, and they begin
//! again.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{MutexGuard, PoisonError},
    time::Duration,
};

use futures::future::join_all;
use lineate_storage::{Error as StorageError, Result as StorageResult, blob::GarbageCollector};
use lineate_types::{Hash, PeerId};

use super::{ASKED, Copies, block_on};
use crate::{
    blobs::placement::{Place, Placement},
    peers::FileUses,
};

/// How long to wait for readers that are about to open a file.
pub(in crate::blobs) const OPENING: Duration = Duration::from_millis(500);

impl Copies {
    /// Notes which named files this node has and intends to keep.
    pub(in crate::blobs) fn set_held(&self, held: BTreeSet<Hash>) {
        *self.held() = held;
    }

    /// Filters files to those that this node has and intends to keep.
    pub(in crate::blobs) fn held_among(&self, blobs: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        self.held().intersection(blobs).copied().collect()
    }

    /// Filters files that this node does not name to those that its readers use on other nodes, or may be about to open there.
    pub(in crate::blobs) fn read_among(
        &self,
        blobs: BTreeSet<Hash>,
        collector: &GarbageCollector,
    ) -> BTreeSet<Hash> {
        self.doubt(|blob| blobs.contains(blob));
        if blobs.is_empty() || !collector.wait_for_readers(OPENING) {
            return blobs;
        }
        self.remote.open().among(&blobs)
    }

    /// Forgets a file that was removed, and what was read of it.
    pub(in crate::blobs) fn forget(&self, blob: &Hash) {
        self.held().remove(blob);
        self.remote.forget(blob);
    }

    /// Of some files that this node does not name any more, those that others use. Nodes that do not answer are left out, because
    /// they cannot read here either. If this disk has no space left, backups do not count either.
    pub(in crate::blobs) fn used_elsewhere(&self, blobs: &[Hash], has_space: bool) -> BTreeSet<Hash> {
        let here: Vec<Hash> = blobs.iter().copied().filter(|blob| self.local.open(blob).is_ok()).collect();
        let mut used = self.on_the_way.among(&here);
        used.extend(self.used_by_others(&here, has_space).0);
        used
    }

    /// Filters files to those that other nodes name or read, and whether all nodes have answered. If `for_backups` is set, also those that
    /// backups of them need.
    pub(in crate::blobs) fn used_by_others(
        &self,
        blobs: &[Hash],
        for_backups: bool,
    ) -> (BTreeSet<Hash>, bool) {
        let (mut used, mut have_answered) = (BTreeSet::new(), true);
        for some in blobs.chunks(ASKED) {
            let asked = self.others().into_iter().map(|peer| self.peers.file_uses(peer, some.to_vec()));
            let answers = block_on(join_all(asked));
            if answers.iter().any(Result::is_err) {
                have_answered = false;
            }
            for FileUses { used: read, copied, .. } in answers.into_iter().flatten() {
                used.extend(read);
                used.extend(copied.into_iter().filter(|_| for_backups));
            }
        }
        (used, have_answered)
    }

    /// Checks that a file which a reader needs, and which no node has, is really lost: a majority still names it.
    ///
    /// # Errors
    /// It was probably replaced or removed while this node was cut off. A retry finds that out.
    pub(in crate::blobs) fn check_lost(&self, blob: &Hash) -> StorageResult<()> {
        let asked = self.others().into_iter().map(|peer| self.peers.file_uses(peer, vec![*blob]));
        let answers = block_on(join_all(asked));
        let naming = answers.iter().flatten().filter(|uses| uses.used.contains(blob)).count();
        // This node counts as one of them.
        if 2 * (naming + 1) > answers.len() + 1 {
            return Ok(());
        }
        let why = io::Error::other("the other nodes have replaced or removed it meanwhile");
        Err(StorageError::io("get", format!("blob {blob}"), why))
    }

    /// Of some files that this node need not hold, those that all of their holders say they hold.
    pub(in crate::blobs) fn held_elsewhere(
        &self,
        placement: &Placement,
        blobs: &[(Hash, Place)],
    ) -> Vec<Hash> {
        let mut held: BTreeMap<PeerId, BTreeSet<Hash>> = BTreeMap::new();
        for some in blobs.chunks(ASKED) {
            let names: Vec<Hash> = some.iter().map(|(blob, _)| *blob).collect();
            let holders: BTreeSet<PeerId> =
                some.iter().flat_map(|(_, place)| placement.holders(*place)).collect();
            for holder in holders {
                if let Ok(uses) = block_on(self.peers.file_uses(holder, names.clone())) {
                    held.entry(holder).or_default().extend(uses.held);
                }
            }
        }
        let is_held = |blob: &Hash, holder: &PeerId| held.get(holder).is_some_and(|held| held.contains(blob));
        let is_kept = |(blob, place): &&(Hash, Place)| {
            let holders = placement.holders(*place);
            !holders.is_empty() && holders.iter().all(|holder| is_held(blob, holder))
        };
        blobs.iter().filter(is_kept).map(|(blob, _)| *blob).collect()
    }

    fn held(&self) -> MutexGuard<'_, BTreeSet<Hash>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
