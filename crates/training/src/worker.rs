//! What every step of creating or verifying a training set needs.

use std::sync::Arc;

use lineate_node::{Cancellation, Node, ServicePlan, Snapshot, api::OnProgress};
use lineate_types::{ClockCorrections, MatchMode};

/// The state for the blocking work of creating or verifying a training set.
pub(crate) struct Worker {
    pub(crate) node: Node,
    pub(crate) plan: Arc<ServicePlan>,
    pub(crate) snapshot: Snapshot,
    pub(crate) mode: Option<MatchMode>,
    /// How commit times are read.
    pub(crate) corrections: ClockCorrections,
    /// Whether a training set is verified. Then nothing is used that was computed before.
    pub(crate) is_verification: bool,
    pub(crate) progress: OnProgress,
    pub(crate) cancellation: Cancellation,
}
