//! Watches data and models (`docs/checks.md`): runs checks and monitors, keeps their results, sends alerts, and tries gates.
//!
//! A [`Watcher`] runs a watch of the catalog as `freshness`, a `query`, a `monitor` or a `source`, and writes the [`CheckResult`] to the
//! view with `results`. [`alerts`] follow from the rows of this view. [`gate`] evaluates models on test sets.
//!
//! Invariants:
//! - what cannot be computed is unknown, never passed;
//! - only results that the store has written count (`writers`);
//! - results contain no value of a row, so erasures need not reach them;
//! - all that a leader needs is in the results, so the next one continues from there.
//!
//! Deliberately absent: rules, which writers check (`lineate-replica`), and checks of access (see `lineate-service`).

pub mod alerts;
mod freshness;
pub mod gate;
mod latest_rows;
mod log_position;
pub mod models;
mod monitor;
mod pairs;
pub mod parts;
mod query;
mod repairs;
mod result;
mod results;
mod source;
mod watcher;
mod writers;

use std::sync::Arc;

use lineate_node::{Node, api::Freshness, sql::SqlEngine};
use lineate_types::TimestampUs;

pub use lineate_training::{Error, Result};
pub use log_position::LogPosition;
pub use monitor::{Distributions, OutputSeries, Outputs};
pub use query::{plan_without_tables, query_warnings, views_read};
pub use repairs::fits_in_place;
pub use result::{CheckResult, Finding, State};
pub use results::history;
pub use watcher::Watcher;

/// Fewer predictions or labels say too little.
const LEAST_ROWS: u64 = 100;

/// What checks read.
#[derive(Clone)]
pub struct Store {
    /// The node.
    pub node: Node,
    /// Runs queries. Without it, they are unknown.
    pub engine: Option<Arc<dyn SqlEngine>>,
}

/// A moment up to which everything is committed.
#[derive(Debug, Clone, Copy)]
struct Present {
    up_to: TimestampUs,
    /// Its time of day.
    now: TimestampUs,
}

impl Present {
    async fn of(node: &Node) -> Result<Self> {
        let up_to = node.lookups().lookup_time(None, Freshness::default()).await?.read_point();
        Ok(Self { up_to, now: node.time().time_of(up_to) })
    }
}

fn invalid(why: impl Into<String>) -> Error {
    lineate_node::Error::Invalid(why.into()).into()
}

/// Runs work that blocks on a thread for that.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(lineate_node::Error::from)?
}

fn unreadable(cause: arrow::error::ArrowError) -> Error {
    lineate_node::Error::from(cause).into()
}
