//! Erasing the rows of entities.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use lineate_intake::convert_keys;
use lineate_node::{
    api::{EntityKeys as KeysByEntity, ErasureTerm, OnProgress, Progress},
    sql::SqlEngine,
};
use lineate_proto::v1::{
    EraseRowsEvent, EraseRowsRequest, RowErasure, erase_rows_event::Event,
    erase_rows_request::EntityKey as Sent, row_erasure::Count,
};
use lineate_segment::schema::EntityKeys;
use lineate_training::{ErasureReport, RowsOfKeys, erase_entities, plan_erasure};
use lineate_types::{AccessRole, EntityKey, KeyType, Name};
use tokio::time::sleep;

use crate::{
    App, Error, Result,
    admin::members::{self, Reported},
    lineage,
    messages::{self, parse},
    streams::{Events, work},
};

/// How long the request waits until the rows are gone from the log and from every file of every node.
const PURGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval.
const PAUSE: Duration = Duration::from_millis(100);

/// Erases rows, or counts them. An auditor may count them, too.
///
/// # Errors
/// An entity does not exist, a value is not a key of it, or the caller may not erase in its project.
pub fn erase(app: &App, request: EraseRowsRequest) -> Result<Events<EraseRowsEvent>> {
    erase_with_term(app, request, ErasureTerm::Ordinary)
}

pub(super) fn erase_with_term(
    app: &App,
    request: EraseRowsRequest,
    term: ErasureTerm,
) -> Result<Events<EraseRowsEvent>> {
    let EraseRowsRequest { entities, plan, position, order } = request;
    let keys = keys_of(app, &entities, |project| match plan {
        true => app.require_or_audit(AccessRole::Operate, project),
        false => app.check_project(project),
    })?;
    if order.is_empty() && !plan {
        return Err(Error::Invalid("the order or the reason for the erasure is missing".into()));
    }
    let requester = parse::requester(app.principal(), position)?;
    let eraser = app.clone();
    work::run(
        app,
        |progress| async move {
            let (node, engine) = (eraser.node(), engine(&eraser).await);
            if plan {
                let planned = plan_erasure(node, engine, keys, term, progress).await?;
                return Ok(message(&eraser, planned, Vec::new()));
            }
            let erased = erase_entities(node, engine, requester, keys, term, order, progress.clone()).await?;
            let left = wait_until_forgotten(&eraser, &progress).await?;
            Ok(message(&eraser, erased, left))
        },
        |progress| EraseRowsEvent { event: Some(Event::Progress(progress)) },
        |report| EraseRowsEvent { event: Some(Event::Report(report)) },
    )
}

/// Reads the keys of a request. `check_access` is called with the project of each, before its entity is looked up.
///
/// # Errors
/// There are none, an entity does not exist, a value is not a key of it, or `check_access` fails.
pub(crate) fn keys_of(
    app: &App,
    entities: &[Sent],
    check_access: impl Fn(&Name) -> Result<()>,
) -> Result<KeysByEntity> {
    let mut keys = KeysByEntity::new();
    for sent in entities {
        let (project, name) = entity_of(app, sent)?;
        check_access(&project)?;
        let key = entity_key(app, &project, &name, sent)?;
        keys.entry((project, name)).or_default().insert(key);
    }
    if keys.is_empty() {
        return Err(Error::Invalid("no entity was given; name at least one".into()));
    }
    Ok(keys)
}

/// The project and the name of an entity, which need not exist.
///
/// # Errors
/// The text is not a name, or nothing is defined yet.
pub(crate) fn entity_of(app: &App, sent: &Sent) -> Result<(Name, Name)> {
    let (named, name) = parse::unversioned("entity", &sent.entity)?;
    let project = app.node().meta().read().catalog().project(named.as_ref())?;
    Ok((project, name))
}

/// The query engine, if there is one and a search has derived views to plan.
pub(crate) async fn engine(app: &App) -> Option<Arc<dyn SqlEngine>> {
    let has_queries = app.catalog().every_view().any(|view| view.derived().is_some());
    if has_queries { app.sql_engine().await.ok().cloned() } else { None }
}

fn entity_key(app: &App, project: &Name, name: &Name, sent: &Sent) -> Result<EntityKey> {
    let entity = app.node().meta().read().catalog().entity(project, name)?.clone();
    if entity.keys.is_empty() {
        return Err(Error::Invalid(format!(
            "entity {name} has no keys, so its rows are not about a person; withdraw them, or remove their view"
        )));
    }
    if entity.keys.len() != sent.values.len() {
        let names: Vec<&str> = entity.keys.iter().map(|key| key.name.as_str()).collect();
        return Err(Error::Invalid(format!(
            "entity {name} has the keys {}, but {} were given",
            names.join(", "),
            sent.values.len()
        )));
    }
    let columns = entity.keys.iter().zip(&sent.values).map(|(key, value)| {
        let value: ArrayRef = Arc::new(StringArray::from(vec![value.as_str()]));
        (key.name.as_str(), value)
    });
    let row = RecordBatch::try_from_iter(columns).map_err(|cause| Error::Invalid(cause.to_string()))?;
    let types: Vec<(Name, KeyType)> =
        entity.keys.iter().map(|key| (key.name.clone(), key.key_type)).collect();
    let converted = convert_keys(&row, &types, true)?;
    let columns: Vec<(&ArrayRef, KeyType)> =
        converted.columns().iter().zip(&types).map(|(column, (_, key_type))| (column, *key_type)).collect();
    let key = EntityKeys::new(&columns)?.key(0)?;
    key.ok_or_else(|| Error::Invalid(format!("a key of entity {name} is empty")))
}

