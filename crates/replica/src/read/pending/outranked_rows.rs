//! Counts the rows of a load that lose to stored versions with a later created time.
//!
//! Segments of other event times are not opened, so a load of a new period reads none. The keys of the smaller side are looked up in
//! the larger one.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use arrow::datatypes::{Schema, SchemaRef};
use lineate_segment::{
    run::{RowSource, RunKeys},
    segment::{SegmentInfo, TimeRange},
    versions::{RowOrder, id_fields},
};
use lineate_types::{ClockCorrections, EventIdentity, TimestampUs, ViewDefinition, Withdrawals, limits};

use super::{
    LoadCount,
    load_step::{CountRule, LoadStep, MOST_STEP_ROWS, StepRow, steps},
    open, overlapping,
};
use crate::{
    Cancellation, Result,
    read::{HistoryRuns, ViewRows, WantedRows},
    replica::Replica,
};

/// The stored rows that any load may read in vain. It may read two more for each of its own.
const SEARCHED_ROWS: u64 = 8 * 1024 * 1024;
/// The commit time that marks the rows of the load.
const PENDING: TimestampUs = TimestampUs(0);

struct LoadComparison<'a> {
    replaced: &'a BTreeSet<TimestampUs>,
    withdrawals: Withdrawals,
    event_times: TimeRange,
    ids: SchemaRef,
    order: RowOrder,
    clock: ClockCorrections,
    now: TimestampUs,
}

/// The rule for one step, whose first runs are the stored ones.
struct OutrankedRule<'a> {
    comparison: &'a LoadComparison<'a>,
    stored_runs: usize,
    /// The earliest time of day at which the load can be committed.
    loaded_at: TimestampUs,
}

/// Counts the events whose last version in some uncommitted segments loses to a stored one, except to those of the `replaced` commits.
/// After a long search without such an event, only rows since the last load are compared, and the count is partial. Blocks. Internal.
///
/// # Errors
/// A segment is missing or damaged, or the caller disconnected.
pub fn outranked_rows(
    replica: &Replica,
    view: &ViewDefinition,
    segments: &[SegmentInfo],
    replaced: &BTreeSet<TimestampUs>,
    cancellation: &Cancellation,
) -> Result<LoadCount> {
    let mut count = LoadCount::default();
    if view.created_time.is_none() || view.identity == Some(EventIdentity::Row) {
        return Ok(count);
    }
    let min = segments.iter().map(|info| info.event_times.min).min();
    let max = segments.iter().map(|info| info.event_times.max).max();
    let Some((min, max)) = min.zip(max) else { return Ok(count) };
    let event_times = TimeRange { min, max };
    let withdrawals = replica.meta().withdrawn(view.recorded_history());
    let comparison = LoadComparison {
        replaced,
        withdrawals,
        event_times,
        ids: Arc::new(Schema::new(id_fields(view).unwrap_or_default())),
        order: if view.identity.is_some() { RowOrder::Events } else { RowOrder::of(view) },
        clock: replica.commands.clock_corrections(),
        now: replica.commands.now(),
    };
    let stored = comparison.open_rivals(replica, view, segments)?;
    if stored.runs().is_empty() {
        return Ok(count);
    }
    let stored_rows = stored.statistics(&[])?.rows;
    let loaded_rows: u64 = segments.iter().map(|info| info.rows).sum();
    let last_load = replica.meta().loads_of(view.history).next_back().map(|(_, load)| load.commit_time);
    let recent = stored.runs_after(last_load.unwrap_or(TimestampUs::MIN));
    let mut open_segments: Vec<&SegmentInfo> = Vec::new();
    let mut loaded = HistoryRuns::new();
    let mut searched: u64 = 0;
    for buckets in steps(0..limits::BUCKETS, stored_rows + loaded_rows) {
        cancellation.check()?;
        let of_step = overlapping(segments, &buckets);
        if of_step.is_empty() {
            continue;
        }
        let mut rivals = stored.runs_in(&buckets);
        if count.rows == 0 && searched > SEARCHED_ROWS + 2 * loaded_rows {
            let all = rivals.len();
            rivals.retain(|run| recent.iter().any(|other| Arc::ptr_eq(run, other)));
            count.is_partial |= rivals.len() < all;
        }
        if rivals.is_empty() {
            continue;
        }
        if of_step != open_segments {
            loaded.clear();
            loaded.extend(open(replica, &of_step, PENDING)?);
            open_segments = of_step;
        }
        let sides = if loaded_rows < stored_rows {
            comparison.read(&loaded, &rivals, &buckets)?.map(|(smaller, larger)| (larger, smaller))
        } else {
            comparison.read(&rivals, &loaded, &buckets)?
        };
        let Some((of_view, of_load)) = sides else {
            searched += MOST_STEP_ROWS as u64;
            count.is_partial = true;
            continue;
        };
        searched += of_view.rows() as u64;
        count.rows += comparison.count(of_view, of_load)?;
    }
    Ok(count)
}

