//! What the report about some keys takes from a sweep that has erased them along with the keys of other projects.

use std::collections::BTreeSet;

use lineate_node::{Node, api::EntityKeys};

use crate::{ErasureReport, Result, RowsOfKeys};

/// If an erasure is a sweep, keeps of its `erased` rows those in projects that can have the keys. It also adds the loads that the sweep left
/// without a hash to the report, because no caller has seen them. Reads from disk.
///
/// # Errors
/// A record is lost or damaged.
pub(crate) fn share_of_keys(
    node: &Node,
    keys: &EntityKeys,
    erasure: u64,
    mut erased: RowsOfKeys,
    report: &mut ErasureReport,
) -> Result<RowsOfKeys> {
    if !node.rows().read().erasures().requests().is_sweep(erasure) {
        return Ok(erased);
    }
    let catalog = node.catalog();
    let eraser = node.erasures().row_eraser();
    let mut projects: BTreeSet<&str> = keys.keys().map(|(project, _)| project.as_str()).collect();
    // A log of predictions can have the keys of another project.
    for view in catalog.every_view() {
        let foreign = eraser.foreign_keys(view);
        if foreign.iter().any(|key| keys.contains_key(&(key.project.clone(), key.entity.clone()))) {
            projects.insert(view.project.as_str());
        }
    }
    // So can the training sets of a service with shared views.
    let owners = projects.clone();
    for service in catalog.every_service() {
        if catalog.foreign_views(service).iter().any(|view| owners.contains(view.project.as_str())) {
            projects.insert(service.project.as_str());
        }
    }
    let can_have_keys =
        |title: &str| title.split_once('/').is_none_or(|(project, _)| projects.contains(project));
    erased.views.retain(|found| can_have_keys(&found.view));
    erased.datasets.retain(|found| can_have_keys(&found.dataset));
    for (project, warning) in eraser.row_hashes().left_without_hash(erasure)? {
        if project.as_ref().is_none_or(|name| projects.contains(name.as_str())) {
            report.copies.push((project, warning.into()));
        }
    }
    Ok(erased)
}
