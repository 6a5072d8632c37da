//! Answers for keys whose latest event is deleted.
//!
//! The hot table keeps the greatest row of a key, also if that is a tombstone. Any number of events can be deleted, so it would need all
//! events of the key to know the next one. Such a key is read from runs and segments instead, until it gets a later event.

use std::sync::Arc;

use arrow::array::ArrayRef;
use lineate_replica::{
    Error, Result,
    read::{ViewRows, WantedRows},
};
use lineate_segment::{
    matcher::{ReadTime, RemainingEvent, RemainingEvents, Visibility},
    run::{KeyRef, RowSource},
};
use lineate_types::{Bucket, EntityKey, MatchMode, ViewDefinition};

use super::{Online, RowCopies, Size};
use crate::{
    moment::Moment,
    plan::PlannedView,
    row::{PackedRow, RowHeader},
    table::{HotHistory, Table},
};

impl PlannedView {
    /// Whether a row is a tombstone in whose place an earlier event may answer.
    #[inline]
    pub(super) fn looks_past(&self, row: Option<&PackedRow>) -> bool {
        self.skips_deleted_events && row.is_some_and(PackedRow::is_deleted)
    }

    /// Whether the rows of some keys are their answers.
    pub(super) fn is_answered_by(&self, rows: &[Option<PackedRow>]) -> bool {
        !self.skips_deleted_events || !rows.iter().flatten().any(PackedRow::is_deleted)
    }
}

impl Online {
    /// Takes the greatest row of each key, and replaces each tombstone with the latest event that remains, if there is one. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged, or the rows are too large for a reply.
    pub(super) fn replace_deleted(
        &self,
        view: &Arc<ViewDefinition>,
        table: &Table,
        keys: &[(&[u8], u64)],
        mut rows: RowCopies,
        moment: &Moment,
        size: &Size,
    ) -> Result<RowCopies> {
        let (Some(events), Table::Rows(history)) = (RemainingEvents::of(view), table) else {
            return Ok(rows);
        };
        let mut deleted: Vec<(KeyRef<'_>, &mut Option<PackedRow>)> = Vec::new();
        for (&(bytes, _), row) in keys.iter().zip(&mut rows) {
            if row.as_ref().is_some_and(PackedRow::is_deleted) {
                deleted.push((KeyRef { bucket: Bucket::of_key(bytes), bytes }, row));
            }
        }
        if deleted.is_empty() {
            return Ok(rows);
        }
        deleted.sort_unstable_by_key(|(key, _)| *key);

        let mut owned = Vec::with_capacity(deleted.len());
        for (key, _) in &deleted {
            owned.push(EntityKey::from_bytes(key.bytes.to_vec()).map_err(lineate_segment::Error::from)?);
        }
        let wanted = WantedRows { keys: Some(owned), ..WantedRows::EVERYTHING };
        let stored = ViewRows::open(&self.replica, view.clone(), moment.as_of, wanted, &Arc::default())?;
        let runs: Vec<&dyn RowSource> = stored.runs().iter().map(AsRef::as_ref).collect();

        let withdrawals = self.replica.meta().withdrawn(view.recorded_history()).until(moment.as_of);
        let mut visibility = Visibility { withdrawals, ..moment.visibility_of(view) };
        if moment.is_now {
            // As in the hot table, which has found the tombstone.
            visibility.mode = MatchMode::Served;
        }
        let probes: Vec<_> = deleted.iter().map(|(key, _)| (*key, ReadTime::at(moment.at))).collect();
        let found = events.find(&runs, &probes, &visibility)?;

        for ((key, row), event) in deleted.into_iter().zip(found) {
            let Some(event) = event else { continue };
            *row = pack(history, &runs, key, event, &visibility)?;
            size.add(row.as_ref())?;
        }
        Ok(rows)
    }
}

/// Reads the values of an event, as a row of the hot table.
fn pack(
    history: &HotHistory,
    runs: &[&dyn RowSource],
    key: KeyRef<'_>,
    event: RemainingEvent,
    visibility: &Visibility,
) -> Result<Option<PackedRow>> {
    let layout = history.layout();
    let run = runs.get(event.run).ok_or_else(|| Error::Internal(format!("there is no run {}", event.run)))?;
    let batch = run.gather(&[event.row], layout.schema())?;
    let columns: Vec<Option<&ArrayRef>> = batch.columns().iter().map(Some).collect();
    let header = RowHeader::new(key.bytes, event.rank, false, history.order, visibility);
    Ok(layout.pack(&columns, &[(0, header)])?.pop())
}
