//! Estimates the memory that lookups of a view of aggregates need, for its plan.

use lineate_replica::Replica;
use lineate_segment::segment::{SegmentInfo, TimeRange};
use lineate_types::{Aggregate, HistoryId, TimestampUs, ViewDefinition};

const MIB: f64 = 1024.0 * 1024.0;

/// Returns the lines about a view. There are none unless it has aggregates.
pub(super) fn describe(replica: &Replica, view: &ViewDefinition, cache_bytes: u64) -> Vec<String> {
    let Some(aggregates) = view.aggregates() else { return Vec::new() };
    let Some(window) = aggregates.features.iter().map(Aggregate::horizon).max() else { return Vec::new() };
    let per_event = lineate_online::bytes_per_event(aggregates);
    let events =
        events_since(replica, aggregates.events_history, replica.commands.now().saturating_sub(window));
    let bytes = events.saturating_mul(per_event as u64);
    let mut lines = vec![format!(
        "lookups need {per_event} bytes of memory for each event of the last {window}: now about {events} events, {:.1} MiB of \
         the {:.1} MiB in `cache_bytes`",
        bytes as f64 / MIB,
        cache_bytes as f64 / MIB
    )];
    if aggregates.reach().is_none() {
        let per_key = lineate_online::bytes_per_key(aggregates);
        lines.push(format!(
            "for `over: all`, they also need about {per_key} bytes for all older events of each key"
        ));
    }
    if bytes > cache_bytes {
        lines.push(
            "warning: these events do not fit, so lookups of the keys that are left out read their windows from disk; raise \
             `cache_bytes`, or shorten the longest window"
                .to_owned(),
        );
    }
    lines
}

/// Estimates the rows of a history from an event time on, without reading a segment.
fn events_since(replica: &Replica, history: HistoryId, since: TimestampUs) -> u64 {
    let (sealed, unsealed): (u64, Vec<_>) = {
        let rows = replica.rows();
        let Some(history) = rows.history(history) else { return 0 };
        let sealed = history.sealed.values().map(|run| rows_since(&run.segment, since));
        (sealed.sum(), history.unsealed().map(|(_, run)| run.rows.unsorted()).collect())
    };
    sealed + unsealed.iter().map(|run| (run.rows() - run.rows_before(since)) as u64).sum::<u64>()
}

/// Assumes that the rows of a segment are spread evenly over its event times.
fn rows_since(segment: &SegmentInfo, since: TimestampUs) -> u64 {
    let TimeRange { min, max } = segment.event_times;
    if since <= min {
        return segment.rows;
    }
    if since > max {
        return 0;
    }
    let share = max.0.abs_diff(since.0) as f64 / max.0.abs_diff(min.0) as f64;
    (segment.rows as f64 * share).ceil() as u64
}
