//! The columnar history of feature views: stores rows in runs and segments, and answers point-in-time lookups.
//!
//! A *run* is rows of one history, sorted by (bucket, key bytes, event time, created time with
//! null lowest, commit time, ordinal). It is open (in memory, growing) or sealed (a *segment*: an immutable
//! Parquet blob with a key index). Both provide the same [`run::RunKeys`] to the [`matcher`].
//!
//! Invariants:
//! - an answer depends only on the rows, and not on their distribution over runs, on compaction or on row groups;
//! - equal rows produce equal segment bytes;
//! - bytes from a disk or a network never cause a panic: they decode or return an [`Error`].
//!
//! Deliberately absent: clocks and randomness (they are arguments), DataFusion, foreign files (see `lineate-intake`),
//! and manifests (see `lineate-state`).

pub mod decoded_bytes;
mod error;
pub mod ipc;
pub mod key_index;
pub mod late_changes;
pub mod logical_hash;
pub mod matcher;
pub mod merge;
pub mod packed;
mod rank;
pub mod row_bytes;
pub mod run;
pub mod schema;
pub mod segment;
pub mod text_numbers;
mod value_range;
pub mod versions;

pub use error::{Error, Result};
pub use rank::Rank;
pub use segment::{Segment, SegmentInfo};
pub use value_range::ValueRange;
