//! Looks up versions of names.

use lineate_ledger::graph::Node;
use lineate_replica::Replica;
use lineate_state::{command::Reply, meta::DatasetState};
use lineate_types::{Action, ErrorKind, Name, NodeKind, NodeRef, Problem, VersionedName, phrase};

use crate::{
    Error, Result,
    api::{Answered, Versioned},
};

/// Returns the given version of a training set, or its newest one.
///
/// # Errors
/// Returns an error if it does not exist. The message suggests the nearest name.
pub(crate) fn dataset(replica: &Replica, project: &Name, wanted: &VersionedName) -> Result<DatasetState> {
    let meta = replica.meta();
    let versions = meta.dataset_versions(project, &wanted.name);
    let found = match wanted.version {
        None => versions.last(),
        Some(version) => versions.iter().find(|state| state.version == version),
    };
    found.cloned().ok_or_else(|| {
        let node =
            NodeRef::Named { kind: NodeKind::Dataset, project: Some(project.clone()), name: wanted.clone() };
        let removed = meta.resolve(&node).ok().and_then(|node| meta.ledger().removed_at(&node.id));
        if let Some(at) = removed.filter(|_| versions.is_empty() || wanted.version.is_some()) {
            return Error::NotFound(format!(
                "dataset `{wanted}` was removed from project `{project}` at {at}; its record stays \
                 (`lineate show dataset:{project}/{wanted}`)"
            ));
        }
        let known = meta.datasets().filter(|state| state.draft.project == *project);
        let names: Vec<&str> = known.map(|state| state.draft.name.as_str()).collect();
        let hint = match (versions.len(), Name::nearest(wanted.name.as_str(), names)) {
            (0, Some(near)) => phrase!("did you mean `{near}`?"),
            (0, None) => phrase!("{create} makes one"; create = Action::command_create_dataset()),
            _ => phrase!("its newest version is v{}", versions.last().map_or(0, |state| state.version)),
        };
        let why = phrase!("dataset `{wanted}` does not exist in project `{project}`; {hint}"; hint = hint);
        Problem::new(ErrorKind::NotFound, why).into()
    })
}

/// Returns the version that a command created, according to its record.
///
/// # Errors
/// Returns an error if the command did not create a version.
pub(crate) fn versioned(replica: &Replica, answered: &Answered) -> Result<Versioned> {
    if let Reply::Versioned { version, record } = answered.reply
        && let Some(Node { project: Some(project), name: Some(name), .. }) =
            replica.meta().ledger().graph().node(record)
    {
        return Ok(Versioned { project, name, version, record });
    }
    Err(Error::Internal(format!("unexpected reply {:?}", answered.reply)))
}
