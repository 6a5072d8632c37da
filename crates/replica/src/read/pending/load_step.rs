//! Compares the versions of events that are in several runs, a few buckets at a time. Ids are only read where keys and times collide.

use std::{ops::Range, sync::Arc};

use arrow::datatypes::SchemaRef;
use lineate_segment::{
    run::{KeyRef, RowSource, RunKeys, WantedTimes},
    versions::EventIds,
};
use lineate_types::TimestampUs;

use crate::Result;

/// Rows whose keys and times are compared at a time, roughly.
const STEP_ROWS: u64 = 256 * 1024;
/// The most rows that a step takes from a load, or from a view. Only a step with very frequent keys has more, and it is skipped.
pub(super) const MOST_STEP_ROWS: usize = 4 * 1024 * 1024;

/// The keys and times of some runs in a range of buckets.
pub(super) struct LoadStep<'a> {
    buckets: Range<u16>,
    runs: Vec<(&'a dyn RowSource, Arc<RunKeys>)>,
}

/// A row of a known key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StepRow {
    event_time: TimestampUs,
    ranks_at: TimestampUs,
    /// The position of its run in the step.
    run: usize,
    number: u32,
}

/// Splits some buckets, which have so many rows together, into those of each step.
pub(super) fn steps(buckets: Range<u16>, rows: u64) -> impl Iterator<Item = Range<u16>> {
    let width = (buckets.len() as u64 / rows.div_ceil(STEP_ROWS).max(1)).max(1) as u16;
    let end = buckets.end;
    buckets.step_by(width.into()).map(move |start| start..end.min(start + width))
}

impl<'a> LoadStep<'a> {
    /// Reads all keys of the buckets, or at least the `wanted` ones. Returns `None` if they have too many rows.
    pub(super) fn read(
        runs: &'a [Arc<dyn RowSource>],
        buckets: &Range<u16>,
        wanted: Option<&[KeyRef<'_>]>,
    ) -> Result<Option<Self>> {
        let mut step = Self { buckets: buckets.clone(), runs: Vec::new() };
        let mut rows = 0;
        for run in runs {
            let keys = match wanted {
                Some(wanted) => run.keys_for(wanted, WantedTimes::All)?,
                None => run.keys_in(buckets.clone())?,
            };
            rows += step.rows_of(&keys);
            if rows > MOST_STEP_ROWS {
                return Ok(None);
            }
            step.runs.push((run.as_ref(), keys));
        }
        Ok(Some(step))
    }

    pub(super) fn rows(&self) -> usize {
        self.runs.iter().map(|(_, run)| self.rows_of(run)).sum()
    }

    /// The distinct keys, ascending.
    pub(super) fn keys(&self) -> Vec<KeyRef<'_>> {
        let mut keys: Vec<KeyRef<'_>> = self.sorted_keys().into_iter().map(|(key, ..)| key).collect();
        keys.dedup();
        keys
    }

    /// The keys of which both steps have a row with the same event time.
    pub(super) fn keys_colliding_with(&self, other: &LoadStep<'_>) -> Vec<KeyRef<'_>> {
        let (own_keys, other_keys) = (self.sorted_keys(), other.sorted_keys());
        let mut others = other_keys.as_slice();
        let mut colliding = Vec::new();
        let mut times: Vec<i64> = Vec::new();
        for of_key in own_keys.chunk_by(|one, next| one.0 == next.0) {
            let key = of_key[0].0;
            times.clear();
            times.extend(of_key.iter().flat_map(|&(_, run, position)| self.event_times(run, position)));
            times.sort_unstable();
            others = &others[others.iter().take_while(|next| next.0 < key).count()..];
            let rivals = others.iter().take_while(|next| next.0 == key);
            let mut rival_times = rivals.flat_map(|&(_, run, position)| other.event_times(run, position));
            colliding.extend(rival_times.any(|time| times.binary_search(time).is_ok()).then_some(key));
        }
        colliding
    }

    /// The keys that have several rows with one event time.
    pub(super) fn keys_with_repeated_times(&self) -> Vec<KeyRef<'_>> {
        let mut repeating = Vec::new();
        let mut times: Vec<i64> = Vec::new();
        for of_key in self.sorted_keys().chunk_by(|one, next| one.0 == next.0) {
            times.clear();
            times.extend(of_key.iter().flat_map(|&(_, run, position)| self.event_times(run, position)));
            times.sort_unstable();
            if !times.is_sorted_by(|one, next| one < next) {
                repeating.push(of_key[0].0);
            }
        }
        repeating
    }

