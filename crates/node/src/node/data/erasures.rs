//! Erases texts, and the rows of entity keys.

use std::{collections::BTreeSet, time::Instant};

use lineate_replica::ErasedKeys;
use lineate_types::{Hash, NodeRef, PeerId, Requester};

use crate::{
    Result,
    api::{CountedRows, EntityKeys},
    background::{LocatedInView, RowEraser},
    meta::{self, Erased},
    node::{Inner, Node},
};

/// Erases texts, and the rows of entity keys. Returned by [`Node::erasures`].
#[derive(Clone, Copy)]
pub struct ErasuresHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl<'a> ErasuresHandle<'a> {
    /// Returns the texts that [`Self::erase`] would erase. `what` selects texts by type: `owner`, `path`, `code`,
    /// `parameter`, `principal`, `hashes`. If it is empty, all texts except principals and hashes of data are selected.
    ///
    /// # Errors
    /// Returns an error if the node does not exist, or has no text of a selected type.
    pub fn erasable(self, wanted: &NodeRef, what: &[String]) -> Result<Erased> {
        meta::erasable(&self.node.inner.replica, wanted, what)
    }

    /// Erases texts of a node and records the erasure, with the principal and optionally the order that required it.
    /// All ids and proofs remain valid.
    ///
    /// # Errors
    /// Returns the errors of [`Self::erasable`], or an error if a write fails. Texts whose erasure was recorded before that
    /// remain erased.
    pub async fn erase(
        self,
        requester: impl Into<Requester>,
        wanted: &NodeRef,
        what: &[String],
        order: Option<&str>,
    ) -> Result<Erased> {
        let (requester, wanted, what) = (requester.into(), wanted.clone(), what.to_vec());
        let order = order.map(ToOwned::to_owned);
        self.node
            .change(|node| async move {
                meta::erase(&node.inner.replica, &requester, &wanted, &what, order.as_deref()).await
            })
            .await
    }

    /// Erases those of the given texts that this store still has, because it was restored from a state before their erasure. The hashes
    /// are the commitments to them. Returns how many texts were erased.
    ///
    /// # Errors
    /// Returns an error if the restored state is so early that no record has one of the texts yet, or if a write fails.
    pub async fn erase_again(self, texts: BTreeSet<Hash>) -> Result<usize> {
        self.node.change(|node| async move { meta::erase_again(&node.inner.replica, &texts).await }).await
    }

    /// Erases rows, in steps. `lineate-training` knows their order.
    pub fn row_eraser(self) -> &'a RowEraser {
        &self.node.inner.background.row_eraser
    }

    /// Like [`RowEraser::count`], and keeps the rows open for reading.
    ///
    /// # Errors
    /// A segment is damaged.
    pub async fn locate_rows(self, keys: &EntityKeys) -> Result<(CountedRows, Vec<LocatedInView>)> {
        let (replica, keys) = (self.node.inner.replica.clone(), keys.clone());
        // Not with low priority, because it locks the rows.
        tokio::task::spawn_blocking(move || LocatedInView::all(&replica, &keys)).await?
    }

    /// The erased keys whose rows a new training set must not contain. Call this before taking its snapshot.
    ///
    /// # Errors
    /// This node is not the leader, or has only just become it.
    pub async fn erased_keys(self) -> Result<ErasedKeys> {
        self.node.inner.replica.erased_keys().await
    }

    /// Like [`Self::erased_keys`], on any node. Blocks.
    ///
    /// # Errors
    /// The secret of the store cannot be read at the moment.
    pub fn read_erased_keys(self) -> Result<ErasedKeys> {
        self.node.inner.replica.read_erased_keys()
    }

    /// The log index of the last erasure or removal of which nothing is left on this node: neither in its log and its stored state, nor in
    /// files that nothing refers to any more, nor in memory, nor in the object store. 0 while something of the newest one is left.
    pub fn forgotten_index(self) -> u64 {
        let Inner { replica, background, online, uploads, .. } = self.node.inner.as_ref();
        let erased_at = replica.meta().erased_at();
        // Removes abandoned uploads now. Their expiry would do so a little later.
        let erasures = replica.rows().erasures().begun();
        let are_uploads_gone = uploads.remove_abandoned_before(erasures, Instant::now());
        // A follower only finds unneeded files at its next comparison. Then it also doubts its promises, and drops the outputs of tasks.
        let has_compared =
            self.node.cluster().peer() == PeerId::LONE || replica.blobs.holdings().copied_index >= erased_at;
        // In this order, because files whose promises are void become garbage.
        let are_files_gone = has_compared && !replica.blobs.has_doubts() && !replica.blobs.is_waiting();
        let is_gone = are_files_gone
            && are_uploads_gone
            && !replica.has_kept_leftovers()
            && !online.has_erased_rows()
            && replica.unneeded_objects().is_empty();
        // Evicts the cached blocks of dropped files now. A background task would do so a little later.
        replica.blobs.objects().forget_dropped();
        if is_gone && background.has_forgotten(erased_at) { erased_at } else { 0 }
    }
}
