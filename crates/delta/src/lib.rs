//! The history of a view as a Delta table in a directory or an object store, which other engines read and an export keeps up to date.
//!
//! A Delta table is Parquet files, and a log that says which of them each version of the table has. This crate writes what a copy of a
//! history needs of the protocol: files with statistics that are added, replaced and removed. Invariants:
//! - a version exists when its log entry does. The entry is written last, and never replaces another one. So a crash leaves the version
//!   before, and of two exports at the same time one has to start over. Later, only the bounds of deleted files are removed from it;
//! - a data file has all rows of a [`RowRange`], which its tag names. So a file whose rows were removed from the store is recognised by
//!   their number, whatever removed them;
//! - a file is only deleted if the log says that it was removed, or if no export is running that could still add it. In an object
//!   store, one export or `vacuum` at a time holds a lock for that.
//!
//! [`Links`] is the other kind of table: it has the same log, and its files are hard links to the segments of a store.
//!
//! Deliberately absent: checkpoints and partitions in copies, and where the rows come from.

mod action;
mod checkpoint;
mod columns;
mod data_file;
mod directory;
mod error;
mod linked;
mod linked_copy;
mod log;
mod new_version;
mod plan;
mod row_range;
mod statistics;
mod table;
mod vacuum;

pub use data_file::{DataFile, WrittenFile};
pub use error::{Error, Result};
pub use linked::{LinkedFile, Links, unlink_all};
pub use new_version::NewVersion;
pub use plan::{Plan, Replacement};
pub use row_range::RowRange;
pub use table::{HeldFile, Source, Table};
pub use vacuum::vacuum_at;
pub use vacuum::{Vacuumed, vacuum};
