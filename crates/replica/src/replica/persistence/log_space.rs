//! Limits the size of the Raft log: writes a checkpoint of the state, and truncates the log up to it.
//!
//! The log is truncated when its files exceed both the limit and the size of the state. So writing checkpoints never
//! costs more than writing the log. It is also truncated soon after an erasure, because it contains hashes of files and
//! tags of principals that the state has deleted.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use lineate_storage::{blob::Lease, log::FileLog};
use lineate_types::GroupId;

use crate::{Error, Result, replica::Replica};

/// How many times its limit the log may take while another node of a cluster catches up.
const AWAITED_LIMITS: u64 = 8;

/// What the files of the Raft log may take.
#[derive(Clone)]
pub struct LogSpace {
    log: Arc<FileLog>,
    limit: u64,
    /// The lease for writing checkpoints. It protects them until the log references them.
    checkpoints: Lease,
    /// The log holds nothing from before this erasure.
    forgotten: Arc<AtomicU64>,
    /// The files of the stored state hold nothing from before this erasure.
    rewritten: Arc<AtomicU64>,
}

impl LogSpace {
    /// Limits the log to `limit` bytes, or to the size of the state if that is larger. Checkpoints must be written with
    /// the lease `checkpoints`. `rewritten` is [`Rewriting::done`](super::rewriting::Rewriting::done).
    pub(crate) fn new(log: Arc<FileLog>, limit: u64, checkpoints: Lease, rewritten: Arc<AtomicU64>) -> Self {
        Self { log, limit, checkpoints, forgotten: Arc::default(), rewritten }
    }

    /// Whether neither the log nor the files of the stored state hold anything from before an erasure. `erased_at` is its log index.
    pub fn has_forgotten(&self, erased_at: u64) -> bool {
        [&self.forgotten, &self.rewritten].iter().all(|index| index.load(Ordering::Relaxed) >= erased_at)
    }

    /// Truncates the log if it is too large, or contains what was erased.
    ///
    /// # Errors
    /// Returns an error if the checkpoint cannot be written, for example because the disk is full. Nothing is lost
    /// then.
    pub async fn bound(&self, replica: &Replica) -> Result<()> {
        self.forget_erased(replica).await?;
        let before = replica.commands.status();
        let state = before.checkpoint.map_or(0, |blob| blob.bytes);
        let limit = allowed_bytes(self.limit, state, before.is_awaited);
        if before.log_bytes == 0 || self.log.bytes_on_disk() < limit {
            return Ok(());
        }
        self.cut(replica).await
    }

    /// Truncates the log if it contains erased data.
    ///
    /// # Errors
    /// As [`Self::bound`].
    pub async fn forget_erased(&self, replica: &Replica) -> Result<()> {
        let erased_at = replica.meta().erased_at();
        if self.forget(erased_at).await? {
            return Ok(());
        }
        self.cut(replica).await?;
        if !self.forget(erased_at).await? {
            // Unapplied entries still pin a log file, so retry soon.
            replica.changed.notify_one();
        }
        Ok(())
    }

    /// Whether the log holds nothing from before an erasure. If it does, arranges for the next truncation to remove it.
    async fn forget(&self, erased_at: u64) -> Result<bool> {
        if self.forgotten.load(Ordering::Relaxed) >= erased_at {
            return Ok(true);
        }
        let log = self.log.clone();
        let is_forgotten =
            tokio::task::spawn_blocking(move || log.forget(GroupId::STORE, erased_at)).await??;
        if is_forgotten {
            self.forgotten.fetch_max(erased_at, Ordering::Relaxed);
        }
        Ok(is_forgotten)
    }

    async fn cut(&self, replica: &Replica) -> Result<()> {
        let before = replica.commands.status();
        let state = before.checkpoint.map_or(0, |blob| blob.bytes);
        replica.blobs.check_space_for(before.log_bytes + state)?;
        let replaced = before.checkpoint.map(|blob| blob.hash);
        let retired = replica.blobs.retire(replaced).await?;
        let cut = replica.commands.cut().await;
        retired.release(&cut);
        if !cut.as_ref().is_err_and(Error::is_outcome_unknown) {
            // The log references the new checkpoint now. If it does not, the checkpoint is garbage.
            self.checkpoints.release();
        }
        let after = cut?;
        tracing::debug!(from = before.cut, to = after.cut, checkpoint = ?after.checkpoint, "log truncated");
        Ok(())
    }
}

/// The size at which the log is truncated. A node that catches up gets time for it, and after that the next checkpoint.
fn allowed_bytes(limit: u64, state_bytes: u64, is_awaited: bool) -> u64 {
    limit.max(state_bytes).saturating_mul(if is_awaited { AWAITED_LIMITS } else { 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_grows_within_a_bound_while_a_node_catches_up() {
        for (limit, state_bytes, usually, while_awaited) in
            [(100, 10, 100, 800), (100, 300, 300, 2_400), (u64::MAX, 0, u64::MAX, u64::MAX)]
        {
            let allowed = [false, true].map(|is_awaited| allowed_bytes(limit, state_bytes, is_awaited));
            assert_eq!(allowed, [usually, while_awaited]);
        }
    }
}
