//! The replies and counters of lookups, as plain data.

use std::fmt;

use arrow::array::RecordBatch;
use lineate_types::TimestampUs;

/// The status of a feature value. Its number is that of `lineate.v1.FeatureStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Status {
    /// The row has a value.
    Present = 1,
    /// The row's value is null.
    Null = 2,
    /// There is no row, or the latest one is a tombstone.
    Absent = 3,
    /// The latest row is older than the TTL. The value is null.
    Expired = 4,
}

impl Status {
    /// All statuses, ordered by number.
    pub const ALL: [Self; 4] = [Self::Present, Self::Null, Self::Absent, Self::Expired];

    /// The name of the status.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Present => "present",
            Self::Null => "null",
            Self::Absent => "absent",
            Self::Expired => "expired",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The reply to an online lookup, as Arrow columns.
#[derive(Debug, Clone)]
pub struct LookupReply {
    /// The time for which the reply is valid. Nothing will ever be committed at or below it.
    pub as_of: TimestampUs,
    /// The same as a commit time. It differs only if the clock of the store was corrected, and never goes back.
    pub read_point: TimestampUs,
    /// One column per feature (`alias__feature`), one row per entity.
    pub features: RecordBatch,
    /// The status of each value: one list per column, one element per row.
    pub statuses: Vec<Vec<Status>>,
}

/// The size of the hot table, and the counters of lookups since the node was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Lookups of a key in a view that were answered from the hot table.
    pub hits: u64,
    /// Lookups of a key in a view that other nodes of the cluster answered.
    pub remote_hits: u64,
    /// Lookups of a key in a view that had to read runs and segments.
    pub misses: u64,
    /// Keys that were evicted.
    pub evictions: u64,
    /// Keys in the hot table.
    pub entries: u64,
    /// Bytes in use, including keys and tables.
    pub bytes: u64,
    /// The limit of `bytes`.
    pub capacity_bytes: u64,
    /// Runs and segments that are not merged into the hot table yet.
    pub folding: u64,
}
