//! Commits what sources have read (`docs/design/sources.md`). `lineate_node::sources` says how far they are.

mod absent_fields;
mod appended_states;
mod backdating;
mod batches;
mod comparison;
mod dating;
mod decoding;
mod drift;
mod erased_rows;
mod file_rows;
mod filters;
mod findings;
mod key_schemas;
mod lingering_keys;
mod log_order;
mod reconcile;
mod replay;
mod retry;
pub(crate) mod retry_errors;
mod row_versions;
mod second_rows;
mod spool;
mod superseded_states;
mod table_keys;
mod writer;

pub use backdating::{Backdated, LateHistory, backdate};
pub(crate) use batches::ConvertedBatch;
pub use comparison::{UploadComparison, load_differences};
pub(crate) use drift::resumption;
pub use lingering_keys::SurveyNeed;
pub(crate) use replay::{HistoryReplay, StateReplay};
pub use replay::{ReplayOptions, ReplayedRows};
pub use retry::Retried;
pub(crate) use spool::SpooledRows;
pub(crate) use writer::{FileOutcome, RejectedFile, SourceWriter};
