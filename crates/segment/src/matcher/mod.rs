//! Point-in-time matching: finds the winning row for each key and time, over any number of runs.
//!
//! The rows of a key in a run are sorted by rank, so the winner at time T is the last row that is visible at T. Probes
//! of a key are processed from the latest time to the earliest. If a row is skipped at T, because its event, created
//! or commit time is after T or the snapshot, it can also be skipped at every earlier time. So there is one cursor per
//! key and run, which only moves backwards, and the cost is linear in rows plus probes. The cursor gallops over event
//! times, which are the first sort key, and walks over the rest.
//!
//! Runs are probed one by one, and the greatest rank over all runs wins. The time to live is a filter on the winner
//! (see [`Visibility::outcome`]). Event times alone usually decide which rank is greater, so the other times are read only if
//! the mode needs them, or if rows of different runs have the same event time.
//!
//! Runs with the latest event times are read first. A key is not looked up in a run whose rows are all later than its probes, or
//! earlier than the rows that already answer them.
//!
//! In a view of events, a winner that is a tombstone only deletes its own event. Callers pass such winners to [`RemainingEvents`].

mod late_search;
mod remaining_events;
mod spine;
mod spine_keys;
mod undated;
mod visibility;
mod winners;

use std::{cmp::Reverse, ops::Range, sync::Arc};

use lineate_types::{EntityKey, TimestampUs};

pub use remaining_events::{RemainingEvent, RemainingEvents};
pub use spine::{Spine, SpinePart, SpineTimes};
pub use spine_keys::{NumberedColumn, SpineKeys};
pub use visibility::{Candidate, Outcome, ReadTime, Visibility, WithdrawalTimes};

use self::{undated::UndatedRows, winners::Winners};
use crate::{
    Result,
    run::{CommitTimes, KeyRef, RowSource, RunKeys, WantedTimes},
    versions::RowOrder,
};

/// The winning row of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Winner {
    /// The index of the run with the row.
    pub run: u32,
    /// The row number in that run.
    pub row: u32,
    /// The meaning for the answer.
    pub outcome: Outcome,
    /// The event time of the row.
    pub event_time: TimestampUs,
}

/// Reads what is needed of some runs, and returns the winner of every probe of a part of a spine, like [`match_runs_in`]. Keeps the keys
/// and times of one run at a time in memory.
///
/// # Errors
/// A run cannot be read.
pub fn match_sources(
    order: RowOrder,
    runs: &[Arc<dyn RowSource>],
    part: &SpinePart<'_>,
    visibility: &Visibility,
) -> Result<Vec<Option<Winner>>> {
    let mut latest_first: Vec<(u32, &Arc<dyn RowSource>)> = (0..).zip(runs).collect();
    latest_first
        .sort_by_key(|(_, run)| Reverse(run.event_times().map_or(TimestampUs::MAX, |times| times.max)));
    // Event times usually decide.
    let mut winners =
        search(&latest_first, Winners::new(order, part, visibility), WantedTimes::ToSee(visibility))?;
    if winners.has_open_ties() {
        drop(winners);
        winners = search(&latest_first, Winners::by_rank(order, part, visibility), WantedTimes::All)?;
    }
    // A winner that was pushed after the time of its probe may be a late change. If there are any, match again without them.
    let sources: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
    let dated = visibility.with_late_changes(&sources, &winners.keys_that_may_be_late())?;
    if dated.late_changes.found.is_none() {
        return Ok(winners.finish());
    }
    drop(winners);
    let winners = search(&latest_first, Winners::by_rank(order, part, &dated), WantedTimes::All)?;
    Ok(winners.finish())
}

/// Searches some runs, given with their numbers. Reads a run only for keys for which it can have a better row than the runs before.
fn search<'s>(
    runs: &[(u32, &Arc<dyn RowSource>)],
    mut winners: Winners<'s>,
    wanted: WantedTimes<'_>,
) -> Result<Winners<'s>> {
    for (number, run) in runs {
        let keys = winners.open_keys(run.event_times());
        if !keys.is_empty() {
            winners.add(*number, run.keys_for(&keys, wanted)?.as_ref());
        }
    }
    Ok(winners)
}

/// Returns the winner of every probe of a part of a spine, in the order of [`SpinePart::probes`]. The winning rows of
/// each run are in ascending order, unless some are withdrawn between two probes. The runs must have ranks ([`RunKeys::has_ranks`]).
pub fn match_runs<'a>(
    runs: impl IntoIterator<Item = &'a RunKeys>,
    part: &SpinePart<'_>,
    visibility: &Visibility,
) -> Vec<Option<Winner>> {
    match_runs_in(RowOrder::Stored, runs, part, visibility)
}

/// Like [`match_runs`], in any order of rows. In another than the stored one, a later probe can get an earlier row of a run.
pub fn match_runs_in<'a>(
    order: RowOrder,
    runs: impl IntoIterator<Item = &'a RunKeys>,
    part: &SpinePart<'_>,
    visibility: &Visibility,
) -> Vec<Option<Winner>> {
    let mut winners = Winners::by_rank(order, part, visibility);
    (0..).zip(runs).for_each(|(number, run)| winners.add(number, run));
    winners.finish()
}

