//! Gives a change of a table the created time at which it was made, if the time that its row states cannot be that one.
//!
//! A deleted or restored row states the created time of an old version. With that, the change would alter earlier labels, or lose to a
//! later version that the table no longer has.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    compute::{filter_record_batch, max, min},
    datatypes::TimestampMicrosecondType,
};
use lineate_node::{
    Error, Result,
    api::{Envelope, RowHistory, RowTiming},
    sources::rejected,
};
use lineate_replica::read::WantedRows;
use lineate_segment::{schema::ViewSchema, segment::TimeRange, versions::sort_keys};
use lineate_types::{TimestampUs, ViewDefinition, limits};

use super::{
    SourceWriter,
    erased_rows::{entity_keys, id_positions},
};

/// The stored rows that a row is compared with. All have its keys and id.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StoredRivals {
    AtItsTime,
    DeletedAtAnyTime,
}

impl SourceWriter<'_> {
    /// When the source last removed a row, if a view has events with ids.
    pub(super) fn last_removal_of_event(&self, view: &ViewDefinition) -> Option<i64> {
        if id_positions(view).is_empty() { None } else { self.findings().removed_at }
    }

    /// Sets the created times of canonical rows, each of which has the envelope at its position.
    pub(super) async fn date_changes(
        &self,
        view: &ViewDefinition,
        rows: &mut RecordBatch,
        envelopes: &[Envelope],
    ) -> Result<()> {
        let Some(created) = ViewSchema::of(view).created_time() else { return Ok(()) };
        if envelopes.iter().all(|envelope| envelope.timing == RowTiming::Stated) {
            return Ok(());
        }
        let mut stored = self.latest_created_times(view, rows, created, StoredRivals::AtItsTime).await?;
        let now = self.node.time().now();
        let stated = rows.column(created).as_primitive::<TimestampMicrosecondType>();

        // An inserted event that was created before the last removal can be a removed one at another time.
        let removed_at = self.last_removal_of_event(view);
        let may_return: Vec<bool> = stated
            .iter()
            .zip(envelopes)
            .map(|(time, envelope)| {
                envelope.timing == RowTiming::Latest && time.is_some() && time <= removed_at
            })
            .collect();
        if may_return.contains(&true) {
            let may_return = BooleanArray::from(may_return);
            let returning = filter_record_batch(rows, &may_return)?;
            let deletions =
                self.latest_created_times(view, &returning, created, StoredRivals::DeletedAtAnyTime).await?;
            for (row, deleted_at) in may_return.values().set_indices().zip(deletions) {
                stored[row] = stored[row].max(deleted_at);
            }
        }
        let times: TimestampMicrosecondArray = stated
            .iter()
            .zip(stored)
            .zip(envelopes)
            .map(|((stated, stored), envelope)| stated.map(|stated| known_at(stated, stored, envelope, now)))
            .collect();
        let mut columns = rows.columns().to_vec();
        columns[created] = Arc::new(times.with_timezone("UTC"));
        *rows = RecordBatch::try_new(rows.schema(), columns)?;
        Ok(())
    }

    /// For each row, the latest created time of its rivals.
    async fn latest_created_times(
        &self,
        view: &ViewDefinition,
        rows: &RecordBatch,
        created: usize,
        rivals: StoredRivals,
    ) -> Result<Vec<Option<i64>>> {
        let schema = ViewSchema::of(view);
        let mut columns: Vec<usize> = (0..=schema.event_time()).chain(id_positions(view)).collect();
        let is_at_its_time = rivals == StoredRivals::AtItsTime;
        columns.retain(|column| is_at_its_time || *column != schema.event_time());
        let identifying: Vec<ArrayRef> = columns.iter().map(|column| rows.column(*column).clone()).collect();
        let commit_time = schema.deleted() + 1;
        columns.extend([created, schema.deleted(), commit_time]);

        // The range of event times rules out most segments.
        let times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
        let Some((first, last)) = min(times).zip(max(times)) else { return Ok(Vec::new()) };
        let wanted = WantedRows {
            keys: Some(entity_keys(rows, view)?.into_iter().flatten().collect()),
            event_times: if is_at_its_time {
                TimeRange { min: TimestampUs(first), max: TimestampUs(last) }
            } else {
                TimeRange { min: TimestampUs::MIN, max: TimestampUs::MAX }
            },
            ..WantedRows::EVERYTHING
        };
        let up_to = rejected::read_point(self.node).await?;
        let view = Arc::new(ViewDefinition { ttl: None, ..view.clone() });
        let stored = self.node.reads().open_rows(view, up_to, wanted, Arc::default()).await?;
        let reading = tokio::task::spawn_blocking(move || {
            let identities = sort_keys(&identifying)?;
            let mut latest: HashMap<Vec<u8>, Option<i64>> =
                identities.iter().map(|row| (row.data().to_vec(), None)).collect();
            stored.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
                let (identity, times) = batch.columns().split_at(identifying.len());
                let created = times[0].as_primitive::<TimestampMicrosecondType>();
                let deleted = times[1].as_boolean();
                let committed = times[2].as_primitive::<TimestampMicrosecondType>();
                for (row, identity) in sort_keys(identity)?.iter().enumerate() {
                    if (is_at_its_time || deleted.value(row))
                        && let Some(latest) = latest.get_mut(identity.data())
                    {
                        let time =
                            if created.is_valid(row) { created.value(row) } else { committed.value(row) };
                        *latest = (*latest).max(Some(time));
                    }
                }
                Ok(())
            })?;
            let times: Vec<Option<i64>> =
                identities.iter().map(|row| latest.get(row.data()).copied().flatten()).collect();
            Ok::<_, Error>(times)
        });
        reading.await?
    }
}

/// The created time of a row. `stored` is the latest one that the view has for its identity. Of equal ones, the later commit wins.
fn known_at(stated: i64, stored: Option<i64>, envelope: &Envelope, now: TimestampUs) -> i64 {
    let is_believed = match envelope.timing {
        RowTiming::Stated => true,
        RowTiming::Latest => stored.is_none_or(|stored| stated > stored),
        RowTiming::Changed => {
            envelope.history != RowHistory::Removed && stored.is_some_and(|stored| stated > stored)
        }
    };
    if is_believed {
        return stated;
    }
    let made_at = envelope.time.unwrap_or(now).min(now).0;
    made_at.max(stated).max(stored.unwrap_or(stated))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_its_created_time_only_if_that_is_new() {
        for (timing, stated, stored, expected) in [
            (RowTiming::Stated, 1, Some(2), 1),
            (RowTiming::Latest, 1, None, 1),
            (RowTiming::Latest, 1, Some(2), 10),
            (RowTiming::Changed, 3, Some(2), 3),
            (RowTiming::Changed, 2, Some(2), 10),
            (RowTiming::Changed, 2, None, 10),
            (RowTiming::Changed, 2, Some(15), 15),
        ] {
            let envelope = Envelope { time: Some(TimestampUs(10)), timing, ..Envelope::default() };
            assert_eq!(
                known_at(stated, stored, &envelope, TimestampUs(20)),
                expected,
                "{timing:?} {stated} {stored:?}"
            );
        }
    }
}
