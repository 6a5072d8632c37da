//! This node's replica of the store: the state that the log produces, and how it is changed and stored.
//!
//! - [`opening`] reads a store back and starts its log;
//! - [`propose`] proposes commands, obtains read times, and finds the answers of retried requests;
//! - [`apply`] applies committed commands to the shared state in memory;
//! - [`persistence`] stores the changes and copies the store for a backup; [`checkpoint`] restores the state;
//! - [`files`] tells which blobs the state needs, and [`erasure`] which texts and rows are erased;
//! - [`cluster`] has what only a member of a cluster does, and [`clock`] provides commit times;
//! - [`working_level`] keeps a node from working until the level of an old store has risen.
//!
//! Invariants:
//! - every change is a command in the log; nothing else changes the state;
//! - the stored state is the result of a prefix of the log. It is written together with its position, in one atomic
//!   batch.

mod apply;
pub(crate) mod checkpoint;
mod clock;
mod cluster;
mod dating_turn;
mod erasure;
mod files;
mod opening;
mod persistence;
mod propose;
mod working_level;

use std::sync::Arc;

use lineate_consensus::GroupStatus;
use lineate_state::{catalog::Revising, meta::Meta, rows::Rows};
use lineate_types::{Action, ErrorKind, Hash, Principal, Problem, RunRef, ViewDefinition, phrase};

pub use apply::access::CurrentCallers;
pub(crate) use apply::hashed_state::HashedState;
pub(crate) use apply::machine::Machine;
pub use apply::machine::Observers;
pub use apply::state::Shared;
pub(crate) use apply::state::{ReadGuard, State};
pub use clock::{HostClock, StoreClock, SystemClock};
pub use cluster::membership::Membership;
pub(crate) use cluster::removal::Removal;
pub use cluster::{growth::grow_into_cluster, recovery::Recovery};
pub use erasure::erased_keys::{ErasedEntities, ErasedKeys, notice_of_erased};
pub(crate) use files::long_reads::LongRead;
pub use files::long_reads::LongReads;
pub(crate) use files::written_segments::WrittenSegments;
pub use opening::{OpenedReplica, ReplicaOptions};
pub(crate) use persistence::ledger_files::{LedgerFiles, fetch_ledger_files};
pub use persistence::log_space::LogSpace;
pub(crate) use persistence::rewriting::Rewriting;
pub(crate) use persistence::state_writer::StateWriter;
pub use persistence::store_copy::StoreCopy;
pub use persistence::stored_files::StoredFiles;
pub use propose::commands::CommandTexts;
pub(crate) use propose::commands::Commands;
pub use working_level::WorkingLevel;

use crate::{
    Result,
    blobs::{Blobs, KeptFiles},
    event_turns::EventTurns,
    expressions::CompileExpression,
    foreign_keys::ForeignKeyCache,
    peers::Peers,
    rules::{RuleCache, RuleSource, Rules},
};

/// The principal of background work.
pub fn system() -> Principal {
    Principal("system".into())
}

/// Entries that a node may have to apply and still count as up to date.
const BEHIND: u64 = 16_384;

/// Whether a node has applied nearly everything that it knows to be committed. If not, reads of it would wait for a long time.
#[inline]
pub const fn keeps_up(log: &GroupStatus) -> bool {
    log.commit.saturating_sub(log.applied) <= BEHIND
}

/// What all parts of a node share. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    /// The state in memory.
    pub state: State,
    /// Proposes commands and obtains read times.
    pub commands: Commands,
    /// The files beside the log.
    pub blobs: Blobs,
    /// Notified when there may be background work.
    pub changed: Arc<tokio::sync::Notify>,
    /// The last hash of the state, for comparing nodes.
    pub hashed_state: HashedState,
    pub(crate) removal: Removal,
    /// The files that only the next backup needs.
    pub(crate) kept: Arc<KeptFiles>,
    /// The snapshots that are being read.
    pub long_reads: LongReads,
    /// Orders the writers of events with second keys.
    pub event_turns: Arc<EventTurns>,
    /// How many bytes of segments this node has written.
    pub written: WrittenSegments,
    /// The other nodes, if it is a cluster.
    pub(crate) peers: Option<Arc<dyn Peers>>,
    pub(crate) foreign_key_cache: ForeignKeyCache,
    pub(crate) rule_cache: RuleCache,
    /// Compiles the expressions of on-demand features.
    pub expressions: Option<CompileExpression>,
}

impl Replica {
    /// Locks definitions and records for reading. This blocks the apply thread, so keep it short and never hold it
    /// across an await.
    #[inline]
    pub fn meta(&self) -> ReadGuard<'_, Meta> {
        self.state.meta.read()
    }

    /// Whether this node leads. Only the leader seals, compacts and erases; the others apply the results.
    #[inline]
    pub fn leads(&self) -> bool {
        self.commands.status().leads
    }

    /// The rules for the rows of a view version, as they are now. `None` if it has none.
    ///
    /// # Errors
    /// They cannot be compiled for this version, or by this program.
    pub fn rules_of(&self, view: &ViewDefinition) -> Result<Option<Arc<Rules>>> {
        let source = {
            let meta = self.meta();
            let catalog = meta.catalog();
            let Some(watch) = catalog.view_watch(view).filter(|watch| !watch.rules.is_empty()) else {
                return Ok(None);
            };
            let revision = Revising::latest_at(meta.level());
            if let Some(rules) = self.rule_cache.get(catalog.version(), view.id, revision) {
                return Ok(Some(rules));
            }
            RuleSource::of(catalog, view, &watch.rules, revision)
        };
        let (version, rules) = (source.catalog_version, Arc::new(source.compile(view, self.expressions)?));
        self.rule_cache.keep(version, view.id, rules.clone());
        Ok(Some(rules))
    }

    /// The record of a run.
    ///
    /// # Errors
    /// There is no such run.
    pub fn run(&self, wanted: &RunRef) -> Result<Hash> {
        let meta = self.meta();
        match wanted {
            RunRef::Node(node) => Ok(meta.resolve(node)?.id),
            RunRef::Uuid(uuid) => meta.ledger().run_of_uuid(uuid).ok_or_else(|| {
                Problem::new(
                    ErrorKind::NotFound,
                    phrase!(
                        "run {wanted} does not exist; {start} records one";
                        start = Action::command_start_run()
                    ),
                )
                .into()
            }),
        }
    }

    /// Locks the rows for reading. This blocks the apply thread, so keep it short and never hold it across an await.
    #[inline]
    pub fn rows(&self) -> ReadGuard<'_, Rows> {
        self.state.rows.read()
    }
}
