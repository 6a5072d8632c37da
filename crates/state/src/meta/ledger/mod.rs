//! The ledger of a store: its records in memory and in files, and the key that signs it.

mod explanation;
pub(super) mod ledger_files;
pub(super) mod ledger_state;
pub(super) mod new_log;
mod records;
mod replacement;
mod signing_key;
