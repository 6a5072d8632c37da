//! The description of a segment in the manifest.

use std::ops::Range;

use lineate_types::{Bucket, BucketRange, Hash, HistoryId, TimestampUs, Withdrawals};
use minicbor::{Decode, Encode};

/// Describes a segment, so that readers can decide whether to open it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SegmentInfo {
    /// The BLAKE3 of the Parquet file.
    #[n(0)]
    pub segment: Hash,
    /// The size of the Parquet file.
    #[n(1)]
    pub segment_bytes: u64,
    /// The BLAKE3 of the key index.
    #[n(2)]
    pub key_index: Hash,
    /// The size of the key index.
    #[n(3)]
    pub key_index_bytes: u64,
    /// The history the rows belong to.
    #[n(4)]
    pub history: HistoryId,
    /// The number of rows, at least one.
    #[n(5)]
    pub rows: u64,
    /// The number of distinct keys.
    #[n(6)]
    pub keys: u64,
    /// The number of tombstones.
    #[n(7)]
    pub tombstones: u64,
    /// The least bucket.
    #[n(8)]
    pub first_bucket: Bucket,
    /// The greatest bucket.
    #[n(9)]
    pub last_bucket: Bucket,
    /// The range of event times.
    #[n(10)]
    pub event_times: TimeRange,
    /// The range of created times that are not null; `None` if all are null.
    #[n(11)]
    pub created_times: Option<TimeRange>,
    /// The commit times.
    #[n(12)]
    pub commit: SegmentCommit,
}

/// A range of times, both ends inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct TimeRange {
    /// The least.
    #[n(0)]
    pub min: TimestampUs,
    /// The greatest.
    #[n(1)]
    pub max: TimestampUs,
}

/// Where the commit times of a segment are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum SegmentCommit {
    /// Unknown, because the bulk load is not committed yet. Such a segment cannot be opened.
    #[n(0)]
    Pending,
    /// All rows have this commit time, because they are from one bulk load.
    #[n(1)]
    At(#[n(0)] TimestampUs),
    /// In a column of the file, with this range.
    #[n(2)]
    Column(#[n(0)] TimeRange),
}

impl SegmentInfo {
    /// Whether some of its rows may be withdrawn.
    pub fn has_withdrawn(&self, withdrawals: &Withdrawals) -> bool {
        self.commit_times().is_some_and(|times| !withdrawals.touching(times.min, times.max).is_empty())
    }

    /// Whether all its rows are withdrawn.
    pub fn is_withdrawn(&self, withdrawals: &Withdrawals) -> bool {
        self.commit_times().is_some_and(|times| withdrawals.has_all(times.min, times.max))
    }

    /// Sets the commit time of a segment of a bulk load. Does not change a segment with a column of commit times.
    #[must_use]
    pub fn committed_at(self, commit_time: TimestampUs) -> Self {
        match self.commit {
            SegmentCommit::Column(_) => self,
            SegmentCommit::Pending | SegmentCommit::At(_) => {
                Self { commit: SegmentCommit::At(commit_time), ..self }
            }
        }
    }

    /// Returns the range of buckets that all rows are in, or `None` if they span several.
    pub fn bucket_range(&self) -> Option<BucketRange> {
        let range = self.first_bucket.range();
        (range == self.last_bucket.range()).then_some(range)
    }

    /// Returns the rows that a range of buckets would have, if all buckets of the segment had equally many.
    pub fn share_of(&self, buckets: &Range<u16>) -> Range<u32> {
        let (first, end) = (self.first_bucket.0, self.last_bucket.0 + 1);
        let row = |bucket: u16| {
            let row = self.rows * u64::from(bucket.clamp(first, end) - first) / u64::from(end - first);
            // A segment with more rows cannot be opened: its key index counts them in 32 bits.
            u32::try_from(row).unwrap_or(u32::MAX)
        };
        row(buckets.start)..row(buckets.end)
    }

    /// Returns the range of commit times, or `None` before the commit.
    pub fn commit_times(&self) -> Option<TimeRange> {
        match self.commit {
            SegmentCommit::Pending => None,
            SegmentCommit::At(time) => Some(TimeRange { min: time, max: time }),
            SegmentCommit::Column(range) => Some(range),
        }
    }
}

impl TimeRange {
    /// Extends the range to include `time`.
    #[must_use]
    pub fn with(range: Option<Self>, time: TimestampUs) -> Self {
        match range {
            None => Self { min: time, max: time },
            Some(Self { min, max }) => Self { min: min.min(time), max: max.max(time) },
        }
    }
}
