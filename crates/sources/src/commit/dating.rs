//! Tells the store's rule when and how each row of a topic or a Delta table was sent (`lineate_replica::read::dating`).

use std::sync::Arc;

use arrow::{
    array::{AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    compute::filter_record_batch,
    datatypes::TimestampMicrosecondType,
};
use foldhash::HashMap;
use lineate_intake::{Calendar, CreatedTimeRule};
use lineate_node::{
    Error, Result,
    api::{Envelope, RowHistory, RowTiming},
    sources::rejected,
};
use lineate_replica::read::dating::{
    Dater, Edits, EventName, Sender, Sending, StoredVersion, VersionTimes, event_names, stored_versions,
    time_of_change,
};
use lineate_segment::schema::ViewSchema;
use lineate_types::{TimestampUs, ViewDefinition};
use tokio::task::spawn_blocking;

use super::{SourceWriter, erased_rows::id_positions};
use crate::messages::Converted;

/// Whether a created time is the one that the delay of a view gives an event time.
pub(super) fn is_delay(view: &ViewDefinition, event_time: i64, created: i64) -> bool {
    CreatedTimeRule::of(view, Calendar::Local)
        .is_some_and(|delay| delay.in_each_calendar(TimestampUs(event_time)).contains(&TimestampUs(created)))
}

impl SourceWriter<'_> {
    /// The time up to which the source had read everything. Lookups until then have not seen a change that is read now, so it is never
    /// dated earlier, whatever its timestamp says. `TimestampUs::MIN` if the source has never caught up.
    pub(super) fn read_until(&self) -> TimestampUs {
        let observed = self.node.sources().observation(&self.stored.project, &self.stored.source.view);
        let complete_until = observed.and_then(|seen| seen.complete_until).max(self.stored.complete_until);
        complete_until.unwrap_or(TimestampUs::MIN)
    }

    /// Dates a batch of a topic without `changes`. All earlier batches must be committed.
    pub(super) async fn date_messages(&self, batch: &mut Converted, read_until: TimestampUs) -> Result<()> {
        if self.stored.source.changes.is_some() {
            return Ok(());
        }
        let now = self.node.time().now();
        let sent_at =
            |position: &usize| batch.message_times.get(*position).copied().unwrap_or(now).max(read_until);
        let sendings: Vec<Sending> =
            batch.positions.iter().map(|position| (sent_at(position), Sender::Message)).collect();
        self.date_versions(batch, |_, _| Some(sendings.clone())).await
    }

    /// Dates the rows of a reconciled topic of changes that still have the time of the delay.
    pub(super) async fn date_delayed_changes(
        &self,
        batch: &mut Converted,
        read_until: TimestampUs,
    ) -> Result<()> {
        if self.stored.source.changes.is_none() {
            return Ok(());
        }
        let made_at: Vec<TimestampUs> =
            batch.changes.iter().map(|change| change.made_at.max(read_until)).collect();
        let sendings_of = |view: &ViewDefinition, rows: &RecordBatch| {
            let times = view.known_after().and_then(|_| times_of(view, rows))?;
            let sender = |(event_time, created): (i64, Option<i64>)| match created {
                Some(created) if is_delay(view, event_time, created) => Sender::Upsert,
                _ => Sender::Copy,
            };
            Some(made_at.iter().copied().zip(times.map(sender)).collect())
        };
        self.date_versions(batch, sendings_of).await
    }

    /// Dates the rows of each version for which `sendings_of` returns how they were sent.
    async fn date_versions(
        &self,
        batch: &mut Converted,
        sendings_of: impl Fn(&ViewDefinition, &RecordBatch) -> Option<Vec<Sending>>,
    ) -> Result<()> {
        let mut of_newest = None;
        let mut origins = None;
        for (receiver, rows) in self.targets.receivers.iter().zip(&mut batch.rows) {
            let mut edits = match sendings_of(&receiver.view, rows).filter(|all| all.len() == rows.num_rows())
            {
                Some(sendings) => self.edits_of(&receiver.view, rows, sendings).await?,
                None => Edits::default(),
            };
            // Rules stop the same positions in all versions, so the newest one decides which deletions are added.
            if let Some(of_newest) = &of_newest {
                edits.add_rows_like(of_newest);
            }
            if !edits.is_empty() {
                let (edited, from) = edits.apply(rows, &ViewSchema::of(&receiver.view), 0)?;
                *rows = edited;
                origins = Some(from);
            }
            of_newest.get_or_insert(edits);
        }
        if let Some(origins) = origins {
            batch.positions = origins.iter().filter_map(|row| batch.positions.get(*row).copied()).collect();
            batch.changes = origins.iter().filter_map(|row| batch.changes.get(*row).copied()).collect();
        }
        Ok(())
    }

    async fn edits_of(
        &self,
        view: &ViewDefinition,
        rows: &RecordBatch,
        sendings: Vec<Sending>,
    ) -> Result<Edits> {
        let (schema, rows) = (ViewSchema::of(view), rows.clone());
        let Some(dater) = Dater::of(self.node.replica(), view, &schema) else { return Ok(Edits::default()) };
        let dater = if self.stored.source.changes.is_some() { dater.without_moves() } else { dater };
        dater.spawn(move |dater| dater.date(&rows, |row| sendings[row])).await
    }

    /// When the source last removed a row, if a view has events with ids.
    pub(super) fn last_removal_of_event(&self, view: &ViewDefinition) -> Option<i64> {
        if id_positions(view).is_empty() { None } else { self.findings().removed_at }
    }

    /// Dates the changes of a Delta table, each of which has the envelope at its position. A deleted, restored or moved row states the
    /// created time of an old version.
    pub(super) async fn date_changes(
        &self,
        view: &ViewDefinition,
        rows: &mut RecordBatch,
        envelopes: &[Envelope],
    ) -> Result<()> {
        let schema = ViewSchema::of(view);
        let Some((column, times)) = schema.created_time().zip(times_of(view, rows)) else { return Ok(()) };
        if envelopes.iter().all(|envelope| envelope.timing == RowTiming::Stated) {
            return Ok(());
        }
        let times: Vec<(i64, Option<i64>)> = times.collect();
        let mut replaced = self.latest_times(view, rows, VersionTimes::Same, |_| true).await?;

        // An inserted event that was created before the last removal can be a removed one at another time.
        let removed_at = self.last_removal_of_event(view);
        let may_return = |(&(_, created), envelope): (&(i64, Option<i64>), &Envelope)| {
            Some(envelope.timing == RowTiming::Latest && created.is_some() && created <= removed_at)
        };
        let may_return: BooleanArray = times.iter().zip(envelopes).map(may_return).collect();
        let returning = filter_record_batch(rows, &may_return)?;
        let deletions =
            self.latest_times(view, &returning, VersionTimes::Any, |it| it.values.is_none()).await?;
        for (row, deleted_at) in may_return.values().set_indices().zip(deletions) {
            replaced[row] = replaced[row].max(deleted_at);
        }

        // The table knows of a change even if the view lacks the old row.
        let (now, read_until) = (self.node.time().now(), self.read_until());
        let dated = times.into_iter().zip(replaced).zip(envelopes).map(
            |(((event_time, created), replaced), envelope)| {
                let own = TimestampUs(created?);
                let replaced = match envelope.timing {
                    RowTiming::Stated => None,
                    RowTiming::Latest => replaced,
                    RowTiming::Changed if envelope.history == RowHistory::Removed => replaced.max(Some(own)),
                    RowTiming::Changed => replaced.or(Some(own)),
                };
                let sent = envelope.time.unwrap_or(now).max(read_until).min(now);
                let has_delay = is_delay(view, event_time, own.0);
                Some(
                    replaced
                        .map_or(own, |replaced| time_of_change(own, has_delay, replaced, sent, Sender::Table))
                        .0,
                )
            },
        );
        let mut columns = rows.columns().to_vec();
        columns[column] = Arc::new(dated.collect::<TimestampMicrosecondArray>().with_timezone("UTC"));
        *rows = RecordBatch::try_new(rows.schema(), columns)?;
        Ok(())
    }

    /// For each row, the latest created time of the wanted versions of its event.
    async fn latest_times(
        &self,
        view: &ViewDefinition,
        rows: &RecordBatch,
        times: VersionTimes,
        is_wanted: fn(&StoredVersion) -> bool,
    ) -> Result<Vec<Option<TimestampUs>>> {
        let names = event_names(view, &ViewSchema::of(view), rows, times)?;
        let stored = self.stored_versions(view, names.iter().flatten().cloned().collect()).await?;
        let latest = |name: &Option<EventName>| {
            let versions = stored.get(name.as_ref()?)?.iter().filter(|version| is_wanted(version));
            versions.map(|version| version.rank.created_time.unwrap_or(version.rank.commit_time)).max()
        };
        Ok(names.iter().map(latest).collect())
    }

    /// The versions of those events that have any which are not withdrawn, in ascending order of rank.
    pub(super) async fn stored_versions(
        &self,
        view: &ViewDefinition,
        events: foldhash::HashSet<EventName>,
    ) -> Result<HashMap<EventName, Vec<StoredVersion>>> {
        if events.is_empty() {
            return Ok(HashMap::default());
        }
        rejected::read_point(self.node).await?;
        let (replica, view) = (self.node.replica().clone(), view.clone());
        let searching = spawn_blocking(move || {
            let mut found = stored_versions(&replica, &view, &[], &events)?;
            found.retain(|_, versions| {
                versions.retain(|version| !version.is_withdrawn);
                versions.sort_by_key(|version| version.rank);
                !versions.is_empty()
            });
            Ok::<_, Error>(found)
        });
        searching.await?
    }
}

/// The event time and the created time of each canonical row. `None` if the view has no created time.
pub(super) fn times_of<'r>(
    view: &ViewDefinition,
    rows: &'r RecordBatch,
) -> Option<impl Iterator<Item = (i64, Option<i64>)> + use<'r>> {
    let schema = ViewSchema::of(view);
    let times_in = |column: usize| rows.column(column).as_primitive::<TimestampMicrosecondType>();
    Some(times_in(schema.event_time()).values().iter().copied().zip(times_in(schema.created_time()?)))
}
