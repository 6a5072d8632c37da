//! The state and the log on disk: writes, truncates, verifies and copies them.

pub(super) mod ledger_files;
pub(super) mod log_space;
mod next_backup;
pub(super) mod rewriting;
pub(super) mod state_writer;
pub(super) mod store_copy;
pub(super) mod stored_files;