/// Waits until no node that can be reached has anything left of the last erasure. Returns where something may be left.
pub(super) async fn wait_until_forgotten(app: &App, progress: &OnProgress) -> Result<Vec<String>> {
    let erased_at = app.node().meta().read().erased_at();
    progress(Progress { phase: "removing old files", done: 0, total: None, unit: "", rows: 0 });
    let since = Instant::now();
    loop {
        let reports = members::reports(app).await?;
        let mut reached = reports.iter().flat_map(|node| &node.report);
        if reached.all(|report| report.forgotten_index >= erased_at) || since.elapsed() > PURGE_TIMEOUT {
            let late = reports.iter().filter_map(|node| unfinished(node, erased_at));
            return Ok(late.chain(reports.iter().flat_map(quarantined)).collect());
        }
        sleep(PAUSE).await;
    }
}

/// Why a node may still have what was erased.
fn unfinished(reported: &Reported, erased_at: u64) -> Option<String> {
    let place = place(reported);
    match &reported.report {
        Err(problem) => {
            Some(format!("{place} cannot be reached ({problem}); it erases the rows when it is back"))
        }
        Ok(report) if report.forgotten_index < erased_at => {
            Some(format!("{place} still has old files; it removes them as soon as nothing reads them"))
        }
        Ok(_) => None,
    }
}

fn quarantined(reported: &Reported) -> Vec<String> {
    let directories = reported.report.iter().flat_map(|report| &report.quarantined);
    let left = |directory: &String| {
        format!("{} has damaged files in `{directory}`, perhaps with these rows; remove it", place(reported))
    };
    directories.map(left).collect()
}

fn place(reported: &Reported) -> String {
    if reported.node == 0 { "the store".to_owned() } else { format!("node {}", reported.node) }
}

/// A report as its caller may see it. `left` are the copies that the report does not know of.
pub(crate) fn message(app: &App, report: ErasureReport, mut left: Vec<String>) -> RowErasure {
    let ErasureReport {
        rows: RowsOfKeys { views, datasets, models, lost },
        queries,
        unsearched,
        copies,
        incomplete,
        kept_out,
        ..
    } = report;
    let is_named = |project: Option<&Name>| project.is_none_or(|project| lineage::may_name(app, project));
    let project_of = |title: &str| Name::new(title.strip_prefix("model:")?.split_once('/')?.0).ok();
    let (models, hidden_models): (Vec<_>, Vec<_>) =
        models.into_iter().partition(|model| is_named(project_of(model).as_ref()));
    let (copies, hidden_copies): (Vec<_>, Vec<_>) =
        copies.into_iter().partition(|(project, _)| is_named(project.as_ref()));
    let actions = lineate_proto::actions(copies.iter().flat_map(|(_, message)| message.actions()));
    left.extend(copies.into_iter().map(|(_, message)| message.to_string()));
    let is_hidden = !hidden_models.is_empty() || !hidden_copies.is_empty();
    let is_damaged = !unsearched.is_empty() || !lost.is_empty();
    let incomplete = incomplete
        .or_else(|| is_hidden.then(|| lineage::HIDDEN.to_owned()))
        .or_else(|| is_damaged.then(|| "a lost or damaged file or record could not be searched".to_owned()));
    if is_hidden {
        left.push(format!(
            "{}, as copies or in models; tell an operator of the whole store",
            lineage::HIDDEN
        ));
    }
    left.extend(unsearched.into_iter().map(|record| {
        format!("{record} is damaged, perhaps with a query that has such a key; repeat the command after it is repaired")
    }));
    left.extend(lost.into_iter().map(|segment| {
        format!("{segment} is lost, perhaps with such rows; they are erased if it is copied from a backup")
    }));
    RowErasure {
        views: views.into_iter().map(|found| Count { name: found.view, rows: found.rows }).collect(),
        datasets: datasets.into_iter().map(|found| Count { name: found.dataset, rows: found.rows }).collect(),
        models,
        queries,
        left,
        actions,
        kept_out,
        incomplete: incomplete.unwrap_or_default(),
        checkpoint: Some(messages::newest_checkpoint(app.node().meta().read().ledger())),
    }
}
