//! This node's replica of the store: the state that the log produces, and how it is changed and stored.
//!
//! - [`Commands`] proposes commands and obtains read times; [`repeated_requests`] finds the answers of retried
//!   requests;
//! - [`ErasedKeys`] tells which rows must not be written, because their keys were erased;
//! - [`State`] is the shared state in memory;
//! - [`machine`] applies committed commands, [`state_writer`] stores the changes, [`checkpoint`] restores the state;
//! - [`StoreCopy`] is a copy of all this for a backup.
//!
//! Invariants:
//! - every change is a command in the log; nothing else changes the state;
//! - the stored state is the result of a prefix of the log. It is written together with its position, in one atomic
//!   batch.

mod access;
mod agents;
pub(crate) mod checkpoint;
mod clock;
mod commands;
mod erased_keys;
mod hashed_state;
mod ledger_files;
mod level;
mod log_space;
mod long_reads;
mod machine;
mod membership;
mod named_blobs;
mod objects;
mod removal;
mod repeated_requests;
mod rewriting;
mod state;
mod state_writer;
mod store_copy;
mod stored_files;
mod texts;
mod written_segments;

use std::sync::Arc;

use lineate_consensus::GroupStatus;
use lineate_state::{meta::Meta, rows::Rows};
use lineate_types::{Hash, Principal, RunRef};

pub(crate) use access::CurrentCallers;
pub(crate) use clock::StoreClock;
pub use clock::{HostClock, SystemClock};
pub(crate) use commands::{CommandTexts, Commands};
pub use erased_keys::{ErasedEntities, ErasedKeys, notice_of_erased};
pub(crate) use hashed_state::HashedState;
pub(crate) use ledger_files::{LedgerFiles, fetch_ledger_files};
pub(crate) use log_space::LogSpace;
pub(crate) use long_reads::{LongRead, LongReads};
pub(crate) use machine::{Machine, Observers};
pub(crate) use membership::Membership;
pub(crate) use removal::Removal;
pub(crate) use rewriting::Rewriting;
pub use state::Shared;
pub(crate) use state::{ReadGuard, State};
pub(crate) use state_writer::StateWriter;
pub use store_copy::StoreCopy;
pub(crate) use stored_files::StoredFiles;
pub(crate) use written_segments::WrittenSegments;

use crate::{Error, Result, blobs::Blobs, expressions::CompileExpression, foreign_keys::ForeignKeyCache};

/// The principal of background work.
pub(crate) fn system() -> Principal {
    Principal("system".into())
}

/// Entries that a node may have to apply and still count as up to date.
const BEHIND: u64 = 16_384;

/// Whether a node has applied nearly everything that it knows to be committed. If not, reads of it would wait for a long time.
pub(crate) const fn keeps_up(log: &GroupStatus) -> bool {
    log.commit.saturating_sub(log.applied) <= BEHIND
}

/// What all parts of a node share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) state: State,
    pub(crate) commands: Commands,
    pub(crate) blobs: Blobs,
    /// Notified when there may be background work.
    pub(crate) changed: Arc<tokio::sync::Notify>,
    pub(crate) hashed_state: HashedState,
    pub(crate) removal: Removal,
    pub(crate) long_reads: LongReads,
    pub(crate) written: WrittenSegments,
    pub(crate) foreign_key_cache: ForeignKeyCache,
    /// Compiles the expressions of on-demand features.
    pub(crate) expressions: Option<CompileExpression>,
}

impl Replica {
    /// Locks definitions and records for reading. This blocks the apply thread, so keep it short and never hold it
    /// across an await.
    pub(crate) fn meta(&self) -> ReadGuard<'_, Meta> {
        self.state.meta.read()
    }

    /// Whether this node leads. Only the leader seals, compacts and erases; the others apply the results.
    pub(crate) fn leads(&self) -> bool {
        self.commands.status().leads
    }

    /// The record of a run.
    ///
    /// # Errors
    /// There is no such run.
    pub(crate) fn run(&self, wanted: &RunRef) -> Result<Hash> {
        let meta = self.meta();
        match wanted {
            RunRef::Node(node) => Ok(meta.resolve(node)?.id),
            RunRef::Uuid(uuid) => meta.ledger().run_of_uuid(uuid).ok_or_else(|| {
                Error::NotFound(format!("run {wanted} does not exist; `lineate run start` records one"))
            }),
        }
    }

    /// Locks the rows for reading. This blocks the apply thread, so keep it short and never hold it across an await.
    pub(crate) fn rows(&self) -> ReadGuard<'_, Rows> {
        self.state.rows.read()
    }
}
