//! Limits the size of the Raft log: writes a checkpoint of the state, and truncates the log up to it.
//!
//! The log is truncated when its files exceed both the limit and the size of the state. So writing checkpoints never
//! costs more than writing the log. It is also truncated soon after an erasure, because it contains hashes of files and
//! tags of principals that the state has deleted.
//!
//! While the next backup is expected, the log keeps all entries after the end of the last one. A checkpoint can only be written of the
//! present state. So it is written when a backup begins, and the log is truncated up to it when all targets have a backup that far.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use lineate_consensus::GroupStatus;
use lineate_storage::{blob::Lease, log::FileLog};
use lineate_types::{GroupId, limits};
use tokio::sync::Mutex;

use crate::{Error, Result, replica::Replica};

/// How many times its limit the log may take while another node of a cluster catches up.
const AWAITED_LIMITS: u64 = 8;
/// How many times its limit the log may take for the next backup. Each entry takes memory, and a start reads all of them.
const KEPT_LIMITS: u64 = 32;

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
    /// An index at or after the checkpoint that waits for a backup, if there is one. Locked while the log is truncated.
    prepared: Arc<Mutex<Option<u64>>>,
    /// The index of the last entry that no backup needs any more.
    backed_up: Arc<AtomicU64>,
}

impl LogSpace {
    /// Limits the log to `limit` bytes, or to the size of the state if that is larger. Checkpoints must be written with
    /// the lease `checkpoints`. `rewritten` is [`Rewriting::done`](super::rewriting::Rewriting::done).
    pub(crate) fn new(log: Arc<FileLog>, limit: u64, checkpoints: Lease, rewritten: Arc<AtomicU64>) -> Self {
        Self {
            log,
            limit,
            checkpoints,
            forgotten: Arc::default(),
            rewritten,
            prepared: Arc::default(),
            backed_up: Arc::default(),
        }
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
        self.cut_backed_up(replica).await?;
        let before = replica.commands.status();
        let limit = match self.may_keep(replica, &before).await? {
            true => self.limit.max(state_bytes(&before)).saturating_mul(KEPT_LIMITS),
            false => allowed_bytes(self.limit, state_bytes(&before), before.is_awaited),
        };
        // The size of the files counts, not that of the entries, because even a small append takes a whole sector.
        if before.log_bytes == 0 || self.log.bytes_on_disk() < limit {
            return Ok(());
        }
        self.cut(replica).await
    }

    /// Call this before a backup begins. If the log is due to be truncated, writes the checkpoint for that.
    ///
    /// # Errors
    /// As [`Self::bound`].
    pub async fn prepare_for_backup(&self, replica: &Replica) -> Result<()> {
        let mut prepared = self.prepared.lock().await;
        let (before, removed_at) = (replica.commands.status(), replica.meta().erased_at());
        let limit = allowed_bytes(self.limit, state_bytes(&before), before.is_awaited);
        let is_due = !self.forget(removed_at).await? || self.log.bytes_on_disk() >= limit;
        if is_due && prepared.is_none() {
            replica.blobs.check_space_for(self.checkpoint_bytes(&before))?;
            *prepared = Some(replica.commands.prepare_cut().await?.applied);
        }
        Ok(())
    }

    /// Call this when a backup is complete that has the log up to the index `end`. Removes the files that were kept for it, and lets
    /// [`Self::cut_backed_up`] truncate the log, except for what other targets need. This target had the log up to `previous_end`.
    ///
    /// # Errors
    /// A file cannot be written or removed.
    pub async fn release_backed_up(
        &self,
        replica: &Replica,
        previous_end: Option<u64>,
        end: u64,
    ) -> Result<()> {
        let kept = replica.kept.clone();
        let in_all = tokio::task::spawn_blocking(move || kept.advance_target(previous_end, end)).await??;
        // A target that is not used again must not drive the log to its limit, which would leave a gap in all targets.
        let usual_bytes = self.limit.max(state_bytes(&replica.commands.status()));
        let is_long = self.log.bytes_on_disk() >= usual_bytes.saturating_mul(KEPT_LIMITS / 2);
        self.backed_up.fetch_max(if is_long { end } else { in_all }, Ordering::Relaxed);
        replica.changed.notify_one();
        let kept = replica.kept.clone();
        Ok(tokio::task::spawn_blocking(move || kept.release(in_all)).await??)
    }

    /// Truncates the log up to the checkpoint of [`Self::prepare_for_backup`], if a backup has everything before it.
    ///
    /// # Errors
    /// As [`Self::bound`].
    pub async fn cut_backed_up(&self, replica: &Replica) -> Result<()> {
        let mut prepared = self.prepared.lock().await;
        match prepared.take_if(|index| *index <= self.backed_up.load(Ordering::Relaxed)) {
            Some(_) => self.truncate(replica, replica.commands.finish_cut()).await,
            None => Ok(()),
        }
    }

    /// Whether the log is kept for the next backup. That ends while there is still room to truncate it.
    async fn may_keep(&self, replica: &Replica, log: &GroupStatus) -> Result<bool> {
        if !replica.kept.is_used() {
            return Ok(false);
        }
        let spare_bytes = self.checkpoint_bytes(log).saturating_mul(2);
        replica.kept.set_spare(spare_bytes.saturating_add(limits::RESERVED_DISK_BYTES));
        Ok(replica.blobs.check_space_for(0).is_ok() && replica.keeps_for_backup().await?)
    }

    /// The space that a checkpoint may need. A log that is longer than usual has mostly rows that were sealed since.
    fn checkpoint_bytes(&self, log: &GroupStatus) -> u64 {
        log.log_bytes.min(allowed_bytes(self.limit, state_bytes(log), true)) + state_bytes(log)
    }

    /// Truncates the log if it contains erased data. After a removal, that waits for the next backup if one is expected.
    ///
    /// # Errors
    /// As [`Self::bound`].
    pub async fn forget_erased(&self, replica: &Replica) -> Result<()> {
        let erased_at = replica.meta().erased_at();
        if replica.keeps_for_backup().await? || self.forget(erased_at).await? {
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
        let mut prepared = self.prepared.lock().await;
        replica.blobs.check_space_for(self.checkpoint_bytes(&replica.commands.status()))?;
        *prepared = None;
        self.truncate(replica, replica.commands.cut()).await
    }

    /// Runs a truncation, and lets the checkpoints go that the log does not reference afterwards.
    async fn truncate(
        &self,
        replica: &Replica,
        cutting: impl Future<Output = Result<GroupStatus>>,
    ) -> Result<()> {
        let before = replica.commands.status();
        let replaced = before.checkpoint.map(|blob| blob.hash);
        let retired = replica.blobs.retire(replaced).await?;
        let cut = cutting.await;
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

fn state_bytes(log: &GroupStatus) -> u64 {
    log.checkpoint.map_or(0, |blob| blob.bytes)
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
