//! Evaluations that a server has computed, approvals for an alias, and promotions that have passed a gate.

use std::collections::BTreeSet;

use lineate_types::{Hash, Name};
use minicbor::{Decode, Encode};

use super::Promote;
use crate::catalog::watches::Gate;

/// The metrics of a model version on a test set. Since level 6.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Evaluate {
    /// The record of the model version.
    #[n(0)]
    pub model: Hash,
    /// The record of the test set.
    #[n(1)]
    pub test: Hash,
    /// The record of the training set with its labels and the outputs of the model.
    #[n(2)]
    pub outputs: Hash,
    /// The column with the labels.
    #[n(3)]
    pub label: String,
    /// The metrics, as decimal text.
    #[n(4)]
    pub metrics: Vec<(String, String)>,
    /// The part of the test set's split that was evaluated. `None` for all rows. Since level 11.
    #[n(5)]
    pub split: Option<String>,
    /// The column whose values make the groups of the metrics of rankings, if there are any. Since level 11.
    #[n(6)]
    pub group: Option<String>,
    /// The agents of the sender's groups that are approvers of a gate of the model. `None` if there is none. Since level 12.
    #[n(7)]
    pub groups: Option<BTreeSet<Hash>>,
}

/// An approval of a model version for an alias. Since level 12.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ApproveFor {
    /// The record of the version.
    #[n(0)]
    pub model: Hash,
    /// The alias.
    #[n(1)]
    pub alias: Name,
    /// The commitment to the note.
    #[n(2)]
    pub note: Hash,
    /// The agents of the sender's groups that are approvers of a gate of the model.
    #[n(3)]
    pub groups: BTreeSet<Hash>,
}

/// A promotion with the report of its gate. It is refused if the gate or the version with the alias has changed since, or if it
/// lacks an approval. Since level 6.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PromoteThroughGate {
    /// The promotion.
    #[n(0)]
    pub promote: Promote,
    /// The gate that was tried.
    #[n(1)]
    pub gate: Gate,
    /// The record of the version that had the alias last.
    #[n(2)]
    pub current: Option<Hash>,
    /// The commitment to the report.
    #[n(3)]
    pub report: Hash,
}
