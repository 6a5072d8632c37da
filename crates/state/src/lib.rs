//! The replicated state machine of a store.
//!
//! It applies the commands of the store's log. The same commands in the same order produce the same state, the same
//! replies and the same stored bytes on every replica. The state has three parts ([`Parts`]): definitions and records
//! ([`meta`]), rows ([`rows`]), and the replies to recent requests ([`sessions`]).
//!
//! Invariants:
//! - there are no clocks, random numbers, disk accesses or threads; the only time is the commit time of a command. Old records are
//!   read from files, but their content follows from the log;
//! - a command that fails changes nothing, and its reply is a [`Refusal`]; only damaged state is an [`Error`], which
//!   stops the replica;
//! - a retried request of a session is not applied again, and gets the first reply.
//!
//! Deliberately absent: Raft (see `lineate-consensus`), and all slow work (see `lineate-node`).

pub mod access;
mod apply;
pub mod catalog;
pub mod codec;
pub mod command;
mod error;
mod exclusion;
pub mod files;
mod id;
pub mod level;
pub mod meta;
mod read_log;
mod refusal;
mod row_erasure;
pub mod rows;
mod scan;
pub mod sessions;
mod state_hash;
mod stored_action;

use lineate_types::TimestampUs;

pub use apply::source::{PreparedStep, apply_step};
pub use apply::{Answer, Parts, PreparedPart, PreparedWrite, Store, apply, apply_write};
pub use error::{Error, Result};
pub use id::{LoadId, RunNumber};
pub use refusal::Refusal;
pub use state_hash::StateHasher;
pub use stored_action::StoredAction;

/// The position of a command in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The Raft index.
    pub index: u64,
    /// The commit time of the command. It strictly increases along the log.
    pub commit_time: TimestampUs,
}
