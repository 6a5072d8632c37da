//! The one way from canonical rows to a committed load (`docs/design/loads.md`).
//!
//! A route states its [`LoadPolicy`], and passes its rows to the [`LoadSink`] of a [`LoadWriter`]. A [`LoadCommit`] turns the written rows
//! into one command. Only a writer makes [`WrittenRows`], so no route can leave out a duty.
//!
//! Deliberately absent: guards against concurrent writes. They differ between the routes, which have them.

mod commit;
mod policy;
mod sink;
mod writer;

pub use commit::{LoadCommit, PreparedCommit, StagedFile, StagedLoad, StagedWithdrawal};
pub use policy::{Dating, ErasedRows, LoadPolicy, RuleCheck};
pub use sink::{BatchOutcome, LoadSink, PreparedBatch, RowCounts, RowPreparer, RowWriter};
pub use writer::{LoadWriter, WrittenLoad, WrittenRows};
