//! Fills the versions of one `apply`, while the versions before them go on answering and taking writes
//! (`docs/design/definitions.md#filling-before-use`).
//!
//! A first pass copies all rows. Further passes copy what was written meanwhile, the last one while pushes wait. So a new history
//! follows from the old one alone, and no write is dated without the rows before it.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::BoxFuture;
use lineate_replica::{Cancellation, Replica, read::Snapshot};
use lineate_state::command::Command;
use lineate_types::{HistoryId, Principal, TimestampUs, ViewId, Withdrawals};

use super::{Versions, event_origins, fill};
use crate::{
    Result,
    api::OnProgress,
    write::{
        CopyGuard,
        pauses::{Pause, Pauses},
    },
};

/// Seals some histories, and returns a snapshot of the present.
pub(crate) type TakeSnapshot =
    Arc<dyn Fn(Vec<HistoryId>) -> BoxFuture<'static, Result<Snapshot>> + Send + Sync>;

/// Copies rows into unfilled versions.
pub(crate) struct VersionFiller {
    pub(crate) replica: Replica,
    pub(crate) pauses: Pauses,
    pub(crate) take_snapshot: TakeSnapshot,
    pub(crate) principal: Principal,
    pub(crate) progress: OnProgress,
}

/// For each version, the commit time up to which this request has filled it.
pub(crate) type FilledUpTo = BTreeMap<ViewId, TimestampUs>;

impl VersionFiller {
    /// Copies the rows that some versions lack.
    ///
    /// # Errors
    /// Those of [`fill`].
    pub(crate) async fn copy(
        &self,
        all: &[Versions],
        filled: &mut FilledUpTo,
        cancellation: &Cancellation,
    ) -> Result<()> {
        for versions in all {
            let up_to = self.copy_one(versions, filled.get(&versions.to.id).copied(), cancellation).await?;
            filled.insert(versions.to.id, up_to);
        }
        Ok(())
    }

    /// Copies the last rows. Pushes to the earlier versions wait until the result is dropped, or for a few seconds.
    ///
    /// # Errors
    /// Those of [`fill`].
    pub(crate) async fn catch_up(
        &self,
        all: &[Versions],
        filled: &mut FilledUpTo,
        cancellation: &Cancellation,
    ) -> Result<Arc<Pause>> {
        // Most rows are copied before pushes wait.
        self.copy(all, filled, cancellation).await?;
        let pause = self.pauses.begin(all.iter().map(|versions| versions.from.history).collect());
        // This changes nothing, but follows the pushes that are in the log already.
        self.replica.commands.propose(&self.principal, None, Command::Freeze(Vec::new())).await?;
        self.copy(all, filled, cancellation).await?;
        Ok(pause)
    }

    /// Returns the commit time up to which the version has all rows now. `after` is that of the previous pass.
    async fn copy_one(
        &self,
        versions: &Versions,
        after: Option<TimestampUs>,
        cancellation: &Cancellation,
    ) -> Result<TimestampUs> {
        let Versions { from, to } = versions;
        let mut guard = CopyGuard::new(&self.replica, &self.pauses, &self.principal, from, to);
        loop {
            let mut histories: Vec<HistoryId> =
                event_origins(&self.replica.meta(), to, &Withdrawals::default()).into_keys().collect();
            if !histories.contains(&from.history) {
                histories.push(from.history);
            }
            let snapshot = (self.take_snapshot)(histories).await?;
            let up_to = snapshot.at();
            // Rows only rank against those of their event time. So older segments stay closed, and a pass after fresh rows is short.
            let Some(earliest) = self.earliest_event(from.history, after) else { return Ok(up_to) };
            let snapshot = snapshot.without_events_before(earliest);
            let outcome = fill(&mut guard, versions.clone(), snapshot, &self.progress, cancellation).await;
            if guard.settle(outcome)?.is_some() {
                return Ok(up_to);
            }
        }
    }

    /// The least event time of the segments with a commit after some time. `None` if there is no such segment.
    fn earliest_event(&self, history: HistoryId, after: Option<TimestampUs>) -> Option<TimestampUs> {
        let Some(after) = after else { return Some(TimestampUs::MIN) };
        let rows = self.replica.rows();
        let segments = rows.history(history)?.sealed.values().map(|run| &run.segment);
        let newer = segments.filter(|info| info.commit_times().is_none_or(|times| times.max > after));
        newer.map(|info| info.event_times.min).min()
    }
}
