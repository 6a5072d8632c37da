//! A node of a store: a replica of the log and its state, and the long-running work around it.
//!
//! [`Node`] is what others see. Behind it are layers of modules; each imports only those above it:
//! - `peers` is what it needs of the other nodes of a cluster (only its `Inbox` uses the layers below);
//! - `blobs`: files outside the log, and the reserved disk space;
//! - `replica`: the state that the log produces, and the way to change it;
//! - `read`, `write`, `meta`: history and services; pushes and bulk loads; definitions and records;
//! - `online`: online lookups;
//! - `background`: sealing, compaction, removing old rows, erasing rows, truncating the log, Delta tables.
//!
//! Invariants:
//! - every change is a command in the log; nothing here changes the state directly;
//! - a blob is durable before a command references it, and removed only when nothing references it;
//! - an answer depends only on committed rows, never on what is cached, sealed or compacted.
//!
//! Deliberately absent: the network protocols (see `lineate-server`) and training sets (see `lineate-training`).

pub mod api;
mod background;
mod blobs;
mod deprecated;
mod error;
pub mod expressions;
mod foreign_keys;
mod low_priority;
mod meta;
mod node;
mod online;
pub mod peers;
mod prediction_logs;
mod read;
mod replica;
mod running;
#[cfg(test)]
mod small_store;
pub mod sql;
mod work;
mod write;

pub use background::{
    CompactionBounds, CompactionSize, LinkedTable, ReferringRows, RowEraser, SegmentsErased, WantedEntity,
    WantedKeys,
};
pub use blobs::{DiskSpace, KeptOutputs, NewBlobs, OpenedText, OutputCounts, SystemDisk};
#[allow(deprecated)]
pub use deprecated::Caller;
pub use error::{Error, Result};
pub use foreign_keys::ForeignKey;
pub use low_priority::{lower_priority, spawn_computation, spawn_low_priority};
pub use meta::{
    AccessGrant, Annotations, Approved, Erased, ErasedText, Removable, RemovedNodes, UnsealedRuns,
};
pub use node::{Node, Recovery};
pub use online::{EncodedFeatures, FeatureValue, FoundRows, LookupKeys, LookupPlan, Moment};
pub use read::{
    HistoryReads, HistoryRuns, OnDemandColumn, OnDemandInput, OnDemandPlan, RowRange, RowStatistics,
    ServicePlan, Snapshot, ViewPlan, ViewRows, WantedRows, WantedVersions, history_schema,
    ranked_history_schema, recorded_schema, removed_rows,
};
pub use replica::{ErasedEntities, ErasedKeys, HostClock, Shared, StoreCopy, SystemClock, notice_of_erased};
pub use running::{Listed, RunningWork};
pub use work::Cancellation;
pub use write::{InputRows, Push, Pusher, RecentNotices, Upload, UploadSink, Uploads, Written};

/// The stored state of a replica, for the simulation and for restoring a backup, which open it as a node does.
pub mod stored_state {
    pub use crate::replica::checkpoint::{StoredState, TREE, read_checkpoint, rebuild_if_needed};
}
