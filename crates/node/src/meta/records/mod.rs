//! Writes records of models, runs, approvals and keys, and finds them in the ledger.

pub(super) mod approvals;
pub(super) mod ledger_entries;
pub(super) mod models;
pub(super) mod read_rows;
pub(super) mod runs;
pub(super) mod signing_key;
pub(super) mod unsealed;
pub(super) mod versions;
