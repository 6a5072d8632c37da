//! Writes many rows as segments, with limited memory: those of a load, a fill or a refresh.
//!
//! Every route writes through a [`LoadWriter`], and commits through a [`LoadCommit`] (`docs/design/loads.md`). A [`Screen`] applies the rules
//! of a view. Then `range_writer` distributes the rows to sorters, and `segment_pool` sorts and writes these in parallel.
//!
//! Invariant: the segments depend only on the rows and their order.
//!
//! Deliberately absent: reading files, and guards against concurrent writes (see `lineate-node`).

mod collapsed_events;
mod created_times;
mod held_rows;
mod load;
mod range_writer;
mod same_feature;
mod screen;
mod segment_pool;
mod side_rows;
mod slicer;

pub use created_times::{CreatedTimes, calendar_of};
pub use held_rows::{Decision, Doubt};
pub use held_rows::{Fate, HeldRows};
pub use load::{BatchOutcome, LoadSink, PreparedBatch, RowCounts, RowPreparer, RowWriter};
pub use load::{Dating, ErasedRows, LoadPolicy, LoadWriter, RuleCheck, WrittenLoad, WrittenRows};
pub use load::{LoadCommit, PreparedCommit, StagedFile, StagedLoad, StagedWithdrawal};
pub use same_feature::same_feature;
pub use screen::{HeldView, Screen, Screened};
pub use segment_pool::{Target, Written};
