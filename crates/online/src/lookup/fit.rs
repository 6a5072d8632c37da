//! Says when the rows that services read do not fit into memory.

use std::time::Duration;

use lineate_segment::segment::{SegmentCommit, SegmentInfo};
use lineate_types::{BucketRange, BucketRanges, HistoryId, TimestampUs};
use tokio::time::timeout;

use super::Online;
use crate::table::Table;

const MIB: f64 = 1024.0 * 1024.0;
/// How long the report of a load waits to learn whether its rows fit.
const MERGE_WAIT: Duration = Duration::from_secs(10);

impl Online {
    /// What to tell an operator if keys that have not expired were left out of the hot table.
    pub fn memory_warning(&self) -> Option<String> {
        let now = self.present().at;
        self.advice().filter(|_| self.hot().tables().iter().any(|table| table.lacks_live_keys(now)))
    }

    /// Whether every table is filled, and has all keys that have not expired.
    pub fn has_all_in_memory(&self) -> bool {
        let now = self.present().at;
        let is_filled = |table: &Table| table.coverage(|coverage| coverage.has_begun() && !coverage.is_new());
        self.hot().tables().iter().all(|table| is_filled(table) && !table.lacks_live_keys(now))
    }

    /// Like [`Self::memory_warning`], for the writer of a load, if services read its rows. Their size is estimated. If it depends on their
    /// keys whether they fit, this waits some seconds for them to be merged.
    pub async fn memory_warning_of_load(&self, commit_time: TimestampUs) -> Option<String> {
        let (advice, now, ranges) = (self.advice()?, self.present().at, self.nodes.filled_ranges());
        let (mut changed, mut surely_loaded, mut loaded, mut held) = (Vec::new(), 0, 0, 0);
        for table in self.hot().tables() {
            let segments = self.segments_of_load(table.read_history(), commit_time);
            let bytes = estimated_bytes(&table, &segments, ranges, now);
            loaded += bytes;
            surely_loaded += match &table {
                // It depends on their keys how many events need only a summary.
                Table::Events(events) if events.shape.unsummarized().is_empty() => {
                    bytes / events.bytes_of(1) as u64 * events.shape.bytes_per_folded_event() as u64
                }
                _ => bytes,
            };
            held += table.bytes() as u64;
            changed.extend((!segments.is_empty()).then_some(table));
        }
        let usable = self.hot().usable_bytes() as u64;
        let lacks_keys = || changed.iter().any(|table| table.lacks_live_keys(self.present().at));
        if surely_loaded <= usable && loaded + held > usable {
            let is_merged =
                || changed.iter().all(|table| table.coverage(|coverage| !coverage.needs_work(ranges)));
            // This is sent whenever the tables have no more work.
            let mut worked = self.caches.is_filled.subscribe();
            let waiting = async { while !lacks_keys() && !is_merged() && worked.changed().await.is_ok() {} };
            if timeout(MERGE_WAIT, waiting).await.is_err() {
                tracing::debug!("a load is reported before it is known whether its rows fit into memory");
                surely_loaded = loaded;
            }
        }
        (surely_loaded > usable || lacks_keys()).then_some(advice)
    }

    fn segments_of_load(&self, history: HistoryId, commit_time: TimestampUs) -> Vec<SegmentInfo> {
        let rows = self.replica.rows();
        let sealed = rows.history(history).into_iter().flat_map(|history| history.sealed.values());
        let segments = sealed.map(|sealed| &sealed.segment);
        segments.filter(|info| info.commit == SegmentCommit::At(commit_time)).cloned().collect()
    }

    /// `None` if the store was opened without a cache, as it is for a single command.
    fn advice(&self) -> Option<String> {
        let capacity = Some(self.hot().capacity_bytes()).filter(|bytes| *bytes > 0)?;
        Some(format!(
            "the rows that services read do not fit into the {:.1} MiB of `cache_bytes`, so keys that were not looked up lately are \
             read from disk, which is slower; raise `cache_bytes`, or serve fewer rows with a shorter `ttl` or shorter windows",
            capacity as f64 / MIB
        ))
    }
}

/// The memory that a table needs for the live rows in some ranges of some segments.
fn estimated_bytes(table: &Table, segments: &[SegmentInfo], ranges: BucketRanges, now: TimestampUs) -> u64 {
    let oldest = match table {
        Table::Rows(history) => history.read().expired_before(now),
        Table::Events(events) => now.saturating_sub(events.plan.windows().horizon()),
    };
    let of_range = |range: BucketRange| {
        let shares = segments.iter().map(|info| (info, live_rows(info, range, oldest)));
        match table {
            // The segments of a range can have the same keys.
            Table::Rows(history) => {
                let keys = shares.map(|(info, rows)| info.keys * rows / info.rows.max(1)).max();
                keys.unwrap_or(0) * history.key_bytes() as u64
            }
            Table::Events(events) => {
                let keys_of = |info: &SegmentInfo| {
                    info.keys * live_rows(info, range, TimestampUs::MIN) / info.rows.max(1)
                };
                let keys = segments.iter().map(keys_of).max().unwrap_or(0);
                shares.map(|(_, rows)| rows).sum::<u64>() * events.bytes_of(1) as u64
                    + keys * events.bytes_of_folds(1) as u64
            }
        }
    };
    BucketRange::all().filter(|range| ranges.contains(*range)).map(of_range).sum()
}

/// The rows of a segment in a range from an event time on, if they are spread evenly over its times.
fn live_rows(info: &SegmentInfo, range: BucketRange, oldest: TimestampUs) -> u64 {
    let (rows, times) = (info.share_of(&range.buckets()).len() as u64, info.event_times);
    match () {
        () if times.min >= oldest => rows,
        () if times.max < oldest => 0,
        () => {
            (rows as f64 * times.max.0.abs_diff(oldest.0) as f64 / times.max.0.abs_diff(times.min.0) as f64)
                as u64
        }
    }
}
