//! Counts rows of a history by commit time and bucket. Most segments are counted by their descriptions alone.

use std::ops::Range;

use lineate_segment::{
    run::{RowSource, RunKeys, UnsortedRun},
    segment::SegmentInfo,
};
use lineate_types::{HistoryId, TimestampUs, Withdrawals, limits};

use crate::{Result, cancellation::Cancellation, replica::Replica};

/// Rows whose keys and times are read at a time, roughly.
const STEP_ROWS: u64 = 1024 * 1024;

/// Rows of a view that were committed within some time, of the entities in some buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowRange {
    /// Rows with this commit time or an earlier one are not included.
    pub after: TimestampUs,
    /// Rows with a later commit time are not included.
    pub up_to: TimestampUs,
    /// The buckets, end exclusive.
    pub buckets: Range<u16>,
}

/// Returns the number of rows in each range that are not withdrawn by now. Blocks.
///
/// # Errors
/// A segment is missing or damaged, or the work is cancelled.
pub fn count_rows(
    replica: &Replica,
    history: HistoryId,
    ranges: &[RowRange],
    cancellation: &Cancellation,
) -> Result<Vec<u64>> {
    let withdrawals = replica.meta().withdrawn(history);
    count_rows_without(replica, history, ranges, withdrawals, cancellation)
}

/// Like [`count_rows`], as if these were the withdrawn rows.
///
/// # Errors
/// Those of [`count_rows`].
pub fn count_rows_without(
    replica: &Replica,
    history: HistoryId,
    ranges: &[RowRange],
    withdrawals: Withdrawals,
    cancellation: &Cancellation,
) -> Result<Vec<u64>> {
    let mut counted = CountedRanges { ranges, rows: vec![0; ranges.len()], withdrawals };
    // Only needed while opening: open segments remain readable.
    let opening = replica.blobs.pin();
    let (segments, unsealed): (Vec<SegmentInfo>, Vec<UnsortedRun>) = match replica.rows().history(history) {
        None => return Ok(counted.rows),
        Some(history) => (
            history.sealed.values().map(|sealed| sealed.segment.clone()).collect(),
            history.unsealed().map(|(_, run)| run.rows.unsorted()).collect(),
        ),
    };
    let mut to_read = Vec::new();
    for info in &segments {
        if !counted.add_segment(info) {
            to_read.push(replica.blobs.open_segment(info)?);
        }
    }
    drop(opening);
    for segment in to_read {
        for buckets in steps(segment.info()) {
            counted.add(&*segment.keys_in(buckets.clone())?, buckets, cancellation)?;
        }
    }
    for run in unsealed {
        counted.add(&*run.sort()?.keys()?, 0..limits::BUCKETS, cancellation)?;
    }
    Ok(counted.rows)
}

/// Splits the buckets of a segment so that the keys and times of each step take little memory.
fn steps(info: &SegmentInfo) -> impl Iterator<Item = Range<u16>> {
    let (first, end) = (info.first_bucket.0, info.last_bucket.0 + 1);
    let rows_per_bucket = (info.rows / u64::from(end.saturating_sub(first)).max(1)).max(1);
    let step = u16::try_from(STEP_ROWS / rows_per_bucket).unwrap_or(u16::MAX).max(1);
    (first..end).step_by(usize::from(step)).map(move |start| start..start.saturating_add(step).min(end))
}

/// The number of rows in some ranges, so far.
struct CountedRanges<'r> {
    ranges: &'r [RowRange],
    rows: Vec<u64>,
    withdrawals: Withdrawals,
}

