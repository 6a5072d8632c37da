//! Persistent storage: the Raft log, a key-value store and a blob store.
//!
//! Each of them is a trait with a disk-based implementation ([`log::FileLog`], [`kv::SledKv`], [`blob::DirBlobs`]) and
//! an in-memory one that can inject faults ([`log::MemLog`], [`kv::MemKv`], [`blob::MemBlobs`]). All implementations
//! pass the same conformance suite. Invariants:
//! - If a call reports data as durable, the file and its directory have been synced.
//! - Data is verified on every read. A mismatch is [`Error::Corrupt`].
//! - If the disk is full, the write fails and the store stays usable. If a sync fails, the store is poisoned until it
//!   is reopened.
//! - `docs/formats/` specifies every byte on disk. Unknown versions are rejected.
//!
//! Deliberately absent: the meaning of payloads, clocks, and background threads that write.

pub mod blob;
mod clock_file;
mod data_dir;
pub mod disk;
mod error;
pub mod kv;
pub mod log;
mod member_file;
mod seeded_rng;
mod staging;
mod unwinding;

pub use clock_file::{ClockFile, ClockSetting};
pub use data_dir::last_address;
pub use data_dir::{
    DataDir, DiskUsage, OpenMode, available_bytes, children, is_world_accessible, make_directory,
    sync_directory, verify_format,
};
pub use error::{Error, Result};
pub use member_file::{Founding, Member};
pub use seeded_rng::SeededRng;
pub use staging::{WaitingLock, publish_store, stage_store};
pub use unwinding::catch_panic;
