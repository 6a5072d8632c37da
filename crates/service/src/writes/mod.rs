//! How rows arrive: pushed in batches, uploaded as files and then loaded, or computed by a query.

pub mod backdating;
pub mod differences;
pub(crate) mod governed;
pub mod labels;
mod live_models;
pub mod loads;
pub mod push;
pub mod refreshes;
pub mod sessions;
mod sourced;
pub mod uploads;
pub mod withdrawals;