impl LoadComparison<'_> {
    /// Opens the stored rows, without the segments in which no row can win against a loaded one.
    fn open_rivals(
        &self,
        replica: &Replica,
        view: &ViewDefinition,
        loaded: &[SegmentInfo],
    ) -> Result<ViewRows> {
        // Rows that were known before all loaded ones cannot win, unless a row without a created time ranks lowest.
        let ranks_by_time = self.order == RowOrder::Events || view.known_after().is_some();
        let created = loaded.iter().filter_map(|info| info.created_times);
        let earliest = created.map(|times| times.min).fold(self.now, Ord::min);
        let may_win = |info: &SegmentInfo| {
            let Some(commits) = info.commit_times() else { return true };
            let is_replaced = commits.min == commits.max && self.replaced.contains(&commits.min);
            let is_earlier = ranks_by_time
                && commits.max <= earliest
                && info.created_times.is_none_or(|times| times.max <= earliest);
            !(is_replaced || is_earlier || info.is_withdrawn(&self.withdrawals))
        };
        let wanted = WantedRows { event_times: self.event_times, ..WantedRows::EVERYTHING };
        ViewRows::open_among(replica, Arc::new(view.clone()), TimestampUs::MAX, wanted, &may_win)
    }

    /// Reads one side of a step, and its keys of the other side. Returns `None` if either has too many rows.
    fn read<'r>(
        &self,
        smaller: &'r [Arc<dyn RowSource>],
        larger: &'r [Arc<dyn RowSource>],
        buckets: &Range<u16>,
    ) -> Result<Option<(LoadStep<'r>, LoadStep<'r>)>> {
        let Some(first) = LoadStep::read(smaller, buckets, None)? else { return Ok(None) };
        let keys = first.keys_with(|run, entry| self.is_compared(run, entry));
        let searched: &[Arc<dyn RowSource>] = if keys.is_empty() { &[] } else { larger };
        let Some(second) = LoadStep::read(searched, buckets, Some(keys.as_slice()))? else { return Ok(None) };
        Ok(Some((first, second)))
    }

    fn count<'r>(&self, stored: LoadStep<'r>, loaded: LoadStep<'r>) -> Result<u64> {
        if stored.runs.is_empty() || loaded.runs.is_empty() {
            return Ok(0);
        }
        let last_commit = stored.runs.iter().map(|(_, run)| run.latest_commit()).fold(PENDING, Ord::max);
        let loaded_at = self.now.max(self.clock.time_of(last_commit));
        let rule = OutrankedRule { comparison: self, stored_runs: stored.runs.len(), loaded_at };
        let mut both = stored;
        both.runs.extend(loaded.runs);
        both.count(&self.ids, &rule)
    }

    fn is_compared(&self, run: &RunKeys, entry: usize) -> bool {
        let commit_time = run.commit_time(entry);
        let is_gone = self.replaced.contains(&commit_time) || self.withdrawals.has(commit_time);
        commit_time == PENDING
            || (!is_gone && (self.event_times.min..=self.event_times.max).contains(&run.event_time(entry)))
    }
}

impl CountRule for OutrankedRule<'_> {
    fn ranks_at(&self, run: &RunKeys, entry: usize) -> Option<TimestampUs> {
        let LoadComparison { order, clock, .. } = self.comparison;
        let rank = self.comparison.is_compared(run, entry).then(|| run.rank(entry))?;
        if rank.commit_time == PENDING && *order == RowOrder::Events {
            return Some(rank.created_time.unwrap_or(self.loaded_at));
        }
        Some(order.key(rank, clock).created_time.unwrap_or(TimestampUs::MIN))
    }

    fn may_count(&self, rows: &[StepRow]) -> bool {
        // Of rows that rank at the same time, the loaded ones are last.
        !rows.is_sorted_by_key(|row| row.run >= self.stored_runs)
    }

    fn count(&self, versions: &[StepRow]) -> u64 {
        u64::from(self.may_count(versions) && versions.last().is_some_and(|row| row.run < self.stored_runs))
    }
}
