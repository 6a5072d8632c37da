//! SQL over a node: the rows of views now, at another time and in all versions, training sets, lineage, and the store itself. The
//! expressions of on-demand features are compiled here, too, and the [`tasks`] of joins are moved to other nodes.
//!
//! The query engine is `DataFusion`. This crate gives it tables that read the node, and bounds what it uses.
//!
//! Invariants:
//! - a query only reads. It never seals rows, writes records or opens files that are not the store's;
//! - all tables of a query are read up to the same commit time, except those about the store, which show its newest state;
//! - a caller sees a project only if it may read it;
//! - threads of queries have a low priority, and could hold a lock for long. So the state and the rows in memory are read on the threads of
//!   the node. Those of queries only lock caches and lists, for a moment;
//! - a query ends when its result is dropped, it is cancelled, or its time is over.

mod aggregate_limits;
mod asof;
mod catalog;
mod engine;
mod error;
mod expression;
mod functions;
mod operator_limits;
mod plan_checks;
mod prepared;
mod scan;
mod session;
mod settings;
mod statement;
mod tables;
pub mod tasks;
mod threads;
mod type_limits;

pub use engine::{start, start_with};
use error::{Error, Result};
pub use expression::compile;
use lineate_node::sql::SqlPlugin;
pub use lineate_os::Memory;
pub use settings::Resources;

/// What a program plugs in, so that its servers answer queries and compute on-demand features.
pub const PLUGIN: SqlPlugin = SqlPlugin { start, compile };
