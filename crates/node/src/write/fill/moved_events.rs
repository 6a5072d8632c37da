//! Events with unique ids that got another event time in a new history before it was filled.
//!
//! That history has taken such a row for a first version, so it would count beside the copy of the old event.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::array::{BooleanArray, RecordBatch, new_null_array};
use lineate_segment::{Rank, run::KeyRef, schema::ViewSchema, versions::id_fields};
use lineate_types::TimestampUs;

use super::{Versions, events::EventFill};
use crate::Result;

/// The rows of one key and id.
#[derive(Default)]
struct RowsOfId {
    /// Those of the earlier version.
    earlier: Vec<Rank>,
    /// Those that were written to the new version.
    own: Vec<Rank>,
}

impl EventFill<'_> {
    /// Passes rows to `take` that hide each moved event until the time that the earlier version has given it. Refuses the fill if that
    /// version has not got the move.
    pub(super) fn date_moved_events(&self, mut take: impl FnMut(&RecordBatch) -> Result<()>) -> Result<()> {
        let times = self.times_of_moves()?;
        if times.is_empty() {
            return Ok(());
        }
        let to = &self.reader.versions.to;
        let commits: BTreeSet<TimestampUs> = times.keys().map(|row| row.commit_time).collect();
        let is_wanted = |_: KeyRef<'_>, rank: &Rank| commits.contains(&rank.commit_time);

        // Delete each row at its own created time.
        let (schema, ids) = (ViewSchema::of(to), id_fields(to).unwrap_or_default());
        let own_time = |_: KeyRef<'_>, rank: &Rank| rank.created_time.filter(|_| times.contains_key(rank));
        self.reader.read_own(self.snapshot, self.range, is_wanted, own_time, |rows| {
            let mut columns = rows.columns().to_vec();
            for position in schema.features() {
                let field = schema.arrow().field(position);
                if ids.iter().all(|id| id.name() != field.name()) {
                    columns[position] = new_null_array(field.data_type(), rows.num_rows());
                }
            }
            columns[schema.deleted()] = Arc::new(BooleanArray::from(vec![true; rows.num_rows()]));
            take(&RecordBatch::try_new(rows.schema(), columns)?)
        })?;
        self.reader.read_own(self.snapshot, self.range, is_wanted, |_, rank| times.get(rank).copied(), take)
    }

    /// The rows of the new version that count too early, each with its right time.
    fn times_of_moves(&self) -> Result<BTreeMap<Rank, TimestampUs>> {
        let Versions { from, to } = &self.reader.versions;
        let mut times = BTreeMap::new();
        if !self.reader.replica.meta().catalog().has_unique_ids(to) {
            return Ok(times);
        }

        // Find the ids that were written to the new version in both versions.
        let mut events: BTreeMap<(Vec<u8>, Vec<u8>), RowsOfId> = BTreeMap::new();
        let mut kept_rows = 0;
        self.for_each_id(to, |key, rank, id| {
            let is_copy =
                self.reader.copied_to.0.get(&rank.commit_time).is_some_and(|copied| !copied.is_release);
            let Some(id) = id.filter(|_| !is_copy && !self.follows_replaced_fill(&rank)) else {
                return Ok(());
            };
            events.entry((key.bytes.to_vec(), id)).or_default().own.push(rank);
            self.count_row(&mut kept_rows)
        })?;
        if events.is_empty() {
            return Ok(times);
        }
        self.for_each_id(from, |key, rank, id| {
            let Some(rows) = id.and_then(|id| events.get_mut(&(key.bytes.to_vec(), id))) else {
                return Ok(());
            };
            rows.earlier.push(rank);
            self.count_row(&mut kept_rows)
        })?;

        for RowsOfId { earlier, own } in events.values() {
            let is_missing = |row: &&Rank| {
                !self.was_copied(row) && own.iter().all(|own| own.commit_time != row.commit_time)
            };
            let missing: Vec<&Rank> = earlier.iter().filter(is_missing).collect();
            for row in own.iter().filter(|row| missing.iter().any(|other| other.event_time != row.event_time))
            {
                if earlier.iter().all(|same| same.commit_time != row.commit_time) {
                    return Err(self.overlap());
                }
                // A version that has the row's own times is there already, or its copy hides the row.
                let tied = || earlier.iter().filter(|other| other.event_time == row.event_time);
                let has_same_times = from.written_created_time() == to.written_created_time();
                let Some(created) = row.created_time.filter(|_| has_same_times) else {
                    continue;
                };
                if tied().all(|other| self.created_time(other) != created) {
                    let same = tied().filter(|same| same.commit_time == row.commit_time).min();
                    let time = same.map(|same| self.created_time(same)).filter(|time| *time > created);
                    times.extend(time.map(|time| (*row, time)));
                }
            }
        }
        Ok(times)
    }
}
