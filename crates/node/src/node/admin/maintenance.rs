//! Verifies the store, and runs the upkeep that a node otherwise does in the background.

use lineate_replica::Cancellation;
use lineate_types::{DurationUs, HistoryId};

use crate::{
    Result,
    api::{FileStatus, OnProgress, StoreCheck},
    background::CompactionBounds,
    meta,
    node::{Inner, Node},
};

/// Verifies the store, and runs the upkeep that a node otherwise does in the background. Returned by [`Node::maintenance`].
#[derive(Clone, Copy)]
pub struct MaintenanceHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl MaintenanceHandle<'_> {
    /// Reads all files of the store again, and compares their hashes with what references them. Checks the ledger up to
    /// its current size. Returns the faults it finds in the result, not as errors. A node of a cluster then replaces its
    /// damaged blobs in the background.
    ///
    /// # Errors
    /// Returns an error if the work is cancelled.
    pub async fn verify_store(self, progress: OnProgress) -> Result<StoreCheck> {
        let progress =
            self.node.tasks().list_work("verification", None, "the store".to_owned()).following(progress);
        let (replica, files) = (self.node.inner.replica.clone(), self.node.inner.files.clone());
        let (peer, scrubber) = (self.node.cluster().peer(), self.node.inner.background.scrubber.clone());
        let verify = move |cancellation: Cancellation| {
            meta::verify_store(&replica, peer, &files, &cancellation, &progress)
                .inspect(|check| scrubber.report(&check.repairing))
        };
        let verifying =
            |cancellation| async move { tokio::task::spawn_blocking(move || verify(cancellation)).await? };
        self.node.tasks().work(verifying).await
    }

    /// Reads all files again, and replaces damaged ones by the copies of other nodes. A node does this in the background,
    /// slowly.
    ///
    /// # Errors
    /// [`Error::Cancelled`](crate::Error::Cancelled) if the node stops. Damage is not an error.
    pub async fn scrub(self) -> Result<FileStatus> {
        let Inner { background, work, .. } = self.node.inner.as_ref();
        background.scrubber.scrub(None, work.stop().clone()).await?;
        Ok(self.node.health().file_status())
    }

    /// Moves old files to the object store for some time, and deletes there what is not needed any more, if this node leads. Returns whether
    /// there is more to do. A node does this in the background.
    ///
    /// # Errors
    /// The object store cannot be used, or a command cannot be replicated.
    pub async fn move_old_files(self) -> Result<bool> {
        self.node.inner.background.object_mover.work().await
    }

    /// Merges some segments of a history if it has too many. Returns whether it did. A node does this in the background
    /// with the default bounds.
    ///
    /// # Errors
    /// Returns an error if a segment is damaged, or if the disk is full.
    pub async fn compact(self, history: HistoryId, bounds: &CompactionBounds) -> Result<bool> {
        self.node.compactor().compact(history, bounds).await
    }

    /// Removes the rows of a history that are older than the retention of its view. Returns how many. A node does this in the
    /// background.
    ///
    /// # Errors
    /// Returns an error if a segment is damaged, if the disk is full, or if the node stops.
    pub async fn remove_old_rows(self, history: HistoryId) -> Result<u64> {
        self.node.old_row_remover().remove_old(history, self.node.inner.work.stop()).await
    }

    /// Makes this node remove the rows of older training sets while it leads. Only the first call counts.
    pub fn set_training_set_retention(self, kept_for: DurationUs) {
        self.node.inner.background.dataset_retention.enable(kept_for);
    }

    /// Freezes open runs, the largest first, until all other unsealed rows take at most `most_bytes` of memory or no
    /// run is open. Frozen runs are sealed next. A node does this in the background with the default limit.
    ///
    /// # Errors
    /// Returns an error if the command cannot be committed.
    pub async fn bound_open_runs(self, most_bytes: usize) -> Result<()> {
        self.node.sealer().bound_open_runs(most_bytes).await
    }
}
