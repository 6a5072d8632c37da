//! What the parts of one training set have in common, and what a node says about each.

use std::sync::Arc;

use lineate_node::{ErasedKeys, Node, ServicePlan, removed_rows};
use lineate_state::command::{ColumnDraft, FileDraft, TargetDraft, ViewMatches};
use lineate_types::{Hash, MatchMode, Name, TimestampUs, VersionedName, ViewDefinition};
use minicbor::{Decode, Encode};

use super::signed::Signer;
use crate::{Error, Result, targets::TargetPlan};

/// Everything besides the labels that the values of a part depend on.
#[derive(Debug, Clone, Encode, Decode)]
pub struct Ticket {
    /// Random.
    #[n(0)]
    pub(super) id: Hash,
    /// The project.
    #[n(1)]
    pub project: Name,
    /// The name of the training set.
    #[n(2)]
    pub name: Name,
    #[n(3)]
    pub(super) service: Name,
    #[n(4)]
    pub(super) service_version: u32,
    #[n(5)]
    pub(super) mode: Option<MatchMode>,
    #[n(6)]
    pub(super) snapshot: TimestampUs,
    /// A node that has applied the log as far has the sealed rows of the snapshot.
    #[n(7)]
    pub(super) applied_index: u64,
    #[n(8)]
    pub(super) time_column: String,
    #[n(9)]
    pub(super) split: Option<String>,
    #[n(10)]
    pub(super) targets: Vec<TargetDraft>,
    /// The newest version of the point-in-time contract of the node that made it.
    #[n(11)]
    pub(super) contract_version: u32,
    /// The steps that erasures had taken.
    #[n(12)]
    pub(super) erasure_changes: u64,
    #[n(13)]
    pub(super) clock_corrections: u64,
    /// When a retention had last removed rows that are read.
    #[n(14)]
    pub(super) last_removal: Option<TimestampUs>,
    /// The id of the ledger. A restored store has the same secret, but another ledger.
    #[n(15)]
    pub(super) log_id: Option<[u8; 16]>,
}

/// A part that a node has joined.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct Receipt {
    /// The id of its ticket.
    #[n(0)]
    pub(super) ticket: Hash,
    #[n(1)]
    pub(super) file: FileDraft,
    /// See [`hash_of_columns`].
    #[n(2)]
    pub(super) columns: Hash,
    /// The `filled` and `expired` of each [`ViewMatches`].
    #[n(3)]
    pub(super) matches: Vec<(u64, u64)>,
    /// The labels for training, validation and test.
    #[n(4)]
    pub(super) split: [u64; 3],
    /// The time of its earliest label.
    #[n(5)]
    pub(super) earliest: TimestampUs,
    /// The time of its latest label. Releases before 0.16 leave it out.
    #[n(6)]
    pub(super) latest: Option<TimestampUs>,
}

impl Ticket {
    /// Reads a ticket. Blocks.
    ///
    /// # Errors
    /// It is not from this store, from before it was restored, or from a release that joins in another way.
    pub fn open(node: &Node, signed: &[u8]) -> Result<Self> {
        let ticket: Self = Signer::of_tickets(node)?.open(signed)?;
        if ticket.log_id != node.meta().read().ledger().log_id() {
            return Err(outdated("the store was restored"));
        }
        match ticket.contract_version == lineate_state::meta::COMPUTED_CONTRACT_VERSION {
            true => Ok(ticket),
            false => Err(outdated("the store was upgraded")),
        }
    }

    /// The service version.
    pub fn service(&self) -> VersionedName {
        VersionedName { name: self.service.clone(), version: Some(self.service_version) }
    }

    pub(super) fn plan(&self, node: &Node) -> Result<Arc<ServicePlan>> {
        let shared = node.definitions().live_service_plan(Some(&self.project), &self.service())?;
        Ok(node.reads().unshared_plan(&shared)?)
    }

    pub(crate) fn targets(&self, node: &Node) -> Result<Vec<TargetPlan>> {
        let default_end = node.time().clock_corrections().time_of(self.snapshot);
        let mut targets = TargetPlan::of_drafts(node, &self.targets)?;
        for target in &mut targets {
            target.has_stated_end = target.draft.complete_until != default_end;
        }
        Ok(targets)
    }

    /// Checks that parts from before and after this moment would be joined with the same rows, at the same times.
    pub(crate) fn check_unchanged(&self, node: &Node, erased: &ErasedKeys) -> Result<()> {
        if erased.erasures().changes() != self.erasure_changes {
            return Err(outdated("rows were erased"));
        }
        match node.time().clock_corrections().len() as u64 == self.clock_corrections {
            true => Ok(()),
            false => Err(outdated("the clock of the store was corrected")),
        }
    }

    /// Checks that no retention has removed rows since, which labels from a time on may need.
    pub(super) fn check_rows_are_kept(
        &self,
        node: &Node,
        read: &ServicePlan,
        earliest: TimestampUs,
    ) -> Result<()> {
        let mut shrunk = read.clone();
        shrunk.views.retain(|plan| last_removal(node, &plan.view) > self.last_removal);
        match removed_rows(&node.rows().read(), &shrunk, earliest).is_empty() {
            true => Ok(()),
            false => Err(outdated("a retention removed rows that the labels may need")),
        }
    }
}

/// When a retention last removed rows of a view.
pub(super) fn last_removal(node: &Node, view: &ViewDefinition) -> Option<TimestampUs> {
    let rows = node.rows().read();
    let histories = [view.read_history(), view.recorded_history()];
    histories.into_iter().filter_map(|history| Some(rows.history(history)?.removal?.at)).max()
}

/// Identifies the names and types of some columns.
pub(super) fn hash_of_columns(columns: &[ColumnDraft]) -> Hash {
    Hash::of(&lineate_state::codec::encode(&columns))
}

/// Adds the counts of a part to those of a training set.
pub(super) fn add_matches(all: &mut [ViewMatches], receipt: &Receipt) {
    for (all, (filled, expired)) in all.iter_mut().zip(&receipt.matches) {
        (all.filled, all.expired) = (all.filled + filled, all.expired + expired);
    }
}

fn outdated(why: &str) -> Error {
    lineate_state::Error::Conflict(format!(
        "{why} since the training set was begun, so it cannot be recorded; delete its files, and make it again"
    ))
    .into()
}
