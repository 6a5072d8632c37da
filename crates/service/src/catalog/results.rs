//! Keeps callers from changing the view `check_results`. Their rows would not count, but queries would show them.

use lineate_state::{
    catalog::{authored::Definitions, watches::RESULTS},
    level::Level,
};
use lineate_types::{Action, ErrorKind, Name, Problem, ViewId, phrase};

use crate::{App, Error, Result};

/// Checks that a caller may add rows to a view.
pub(crate) fn check_write(app: &App, project: Option<&Name>, view: &Name) -> Result<()> {
    if view.as_str() != RESULTS {
        return Ok(());
    }
    let catalog = app.catalog();
    let project = catalog.project(project)?;
    let versions = catalog.view_versions(&project, view);
    match versions.iter().any(|version| is_protected(app, &project, view, &version.entity)) {
        true => Err(Problem::new(ErrorKind::PermissionDenied, phrase!(
            "only the store writes to `{RESULTS}`; run {check} for new results, or write to a view of your own";
            check = Action::command_check()
        )).into()),
        false => Ok(()),
    }
}

/// Checks that only an operator withdraws results, because earlier ones then count again.
pub(crate) fn check_withdrawal(app: &App, views: &[ViewId]) -> Result<()> {
    let catalog = app.catalog();
    for view in views.iter().filter_map(|view| catalog.view_by_id(*view)) {
        if is_protected(app, &view.project, &view.name, &view.entity) {
            app.check_operator(&view.project, "this withdraws results of checks")?;
        }
    }
    Ok(())
}

/// Checks that a file does not define the view. The first check of the project would adopt it, with its query or rules.
pub(super) fn check_definitions(app: &App, file: &Definitions) -> Result<()> {
    let mut views = file.views.iter().filter_map(|view| Some((&view.name, view.entity.as_ref()?)));
    match views.any(|(view, entity)| is_protected(app, &file.project, view, entity)) {
        true => Err(Error::Invalid(format!(
            "the store defines `{RESULTS}`, for the results of checks; leave it out of the file"
        ))),
        false => Ok(()),
    }
}

fn is_protected(app: &App, project: &Name, view: &Name, entity: &Name) -> bool {
    app.protects_records() && has_results(project, view, entity)
}

/// A project without checks can have a view of its own with this name. It has another entity.
pub(super) fn has_results(project: &Name, view: &Name, entity: &Name) -> bool {
    view.as_str() == RESULTS
        && Definitions::of_results(project.clone(), Level::SUPPORTED)
            .entities
            .iter()
            .any(|own| own.name == *entity)
}