/// Returns the latest row of a key that is visible at a time in one run.
pub fn find(run: &RunKeys, key: &EntityKey, at: TimestampUs, visibility: &Visibility) -> Option<Candidate> {
    let position = run.keys().find(KeyRef::of(key))?;
    let mut cursor = Cursor::new(run, run.rows_of(position), visibility)?;
    let index = cursor.seek(at)?;
    let row = run.row_number(position, index);
    Some(Candidate { rank: run.rank(index), row, deleted: run.is_deleted(index) })
}

/// An entry of a run: the position of its key and its index.
#[derive(Debug, Clone, Copy)]
struct Found {
    key: usize,
    index: usize,
}

/// Calls `found` for each probe that has a winner in this run.
fn match_run(
    order: RowOrder,
    run: &RunKeys,
    part: &SpinePart<'_>,
    visibility: &Visibility,
    mut found: impl FnMut(usize, Found),
) {
    let spine = part.spine();
    let (mut asked, mut held) = (part.keys().start, 0);
    let withdrawal_times = visibility.withdrawal_times();
    while asked < part.keys().end {
        let (Some(asked_key), Some(held_key)) = (spine.keys().get(asked), run.keys().get(held)) else {
            return;
        };
        if held_key < asked_key {
            held = run.keys().lower_bound(held, asked_key);
        } else if asked_key < held_key {
            asked = spine.keys().lower_bound(asked, held_key);
        } else {
            let probes = spine.probes_of(asked);
            let mut first = probes.start;
            // A row that is skipped after its withdrawal can be visible before, so the cursor begins again there.
            for times in withdrawal_times.split(spine.times_of(probes)) {
                let Some(mut cursor) = Cursor::new(run, run.rows_of(held), visibility) else { return };
                let mut undated = UndatedRows::new(order, run, held);
                for (probe, time) in (first..first + times.len()).zip(times).rev() {
                    let at = TimestampUs(*time);
                    let Some(last) = cursor.seek(at) else { break };
                    let index = undated.as_mut().map_or(last, |rows| rows.winner(last, at, visibility));
                    found(probe, Found { key: held, index });
                }
                first += times.len();
            }
            asked += 1;
            held += 1;
        }
    }
}

/// How many rows a cursor compares before it gallops.
const ROWS_BEFORE_GALLOP: usize = 12;

/// Walks the rows of one key from the highest rank down, for descending times.
struct Cursor<'a> {
    run: &'a RunKeys,
    visibility: &'a Visibility,
    /// Event times of the remaining rows.
    event_times: &'a [i64],
    /// The index of the first of them.
    first: usize,
    /// Whether a row can be invisible although its event time has been reached.
    may_be_late: bool,
}

impl<'a> Cursor<'a> {
    /// Returns `None` if the snapshot contains no row of the run.
    fn new(run: &'a RunKeys, rows: Range<usize>, visibility: &'a Visibility) -> Option<Self> {
        let all_committed = run.latest_commit() <= visibility.snapshot;
        let mut may_be_withdrawn = !visibility.withdrawals.is_empty();
        if let CommitTimes::Constant(commit_time) = run.times().commit {
            let withdrawn_from = visibility.withdrawn_from(commit_time);
            if !all_committed || withdrawn_from == Some(TimestampUs::MIN) {
                return None;
            }
            may_be_withdrawn = withdrawn_from.is_some();
        }
        Some(Self {
            run,
            visibility,
            first: rows.start,
            event_times: run.times().event.get(rows).expect("invariant: every key has rows"),
            may_be_late: !all_committed
                || may_be_withdrawn
                || visibility.uses_created_time()
                || visibility.uses_commit_time(),
        })
    }

    /// The last row visible at a time, which must be at or before that of the previous call.
    #[inline]
    fn seek(&mut self, at: TimestampUs) -> Option<usize> {
        self.drop_later_events(at);
        loop {
            let (_, earlier) = self.event_times.split_last()?;
            let last = self.first + earlier.len();
            if !self.may_be_late || self.visibility.admits(&self.run.rank(last), at) {
                return Some(last);
            }
            self.event_times = earlier;
        }
    }

    /// Skips the rows whose event time is after `at`. Often few rows are between two labels. These are counted, because the processor
    /// cannot predict where a loop would stop.
    #[inline]
    fn drop_later_events(&mut self, at: TimestampUs) {
        let count = |times: &[i64]| times.iter().map(|time| usize::from(*time > at.0)).sum::<usize>();
        let later = match self.event_times.last_chunk::<ROWS_BEFORE_GALLOP>() {
            Some(last) => count(last),
            None => count(self.event_times),
        };
        (self.event_times, _) = self.event_times.split_at(self.event_times.len() - later);
        if later == ROWS_BEFORE_GALLOP {
            self.gallop(at);
        }
    }

    /// Skips any number of rows whose event time is after `at`, with a galloping search from the end.
    fn gallop(&mut self, at: TimestampUs) {
        let times = self.event_times;
        let mut low = times.len();
        let mut step = 1;
        let mut high = times.len();
        while low > 0 {
            let probe = low.saturating_sub(step);
            if times.get(probe).is_some_and(|time| *time <= at.0) {
                low = probe;
                break;
            }
            high = probe;
            low = probe;
            step *= 2;
        }
        let between = times.get(low..high).expect("invariant: galloping keeps `low <= high <= times.len()`");
        let keep = low + between.partition_point(|time| *time <= at.0);
        (self.event_times, _) = times.split_at(keep);
    }
}
