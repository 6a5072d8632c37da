//! Finds projects and views by name.

use std::collections::BTreeMap;

use lineate_state::catalog::Catalog;
use lineate_types::{Name, NodeKind, VersionedName, ViewDefinition};

use super::governed::log_named;
use crate::{App, Result, messages::parse};

/// Resolves a reference to a view version.
///
/// # Errors
/// It does not exist, or the caller lacks the role in its project.
pub fn view_named(app: &App, text: &str) -> Result<ViewDefinition> {
    let reference = parse::reference("view", text)?;
    view(app, reference.project.as_ref(), &reference.name)
}

/// Like [`view_named`], for a name that is parsed already.
///
/// # Errors
/// It does not exist, or the caller lacks the role in its project.
pub fn view(app: &App, project: Option<&Name>, name: &VersionedName) -> Result<ViewDefinition> {
    let meta = app.node().meta().read();
    let catalog = meta.catalog();
    let project = catalog.project(project)?;
    app.check_project(&project)?;
    Ok(catalog.view(&project, name)?.clone())
}

/// The project with a name, or the default one.
///
/// # Errors
/// Nothing is defined yet, or the caller lacks the role there.
pub fn project(app: &App, named: Option<Name>) -> Result<Name> {
    let project = app.project(named)?;
    Ok(app.node().meta().read().catalog().project(project.as_ref())?)
}

/// A project as [`project`] finds it, and a copy of the catalog in which several of its names can be resolved at one moment.
///
/// # Errors
/// Those of [`project`].
pub fn snapshot(app: &App, named: Option<Name>) -> Result<(Name, Catalog)> {
    let named = app.project(named)?;
    let catalog = app.node().catalog();
    Ok((catalog.project(named.as_ref())?, catalog))
}

/// Whether a project has definitions.
pub fn has_project(app: &App, name: &Name) -> bool {
    app.node().meta().read().catalog().projects().contains(&name)
}

/// The projects that the caller may use.
pub fn projects(app: &App) -> Vec<Name> {
    let meta = app.node().meta().read();
    meta.catalog().projects().into_iter().filter(|project| app.may_use(project)).cloned().collect()
}

/// The newest version of each view that the caller may use.
pub fn newest_views(app: &App) -> Vec<ViewDefinition> {
    let meta = app.node().meta().read();
    let mut newest = BTreeMap::new();
    for view in meta.catalog().views().filter(|view| app.may_use(&view.project)) {
        newest.insert((&view.project, &view.name), view);
    }
    newest.into_values().cloned().collect()
}

/// Whether a service has the name of a view.
pub fn has_service(app: &App, view: &ViewDefinition) -> bool {
    let service = VersionedName { name: view.name.clone(), version: None };
    app.node().meta().read().catalog().live_service(&view.project, &service).is_ok()
}

/// Whether the store itself reads the rows of a view from a source.
pub fn has_source(app: &App, view: &ViewDefinition) -> bool {
    app.node().meta().read().catalog().source(&view.project, &view.name).is_some()
}

/// Whether a view is a log of predictions in a governed project, which takes no loads or fills.
pub fn is_governed_log(app: &App, view: &ViewDefinition) -> bool {
    app.node().access().governed().contains_key(&view.project)
        && log_named(&app.catalog(), &view.project, &view.name).is_some()
}

/// The tags of a view. Reads from disk, so it must run on a blocking thread.
pub fn tags_of_view(app: &App, view: &ViewDefinition) -> BTreeMap<String, String> {
    app.node().definitions().annotations(NodeKind::View, &view.project, &view.name).tags
}

/// The versions of a view, service or training set that were not removed, oldest first.
///
/// # Errors
/// The caller lacks the role in the project.
pub fn versions(
    app: &App,
    kind: NodeKind,
    project: &Name,
    name: &Name,
) -> Result<Vec<lineate_ledger::graph::Node>> {
    app.check_project(project)?;
    let meta = app.node().meta().read();
    let numbers: Vec<u32> = match kind {
        NodeKind::View => meta.catalog().view_versions(project, name).iter().map(|one| one.version).collect(),
        NodeKind::Service => {
            meta.catalog().service_versions(project, name).iter().map(|one| one.version).collect()
        }
        _ => meta.dataset_versions(project, name).iter().map(|one| one.version).collect(),
    };
    let node = |version| {
        let name = VersionedName { name: name.clone(), version: Some(version) };
        meta.resolve(&lineate_types::NodeRef::Named { kind, project: Some(project.clone()), name }).ok()
    };
    Ok(numbers.into_iter().filter_map(node).collect())
}
