//! Finds ids that a write has at other event times than its view: in a sample, unless the view declares them unique, and otherwise
//! among the rows that were written during a load.

use std::{cell::Cell, collections::BTreeSet, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::TimestampMicrosecondType,
};
use foldhash::{HashMap, HashSet};
use lineate_segment::{
    Rank,
    merge::ScannedKeys,
    run::{EncodedKeys, KeyRef},
    schema::ViewSchema,
    segment::{SegmentInfo, TimeRange},
    versions::id_fields,
};
use lineate_types::{DurationUs, EntityKey, TimestampUs, ViewDefinition, Withdrawals, limits};

use super::{
    EventName, VersionTimes, event_names,
    loads::{PENDING, period_of},
    search::{for_each_id, scan_runs},
};
use crate::{
    Result,
    read::{
        RowRange, ViewRows, WantedRows,
        pending::{
            load_step::{LoadStep, steps},
            open, overlapping, ranks_of,
            stored_versions::schema_of_ids,
        },
    },
    replica::Replica,
};

/// The rows whose ids are sought at other times.
const SAMPLED_ROWS: usize = 256;
/// How far around the event times of a write they are sought, at least.
const LEAST_MARGIN: DurationUs = DurationUs(86_400_000_000);

/// Whether a view has got an id of some uncommitted segments at another event time since they were dated. The load has not deleted the event
/// there, and can outrank a deletion at its own time. Blocks.
///
/// # Errors
/// A segment is missing or damaged.
pub fn has_moved_since(
    replica: &Replica,
    view: &ViewDefinition,
    segments: &[SegmentInfo],
    dated_up_to: TimestampUs,
) -> Result<bool> {
    let later = RowRange { after: dated_up_to, up_to: TimestampUs::MAX, buckets: 0..limits::BUCKETS };
    let written = ViewRows::open_range(replica, Arc::new(view.clone()), &later)?;
    let schema = schema_of_ids(view);
    let mut has_moved = false;
    for buckets in steps(later.buckets, written.statistics(&[])?.rows) {
        // The event times of each id, with whether the row is a deletion.
        let mut written_times: HashMap<EventName, HashSet<(TimestampUs, bool)>> = HashMap::default();
        let is_later = |_: KeyRef<'_>, rank: &Rank| rank.commit_time > dated_up_to;
        scan_runs(
            &written.runs_in(&buckets),
            ScannedKeys::Buckets(buckets.clone()),
            &schema,
            is_later,
            |rows| {
                let names = event_names(view, &schema, rows, VersionTimes::Any)?;
                let deleted = rows.column(schema.deleted()).as_boolean().values();
                for ((name, rank), is_deleted) in names.into_iter().zip(ranks_of(rows, &schema)).zip(deleted)
                {
                    let Some(name) = name else { continue };
                    written_times.entry(name).or_default().insert((rank.event_time, is_deleted));
                }
                Ok(())
            },
        )?;
        if written_times.is_empty() {
            continue;
        }
        let loaded = open(replica, &overlapping(segments, &buckets), PENDING)?;
        for_each_id(view, &loaded, &written_times.keys().cloned().collect(), |event, rank, is_deleted| {
            let times = &written_times[event];
            let lacks_loaded_time = times.iter().all(|(time, _)| *time != rank.event_time);
            let counts_elsewhere =
                times.iter().any(|(time, is_deletion)| *time != rank.event_time && !is_deletion);
            has_moved |= !is_deleted && (lacks_loaded_time || counts_elsewhere);
        })?;
    }
    Ok(has_moved)
}

