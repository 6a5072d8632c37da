//! One replica of a store: the state that the log produces, the files beside the log, and read access to both.
//!
//! [`Replica`] is what the other parts of a node share. Its modules are layers, and each imports only those before it:
//! - [`api`], [`expressions`], [`rules`] and `foreign_keys`: plain data, and what follows from definitions;
//! - [`peers`]: what a replica needs of the other nodes of a cluster;
//! - [`blobs`]: files outside the log, and the reserved disk space;
//! - `replica`: the state, and the way to change, store and restore it;
//! - [`read`]: resolved services, snapshots of the history, and rows of views.
//!
//! Invariants:
//! - every change is a command in the log; nothing else changes the state;
//! - a blob is durable before a command references it, and removed only when nothing references it;
//! - what is read depends only on committed rows, never on which run, segment or cache holds them.
//!
//! Deliberately absent: lookups (see `lineate-online`), building the commands of requests, and deciding when to seal or compact (see
//! `lineate-node`). Crates above `lineate-node` import from there.

pub mod api;
pub mod blobs;
mod cancellation;
mod error;
pub mod event_turns;
pub mod expressions;
pub mod fair_queue;
mod foreign_keys;
mod key_lists;
mod memory_limit;
pub mod peers;
pub mod queued_events;
pub mod read;
mod replica;
mod request_memory;
pub mod rules;
pub mod timing;

pub use cancellation::Cancellation;
pub use error::{Error, Result};
pub use foreign_keys::{
    ERASED_MESSAGE, ForeignKey, LogLayout, PLACEHOLDER_MESSAGE, PredictionLog, SecondKey,
};
pub use memory_limit::MemoryLimit;
pub use replica::{
    CommandTexts, CurrentCallers, ErasedEntities, ErasedKeys, HostClock, LogSpace, LongReads, Membership,
    Observers, OpenedReplica, Recovery, Replica, ReplicaOptions, Shared, StoreClock, StoreCopy, StoredFiles,
    SystemClock, WorkingLevel, grow_into_cluster, keeps_up, notice_of_erased, system,
};
pub use request_memory::RequestMemory;

/// The stored state of a replica, for the simulation and for restoring a backup, which open it as a node does.
pub mod stored_state {
    pub use crate::replica::checkpoint::{StoredState, TREE, read_checkpoint, rebuild_if_needed};
}
