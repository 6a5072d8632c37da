//! What leaves the store: copies for backups, and Delta tables whose files are the segments.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use lineate_replica::{StoreCopy, peers::BackupStep};
use lineate_types::{DurationUs, TimestampUs, ViewDefinition};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    Result,
    background::LinkedTable,
    node::{Inner, Node},
};

/// How often a backup asks whether anything is left of the last erasure or removal, and the pause in between.
const FORGETTING_CHECKS: usize = 40;
const FORGETTING_PAUSE: Duration = Duration::from_millis(50);
/// The file in the data directory with the time of the last complete backup (`docs/formats/data-dir.md`).
const LAST_BACKUP: &str = "LAST_BACKUP";

/// What leaves the store: copies for backups, and Delta tables whose files are the segments. Returned by [`Node::exports`].
#[derive(Clone, Copy)]
pub struct ExportsHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl ExportsHandle<'_> {
    /// Begins a copy of the store that has everything that was acknowledged before this call.
    ///
    /// # Errors
    /// Returns an error if the leader cannot be reached, or if this node is far behind.
    pub async fn copy_store(self) -> Result<StoreCopy> {
        let Inner { replica, files, .. } = self.node.inner.as_ref();
        StoreCopy::begin(replica.clone(), files.log().clone()).await
    }

    /// Sets how long after a backup this node keeps its log and its dropped files for the next one. Zero keeps nothing.
    pub fn set_keep_for_backups(self, limit: DurationUs) {
        self.node.inner.replica.set_keep_for_backups(limit);
    }

    /// Tells all nodes how far a backup of this one is. They keep what the next backup needs to be restored to every time after this
    /// one. Failures are only logged, because the backup is good in any case.
    pub async fn announce_backup(self, step: BackupStep) {
        tokio::join!(self.note_backup(step), self.node.inner.replica.announce_backup(step));
    }

    /// The part of [`Self::announce_backup`] that each node does.
    pub async fn note_backup(self, step: BackupStep) {
        if let Err(error) = self.node.change(|node| async move { node.exports().follow(step).await }).await {
            tracing::warn!(%error, "the next backup may not have all times since this one");
        }
    }

    /// The time up to which the last complete backup restores, if this node was told of one. Reads a file.
    pub fn last_backup(self) -> Option<TimestampUs> {
        let text = fs::read_to_string(self.node.data_dir().path().join(LAST_BACKUP)).ok()?;
        text.strip_suffix('\n')?.parse().ok().map(TimestampUs)
    }

    async fn follow(self, step: BackupStep) -> Result<()> {
        if let BackupStep::Finished { as_of_us: Some(as_of_us), .. } = step {
            let file = self.node.data_dir().path().join(LAST_BACKUP);
            if let Err(error) = spawn_blocking(move || write_last_backup(&file, as_of_us)).await? {
                tracing::warn!(%error, "failed to record the time of a backup");
            }
        }
        let Inner { replica, background, .. } = self.node.inner.as_ref();
        let erasures = replica.erasure_count();
        let was_keeping = replica.keeps_for_backup().await?;
        // Only a complete backup prolongs it, or a job that always fails would do so for ever.
        let is_marked = if was_keeping { step != BackupStep::Begun } else { self.has_forgotten().await };
        if is_marked {
            replica.keep_for_backup(erasures).await?;
        }
        match step {
            BackupStep::Begun if was_keeping => background.log_space.prepare_for_backup(replica).await,
            BackupStep::Begun => Ok(()),
            BackupStep::Finished { end, previous_end, .. } => {
                background.log_space.release_backed_up(replica, previous_end, end).await
            }
        }
    }

    /// Whether nothing that was erased is left on this node, so that none of it would be kept. Waits a moment for that.
    async fn has_forgotten(self) -> bool {
        let replica = &self.node.inner.replica;
        if replica.rows().erasures().unfinished().next().is_some() {
            return false;
        }
        for _ in 0..FORGETTING_CHECKS {
            let erased_at = replica.meta().erased_at();
            if self.node.erasures().forgotten_index() >= erased_at {
                return true;
            }
            replica.changed.notify_one();
            sleep(FORGETTING_PAUSE).await;
        }
        false
    }

    /// Seals the rows of a view, and creates its table or brings it up to date. From then on the table follows the segments, also after a
    /// restart. Also returns the commit time up to which it has all rows.
    ///
    /// # Errors
    /// Returns an error if the segments of the view cannot be read as a table, if one is lost, or if the disk is full.
    pub async fn link_delta_table(self, view: ViewDefinition) -> Result<(LinkedTable, TimestampUs)> {
        let tables = self.node.inner.background.delta_tables.clone();
        tables.check(&view)?;
        let up_to = self.node.reads().snapshot(None, &[view.history]).await?.at();
        let table =
            self.node.change(|_| async move { spawn_blocking(move || tables.link(&view)).await? }).await?;
        Ok((table, up_to))
    }

    /// Deletes the table of a view, if it has one. Returns its directory.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be written.
    pub async fn unlink_delta_table(self, view: ViewDefinition) -> Result<PathBuf> {
        let tables = self.node.inner.background.delta_tables.clone();
        self.node.change(|_| async move { spawn_blocking(move || tables.unlink(&view)).await? }).await
    }

    /// Deletes the tables of all versions of a view, so that none is kept up to date unnoticed. Returns the directory that has all tables.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read or written.
    pub async fn unlink_delta_tables(self, view: ViewDefinition) -> Result<PathBuf> {
        let tables = self.node.inner.background.delta_tables.clone();
        self.node
            .change(|_| async move { spawn_blocking(move || tables.unlink_versions(&view)).await? })
            .await
    }
}

/// The file is not synced. If it is lost, the last backup only looks older than it is.
fn write_last_backup(file: &Path, as_of_us: i64) -> io::Result<()> {
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock();
    let unfinished = file.with_extension("tmp");
    fs::write(&unfinished, format!("{as_of_us}\n"))?;
    fs::rename(&unfinished, file)
}
