//! The total order of the rows of one key. The visible row with the highest rank is the answer.

use lineate_types::TimestampUs;

/// The rank of a row among the rows of its key. Fields are compared in order, and a missing created time is lowest. It
/// does not contain the Raft index, group or node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rank {
    /// The event time.
    pub event_time: TimestampUs,
    /// The created time, if there is one.
    pub created_time: Option<TimestampUs>,
    /// The commit time.
    pub commit_time: TimestampUs,
    /// The row's position in its commit, from 0: file order, then row order.
    pub ordinal: i64,
}

impl Rank {
    /// In a copy of events, a tombstone with at least this ordinal deletes nothing: its version has another second key.
    pub const MOVED_ORDINAL: i64 = 1 << 62;
}
