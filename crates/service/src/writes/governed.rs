//! What may be written in a governed project. Nothing here refuses anything in other projects.
//!
//! Only operators withdraw rows. A log of predictions only gets pushed rows, because for those the leader can make sure that the first row
//! of an id stays the only one. Nothing in a log is deleted or withdrawn. The rules for definitions are in `catalog::governed`.

use arrow::array::AsArray;
use lineate_node::{Push, Pusher};
use lineate_state::{catalog::watches::holds_rows_of, command::WithdrawnRows};
use lineate_types::{Name, ViewDefinition};

use crate::{
    App, Result,
    catalog::governed::{log_named, refusal},
};

/// Checks that a caller may load or fill a view.
pub(super) fn check_load(app: &App, project: Option<&Name>, view: &Name) -> Result<()> {
    // The write says so if nothing is defined.
    let Ok(project) = app.node().meta().read().catalog().project(project) else { return Ok(()) };
    match governed_log(app, &project, view) {
        Some(log) => {
            Err(refusal(&log, "takes no loads or fills; log them with `log_predictions`, or push them"))
        }
        None => Ok(()),
    }
}

/// Checks that a caller may rewrite the past of a view, by a replay of its source or by backdating.
pub(crate) fn check_replay(app: &App, project: &Name, view: &Name) -> Result<()> {
    check_load(app, Some(project), view)?;
    if is_governed(app, project) {
        app.check_operator(
            project,
            &format!(
                "project `{project}` is governed, so only an operator replays a source or backdates rows"
            ),
        )?;
    }
    Ok(())
}

/// Checks that a caller may withdraw rows.
pub(super) fn check_withdrawal(app: &App, rows: &WithdrawnRows) -> Result<()> {
    for view in views_of(app, rows) {
        if let Some(log) = governed_log(app, &view.project, &view.name) {
            return Err(refusal(
                &log,
                "cannot be withdrawn or replaced; only an erasure or a retention removes its rows",
            ));
        }
        if is_governed(app, &view.project) {
            let why = format!(
                "project `{}` is governed, so only an operator withdraws or replaces rows",
                view.project
            );
            app.check_operator(&view.project, &why)?;
        }
    }
    Ok(())
}

/// The view versions that have some rows.
fn views_of(app: &App, rows: &WithdrawnRows) -> Vec<ViewDefinition> {
    let meta = app.node().meta().read();
    let ids = match rows {
        WithdrawnRows::Load(id) => meta.load(*id).map(|load| load.view).into_iter().collect(),
        WithdrawnRows::Pushed { views, .. } => views.clone(),
        WithdrawnRows::Rewritten { view, .. } => vec![*view],
    };
    ids.into_iter().filter_map(|id| meta.catalog().view_by_id(id).cloned()).collect()
}

/// Returns the log that a batch is for, if only its first rows count. A push can be older than `govern`, so each batch is checked.
///
/// # Errors
/// The batch deletes predictions, or is for the held rows of a log.
pub(super) fn check_batch(app: &App, pusher: &Pusher, push: &Push) -> Result<Option<ViewDefinition>> {
    let Some(log) = pusher.view().and_then(|view| governed_log(app, &view.project, &view.name)) else {
        return Ok(None);
    };
    if let Some(original) = holds_rows_of(&log) {
        return Err(refusal(
            &log,
            &format!("only gets the rows that the store holds; write to `{original}`"),
        ));
    }
    // The mark of tombstones is the last column.
    let marks = push.rows().and_then(|rows| rows.columns().last()?.as_boolean_opt());
    match marks.is_some_and(|marks| marks.true_count() > 0) {
        true => Err(refusal(&log, "takes no deletions; only an erasure or a retention removes its rows")),
        false => Ok(Some(log)),
    }
}

fn is_governed(app: &App, project: &Name) -> bool {
    app.node().access().governed().contains_key(project)
}

/// The newest version of a view, if it is a log of a governed project.
fn governed_log(app: &App, project: &Name, view: &Name) -> Option<ViewDefinition> {
    if !is_governed(app, project) {
        return None;
    }
    log_named(app.node().meta().read().catalog(), project, view).cloned()
}
