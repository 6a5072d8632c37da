//! Retires service versions.

use std::collections::BTreeSet;

use lineate_replica::Replica;
use lineate_state::{
    Error as StateError,
    command::{Command, Reply},
};
use lineate_types::{Hash, NodeKind, NodeRef, Requester, ServiceDefinition, VersionedName};

use crate::{Error, Result};

/// The service versions that were retired, or would be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RetiredServices {
    /// Their titles, oldest first.
    pub titles: Vec<String>,
    /// What follows for views.
    pub effects: Vec<String>,
    /// The last record of the retirement. `None` for a plan.
    pub record: Option<Hash>,
}

/// Returns what [`retire`] would retire, and the records of these versions.
///
/// # Errors
/// The node is neither a live service nor an earlier version of a view that one reads, or a model with an alias needs the service.
pub(crate) fn retirable(replica: &Replica, wanted: &NodeRef) -> Result<(RetiredServices, BTreeSet<Hash>)> {
    let meta = replica.meta();
    let (node, catalog) = (meta.resolve(wanted)?, meta.catalog());
    let has_no_version = matches!(wanted, NodeRef::Named { name, .. } if name.version.is_none());
    let name = node.name.clone().map(|name| VersionedName { name, version: node.version });
    let (services, why_none): (Vec<&ServiceDefinition>, _) = match (node.node_kind(), &node.project, name) {
        (Some(NodeKind::Service), Some(project), Some(name)) => {
            catalog.service(project, &name)?;
            let is_named = |service: &&ServiceDefinition| {
                (&service.project, &service.name) == (project, &name.name)
                    && (has_no_version || Some(service.version) == name.version)
            };
            (catalog.live_services().filter(is_named).collect(), "is retired already")
        }
        (Some(NodeKind::View), Some(project), Some(name)) => {
            (catalog.readers_of_earlier(catalog.view(project, &name)?)?, "is read by no live service")
        }
        _ => {
            return Err(Error::Invalid(format!(
                "{} cannot be retired; name a service, or an earlier version of a view",
                node.title()
            )));
        }
    };
    if services.is_empty() {
        return Err(StateError::Conflict(format!("nothing to retire: {} {why_none}", node.title())).into());
    }
    let records: BTreeSet<Hash> =
        services.iter().filter_map(|service| meta.service_record(service)).collect();
    meta.retirable(&records)?;
    let mut nodes: Vec<_> = records.iter().filter_map(|id| meta.ledger().graph().node(*id)).collect();
    nodes.sort_by_key(|node| node.seq);
    let titles = nodes.iter().map(lineate_ledger::graph::Node::title).collect();
    Ok((RetiredServices { titles, effects: catalog.effects_of_retiring(&services), record: None }, records))
}

/// Retires service versions, and records it with the reason. If `confirmed` has titles, no others are retired.
///
/// # Errors
/// Those of [`retirable`], or a version was not confirmed. Nothing is retired then.
pub(crate) async fn retire(
    replica: &Replica,
    requester: &Requester,
    wanted: &NodeRef,
    confirmed: &[String],
    reason: &str,
) -> Result<RetiredServices> {
    let is_retirement = |reply: &Reply| matches!(reply, Reply::Recorded { .. });
    let (answered, effects) = match replica.answer_if_repeated(requester, is_retirement).await? {
        Some(earlier) => (earlier, Vec::new()),
        None => {
            let (planned, services) = retirable(replica, wanted)?;
            super::removal::check_confirmed(&planned.titles, confirmed, "retired")?;
            let texts = replica.commands.store_texts(&requester.principal, &[reason.as_bytes()]).await?;
            let [note] = *texts.commitments() else {
                return Err(Error::Internal("a text has no commitment".into()));
            };
            let command = Command::Retire { services, note };
            (replica.commands.propose_with_texts(texts, requester.position, command).await?, planned.effects)
        }
    };
    let Reply::Recorded { record } = answered.reply else {
        return Err(Error::Internal(format!("unexpected reply {:?}", answered.reply)));
    };
    let titles = super::removal::removed_with(&replica.meta(), &record);
    Ok(RetiredServices { titles, effects, record: Some(record) })
}
