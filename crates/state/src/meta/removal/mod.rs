//! Records what is taken out of a store: erased texts and rows, removed versions, and rows past their retention.

pub(super) mod erase;
mod erased_rows;
mod remove;
mod retention;
pub(super) mod withdrawals;
