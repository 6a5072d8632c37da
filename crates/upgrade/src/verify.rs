//! Checks the new store before it replaces the old one.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use lineate_ledger::record::Kind;
use lineate_node::{
    Node, SystemClock, SystemDisk,
    api::{OnProgress, Options},
};
use lineate_types::{Hash, NodeRef, VersionedName, limits};

use crate::{Error, Result};

/// Opens the store as a server does, checks it, and closes it. `old_ids` has the new id of each old record.
///
/// # Errors
/// [`Error::NotVerified`] if a check fails, or the store cannot be opened or read.
pub(crate) async fn verify(
    path: &Path,
    old_ids: &BTreeMap<Hash, Hash>,
    on_progress: OnProgress,
) -> Result<()> {
    let options = Options {
        data_dir: path.to_owned(),
        create: true,
        cache_bytes: 0,
        log_bytes: limits::LOG_BYTES,
        clock: Arc::new(SystemClock),
        disk: Arc::new(SystemDisk),
        expressions: None,
        objects: None,
        signing_key: None,
    };
    let node = Node::open(options).await?;
    let checked = check(&node, old_ids, on_progress).await;
    let closed = node.shutdown().await;
    checked.and(closed.map_err(Error::from))
}

async fn check(node: &Node, old_ids: &BTreeMap<Hash, Hash>, on_progress: OnProgress) -> Result<()> {
    check_records(node, old_ids)?;
    if let Some(fault) = node.maintenance().verify_store(on_progress.clone()).await?.faults.first() {
        return Err(Error::NotVerified(fault.to_string()));
    }
    // The old release computed these hashes. So equal ones show that the rows answer as they did.
    let datasets: Vec<_> = node.meta().read().datasets().cloned().collect();
    for dataset in datasets {
        let (project, version) = (&dataset.draft.project, Some(dataset.version));
        let name = VersionedName { name: dataset.draft.name.clone(), version };
        if !lineate_training::verify(node, Some(project), &name, on_progress.clone()).await?.verified {
            return Err(Error::NotVerified(format!(
                "training set {project}/{name} differs when it is joined again; see what `lineate dataset verify` of the old release says"
            )));
        }
    }
    Ok(())
}

/// Checks that every old id finds its record, and that the records commit to the definitions.
fn check_records(node: &Node, old_ids: &BTreeMap<Hash, Hash>) -> Result<()> {
    let meta = node.meta().read();
    for (old, new) in old_ids {
        if meta.resolve(&NodeRef::Id(*old))?.id != *new {
            return Err(Error::NotVerified(format!("{old} does not lead to {new}")));
        }
    }
    let ledger = meta.ledger();
    for entry in ledger.entries_of(Kind::View).chain(ledger.entries_of(Kind::Service)) {
        if meta.definition(&ledger.record_of(&entry).map_err(lineate_node::Error::from)?).is_none() {
            return Err(Error::NotVerified(format!("{} does not commit to its definition", entry.record)));
        }
    }
    Ok(())
}