/// Like [`has_moved_ids`], for some uncommitted segments. Blocks.
///
/// # Errors
/// A segment is missing or damaged.
pub fn load_has_moved_ids(
    replica: &Replica,
    view: &ViewDefinition,
    segments: &[SegmentInfo],
    replaced: &Withdrawals,
) -> Result<bool> {
    let first_bucket = segments.iter().map(|info| info.first_bucket.0).min();
    let Some((period, first_bucket)) = period_of(segments).zip(first_bucket) else { return Ok(false) };
    if id_fields(view).is_none_or(|ids| ids.is_empty()) {
        return Ok(false);
    }
    let loaded_rows: u64 = segments.iter().map(|info| info.rows).sum();
    let width = (u64::from(limits::BUCKETS) * SAMPLED_ROWS as u64).div_ceil(loaded_rows.max(1));
    let buckets = first_bucket..(u64::from(first_bucket) + width).min(limits::BUCKETS.into()) as u16;
    let loaded = open(replica, &overlapping(segments, &buckets), PENDING)?;
    let schema = schema_of_ids(view);
    let taken = Cell::new(0);
    let is_sampled = |_: KeyRef<'_>, _: &Rank| taken.replace(taken.get() + 1) < SAMPLED_ROWS;
    let mut has_moved = false;
    scan_runs(&loaded, ScannedKeys::Buckets(buckets), &schema, is_sampled, |rows| {
        has_moved |= has_moved_ids(replica, view, (&schema, rows), period, replaced)?;
        Ok(())
    })?;
    Ok(has_moved)
}

/// Whether most ids among the first rows of a write are stored at another event time, although no id seems to recur. `period` has the
/// event times of the write. Ignores the `replaced` commits. Blocks.
///
/// # Errors
/// A segment is missing or damaged.
pub fn has_moved_ids(
    replica: &Replica,
    view: &ViewDefinition,
    (schema, rows): (&ViewSchema, &RecordBatch),
    period: TimeRange,
    replaced: &Withdrawals,
) -> Result<bool> {
    let rows = rows.slice(0, rows.num_rows().min(SAMPLED_ROWS));
    let event_times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>().values();
    let mut written: HashMap<EventName, BTreeSet<i64>> = HashMap::default();
    for (name, time) in event_names(view, schema, &rows, VersionTimes::Any)?.into_iter().zip(event_times) {
        let Some(name) = name else { continue };
        written.entry(name).or_default().insert(*time);
    }

    // A corrected time is near the wrong one, so the rest of a long history stays closed. So do very frequent keys.
    let margin = DurationUs(period.max.0.saturating_sub(period.min.0)).max(LEAST_MARGIN);
    let event_times =
        TimeRange { min: period.min.saturating_sub(margin), max: period.max.saturating_add(margin) };
    let encoded = EncodedKeys::of(&rows, schema)?;
    let keys: Vec<KeyRef<'_>> = encoded.iter().collect::<BTreeSet<_>>().into_iter().collect();
    let listed = keys.iter().filter_map(|key| EntityKey::from_bytes(key.bytes.to_vec()).ok()).collect();
    let wanted = WantedRows { keys: Some(listed), event_times, ..WantedRows::EVERYTHING };
    let stored = ViewRows::open(replica, Arc::new(view.clone()), TimestampUs::MAX, wanted, &Arc::default())?;
    if stored.runs().is_empty()
        || LoadStep::read(stored.runs(), &(0..limits::BUCKETS), Some(&keys))?.is_none()
    {
        return Ok(false);
    }

    // A writer that deletes an event knows that its correction is another one.
    let sampled: HashSet<EventName> = written.keys().cloned().collect();
    let mut stored_times: HashMap<&EventName, BTreeSet<i64>> = HashMap::default();
    let mut has_deletions = rows.column(schema.deleted()).as_boolean().true_count() > 0;
    for_each_id(view, stored.runs(), &sampled, |event, rank, is_deleted| {
        if !stored.withdrawals().has(rank.commit_time) && !replaced.has(rank.commit_time) {
            stored_times.entry(event).or_default().insert(rank.event_time.0);
            has_deletions |= is_deleted;
        }
    })?;
    let ids_recur = written.values().chain(stored_times.values()).any(|times| times.len() > 1);
    let moved = stored_times.iter().filter(|(event, times)| written[**event] != **times).count();
    Ok(!has_deletions && !ids_recur && 2 * moved > sampled.len())
}
