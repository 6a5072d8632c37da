//! Finds the training sets and logs in which an erasure cannot tell which values belong to its keys.
//!
//! A key from a feature is only stored if the service returns that feature. Otherwise a training set is joined again to find it, which needs
//! the rows that it was made from. A log of predictions is not joined again.

use std::collections::BTreeSet;

use lineate_node::{LogLayout, Node, PredictionLog, ServicePlan, ViewPlan};
use lineate_state::{catalog::Catalog, meta::DatasetState};
use lineate_types::{Name, ServiceDefinition, TimestampUs, VersionedName, ViewDefinition};

use crate::{Result, verify::erasure_since};

/// Whether a training set may have values of a view that `has_keys`, by keys that cannot be found any more. `own` are the erasures of the
/// same keys, which have searched it before they removed rows.
///
/// # Errors
/// Its service does not exist, or a record is lost or damaged.
pub(crate) fn are_in_dataset(
    node: &Node,
    catalog: &Catalog,
    dataset: &DatasetState,
    own: &[u64],
    has_keys: &dyn Fn(&ViewDefinition) -> bool,
) -> Result<bool> {
    let draft = &dataset.draft;
    let service = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
    let plan = node.definitions().service_plan(Some(&draft.project), &service)?;
    for view in &plan.views {
        if view.key_features.is_empty() || !has_keys(&view.view) || stores_keys(&plan, view) {
            continue;
        }
        for from in &view.key_features {
            if has_lost_rows(node, catalog, &from.source.view, draft.snapshot, own)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns a warning, with its project, for each log that may have values of a view that `has_keys`, but not these keys. So it
/// does for a view that `has_other_keys`: its rows are erased by another key than the one by which they were looked up.
pub(crate) fn warnings_about_logs(
    catalog: &Catalog,
    has_keys: &dyn Fn(&ViewDefinition) -> bool,
    has_other_keys: &dyn Fn(&ViewDefinition) -> bool,
) -> BTreeSet<(Option<Name>, String)> {
    let reads_them = |service: &&ServiceDefinition| {
        service.features.iter().filter_map(|feature| catalog.view_by_id(feature.view)).any(has_other_keys)
    };
    let readers: Vec<&ServiceDefinition> = catalog.every_service().filter(reads_them).collect();
    let mut warnings = BTreeSet::new();
    for view in catalog.views() {
        let Some(log) = PredictionLog::of(view) else { continue };
        let is_logged = |service: &&ServiceDefinition| {
            let logged = log.service(catalog, &format!("{}/{service}", service.project));
            let both = logged.zip(LogLayout::columns_of(catalog, service));
            both.is_some_and(|((_, logged), all)| logged.len() == all.len())
        };
        let why = if log.views_without_keys(catalog).into_iter().any(has_keys) {
            "their service takes the keys from a feature that it does not return"
        } else if readers.iter().any(is_logged) {
            "their service reads these rows by the key of another entity"
        } else {
            continue;
        };
        let message = format!(
            "logged predictions in {}/{} may keep values of these rows, because {why}; if the values identify a person, remove the view",
            view.project, view.name
        );
        warnings.insert((Some(view.project.clone()), message));
    }
    warnings
}

/// Whether training sets have the keys of a view as long as they have its values. An erasure clears the features that its key came from,
/// so they must not give other keys to other views.
fn stores_keys(service: &ServicePlan, view: &ViewPlan) -> bool {
    let key = service.key_in_training_set(view);
    let shares_source = |other: &&ViewPlan| {
        let mut sources = other.key_features.iter();
        sources.any(|from| {
            view.key_features.iter().any(|own| own.view == from.view && own.feature == from.feature)
        })
    };
    let mut sharing = service.views.iter().filter(shares_source);
    key.is_some() && sharing.all(|other| service.key_in_training_set(other) == key)
}

/// Whether a retention or another erasure has taken rows from a view since a snapshot, and may have left the labels that read them.
fn has_lost_rows(
    node: &Node,
    catalog: &Catalog,
    view: &ViewDefinition,
    snapshot: TimestampUs,
    own: &[u64],
) -> Result<bool> {
    for history in [view.read_history(), view.recorded_history()] {
        let removal = node.rows().read().history(history).and_then(|rows| rows.removal);
        if removal.is_some_and(|removal| removal.at > snapshot) {
            return Ok(true);
        }
    }
    // Rows without foreign keys are only erased together with their labels.
    let rows = catalog.view_with_rows(view);
    if rows.is_some_and(|rows| node.erasures().row_eraser().foreign_keys(rows).is_empty()) {
        return Ok(false);
    }
    Ok(erasure_since(node, view.recorded_history(), snapshot, false, own)?.is_some())
}
