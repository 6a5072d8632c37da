//! SQL over a node: the rows of views now, at another time and in all versions, training sets, lineage, and the store itself. The
//! expressions of on-demand features are compiled here, too.
//!
//! The query engine is `DataFusion`. It can neither be interrupted nor survive a refused allocation, so it runs in child processes
//! (`docs/design/sql-and-exports.md#executors`). `executor` is the code of such a process, `host` that of the server, and `protocol` what
//! they say to each other.
//!
//! Invariants:
//! - a query only reads. It never seals rows, writes records or opens files that are not the store's;
//! - all tables of a query are read up to the same commit time, except those about the store, which show its newest state;
//! - a caller sees a project only if it may read it. The host decides that;
//! - the query of a derived view sees only its inputs, as they were visible at its time. The host decides that, too;
//! - the host plans and computes nothing that a statement says. It only recognises a selection by one key;
//! - an executor has one query at a time, so it can be killed without harm to others;
//! - a query ends when its result is dropped, it is cancelled, or its time is over.

mod additions;
mod corrections;
mod error;
mod executor;
mod expression;
mod host;
mod once;
mod plan_checks;
mod protocol;
mod statement;
mod type_limits;
mod value_sizes;
mod values;
mod walk;

use error::{Error, Result};
pub use executor::execute;
pub use expression::compile;
pub use host::{EXECUTOR_COMMAND, Resources, start};
use lineate_node::sql::SqlPlugin;

/// What a program plugs in, so that its servers answer queries and compute on-demand features. The program must call [`execute`] if
/// its first argument is [`EXECUTOR_COMMAND`].
pub const PLUGIN: SqlPlugin =
    SqlPlugin { start: |node, timeouts| start(node, timeouts, Resources::default()), compile };

/// Rows that are computed at a time.
const BATCH_ROWS: usize = 8_192;
