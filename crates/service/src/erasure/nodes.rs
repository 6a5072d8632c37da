//! Removing versions, entities and projects, and retiring services.

use std::sync::Arc;

use lineate_node::{Removable, RemovedNodes, RetiredServices, api::OnProgress};
use lineate_proto::v1::{
    Removal, RemoveEvent, RemoveRequest, RetireRequest, Retirement, remove_event::Event,
};
use lineate_types::{Action, Name, Problem, phrase};

use crate::{
    App, Error, Result, blocking, checks,
    messages::{self, parse},
    streams::{Events, work},
};

/// Removes versions, an entity or a project, or returns what would be removed.
///
/// # Errors
/// They do not exist, or are in use.
pub async fn remove(app: &App, request: RemoveRequest) -> Result<Removal> {
    run(app, request, Arc::new(|_| ())).await
}

/// Like [`remove`], but streams progress first.
///
/// # Errors
/// There are too many heavy requests. Other errors end the stream.
pub fn remove_with_progress(app: &App, request: RemoveRequest) -> Result<Events<RemoveEvent>> {
    let worker = app.clone();
    work::run(
        app,
        |progress| async move { run(&worker, request, progress).await },
        |progress| RemoveEvent { event: Some(Event::Progress(progress)) },
        |report| RemoveEvent { event: Some(Event::Report(report)) },
    )
}

/// Retires service versions, or returns which ones would be retired.
///
/// # Errors
/// There is no such live service, or a model with an alias needs it.
pub async fn retire(app: &App, request: RetireRequest) -> Result<Retirement> {
    let RetireRequest { node, plan, reason, position, confirmed } = request;
    let wanted = app.own_node(&parse::node(&node)?)?;
    let RetiredServices { titles, effects, record, .. } = match plan {
        true => {
            let app = app.clone();
            blocking(move || Ok(app.node().definitions().retirable(&wanted)?)).await?
        }
        false => {
            let requester = parse::requester(app.principal(), position)?;
            app.node().definitions().retire(requester, wanted, confirmed, reason).await?
        }
    };
    let record = record.map(|record| record.to_string()).unwrap_or_default();
    let checkpoint = Some(messages::newest_checkpoint(app.node().meta().read().ledger()));
    Ok(Retirement { retired: titles, effects, record, checkpoint })
}

async fn run(app: &App, request: RemoveRequest, progress: OnProgress) -> Result<Removal> {
    // `source:b3:…` is the record of a file.
    let is_source = request.node.strip_prefix("source:").is_some_and(|view| !view.contains(':'));
    if request.node.starts_with("check:") || request.node.starts_with("monitor:") || is_source {
        return checks::definitions::remove(app, request).await;
    }
    let RemoveRequest { node, plan, reason, position, cascade, confirmed } = request;
    let wanted = match node.split_once(':') {
        Some(("project", name)) => {
            let name = Name::new(name).map_err(|cause| Error::Invalid(format!("project {cause}")))?;
            app.check_project(&name)?;
            Removable::Project(name)
        }
        Some(("rows", _)) if cascade => {
            return Err(Problem::invalid(phrase!(
                "{rows_only} keeps the models, so it cannot be combined with {cascade}";
                rows_only = Action::option_rows_only(),
                cascade = Action::option_cascade()
            ))
            .into());
        }
        Some(("rows", dataset)) => Removable::RowsOf(app.own_node(&parse::node(dataset)?)?),
        Some(("entity", name)) => {
            let reference = parse::reference("entity", name)?;
            if reference.name.version.is_some() {
                let entity = reference.name.name;
                return Err(Error::Invalid(format!("entities have no versions; write entity:{entity}")));
            }
            let project = app.node().meta().read().catalog().project(reference.project.as_ref())?;
            app.check_project(&project)?;
            Removable::Entity { project, name: reference.name.name }
        }
        _ => Removable::Node(app.own_node(&parse::node(&node)?)?),
    };
    let rows_only = matches!(wanted, Removable::RowsOf(_));
    let RemovedNodes { titles, record } = match plan {
        true => {
            let app = app.clone();
            let planned = move || match cascade {
                true => Ok(app.node().definitions().removable_with_users(&wanted)?),
                false => Ok(app.node().definitions().removable(&wanted)?),
            };
            blocking(planned).await?
        }
        false => {
            let requester = parse::requester(app.principal(), position)?;
            let definitions = app.node().definitions();
            match cascade {
                true => {
                    definitions.remove_with_users(requester, &wanted, confirmed, &reason, progress).await?
                }
                false => definitions.remove(requester, &wanted, &reason, progress).await?,
            }
        }
    };
    let record = record.map(|record| record.to_string()).unwrap_or_default();
    let checkpoint = Some(messages::newest_checkpoint(app.node().meta().read().ledger()));
    let removed = if rows_only { titles_of_rows(app, &titles) } else { titles };
    Ok(Removal { removed, record, checkpoint })
}

/// Says what `--rows-only` takes from some training sets. Of a set in parts, the store has only a sample.
fn titles_of_rows(app: &App, titles: &[String]) -> Vec<String> {
    let meta = app.node().meta().read();
    let in_parts = meta.datasets().filter(|set| set.draft.parts.is_some());
    let in_parts: Vec<String> = in_parts.map(crate::reads::title_of_dataset).collect();
    let described = titles.iter().map(|title| {
        let what = if in_parts.contains(title) { "sample" } else { "rows" };
        format!("the {what} of {title}")
    });
    described.collect()
}
