//! Erases the rows of entity keys.

use lineate_types::PeerId;

use super::{Inner, Node};
use crate::{ErasedKeys, Result, RowEraser};

impl Node {
    /// Erases rows, in steps. `lineate-training` knows their order.
    pub fn row_eraser(&self) -> &RowEraser {
        &self.inner.background.row_eraser
    }

    /// The erased keys whose rows a new training set must not contain. Call this before taking its snapshot.
    ///
    /// # Errors
    /// This node is not the leader, or has only just become it.
    pub async fn erased_keys(&self) -> Result<ErasedKeys> {
        self.inner.replica.erased_keys().await
    }

    /// The log index of the last erasure or removal of which nothing is left on this node: neither in its log and its stored state, nor in
    /// files that nothing refers to any more, nor in memory, nor in the object store. 0 while something of the newest one is left.
    pub fn forgotten_index(&self) -> u64 {
        let Inner { replica, background, online, .. } = self.inner.as_ref();
        let erased_at = replica.meta().erased_at();
        // A follower only finds unneeded files at its next comparison. Then it also doubts its promises, and drops the outputs of tasks.
        let has_compared = self.peer() == PeerId::LONE || replica.blobs.holdings().copied_index >= erased_at;
        // In this order, because files whose promises are void become garbage.
        let are_files_gone = has_compared && !replica.blobs.has_doubts() && !replica.blobs.is_waiting();
        let is_gone = are_files_gone && !online.has_erased_rows() && replica.unneeded_objects().is_empty();
        // Evicts the cached blocks of dropped files now. A background task would do so a little later.
        replica.blobs.objects().forget_dropped();
        if is_gone && background.has_forgotten(erased_at) { erased_at } else { 0 }
    }
}
