//! Estimates the memory that lookups of a view of aggregates need, for its plan.

use lineate_online::WindowMemory;
use lineate_replica::Replica;
use lineate_segment::segment::{SegmentInfo, TimeRange};
use lineate_state::catalog::Change;
use lineate_types::{Aggregate, DurationUs, HistoryId, Notice, NoticeCode, TimestampUs, ViewDefinition};

const MIB: f64 = 1024.0 * 1024.0;
/// Large keys keep the events of this long.
const DAY: DurationUs = DurationUs(86_400_000_000);

/// Adds the lines about a view to its change. There are none unless it has aggregates.
pub(super) fn describe(replica: &Replica, view: &ViewDefinition, cache_bytes: u64, change: &mut Change) {
    let Some(aggregates) = view.aggregates() else { return };
    let Some(window) = aggregates.features.iter().map(Aggregate::horizon).max() else { return };
    let Some(memory) = WindowMemory::of(aggregates) else { return };
    let WindowMemory { per_event, per_key, large_key, per_folded_event, .. } = memory;
    let now = replica.commands.now();
    let events_within =
        |time: DurationUs| events_since(replica, aggregates.events_history, now.saturating_sub(time));
    let events = events_within(window);
    let bytes = events.saturating_mul(per_event as u64);
    let mut lines = vec![format!(
        "lookups need {per_event} bytes of memory for each event of the last {window}: now about {events} events, {:.1} MiB of \
         the {:.1} MiB in `cache_bytes`, which all served views share",
        bytes as f64 / MIB,
        cache_bytes as f64 / MIB
    )];
    if aggregates.reach().is_none() {
        lines.push(format!(
            "for `over: all`, they also need about {per_key} bytes for all older events of each key"
        ));
    }

    // Without events, the memory is no news.
    if events == 0 {
        change.background.extend_from_slice(&lines);
    }

    // No key is large while the view has few events.
    let keeper = memory
        .unsummarized
        .iter()
        .filter_map(|position| view.features.get(*position).zip(aggregates.features.get(*position)));
    let keeper = keeper.max_by_key(|(_, aggregate)| aggregate.horizon());
    let kept = keeper.map_or(DAY, |(_, aggregate)| aggregate.horizon().max(DAY));
    let mut least_bytes = bytes;
    if events > large_key as u64 {
        let large = format!("a key with more than {large_key} such events");
        if window > kept {
            let folded = events.saturating_sub(events_within(kept));
            least_bytes -= folded * per_event.saturating_sub(per_folded_event) as u64;
            let unit = if per_folded_event == 1 { "byte" } else { "bytes" };
            lines.push(format!(
                "{large} needs only about {per_folded_event} {unit} for each that is older than {kept}: {:.1} MiB in all, if \
                 every key is so large, and some hundred events for each key and window",
                least_bytes as f64 / MIB
            ));
        }
        lines.extend(keeper.filter(|(_, aggregate)| aggregate.horizon() > DAY).map(
            |(feature, aggregate)| {
                format!(
                    "`{}` has no summary, so even {large} keeps each one of the last {}",
                    feature.name,
                    aggregate.horizon()
                )
            },
        ));
    }

    if bytes > cache_bytes {
        let unless = if least_bytes <= cache_bytes { " unless most belong to such keys" } else { "" };
        let message = format!(
            "these events do not fit{unless}, so lookups of the keys that are left out read their windows from disk; raise \
             `cache_bytes`, or shorten the longest window"
        );
        change.notices.push(Notice::new(NoticeCode::CacheTooSmall, message));
    }
    change.details.extend(lines);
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
