//! Finds the events of an original that have several versions, and passes on the tombstones that they need in a copy.
//!
//! Keys and times are read first. Other columns are only read for rows that share their key and event time.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, UInt32Array},
    compute::concat_batches,
    datatypes::{DataType, Field, Schema, SchemaRef, UInt32Type},
};
use lineate_replica::{
    ErasedEntities, Replica,
    read::{ViewRows, WantedRows},
};
use lineate_segment::{
    Rank,
    run::{KeyRef, RowSource, WantedTimes},
    schema::{EntityKeys, ViewSchema},
    segment::TimeRange,
    versions::EventIds,
};
use lineate_types::{Name, TimestampUs, ViewDefinition, limits};

use super::{
    PENDING,
    tombstones::{EventVersion, Tombstone, missing_tombstones, tombstone_rows},
};
use crate::{Error, Result};

/// Rows whose keys and times are read at a time, roughly.
const STEP_ROWS: u64 = 1 << 20;
/// The rows whose columns are read or made at a time, and about how many bytes they may have.
const ROWS_AT_ONCE: usize = 8_192;
const BYTES_AT_ONCE: usize = 16 << 20;
/// The bytes of the rows with one key and event time, which are in memory together.
const TIED_BYTES: usize = 1 << 30;
/// The tombstones that one event may need at a time. Their number grows with the square of its second keys.
const EVENT_TOMBSTONES: usize = 1 << 20;

/// Takes stored rows of a copy, and whether they stand for pending versions.
pub(super) type TakeTombstones<'t> = dyn FnMut(&RecordBatch, bool) -> Result<()> + 't;

/// A search in some runs of an original. Withdrawn rows count, since their tombstones are withdrawn with them.
pub(super) struct VersionSearch<'a> {
    /// The newest version of the original, which has all its columns.
    pub(super) original: &'a ViewDefinition,
    pub(super) copy: &'a ViewDefinition,
    /// An erasure may have reached the copy, but not the original.
    pub(super) erased: &'a ErasedEntities,
    pub(super) runs: &'a [Arc<dyn RowSource>],
    /// Later commits are ignored, except the pending one.
    pub(super) up_to: TimestampUs,
    /// [`Self::in_keys_of`] leaves out the keys that have no row with a later commit time.
    pub(super) after: TimestampUs,
    /// Rows with other event times are ignored.
    pub(super) event_times: TimeRange,
    pub(super) is_new_copy: bool,
}

/// A row that may be one of several versions.
#[derive(Clone, Copy)]
struct TiedRow {
    /// The position of its key among those that are searched.
    key: usize,
    rank: Rank,
    is_deleted: bool,
    run: usize,
    row: u32,
}

/// Passes on the tombstones that the events up to a commit time need in a new copy, as its stored rows. Blocks.
pub(crate) fn add_to_new_copy(
    replica: &Replica,
    original: &ViewDefinition,
    copy: &ViewDefinition,
    erased: &ErasedEntities,
    up_to: TimestampUs,
    check: &dyn Fn() -> Result<()>,
    mut take: impl FnMut(&RecordBatch) -> Result<()>,
) -> Result<()> {
    if copy.copy_identity().is_none() {
        return Ok(());
    }
    let rows =
        ViewRows::open(replica, Arc::new(original.clone()), up_to, WantedRows::EVERYTHING, &Arc::default())?;
    let runs = rows.runs();
    let search = VersionSearch {
        original,
        copy,
        erased,
        runs,
        up_to,
        after: TimestampUs::MIN,
        event_times: WantedRows::EVERYTHING.event_times,
        is_new_copy: true,
    };
    search.in_keys_of(runs, rows.statistics(&[])?.rows, check, &mut |tombstones, _| take(tombstones))
}

