//! Removes the rows of training sets that are older than the setting `training_set_retention` (`docs/removing-data.md`).
//!
//! Each removal makes the nodes rewrite their stored state. So, as for views, this waits until a set exceeds the retention by a sixteenth,
//! and then takes all that have expired.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use lineate_replica::{Replica, system};
use lineate_state::{
    command::{Command, Remove},
    meta::DatasetState,
};
use lineate_types::{DurationUs, Hash, Name, TimestampUs};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{RowEraser, retention::DELAY};
use crate::{Error, Result, api::Freshness};

/// The most training sets in one command.
const SETS_PER_COMMAND: usize = 1_000;

/// Removes the rows of old training sets. Clones share the setting.
#[derive(Clone)]
pub(crate) struct DatasetRetention {
    replica: Replica,
    row_eraser: RowEraser,
    kept_for: Arc<OnceLock<DurationUs>>,
    /// Notified when the setting arrives, which is after the node has started.
    pub(super) enabled: Arc<Notify>,
}

/// Some expired training sets of one project.
struct ExpiredSets {
    project: Name,
    records: BTreeSet<Hash>,
    files: Vec<Hash>,
}

impl DatasetRetention {
    pub(super) fn new(replica: Replica, row_eraser: RowEraser) -> Self {
        Self { replica, row_eraser, kept_for: Arc::default(), enabled: Arc::default() }
    }

    /// Sets the retention. Only the first call counts.
    pub(crate) fn enable(&self, kept_for: DurationUs) {
        if self.kept_for.set(kept_for).is_ok() {
            self.enabled.notify_one();
        }
    }

    /// Removes the rows of the expired sets, if that is due.
    pub(super) async fn remove_due(&self, stop: &CancellationToken) -> Result<()> {
        let Some(&kept_for) = self.kept_for.get() else { return Ok(()) };
        let commands = &self.replica.commands;
        if commands.clock_status().fault.is_some() {
            return Ok(());
        }
        let present = commands.read_present(Freshness::default()).await?;
        let before = commands.clock_corrections().time_of(present).saturating_sub(kept_for);
        if self.created_before(before.saturating_sub(DurationUs(kept_for.0 / DELAY)))?.is_none() {
            return Ok(());
        }
        // An erasure reads and replaces the same files.
        let _turn = tokio::select! {
            turn = self.row_eraser.turn() => turn,
            () = stop.cancelled() => return Err(Error::Cancelled),
        };
        while !stop.is_cancelled() {
            let Some(expired) = self.created_before(before)? else { break };
            self.remove(expired, kept_for).await?;
        }
        self.replica.remove_garbage().await
    }

    /// Chooses the sets for the next command.
    fn created_before(&self, before: TimestampUs) -> Result<Option<ExpiredSets>> {
        let meta = self.replica.meta();
        let mut sets = meta.expired_datasets(before)?;
        let Some(project) = sets.first().map(|set| set.draft.project.clone()) else { return Ok(None) };
        sets.retain(|set| set.draft.project == project);
        sets.truncate(SETS_PER_COMMAND);
        let records = sets.iter().map(|set| set.record).collect();
        let files = sets.into_iter().flat_map(DatasetState::files).collect();
        Ok(Some(ExpiredSets { project, records, files }))
    }

    async fn remove(&self, expired: ExpiredSets, kept_for: DurationUs) -> Result<()> {
        let Replica { blobs, commands, .. } = &self.replica;
        let ExpiredSets { project, records, files } = expired;
        let sets = records.len();
        let reason = format!("older than the training_set_retention of {kept_for}");
        let texts = commands.store_texts(&system(), &[reason.as_bytes()]).await?;
        let [note] = *texts.commitments() else {
            return Err(Error::Internal("a text has no commitment".into()));
        };
        let retired = blobs.retire(files).await?;
        let remove = Remove { project, records, note, histories: [].into(), rows_only: Some(true) };
        let answer = commands.propose_with_texts(texts, None, Command::Remove(remove)).await;
        retired.release(&answer);
        answer?;
        tracing::info!(sets, "rows of old training sets removed");
        Ok(())
    }
}
