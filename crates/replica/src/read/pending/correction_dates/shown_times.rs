//! Recognises rows that were read with SQL and are written back. A query shows the commit of a correction as its created time. If that
//! counted as stated, an edit of the row would reach all labels since the earlier correction.

use std::collections::{HashMap, HashSet};

use arrow::array::RecordBatch;
use lineate_segment::{
    run::{EncodedKeys, KeyRef},
    schema::ViewSchema,
    segment::TimeRange,
    versions::id_fields,
};
use lineate_types::{TimestampUs, ViewId};

use super::{CorrectionDates, PastRow, event_ids, event_name, is_beyond, period_of, schema_of_ids};
use crate::{Result, replica::Replica};

impl CorrectionDates {
    /// Whether a row of the view, or a held one, states a later time than the delay.
    pub fn has_later_times(&self, rows: &RecordBatch) -> bool {
        self.has_stated(rows, TimestampUs::MAX)
    }

    /// Whether [`Self::without_shown_times`] can change a row. Reads no run.
    pub fn may_have_shown_times(&self, replica: &Replica, rows: &RecordBatch) -> bool {
        !self.stated_within_commits(replica, rows).is_empty()
    }

    /// Gives the delay back to the rows that state the commit of a correction of their event. Returns `None` if there are none. The rows
    /// are canonical ones of `view`, which is this version or holds its rows. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn without_shown_times(
        &self,
        replica: &Replica,
        view: ViewId,
        rows: &RecordBatch,
    ) -> Result<Option<RecordBatch>> {
        let stated = self.stated_within_commits(replica, rows);
        if stated.is_empty() {
            return Ok(None);
        }
        let (schema, id_columns) = if view == self.view.id {
            (self.schema.clone(), id_fields(&self.view))
        } else {
            let held = self.held_versions(replica).into_iter().find(|held| held.id == view);
            let Some(held) = held else { return Ok(None) };
            (ViewSchema::of(&held), id_fields(&self.with_own_id_types(held)))
        };
        let encoded = EncodedKeys::of(rows, &schema)?;
        let keys: Vec<KeyRef<'_>> = encoded.iter().collect();
        let ids = event_ids(rows, &id_columns.unwrap_or_default())?;
        let event = |row: &PastRow| ids.get(row.row).map(|id| event_name(keys[row.row], row.event_time, id));

        // Find the first commit of each event, and the stored times of its versions that have the delay.
        let clock = replica.commands.clock_corrections();
        let mut first_commits: HashMap<Vec<u8>, TimestampUs> = HashMap::new();
        let mut delayed: HashMap<(Vec<u8>, TimestampUs), TimestampUs> = HashMap::new();
        Self::search(replica, &self.view, &schema_of_ids(&self.view), &keys, &stated, |name, rank, _, _| {
            let committed = clock.time_of(rank.commit_time);
            let first = first_commits.entry(name.clone()).or_insert(committed);
            *first = committed.min(*first);
            if let Some(created) = rank.created_time
                && self.delay.in_each_calendar(rank.event_time).contains(&created)
            {
                delayed.insert((name, committed), created);
            }
        })?;
        delayed.retain(|(name, committed), _| first_commits.get(name) != Some(committed));
        if delayed.is_empty() {
            return Ok(None);
        }

        // A batch with several times for an event has its history, whose order depends on these times.
        let mut times: HashMap<Option<Vec<u8>>, HashSet<TimestampUs>> = HashMap::new();
        for row in self.past_rows(rows, TimestampUs::MAX) {
            times.entry(event(&row)).or_default().insert(row.created);
        }
        let restored: Vec<PastRow> = stated
            .iter()
            .filter(|row| times.get(&event(row)).is_some_and(|of_event| of_event.len() == 1))
            .filter_map(|row| Some(PastRow { created: *delayed.get(&(event(row)?, row.created))?, ..*row }))
            .collect();
        self.with_created_times(rows, &restored)
    }

    /// Returns the rows that state a commit of a run in memory, or whose times lie within the event times and commits of a segment.
    fn stated_within_commits(&self, replica: &Replica, rows: &RecordBatch) -> Vec<PastRow> {
        let mut stated: Vec<PastRow> = self
            .past_rows(rows, TimestampUs::MAX)
            .filter(|row| is_beyond(self.delay, row.event_time, row.created))
            .collect();
        let Some(period) = period_of(&stated) else { return stated };
        let clock = replica.commands.clock_corrections();
        let mut segments: Vec<(TimeRange, TimeRange)> = Vec::new();
        let mut unsealed_commits: HashSet<TimestampUs> = HashSet::new();
        if let Some(history) = replica.rows().history(self.view.history) {
            for info in history.sealed.values().map(|run| &run.segment) {
                segments.extend(info.commit_times().map(|commits| (info.event_times, commits)));
            }
            // The times that a stream states often lie between its recent commits, so only an exact match starts a search.
            for (_, run) in history.unsealed() {
                let commits =
                    clock.time_of(run.summary.first_commit)..=clock.time_of(run.summary.last_commit);
                for row in stated.iter().filter(|row| commits.contains(&row.created)) {
                    let commit = run.rows.last_commit_up_to(clock.commit_time_at(row.created));
                    if commit.is_some_and(|commit| clock.time_of(commit) == row.created) {
                        unsealed_commits.insert(row.created);
                    }
                }
            }
        }
        segments.retain(|(events, _)| events.min <= period.max && period.min <= events.max);
        stated.retain(|row| {
            unsealed_commits.contains(&row.created)
                || segments.iter().any(|(events, commits)| {
                    (events.min..=events.max).contains(&row.event_time)
                        && (clock.time_of(commits.min)..=clock.time_of(commits.max)).contains(&row.created)
                })
        });
        stated
    }
}