impl VersionSearch<'_> {
    /// Searches the keys of some runs, given the number of rows in all runs. `check` can end the search with an error. Blocks.
    pub(super) fn in_keys_of(
        &self,
        runs: &[Arc<dyn RowSource>],
        rows: u64,
        check: &dyn Fn() -> Result<()>,
        take: &mut TakeTombstones<'_>,
    ) -> Result<()> {
        let step = (u64::from(limits::BUCKETS) / rows.div_ceil(STEP_ROWS).max(1)).max(1) as u16;
        for first in (0..limits::BUCKETS).step_by(step.into()) {
            check()?;
            let buckets = first..limits::BUCKETS.min(first + step);
            let mut of_runs = Vec::new();
            for run in runs {
                of_runs.push(run.keys_in(buckets.clone())?);
            }
            let mut keys = Vec::new();
            for run in &of_runs {
                // A run in memory returns the keys of all buckets.
                let table = run.keys();
                for position in table.first_of_bucket(buckets.start)..table.first_of_bucket(buckets.end) {
                    let is_wanted = |entry: usize| {
                        run.commit_time(entry) > self.after && self.is_in_time(run.event_time(entry))
                    };
                    if run.rows_of(position).any(is_wanted) {
                        keys.extend(table.get(position));
                    }
                }
            }
            keys.sort();
            keys.dedup();
            self.in_keys(&keys, take)?;
        }
        Ok(())
    }

    /// Searches some keys, which must be distinct and in ascending order. Blocks.
    pub(super) fn in_keys(&self, keys: &[KeyRef<'_>], take: &mut TakeTombstones<'_>) -> Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        let stored = ViewSchema::of(self.original).stored(true);
        let row_bytes = self.runs.iter().map(|run| run.row_bytes(&stored)).fold(1, usize::max);
        let at_once = (BYTES_AT_ONCE / row_bytes).clamp(1, ROWS_AT_ONCE);
        let rows = self.rows_of(keys)?;
        let mut waiting: Vec<TiedRow> = Vec::new();
        for tied in
            rows.chunk_by(|one, next| one.key == next.key && one.rank.event_time == next.rank.event_time)
        {
            if !self.may_lack_tombstones(tied) {
                continue;
            }
            if tied.len().saturating_mul(row_bytes) > TIED_BYTES {
                return Err(self.too_many("rows with the same key and event time"));
            }
            let erased = self.erased.get(keys[tied[0].key].bytes);
            for row in tied {
                if !erased.is_some_and(|erased| erased.covers(row.rank.event_time, row.rank.commit_time)) {
                    waiting.push(*row);
                }
            }
            if waiting.len() >= at_once {
                self.compare(std::mem::take(&mut waiting), &stored, at_once, take)?;
            }
        }
        self.compare(waiting, &stored, at_once, take)
    }

    /// Reads the times of some keys. Returns their rows by key and event time.
    fn rows_of(&self, keys: &[KeyRef<'_>]) -> Result<Vec<TiedRow>> {
        let mut rows = Vec::new();
        for (run, source) in self.runs.iter().enumerate() {
            let held = source.keys_for(keys, WantedTimes::All)?;
            let mut position = 0;
            for (key, wanted) in keys.iter().enumerate() {
                position = held.keys().lower_bound(position, *wanted);
                let Some(found) = held.keys().get(position) else { break };
                if found != *wanted {
                    continue;
                }
                for entry in held.rows_of(position).filter(|entry| self.is_in_time(held.event_time(*entry))) {
                    let rank = held.rank(entry);
                    if rank.commit_time <= self.up_to || rank.commit_time == PENDING {
                        let row = held.row_number(position, entry);
                        rows.push(TiedRow { key, rank, is_deleted: held.is_deleted(entry), run, row });
                    }
                }
            }
        }
        rows.sort_unstable_by_key(|row| (row.key, row.rank.event_time));
        Ok(rows)
    }

    fn is_in_time(&self, event_time: TimestampUs) -> bool {
        (self.event_times.min..=self.event_times.max).contains(&event_time)
    }

    /// Whether the rows of one key and event time must be compared.
    fn may_lack_tombstones(&self, tied: &[TiedRow]) -> bool {
        tied.len() > 1 && (self.is_new_copy || tied.iter().any(|row| row.rank.commit_time == PENDING))
    }

    /// Reads some rows, which include all with their keys and event times, and passes on their tombstones.
    fn compare(
        &self,
        rows: Vec<TiedRow>,
        stored: &SchemaRef,
        at_once: usize,
        take: &mut TakeTombstones<'_>,
    ) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let (batch, rows) = self.gather(rows, stored)?;
        // A write that is repeated can add a tombstone again, and no two rows may have the same rank.
        let mut next_ordinal = (uuid::Uuid::new_v4().as_u64_pair().1 % (1 << 60)).cast_signed();
        let mut pass_on = |tombstones: &[Tombstone], is_pending: bool| -> Result<()> {
            let made = tombstone_rows(&batch, tombstones, next_ordinal, self.copy)?;
            next_ordinal += tombstones.len() as i64;
            take(&made, is_pending)
        };
        // Those of committed versions, and those of pending ones.
        let mut waiting: [Vec<Tombstone>; 2] = Default::default();
        for versions in self.events_in(&batch, &rows)? {
            let mut count = 0;
            missing_tombstones(&versions, self.is_new_copy, |tombstone, is_pending| {
                count += 1;
                if count > EVENT_TOMBSTONES {
                    return Err(self.too_many("versions of one event with different second keys"));
                }
                let tombstones = &mut waiting[usize::from(is_pending)];
                tombstones.push(tombstone);
                if tombstones.len() >= at_once {
                    pass_on(tombstones.as_slice(), is_pending)?;
                    tombstones.clear();
                }
                Ok(())
            })?;
        }
        for (tombstones, is_pending) in waiting.iter().zip([false, true]) {
            if !tombstones.is_empty() {
                pass_on(tombstones.as_slice(), is_pending)?;
            }
        }
        Ok(())
    }

    /// Reads the columns of those rows that have no erased foreign key. Returns them with these rows, in the same order.
    fn gather(&self, mut rows: Vec<TiedRow>, stored: &SchemaRef) -> Result<(RecordBatch, Vec<TiedRow>)> {
        rows.sort_unstable_by_key(|row| (row.run, row.row));
        let mut batches = Vec::new();
        for of_run in rows.chunk_by(|one, next| one.run == next.run) {
            let numbers: Vec<u32> = of_run.iter().map(|row| row.row).collect();
            batches.push(self.runs[of_run[0].run].gather(&numbers, stored)?);
        }
        // A further column tells which rows have remained.
        let mut fields = stored.fields().to_vec();
        fields.push(Arc::new(Field::new("__position", DataType::UInt32, false)));
        let mut columns = concat_batches(stored, &batches)?.columns().to_vec();
        columns.push(Arc::new(UInt32Array::from_iter_values(0..rows.len() as u32)));
        let numbered = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?;
        let batch = self.erased.without_referring(&numbered, self.original)?;
        let positions = batch.column(stored.fields().len()).as_primitive::<UInt32Type>();
        let remaining = positions.values().iter().map(|position| rows[*position as usize]).collect();
        Ok((batch, remaining))
    }

    /// Returns the versions of each event that has several, in ascending order of rank.
    fn events_in(&self, batch: &RecordBatch, rows: &[TiedRow]) -> Result<Vec<Vec<EventVersion>>> {
        let column = |name: &Name| {
            let found = batch.column_by_name(name.as_str());
            found.ok_or_else(|| {
                Error::Internal(format!("{} lacks the column `{name}` of its copy", self.original))
            })
        };
        let mut id_columns: Vec<ArrayRef> = Vec::new();
        for name in self.copy.copy_identity().unwrap_or_default() {
            id_columns.push(column(name)?.clone());
        }
        let mut key_columns = Vec::new();
        for key in &self.copy.keys {
            key_columns.push((column(&key.name)?, key.key_type));
        }
        let ids = EventIds::of(&id_columns)?;
        let second_keys = EntityKeys::of_rows(&key_columns, rows.len())?;
        let mut events = BTreeMap::<_, Vec<EventVersion>>::new();
        for (position, row) in rows.iter().enumerate() {
            let Some(id) = ids.get(position) else { continue };
            let mut key = Vec::new();
            // A value that is too long is no key.
            let has_key = matches!(second_keys.encode_into(position, &mut key), Ok(true));
            events.entry((row.key, row.rank.event_time, id)).or_default().push(EventVersion {
                row: position as u32,
                rank: row.rank,
                is_deleted: row.is_deleted,
                second_key: has_key.then_some(key),
            });
        }
        let mut events: Vec<_> = events.into_values().filter(|versions| versions.len() > 1).collect();
        for versions in &mut events {
            versions.sort_unstable_by_key(|version| version.rank);
        }
        Ok(events)
    }

    fn too_many(&self, what: &str) -> Error {
        Error::Invalid(format!(
            "{} has too many {what} to count each event under one {}; if they are different events, add the key of that entity to \
             the `identity`",
            self.original, self.copy.entity
        ))
    }
}
