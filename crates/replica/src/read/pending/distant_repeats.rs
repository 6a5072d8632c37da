//! Counts the rows of a large load that a row in another of its segments replaces. Sorting only finds those within a segment.
//!
//! Only segments that share buckets and event times are opened. Ranges of buckets are compared in parallel.

use std::{panic::resume_unwind, sync::Arc, thread};

use arrow::datatypes::{Schema, SchemaRef};
use lineate_segment::{segment::SegmentInfo, versions::id_fields};
use lineate_types::{BucketRange, EventIdentity, TimestampUs, ViewDefinition, limits};
use parking_lot::Mutex;

use super::{
    LoadCount,
    load_step::{LoadStep, MOST_STEP_ROWS, steps},
    open,
};
use crate::{Cancellation, Result, replica::Replica};

/// The most segments that several threads hold open together. Each takes two file descriptors.
const OPEN_SEGMENTS: usize = 256;

struct RepeatSearch<'a> {
    replica: &'a Replica,
    cancellation: &'a Cancellation,
    ids: SchemaRef,
    /// Held while a step with very frequent keys is compared, because that takes much memory.
    large_step: Mutex<()>,
}

/// Counts the rows of some uncommitted segments that have the key, times and id of a row in a later one. Rows that share these within a
/// segment count once. Blocks.
///
/// # Errors
/// A segment is missing or damaged, or the caller disconnected.
pub fn distant_repeats(
    replica: &Replica,
    view: &ViewDefinition,
    segments: &[SegmentInfo],
    cancellation: &Cancellation,
) -> Result<LoadCount> {
    let mut ranges: Vec<_> = BucketRange::all().map(|range| sharing_times(segments, range)).collect();
    ranges.retain(|rivals| !rivals.is_empty());
    if ranges.is_empty() || view.identity == Some(EventIdentity::Row) {
        return Ok(LoadCount::default());
    }
    let ids = Arc::new(Schema::new(id_fields(view).unwrap_or_default()));
    let search = &RepeatSearch { replica, cancellation, ids, large_step: Mutex::new(()) };
    let most_segments = ranges.iter().map(Vec::len).fold(1, usize::max);
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let threads = cores.min(OPEN_SEGMENTS / most_segments).clamp(1, limits::LOAD_THREADS);
    thread::scope(|scope| -> Result<LoadCount> {
        let shares = ranges.chunks(ranges.len().div_ceil(threads));
        let workers: Vec<_> = shares.map(|share| scope.spawn(move || search.count_in(share))).collect();
        let mut count = LoadCount::default();
        for worker in workers {
            let of_share = worker.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            count.rows += of_share.rows;
            count.is_partial |= of_share.is_partial;
        }
        Ok(count)
    })
}

impl RepeatSearch<'_> {
    /// Counts the repeats among the segments of each of some ranges.
    fn count_in(&self, ranges: &[Vec<&SegmentInfo>]) -> Result<LoadCount> {
        let mut count = LoadCount::default();
        for rivals in ranges {
            let first = rivals.iter().map(|info| info.first_bucket.0).fold(limits::BUCKETS, u16::min);
            let end = rivals.iter().map(|info| info.last_bucket.0 + 1).fold(0, u16::max);
            let runs = open(self.replica, rivals, TimestampUs(0))?;
            for buckets in steps(first..end, rivals.iter().map(|info| info.rows).sum()) {
                self.cancellation.check()?;
                let Some(step) = LoadStep::read(&runs, &buckets, None)? else {
                    count.is_partial = true;
                    continue;
                };
                let is_large = step.rows() > MOST_STEP_ROWS / limits::LOAD_THREADS;
                let _alone = is_large.then(|| self.large_step.lock());
                count.rows += step.count_repeats(&self.ids)?;
            }
        }
        Ok(count)
    }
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
