//! Sets the values of a withdrawn backfill again, in the rows that its view has now (`docs/design/withdrawals.md#what-was-computed`).
//!
//! Its files are gone, but its rows stay on disk, and have the same keys, times, ids and values. So they take the place of the files.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch},
    compute::{filter_record_batch, not},
};
use lineate_bulk::{
    Dating, ErasedRows, LoadCommit, LoadPolicy, LoadWriter, RuleCheck, StagedLoad, WrittenRows,
};
use lineate_replica::{
    Cancellation, ErasedKeys, Replica,
    read::{RowRange, ValueFiles, ViewRows},
};
use lineate_segment::{schema::ViewSchema, versions::id_fields};
use lineate_state::{
    LoadId, Refusal,
    command::{Backfill, FilledFrom, LoadKind, WriteTiming},
};
use lineate_types::{Feature, Name, TimestampUs, ViewDefinition, Withdrawals, limits};
use tokio::task::spawn_blocking;

use super::CopyGuard;
use crate::Result;

/// A backfill that was withdrawn, because it has copies of withdrawn rows.
#[derive(Clone)]
pub(crate) struct RepeatedBackfill {
    replica: Replica,
    id: LoadId,
    /// The newest version with these rows. A copy in an earlier one would lose the features that were added since.
    pub(crate) view: Arc<ViewDefinition>,
    columns: Vec<Name>,
    commit_time: TimestampUs,
    /// The commit time up to which it has read the rows of the view.
    read_until: TimestampUs,
}

impl RepeatedBackfill {
    /// Returns `None` if the load is no backfill that can be repeated.
    pub(crate) fn of(replica: &Replica, id: LoadId) -> Option<Self> {
        let meta = replica.meta();
        let load = meta.load(id)?;
        let view = meta.catalog().views_in(load.history).next_back()?.clone();
        Some(Self {
            replica: replica.clone(),
            id,
            view: Arc::new(view),
            columns: load.backfill.as_ref()?.columns.clone(),
            commit_time: load.commit_time,
            read_until: load.kind().copied_from()?.up_to,
        })
    }

    /// Sets the values in the rows that were committed up to a time. The history must be sealed up to there.
    ///
    /// # Errors
    /// The copies would change other values, rows are being erased, a write has outdated the copies, or the disk is full.
    pub(crate) async fn run(
        &self,
        guard: &mut CopyGuard,
        up_to: TimestampUs,
        cancellation: &Cancellation,
    ) -> Result<()> {
        self.replica.commands.check_space()?;
        let erased = self.replica.erased_keys().await?;
        if erased.erasures().unfinished().next().is_some() {
            return Err(Refusal::RowsErased.into());
        }
        let erasures = erased.erasures().begun();
        let (work, stop) = (self.clone(), cancellation.clone());
        let rows = spawn_blocking(move || work.copy(up_to, &erased, &stop)).await??;

        // The load is committed even without rows, because it says that the backfill is done.
        let kind = LoadKind::Values(FilledFrom { view: self.view.id, up_to });
        let backfill = Some(Backfill { columns: self.columns.clone(), repeats: Some(self.id) });
        let load = StagedLoad { backfill, ..StagedLoad::without_files(rows, kind) };
        guard.commit(LoadCommit { loads: vec![load], withdrawal: None, erasures }, up_to).await?;
        Ok(())
    }

    /// Writes the copies of the rows that get other values. Blocks.
    fn copy(
        &self,
        up_to: TimestampUs,
        erased: &ErasedKeys,
        cancellation: &Cancellation,
    ) -> Result<WrittenRows> {
        let Self { replica, view, read_until, .. } = self;
        let is_set = |feature: &Feature| self.columns.contains(&feature.column);
        let ids = id_fields(view).unwrap_or_default();
        let mut narrow = ViewDefinition::clone(view);
        narrow
            .features
            .retain(|feature| is_set(feature) || ids.iter().any(|id| id.name() == feature.column.as_str()));
        let values = self.sort_values(&narrow, cancellation)?;

        // A row that was written after the backfill has its own values. But one that has replaced earlier rows stands for them, and so does
        // the copy of another backfill.
        let stand_ins: BTreeSet<TimestampUs> = {
            let meta = replica.meta();
            let backfills = meta.filling_loads_of(view.history).filter(|(_, load)| load.backfill.is_some());
            meta.withdrawals()
                .iter()
                .map(|one| one.at)
                .chain(backfills.map(|(_, load)| load.commit_time))
                .collect()
        };
        let read_until = *read_until;
        let files = ValueFiles::new(&narrow, values.segments.clone())
            .setting(view.features.iter().filter(|feature| is_set(feature)).cloned().collect())
            .sparing(move |commit| commit > read_until && !stand_ins.contains(&commit));

        let policy = LoadPolicy {
            // A value can be the key of a person who was erased since.
            erased: ErasedRows::LeaveOut(erased),
            // The rules have passed both the rows and the values.
            rules: RuleCheck::Skipped,
            timing: WriteTiming::Kept,
            // A copy takes the place of its original, for all labels.
            dating: Dating::Kept,
        };
        let range = RowRange { after: TimestampUs::MIN, up_to, buckets: 0..limits::BUCKETS };
        let stored = ViewRows::open_range(replica, view.clone(), &range)?;
        let (written, _) = LoadWriter::new(replica, view, policy).write(
            |sink| {
                files.fill(replica, &stored, |copies| {
                    sink.push(copies)?;
                    cancellation.check()
                })
            },
            |_| cancellation.check(),
        )?;
        Ok(written.own)
    }

    /// Writes some columns of the rows of the backfill to temporary segments, without tombstones. Blocks.
    fn sort_values(&self, narrow: &ViewDefinition, cancellation: &Cancellation) -> Result<WrittenRows> {
        let schema = ViewSchema::of(narrow);
        let after = TimestampUs(self.commit_time.0.saturating_sub(1));
        let range = RowRange { after, up_to: self.commit_time, buckets: 0..limits::BUCKETS };
        let own = ViewRows::open_range(&self.replica, Arc::new(narrow.clone()), &range)?
            .without(Withdrawals::default());
        let columns: Vec<usize> = (0..schema.arrow().fields().len()).collect();

        // The copies get all duties later, as whole rows.
        let policy = LoadPolicy {
            erased: ErasedRows::Absent,
            rules: RuleCheck::Skipped,
            timing: WriteTiming::Kept,
            dating: Dating::Kept,
        };
        let (written, ()) = LoadWriter::new(&self.replica, narrow, policy).without_copies().write(
            |sink| {
                own.read(0..limits::BUCKETS, &columns, None, &mut |shown| {
                    let rows = RecordBatch::try_new(schema.arrow().clone(), shown.columns().to_vec())?;
                    let is_row = not(rows.column(schema.deleted()).as_boolean())?;
                    sink.push(filter_record_batch(&rows, &is_row)?)?;
                    cancellation.check()
                })
            },
            |_| cancellation.check(),
        )?;
        Ok(written.own)
    }
}
