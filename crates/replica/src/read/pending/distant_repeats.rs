//! Counts the rows of a large load that a row in another of its segments replaces. Sorting only finds those within a segment.
//!
//! Only segments that share buckets and event times are opened. Ids are only read where keys and times collide.

use std::{ops::Range, sync::Arc};

use arrow::datatypes::{Schema, SchemaRef};
use lineate_segment::{
    run::{KeyRef, RunKeys},
    segment::SegmentInfo,
    versions::{EventIds, id_fields},
};
use lineate_types::{BucketRange, EventIdentity, TimestampUs, ViewDefinition};

use super::{LoadCount, STEP_ROWS, open};
use crate::{Cancellation, Result, read::HistoryRuns, replica::Replica};

/// The most rows that are compared at a time. Only a step with very frequent keys has more, and it is skipped.
const MOST_STEP_ROWS: usize = 4 * 1024 * 1024;

/// The number of a row in its run, and that of the group of rows with its key and times.
type TiedRow = (u32, usize);

/// Counts the rows of some uncommitted segments that have the key, times and id of a row in a later one. Rows that share these within a
/// segment count once. Blocks. Internal.
///
/// # Errors
/// A segment is missing or damaged, or the caller disconnected.
pub fn distant_repeats(
    replica: &Replica,
    view: &ViewDefinition,
    segments: &[SegmentInfo],
    cancellation: &Cancellation,
) -> Result<LoadCount> {
    let mut count = LoadCount::default();
    if view.identity == Some(EventIdentity::Row) {
        return Ok(count);
    }
    let ids = Arc::new(Schema::new(id_fields(view).unwrap_or_default()));
    for range in BucketRange::all() {
        let rivals = sharing_times(segments, range);
        let first = rivals.iter().map(|info| info.first_bucket.0).min();
        let end = rivals.iter().map(|info| info.last_bucket.0 + 1).max();
        let Some((first, end)) = first.zip(end) else { continue };
        let steps = rivals.iter().map(|info| info.rows).sum::<u64>().div_ceil(STEP_ROWS).max(1);
        let width = (u64::from(end - first) / steps).max(1) as u16;
        let runs = open(replica, &rivals, TimestampUs(0))?;
        for start in (first..end).step_by(width.into()) {
            cancellation.check()?;
            match count_in(&runs, &(start..end.min(start + width)), &ids)? {
                Some(rows) => count.rows += rows,
                None => count.is_partial = true,
            }
        }
    }
    Ok(count)
}

/// The segments of a range whose event times overlap those of another one.
fn sharing_times(segments: &[SegmentInfo], range: BucketRange) -> Vec<&SegmentInfo> {
    let all: Vec<&SegmentInfo> = segments.iter().filter(|info| info.bucket_range() == Some(range)).collect();
    let has_rival = |info: &&SegmentInfo| {
        let times = all.iter().map(|other| other.event_times);
        times.filter(|other| other.min <= info.event_times.max && info.event_times.min <= other.max).count()
            > 1
    };
    all.iter().copied().filter(has_rival).collect()
}

/// Counts the repeats in some buckets. Returns `None` if these have too many rows.
fn count_in(runs: &HistoryRuns, buckets: &Range<u16>, ids: &SchemaRef) -> Result<Option<u64>> {
    let mut keys: Vec<Arc<RunKeys>> = Vec::new();
    let mut read = 0;
    for run in runs {
        let of_run = run.keys_in(buckets.clone())?;
        read += of_run.rows();
        if read > MOST_STEP_ROWS {
            return Ok(None);
        }
        keys.push(of_run);
    }
    let has_ids = !ids.fields().is_empty();
    let tied = tied_rows(&keys, buckets, has_ids);
    let mut event_ids = Vec::new();
    for (run, tied) in runs.iter().zip(&tied) {
        let rows: Vec<u32> = tied.iter().map(|(row, _)| *row).collect();
        let columns =
            if has_ids && !rows.is_empty() { run.gather(&rows, ids)?.columns().to_vec() } else { Vec::new() };
        event_ids.push(EventIds::of(&columns)?);
    }
    // A row without an id is an event of its own.
    let mut versions: Vec<((usize, &[u8]), usize)> = Vec::new();
    for (run, (tied, ids)) in tied.iter().zip(&event_ids).enumerate() {
        versions.extend(
            tied.iter().enumerate().filter_map(|(at, (_, group))| Some(((*group, ids.get(at)?), run))),
        );
    }
    versions.sort_unstable();
    versions.dedup();
    Ok(Some(versions.windows(2).filter(|pair| pair[0].0 == pair[1].0).count() as u64))
}

/// For each run, the rows that have the key and times of a row in another run, ascending.
fn tied_rows(runs: &[Arc<RunKeys>], buckets: &Range<u16>, skips_deletions: bool) -> Vec<Vec<TiedRow>> {
    let mut keys: Vec<(KeyRef<'_>, usize, usize)> = Vec::new();
    for (number, run) in runs.iter().enumerate() {
        let wanted = run.keys().iter().enumerate().filter(|(_, key)| buckets.contains(&key.bucket.0));
        keys.extend(wanted.map(|(position, key)| (key, number, position)));
    }
    keys.sort();
    let mut tied: Vec<Vec<TiedRow>> = vec![Vec::new(); runs.len()];
    let mut rows: Vec<(TimestampUs, Option<TimestampUs>, usize, u32)> = Vec::new();
    let mut groups = 0;
    for of_key in keys.chunk_by(|one, next| one.0 == next.0).filter(|of_key| of_key.len() > 1) {
        rows.clear();
        for &(_, number, position) in of_key {
            let run = &runs[number];
            let entries = run.rows_of(position).filter(|entry| !(skips_deletions && run.is_deleted(*entry)));
            rows.extend(entries.map(|entry| {
                (run.event_time(entry), run.created_time(entry), number, run.row_number(position, entry))
            }));
        }
        rows.sort();
        for group in rows.chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
            if matches!(group, [first, .., last] if first.2 != last.2) {
                for &(_, _, number, row) in group {
                    tied[number].push((row, groups));
                }
                groups += 1;
            }
        }
    }
    for of_run in &mut tied {
        of_run.sort_unstable();
    }
    tied
}
