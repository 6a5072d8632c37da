//! The status of a node, and the results of checking it.

use std::{fmt, path::PathBuf};

use lineate_ledger::merkle::TreeHash;
use lineate_replica::api::ClockStatus;
use lineate_storage::DiskUsage;
use lineate_types::{DurationUs, ErrorKind, Hash, TimestampUs};

/// The result of checking the whole store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreCheck {
    /// Checked ledger entries.
    pub entries: u64,
    /// The RFC 9162 root hash of these entries.
    pub root: TreeHash,
    /// Checked files of the Raft log.
    pub log_files: u64,
    /// The size of these files.
    pub log_bytes: u64,
    /// Pairs of the stored state, or `None` if it could not be checked.
    pub state_pairs: Option<u64>,
    /// Checked blobs.
    pub blobs: u64,
    /// The size of these blobs.
    pub bytes: u64,
    /// Checked erasable texts.
    pub texts: u64,
    /// Erasable texts that were erased.
    pub texts_gone: u64,
    /// Training sets, models, services and views that were removed. Their records are checked like all others.
    pub removed: u64,
    /// Blobs that are not referenced, not even by a command in flight. They are not deleted, since they may belong to a
    /// newer state.
    pub unnamed_blobs: u64,
    /// The size of these blobs.
    pub unnamed_bytes: u64,
    /// The number of the node whose files were read, or `None` if the store is not a cluster.
    pub node: Option<u16>,
    /// The damaged or missing blobs that this node tries to replace by the copies of others. A missing one has no fault
    /// if an intact copy was read from another node.
    pub repairing: Vec<Hash>,
    /// The faults found. Empty if the store is intact.
    pub faults: Vec<Fault>,
}

/// A damaged, missing or unreadable part of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The kind of the fault, usually [`ErrorKind::Corrupt`].
    pub kind: ErrorKind,
    /// The affected part.
    pub subject: String,
    /// What is wrong with it.
    pub problem: String,
    /// The titles of the first nodes in the lineage graph that contain it or were made with it.
    pub needed_by: Vec<String>,
    /// The number of all such nodes.
    pub needed_by_count: u64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.problem)
    }
}

/// Work in progress. All zero if no request is running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unfinished {
    /// Long requests, including the cleanup of cancelled ones.
    pub work: usize,
    /// Uploaded files that still exist, including incomplete ones.
    pub uploads: usize,
}

/// The state of the files of a node, as far as it checked them since it was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileStatus {
    /// Files that this node of a cluster holds. 0 if the store is not a cluster.
    pub held: u64,
    /// The size of these files in bytes.
    pub held_bytes: u64,
    /// Files that it is to hold, and still has to copy from others. Lost ones are among the damaged ones instead.
    pub missing: u64,
    /// The last log index at which it had all files that it is to hold.
    pub copied_index: u64,
    /// Files that are damaged or lost, and of which no other node has a copy.
    pub damaged: u64,
    /// The first of them, and what is wrong with each.
    pub damage: Vec<String>,
    /// Damaged files that were replaced by the copies of other nodes.
    pub repaired: u64,
    /// Bytes that were read again to find damage.
    pub read_bytes: u64,
}

/// The files of a store that are in an object store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectStatus {
    /// Files that are only there.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Why this node neither uploads nor deletes files at the moment, if it leads and should.
    pub problem: Option<String>,
}

/// The result of confirming the system clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcceptedClock {
    /// The confirmed time.
    pub time: TimestampUs,
    /// How far commit times were ahead of it, if a correction was recorded.
    pub ahead: Option<DurationUs>,
}

/// The status of a node, for operators and monitoring.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    /// The id of the store.
    pub store: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The Raft log.
    pub log: lineate_consensus::GroupStatus,
    /// The clock.
    pub clock: ClockStatus,
    /// Rows in open and frozen runs.
    pub open_rows: u64,
    /// Rows in segments.
    pub sealed_rows: u64,
    /// Segments.
    pub segments: u64,
    /// Bytes of segments.
    pub segment_bytes: u64,
    /// Bytes of segments with new rows that this node has written since it started.
    pub new_segment_bytes: u64,
    /// Bytes of segments that replaced others, which this node has written since it started.
    pub rewritten_segment_bytes: u64,
    /// Entries of the ledger.
    pub ledger_entries: u64,
    /// Disk usage, or `None` if it cannot be determined.
    pub disk: Option<DiskUsage>,
}
