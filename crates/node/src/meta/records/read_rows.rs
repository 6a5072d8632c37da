//! Finds the loads and seals whose rows a run has read.

use std::collections::{BTreeMap, BTreeSet};

use lineate_replica::Replica;
use lineate_state::command::{Command, WithdrawnRows};
use lineate_types::{Hash, HistoryId, NodeKind, NodeRef, Principal, TimestampUs, VersionedName, ViewId};

use crate::{Error, Result};

/// The job under which clients record queries.
pub(crate) const QUERY_JOB: &str = "sql";

/// The name of the parameter by which the store notes that a query has found no rows in a history. It is stored, so it must not change.
pub(crate) fn empty_parameter(history: HistoryId) -> String {
    format!("empty_input_{}", history.0)
}

/// The histories whose records have the rows of a view or service, each with a view version that reads it.
///
/// # Errors
/// The node does not exist, was removed, or is of another kind.
pub(crate) fn histories_of(replica: &Replica, wanted: &NodeRef) -> Result<BTreeMap<HistoryId, ViewId>> {
    let meta = replica.meta();
    let (node, catalog) = (meta.resolve(wanted)?, meta.catalog());
    let name = node.name.clone().map(|name| VersionedName { name, version: node.version });
    let views: Vec<ViewId> = match (node.node_kind(), &node.project, name) {
        (Some(NodeKind::View), Some(project), Some(name)) => vec![catalog.view(project, &name)?.id],
        (Some(NodeKind::Service), Some(project), Some(name)) => {
            catalog.service(project, &name)?.features.iter().map(|feature| feature.view).collect()
        }
        _ => {
            let title = node.title();
            return Err(Error::Invalid(format!(
                "{title} is not a view or a service, so it takes no `up_to_us`"
            )));
        }
    };
    let views = views.into_iter().filter_map(|view| catalog.view_by_id(view));
    Ok(views.map(|view| (view.recorded_history(), view.id)).collect())
}

/// Returns the records of the sealed rows of a view up to a commit time. If there are many, records their collections first.
///
/// # Errors
/// This node does not lead, or the disk is full.
pub(crate) async fn records_of_rows(
    replica: &Replica,
    principal: &Principal,
    view: ViewId,
    up_to: TimestampUs,
) -> Result<BTreeSet<Hash>> {
    let recorded = || replica.meta().records_of_read_rows(view, up_to);
    if let Some(records) = recorded()? {
        return Ok(records);
    }
    // A collection is recorded once, so the command needs no session.
    replica.commands.propose(principal, None, Command::CollectRows { view, up_to }).await?;
    recorded()?.ok_or_else(|| Error::Internal("a collection is missing after it was recorded".into()))
}

/// The records of the withdrawals of pushed rows that a history still had at a commit time. A seal does not say which of its rows were read.
pub(crate) fn withdrawals_since(replica: &Replica, history: HistoryId, up_to: TimestampUs) -> Vec<Hash> {
    let meta = replica.meta();
    let later = meta.withdrawals().iter().rev().take_while(|withdrawal| withdrawal.at > up_to);
    let seen = later.filter(|withdrawal| {
        matches!(withdrawal.rows, WithdrawnRows::Pushed { first, .. } if first <= up_to)
            && withdrawal.spans.contains_key(&history)
    });
    seen.filter_map(|withdrawal| withdrawal.record).collect()
}
