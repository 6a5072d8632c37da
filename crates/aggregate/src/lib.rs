//! Exact aggregates over windows of events (`docs/design/windows.md`).
//!
//! Invariant: a result depends only on which events count, and not on the order in which they were added, subtracted or merged. So
//! training sets and lookups agree in every bit.
//!
//! Deliberately absent: reading rows and evaluating expressions (see `lineate-replica`), clocks and randomness.

mod category;
mod error;
mod exact;
mod percentile;
mod pool;
mod rank;
mod results;
mod sweep;
pub mod tree;
mod value_bytes;
mod window;
mod windows;
mod words;

pub use error::{Error, Result};
pub use pool::{PooledGroups, pooled, pooled_averages};
pub use rank::event_rank;
pub use results::Scalar;
pub use sweep::{EventColumns, Part, Slices, Sweep, Version};
pub use windows::{Input, Windows};
