//! Finds the event times at which a history may have rows, so that pushes for other times need no search.

use std::sync::Arc;

use lineate_replica::{
    Replica,
    event_turns::EventTimeCover,
    read::{ViewRows, WantedRows},
};
use lineate_segment::segment::TimeRange;
use lineate_types::{BucketRange, DurationUs, HistoryId, TimestampUs};

use crate::Result;

/// How far the clock of a client may be ahead before its events count as in the future.
const CLOCK_LEAD: DurationUs = DurationUs(10_000_000);

/// The latest event time that is not in the future.
pub(super) fn present(replica: &Replica) -> TimestampUs {
    replica.commands.now().saturating_add(CLOCK_LEAD)
}

/// Covers the event times of a history that gets no rows meanwhile. Only reads the runs with events in the future. Blocks.
pub(super) fn stored_times(replica: &Replica, history: HistoryId) -> EventTimeCover {
    let present = present(replica);
    let mut cover = EventTimeCover::default();
    let of_runs = latest_of_runs(replica, history);
    // If a run cannot be read, its latest time stands for it. Only a push that needs its rows fails then.
    let has_read_future = of_runs.iter().any(|latest| *latest > present)
        && matches!(add_runs_with_future(replica, history, present, &mut cover), Ok(true));
    // The runs are listed again, because an erasure may have taken the events in the future out of one.
    for latest in of_runs.into_iter().chain(latest_of_runs(replica, history)) {
        if latest <= present || !has_read_future {
            cover.add_up_to(latest);
        }
    }
    cover
}

/// The latest event time of each run.
fn latest_of_runs(replica: &Replica, history: HistoryId) -> Vec<TimestampUs> {
    let rows = replica.rows();
    let Some(history) = rows.history(history) else { return Vec::new() };
    let sealed = history.sealed.values().map(|run| run.segment.event_times.max);
    sealed.chain(history.unsealed().filter_map(|(_, run)| run.rows.latest_event_time())).collect()
}

/// Adds all times of the runs that reach into the future. Gives up and returns false if too many of them are there.
fn add_runs_with_future(
    replica: &Replica,
    history: HistoryId,
    present: TimestampUs,
    cover: &mut EventTimeCover,
) -> Result<bool> {
    let view = replica.rows().newest_view(history).map(|view| view.definition.clone());
    let Some(view) = view else { return Ok(false) };
    let event_times = TimeRange { min: present, max: TimestampUs::MAX };
    let wanted = WantedRows { event_times, ..WantedRows::EVERYTHING };
    let rows = ViewRows::open(replica, view, TimestampUs::MAX, wanted, &Arc::default())?;
    for range in BucketRange::all() {
        let buckets = range.buckets();
        for run in rows.runs_in(&buckets) {
            let held = run.keys_in(buckets.clone())?;
            // A run in memory returns the keys of all buckets.
            let keys = held.keys().first_of_bucket(buckets.start)..held.keys().first_of_bucket(buckets.end);
            for entry in keys.flat_map(|position| held.rows_of(position)) {
                cover.add(held.event_time(entry), present);
            }
            if cover.covers_up_to(present) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
