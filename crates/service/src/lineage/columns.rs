//! What a column of a view depends on.

use lineate_node::impact::{self, ColumnStep};
use lineate_proto::v1::{
    ColumnTrace, Definition, DescribeRequest,
    column_trace::{PossibleSource, Step},
    definition,
};
use lineate_types::{Name, ViewId};

use crate::{App, Result, catalog};

/// The most steps and possible sources of an answer.
const LISTED: usize = 10_000;

/// Describes a definition. If it is a view with the column that the request names, adds the trace of that column. Like any trace, it leads
/// into other projects, but not to the columns that the owner of a share keeps private. Blocks.
///
/// # Errors
/// Those of [`catalog::describe`].
pub fn describe(app: &App, request: &DescribeRequest) -> Result<Definition> {
    let mut described = catalog::describe(app, &request.node)?;
    if let Some(definition::Definition::View(view)) = &described.definition
        && view.keys.iter().chain(&view.features).any(|column| column.name == request.trace_column)
    {
        let record = super::resolve(app, &view.record)?.id;
        described.column_trace = Some(trace(
            app,
            impact::upstream_of_column(app.node().meta(), record, &request.trace_column),
            &view.project,
        ));
    }
    Ok(described)
}

fn trace(app: &App, mut found: impact::ColumnTrace, project: &str) -> ColumnTrace {
    let catalog = app.node().catalog();
    let title = |id: ViewId| match catalog.view_by_id(id) {
        Some(view) if view.project.as_str() != project => format!("{}/{view}", view.project),
        view => view.map(ToString::to_string).unwrap_or_default(),
    };
    let has_private = Name::new(project).is_ok_and(|project| remove_private(app, &project, &mut found.steps));
    let private =
        has_private.then(|| "it depends on columns of another project that are not shared".to_owned());
    let is_cut = found.steps.len().max(found.possible.len()) > LISTED;
    let cut = is_cut.then(|| format!("only the first {LISTED} are listed"));
    let step = |ColumnStep { view, column, source_view, source, .. }| Step {
        view: title(view),
        column,
        source_view: title(source_view),
        source_column: source,
    };
    let possible = found
        .possible
        .iter()
        .map(|(view, doubt)| PossibleSource { node: view.title(), reason: doubt.to_string() });
    ColumnTrace {
        steps: found.steps.into_iter().take(LISTED).map(step).collect(),
        possible_sources: possible.take(LISTED).collect(),
        incomplete: found.incomplete.map(|doubt| doubt.to_string()).or(cut).or(private).unwrap_or_default(),
    }
}

/// Removes the steps that name a feature which the owner of a share keeps from the caller. Returns whether there were any.
fn remove_private(app: &App, consumer: &Name, steps: &mut Vec<ColumnStep>) -> bool {
    let (catalog, owners) = (app.catalog(), app.owners_read_by(consumer));
    let is_private = |id: ViewId, column: &str| {
        catalog.view_by_id(id).is_some_and(|view| {
            owners.contains(&view.project)
                && !app.may_use(&view.project)
                && view
                    .feature(column)
                    .is_some_and(|(_, feature)| !catalog.is_shared(view, &feature.name, consumer))
        })
    };
    let all = steps.len();
    steps.retain(|step| !is_private(step.view, &step.column) && !is_private(step.source_view, &step.source));
    steps.len() < all
}
