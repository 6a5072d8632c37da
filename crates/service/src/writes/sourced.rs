//! Keeps callers from writing rows that belong to a source: those of a table that is mirrored or read in snapshots, and rejected messages.

use arrow::array::{AsArray, RecordBatch};
use lineate_state::catalog::{Catalog, sources::rejects_of};
use lineate_types::{Name, ViewDefinition};

use crate::{App, Error, Result};

/// Checks that a caller may fill a view from another. The rows of its earlier versions and its held ones are those of its source.
pub(super) fn check_fill(app: &App, project: Option<&Name>, view: &Name, from: &Name) -> Result<()> {
    let is_held = || {
        let meta = app.node().meta().read();
        let newest = meta
            .catalog()
            .project(project)
            .ok()
            .and_then(|project| meta.catalog().view_versions(&project, view).pop());
        newest
            .is_some_and(|newest| meta.catalog().held_versions(newest).iter().any(|held| held.name == *from))
    };
    if from == view || is_held() { Ok(()) } else { check_load(app, project, view) }
}

/// Checks that a caller may load rows into a view.
pub(super) fn check_load(app: &App, project: Option<&Name>, view: &Name) -> Result<()> {
    let meta = app.node().meta().read();
    let catalog = meta.catalog();
    // The write says so if there is no such view.
    let Ok(project) = catalog.project(project) else { return Ok(()) };
    check_snapshots(catalog, &project, view)?;
    catalog.view_versions(&project, view).pop().and_then(refusal_of_rejected).map_or(Ok(()), Err)
}

/// Checks that a caller may push rows, which are in the stored columns of their view. A push can be older than the source, so each of its
/// batches is checked.
pub(super) fn check_batch(app: &App, view: &ViewDefinition, rows: &RecordBatch) -> Result<()> {
    check_snapshots(app.node().meta().read().catalog(), &view.project, &view.name)?;
    // The mark of tombstones is the last column.
    let marks = rows.columns().last().and_then(|column| column.as_boolean_opt());
    let are_deletions = || marks.is_some_and(|marks| marks.true_count() == rows.num_rows());
    refusal_of_rejected(view).filter(|_| !are_deletions()).map_or(Ok(()), Err)
}

fn check_snapshots(catalog: &Catalog, project: &Name, view: &Name) -> Result<()> {
    match catalog.source(project, view).filter(|source| source.deletes_vanished_rows()) {
        Some(source) if !source.reads_snapshots() => Err(Error::Invalid(format!(
            "each comparison with {source} would undo other writes to `{view}`, so only that source writes to it; change the rows \
             there, or give the source `changes: append`"
        ))),
        Some(source) => Err(Error::Invalid(format!(
            "each snapshot of {source} replaces the rows of `{view}`, so only that source writes to it; change the table, or give the \
             source a `cursor`"
        ))),
        None => Ok(()),
    }
}

fn refusal_of_rejected(view: &ViewDefinition) -> Option<Error> {
    let original = rejects_of(view)?;
    Some(Error::Invalid(format!(
        "only the source of `{original}` adds rows to `{}`; to discard a message, push its `place` and `sent_at` with `__deleted`, and \
         write a corrected row to `{original}`",
        view.name
    )))
}
