//! Statistics of columns and of predictions (`docs/design/checks.md`).
//!
//! [`Values`] collects a column and returns its [`Profile`], whose [`Bins`] also count other rows. [`Drift`] compares two such counts.
//! [`metrics`] compares outputs with labels, and [`ranking`] does so within groups. `reference` learns the limits of monitors.
//!
//! Invariants:
//! - profiles and drift follow from exact counts, so they depend neither on chance nor on the order of the rows;
//! - null, NaN and infinite values are *missing*, and all other statistics leave them out.
//!
//! Deliberately absent: p-values, which find a difference in any large sample.

mod bins;
mod drift;
mod histogram;
mod kind;
pub mod metrics;
mod profile;
pub mod ranking;
pub mod reference;

pub use bins::{Bin, Bins, Counts};
pub use drift::{Drift, limit, usual};
pub use histogram::histogram;
pub use kind::Kind;
pub use profile::{Profile, Summary, Values};

/// Reading a column fails only if Arrow cannot convert it.
pub type Result<T> = std::result::Result<T, arrow::error::ArrowError>;
