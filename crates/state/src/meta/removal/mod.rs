//! Records what is taken out of a store: erased texts and rows, removed and retired versions, and rows past their retention.

mod dataset_rows;
pub(super) mod erase;
mod erased_rows;
mod outdated_copies;
pub(super) mod remaining_rows;
mod remove;
mod retention;
mod retire;
pub(super) mod row_tables;
pub(super) mod withdrawals;
