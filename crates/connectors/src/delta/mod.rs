//! Reads a Delta table: a snapshot first, and then each version as one commit (`docs/delta-sources.md`).
//!
//! `delta_kernel` reconstructs snapshots, checks their protocol, and fits columns and reads deletion vectors. The changes of a version are
//! found here, in its log entry, because the kernel's reader of changes needs a change feed and a schema that never changes.

mod changed_rows;
mod created_times;
mod data_file;
mod follower;
mod gaps;
mod log;
mod position;
mod projection;
mod row_sender;
mod snapshot;
mod sought_values;
mod storage;
mod table;
mod version;

pub use self::snapshot::Snapshot;
pub(crate) use self::{follower::read, gaps::skip_gap};