impl CountedRanges<'_> {
    /// Adds the rows of a segment if its description says in which ranges they are. Returns false if the segment has to be read.
    fn add_segment(&mut self, info: &SegmentInfo) -> bool {
        let Some(commits) = info.commit_times() else { return false };
        let (first, last) = (info.first_bucket.0, info.last_bucket.0);
        let overlaps = |range: &RowRange| {
            range.after < commits.max
                && commits.min <= range.up_to
                && range.buckets.start <= last
                && first < range.buckets.end
        };
        let has_all = |range: &RowRange| {
            range.after < commits.min
                && commits.max <= range.up_to
                && range.buckets.start <= first
                && last < range.buckets.end
        };
        if info.is_withdrawn(&self.withdrawals) {
            return true;
        }
        let is_mixed = info.has_withdrawn(&self.withdrawals);
        if self.ranges.iter().any(|range| overlaps(range) && (is_mixed || !has_all(range))) {
            return false;
        }
        for (_, rows) in self.ranges.iter().zip(&mut self.rows).filter(|(range, _)| has_all(range)) {
            *rows += info.rows;
        }
        true
    }

    /// Adds the rows of a run in some buckets.
    ///
    /// # Errors
    /// The work is cancelled.
    fn add(&mut self, run: &RunKeys, buckets: Range<u16>, cancellation: &Cancellation) -> Result<()> {
        for bucket in buckets {
            let keys = run.keys().first_of_bucket(bucket)..run.keys().first_of_bucket(bucket + 1);
            if keys.is_empty() {
                continue;
            }
            let ranges = self.ranges.iter().zip(&mut self.rows);
            let mut here: Vec<(&RowRange, &mut u64)> =
                ranges.filter(|(range, _)| range.buckets.contains(&bucket)).collect();
            for key in keys {
                cancellation.check()?;
                for entry in run.rows_of(key) {
                    let committed = run.commit_time(entry);
                    if self.withdrawals.has(committed) {
                        continue;
                    }
                    for (range, rows) in &mut here {
                        **rows += u64::from(range.after < committed && committed <= range.up_to);
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lineate_segment::segment::{SegmentCommit, TimeRange};
    use lineate_types::{Bucket, Hash};

    use super::*;

    fn segment(rows: u64, buckets: Range<u16>, commits: (i64, i64)) -> SegmentInfo {
        let times = TimeRange { min: TimestampUs(commits.0), max: TimestampUs(commits.1) };
        SegmentInfo {
            segment: Hash::of(b"rows"),
            segment_bytes: 1,
            key_index: Hash::of(b"keys"),
            key_index_bytes: 1,
            history: HistoryId(1),
            rows,
            keys: rows,
            tombstones: 0,
            first_bucket: Bucket(buckets.start),
            last_bucket: Bucket(buckets.end - 1),
            event_times: times,
            created_times: None,
            commit: SegmentCommit::Column(times),
        }
    }

    fn range(after: i64, up_to: i64, buckets: Range<u16>) -> RowRange {
        RowRange { after: TimestampUs(after), up_to: TimestampUs(up_to), buckets }
    }

    #[test]
    fn only_segments_across_the_end_of_a_range_are_read() {
        let ranges = [range(0, 10, 0..1024), range(10, 20, 0..512), range(10, 20, 512..1024)];
        let mut counted =
            CountedRanges { ranges: &ranges, rows: vec![0; 3], withdrawals: Withdrawals::default() };
        assert!(counted.add_segment(&segment(5, 0..1024, (1, 10))));
        assert!(counted.add_segment(&segment(7, 64..128, (11, 20))));
        assert!(counted.add_segment(&segment(9, 0..1024, (21, 30))), "in no range");
        for (buckets, commits) in [(0..64, (10, 11)), (500..600, (12, 13)), (0..64, (20, 21))] {
            assert!(!counted.add_segment(&segment(1, buckets, commits)));
        }
        assert_eq!(counted.rows, [5, 7, 0]);
    }

    #[test]
    fn large_segments_are_read_in_steps() {
        let steps_of = |rows, buckets| steps(&segment(rows, buckets, (1, 1))).collect::<Vec<_>>();
        let all = 0..limits::BUCKETS;
        assert_eq!(steps_of(10, all.clone()), [all]);
        assert_eq!(steps_of(64 * STEP_ROWS, 64..128).len(), 64);
        assert_eq!(steps_of(3 * STEP_ROWS, 0..64), [0..21, 21..42, 42..63, 63..64]);
    }
}
