//! Ends a key at once when a Delta table deletes its row before that row's time.
//!
//! An update leaves the old row in the view as the past of its key. That row would count until the time of the deleted one.

use arrow::{
    array::{RecordBatch, UInt64Array},
    compute::take_record_batch,
};
use lineate_node::{Error, Result, api::Envelope};
use lineate_segment::schema::ViewSchema;
use lineate_types::TimestampUs;

use super::{
    SourceWriter,
    reconcile::{compared_columns, edited, named_versions},
    row_versions::RowVersion,
};
use crate::messages::{ChangeKind, RowChange};

const TOO_MANY_STATES: &str = "the table has deleted a key that has too many states with later event times to end them all; add \
                               `changes: mirror` to the source";

impl SourceWriter<'_> {
    /// Adds deletions to the canonical rows of each version. Each row has the envelope at its position.
    pub(super) async fn end_earlier_states(
        &self,
        of_versions: &mut [RecordBatch],
        envelopes: &[&Envelope],
    ) -> Result<()> {
        let is_needed = envelopes.iter().any(|envelope| envelope.ends_earlier_states);
        let Some(rows) = of_versions.first().filter(|_| is_needed) else { return Ok(()) };
        let view = &self.targets.newest;
        let rows = named_versions(&rows.project(&compared_columns(view))?, view)?;
        let now = self.node.time().now();
        let mut positions: Vec<usize> = Vec::new();
        let mut changes: Vec<RowChange> = Vec::new();
        for (at, ((_, row), envelope)) in rows.iter().zip(envelopes).enumerate() {
            let made_at = envelope.time.unwrap_or(now).min(now);
            if envelope.ends_earlier_states && row.event_time > made_at.0 {
                positions.push(at);
                changes.push(RowChange::new(ChangeKind::Leave, made_at));
            }
        }
        let ahead: Vec<_> = positions.iter().map(|at| rows[*at].clone()).collect();
        let erased = self.node.replica().erased_keys().await?.of_entity(&view.project, &view.entity);
        let mut known = self.known_versions(&ahead, &changes, &erased).await?;

        let mut order: Vec<u64> = (0..rows.len() as u64).collect();
        let mut edits: Vec<(RowVersion, RowVersion)> = rows.iter().map(|(_, row)| (*row, *row)).collect();
        for (at, RowChange { made_at, .. }) in positions.into_iter().zip(changes) {
            let (name, row) = &rows[at];
            let Some(versions) = known.get_mut(name) else { continue };
            if versions.lacks_versions_ahead(TimestampUs::MIN.0, made_at) {
                return Err(Error::Invalid(TOO_MANY_STATES.into()));
            }
            let created = view.known_after().map_or(made_at, |delay| delay.created_time(made_at));
            let created_time = row.created_time.map(|_| created.0);
            let deletion = RowVersion { event_time: made_at.0, created_time, is_deleted: true };
            for version in versions.deletions_until(deletion, row.event_time) {
                versions.add_new(version);
                order.push(at as u64);
                edits.push((*row, version));
            }
        }
        let order = UInt64Array::from(order);
        for (view, rows) in self.views().zip(of_versions) {
            *rows = edited(&take_record_batch(rows, &order)?, &ViewSchema::of(view), &edits)?;
        }
        Ok(())
    }
}
