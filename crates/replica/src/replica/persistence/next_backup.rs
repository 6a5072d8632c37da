//! Whether this node keeps its log and its dropped files for the next backup (`docs/design/erasure-and-backup.md#between-backups`).

use futures::future::join_all;
use lineate_types::{DurationUs, PeerId};
use tokio::task::spawn_blocking;

use crate::{Result, blobs::Present, peers::BackupStep, replica::Replica};

impl Replica {
    /// Sets how long after a backup this node keeps what the next one needs. Zero keeps nothing.
    pub fn set_keep_for_backups(&self, limit: DurationUs) {
        self.kept.set_limit(limit);
    }

    /// Whether this node keeps what the next backup needs. If that has ended, removes the kept files first.
    ///
    /// # Errors
    /// They cannot be removed.
    pub async fn keeps_for_backup(&self) -> Result<bool> {
        if !self.kept.is_used() {
            return Ok(false);
        }
        let replica = self.clone();
        spawn_blocking(move || replica.review_kept()).await?
    }

    /// Whether files are left that were kept for a backup, and are not any more.
    pub fn has_kept_leftovers(&self) -> bool {
        self.kept.has_leftovers()
    }

    /// Counts erased texts and erasures of rows. Unlike the index of the last erasure, this does not change with a removal.
    pub fn erasure_count(&self) -> u64 {
        let texts = {
            let meta = self.meta();
            (meta.ledger().erased().len() - meta.ledger().replaced_pages().len()) as u64
        };
        texts + self.rows().erasures().begun()
    }

    /// Keeps what the next backup needs, from now on. Nothing may be left on this node of the first `erasures`
    /// ([`Self::erasure_count`]).
    ///
    /// # Errors
    /// The data directory cannot be written.
    pub async fn keep_for_backup(&self, erasures: u64) -> Result<()> {
        let (kept, now) = (self.kept.clone(), self.commands.now());
        Ok(spawn_blocking(move || kept.set_mark(Present { now, erasures })).await??)
    }

    /// Tells the other nodes of a cluster about a backup. A node that misses it only keeps more, or less.
    pub async fn announce_backup(&self, step: BackupStep) {
        let Some(peers) = &self.peers else { return };
        let here = PeerId(self.commands.status().peer);
        let others = self.commands.members().all().into_iter().filter(|member| *member != here);
        let answers = join_all(others.map(|other| peers.note_backup(other, step))).await;
        for error in answers.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "a node has not confirmed that it knows of a backup");
        }
    }

    /// Like [`Self::keeps_for_backup`]. Not for async tasks.
    pub(super) fn review_kept(&self) -> Result<bool> {
        Ok(self.kept.review(Present { erasures: self.erasure_count(), now: self.commands.now() })?)
    }
}