    fn event_times(&self, run: usize, position: usize) -> &[i64] {
        let entries: &RunKeys = &self.runs[run].1;
        &entries.times().event[entries.rows_of(position)]
    }

    /// Counts the rows that have the key, times and id of a row in another run.
    pub(super) fn count_repeats(&self, ids: &SchemaRef) -> Result<u64> {
        let mut count = 0;
        if ids.fields().is_empty() {
            self.for_each_collision(true, |rows| count += repeats_among(rows));
            return Ok(count);
        }

        // Read the ids of the rows that collide.
        let mut colliding: Vec<Vec<(usize, StepRow)>> = vec![Vec::new(); self.runs.len()];
        let mut collisions = 0;
        self.for_each_collision(false, |rows| {
            for row in rows {
                colliding[row.run].push((collisions, *row));
            }
            collisions += 1;
        });
        let mut with_ids = Vec::new();
        for ((run, _), mut rows) in self.runs.iter().zip(colliding).filter(|(_, rows)| !rows.is_empty()) {
            rows.sort_unstable_by_key(|(_, row)| row.number);
            let numbers: Vec<u32> = rows.iter().map(|(_, row)| row.number).collect();
            with_ids.push((rows, EventIds::of(run.gather(&numbers, ids)?.columns())?));
        }

        // Group them by event. A row without an id is an event of its own.
        let mut by_event: Vec<(usize, &[u8], &StepRow)> = Vec::new();
        for (rows, event_ids) in &with_ids {
            for (at, (collision, row)) in rows.iter().enumerate() {
                by_event.extend(event_ids.get(at).map(|id| (*collision, id, row)));
            }
        }
        by_event.sort_unstable();
        let mut versions: Vec<StepRow> = Vec::new();
        for event in by_event.chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
            versions.clear();
            versions.extend(event.iter().map(|(_, _, row)| **row));
            count += repeats_among(&versions);
        }
        Ok(count)
    }

    /// Passes the rows of each key and event time that may have repeats to `take`.
    fn for_each_collision(&self, with_deletions: bool, mut take: impl FnMut(&[StepRow])) {
        let keys = self.sorted_keys();
        let mut times: Vec<i64> = Vec::new();
        let mut rows: Vec<StepRow> = Vec::new();
        for of_key in keys.chunk_by(|one, next| one.0 == next.0).filter(|of_key| of_key.len() > 1) {
            // Most keys repeat no event time, and times alone sort faster than rows.
            times.clear();
            for &(_, run, position) in of_key {
                times.extend_from_slice(self.event_times(run, position));
            }
            times.sort_unstable();
            if times.is_sorted_by(|one, next| one < next) {
                continue;
            }
            rows.clear();
            for &(_, run, position) in of_key {
                let entries: &RunKeys = &self.runs[run].1;
                for entry in
                    entries.rows_of(position).filter(|entry| with_deletions || !entries.is_deleted(*entry))
                {
                    let ranks_at = entries.created_time(entry).unwrap_or(TimestampUs::MIN);
                    let number = entries.row_number(position, entry);
                    rows.push(StepRow { event_time: entries.event_time(entry), ranks_at, run, number });
                }
            }
            rows.sort();
            for of_time in rows.chunk_by(|one, next| one.event_time == next.event_time) {
                if repeats_among(of_time) > 0 {
                    take(of_time);
                }
            }
        }
    }

    /// The keys of all runs, each with its run and its position there.
    fn sorted_keys(&self) -> Vec<(KeyRef<'_>, usize, usize)> {
        let mut keys = Vec::new();
        for (number, (_, run)) in self.runs.iter().enumerate() {
            for position in self.positions(run) {
                keys.extend(run.keys().get(position).map(|key| (key, number, position)));
            }
        }
        // A stable sort merges the runs, which are sorted.
        keys.sort();
        keys
    }

    fn rows_of(&self, run: &RunKeys) -> usize {
        self.positions(run).map(|position| run.rows_of(position).len()).sum()
    }

    /// The positions of the keys in the buckets. A run in memory has those of other buckets, too.
    fn positions(&self, run: &RunKeys) -> Range<usize> {
        run.keys().first_of_bucket(self.buckets.start)..run.keys().first_of_bucket(self.buckets.end)
    }
}

/// Takes rows of one key and event time, in ascending order.
fn repeats_among(rows: &[StepRow]) -> u64 {
    rows.array_windows::<2>()
        .filter(|[one, next]| one.ranks_at == next.ranks_at && one.run != next.run)
        .count() as u64
}
