//! Logs predictions, and finds one in the logs.
//!
//! A caller can write a row with the same id again, delete it or withdraw it. Each row is a scoring; by default, the first one is found.
//! In a governed project, the log only gets that row, and its view with held rows gets the later ones (`writes::governed`).

pub(crate) mod cells;
mod definition;
pub mod list;
mod position;
mod requests;
mod rows;

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use lineate_intake::values;
use lineate_node::{LogLayout, PredictionLog};
use lineate_proto::v1::{Service, definition::Definition};
use lineate_segment::schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN, ORDINAL_COLUMN};
use lineate_state::catalog::watches::{BROKEN_RULES, holds_rows_of};
use lineate_types::{HistoryId, Name, TimestampUs, ViewDefinition};
use serde_json::Value;

use crate::{
    App, Result, blocking, catalog,
    views::key_rows::{self, CommittedRow},
};

pub use position::RowPosition;
pub use requests::{log_receipt, log_rows};

const TIME: &str = "as_of";
const OUTPUT: &str = "output";

/// A logged prediction.
pub struct Prediction {
    /// The version of the model, with its project.
    pub model: String,
    /// The version of the service that it asked.
    pub service: Service,
    /// The time of that lookup.
    pub as_of: TimestampUs,
    /// What it predicted.
    pub output: Value,
    /// The keys, the features and the values of the request, by their names in the service.
    pub values: serde_json::Map<String, Value>,
}

/// The rows that have the id of a prediction.
pub struct LoggedRows {
    /// The first ones and the last one, in the order of their commits.
    pub rows: Vec<LoggedRow>,
    /// How many are missing before the last one.
    pub left_out: u64,
    /// How many of those are older than the row that counts.
    older: u64,
}

/// A row that has the id of a prediction.
pub struct LoggedRow {
    /// When it was committed.
    pub written: TimestampUs,
    /// Whether it is a tombstone.
    pub is_deletion: bool,
    /// Whether it was withdrawn.
    pub is_withdrawn: bool,
    /// Whether it is in the view with the held rows of the log.
    pub is_held: bool,
    /// The version of its model, `project/name@vN`. Meaningless for a tombstone.
    pub model: String,
    /// Whether it is the row that was asked for.
    pub counts: bool,
    /// Its values, by their names in the log.
    pub values: BTreeMap<String, Value>,
    /// The history that has it.
    pub(crate) history: HistoryId,
}

impl LoggedRows {
    /// How many rows and tombstones were written after the one that counts.
    pub fn later_rows(&self) -> u64 {
        self.rows.iter().skip_while(|row| !row.counts).skip(1).count() as u64 + self.left_out - self.older
    }
}

/// The logs of predictions in a project. The views with their held rows are left out.
pub fn logs(app: &App, project: &Name) -> Vec<ViewDefinition> {
    let catalog = app.catalog();
    let is_log = |view: &&ViewDefinition| {
        view.project == *project && PredictionLog::of(view).is_some() && holds_rows_of(view).is_none()
    };
    let names: BTreeSet<&Name> = catalog.views().filter(is_log).map(|view| &view.name).collect();
    let newest = names.into_iter().filter_map(|name| catalog.view_versions(project, name).pop());
    newest.filter(|view| app.may_use(&view.project)).cloned().collect()
}

/// Finds a prediction in the logs of a project. Several models can log the same id. Then that of `near` is returned, which is the name of
/// a model or service, or else the one that was logged first.
///
/// # Errors
/// None of them has it, the caller lacks the role in the project, or its service was removed.
pub async fn find(app: &App, project: &Name, id: &str, near: &str) -> Result<Prediction> {
    Ok(find_with_rows(app, project, id, near).await?.0)
}

/// Like [`find`], with all rows that its log has for the id.
///
/// # Errors
/// Those of [`find`].
pub async fn find_with_rows(
    app: &App,
    project: &Name,
    id: &str,
    near: &str,
) -> Result<(Prediction, LoggedRows)> {
    app.check_project(project)?;
    let mut candidates = Vec::new();
    for log in logs(app, project) {
        candidates.extend(rows_in(app, &log, id, "", None).await?.map(|(first, rows)| (first, rows, log)));
    }
    // Otherwise a writer could define another log, and replace a prediction through it.
    candidates.sort_by_key(|(first, ..)| first.committed);
    let mut other = None;
    for (first, rows, log) in candidates {
        let app = app.clone();
        match blocking(move || read(&app, &log, &first.values)).await {
            Ok(logged) if logged.service.name == near || logged.model.contains(&format!("/{near}@")) => {
                return Ok((logged, rows));
            }
            logged => other = other.or(Some(logged.map(|logged| (logged, rows)))),
        }
    }
    let why = format!(
        "no log of project `{project}` has this prediction; check the id and the project, and whether it was logged, erased or is past the retention"
    );
    other.unwrap_or_else(|| Err(lineate_node::Error::NotFound(why).into()))
}

/// Returns the row of an id that counts in a log, and all its rows. That is the first row of the model `version`, `name@vN`, even if it is
/// held. If there is none, it is the first row of the log itself, or else the first held one. Tombstones never count. If a row is `wanted`,
/// no other one counts.
pub(crate) async fn rows_in(
    app: &App,
    log: &ViewDefinition,
    id: &str,
    version: &str,
    wanted: Option<&RowPosition>,
) -> Result<Option<(CommittedRow, LoggedRows)>> {
    let key = [id.to_owned()];
    let kept = wanted.map(|at| (at.committed, at.ordinal));
    let (mut committed, mut left_out, mut older) = key_rows::as_committed(app, log, &key, kept).await?;
    let mut rows: Vec<LoggedRow> = committed.iter().map(|row| logged_row(log, row)).collect();
    let mut exact = committed.iter().position(|row| is_at(wanted, log, row));
    let held = app.catalog().held_versions(log).pop().cloned();
    if let Some(held) = &held {
        let (held_rows, more, older_held) = key_rows::as_committed(app, held, &key, kept).await?;
        older += older_held;
        for held_row in held_rows {
            let mut row = logged_row(held, &held_row);
            row.values.remove(BROKEN_RULES);
            let is_released = rows.iter().any(|copy| {
                !copy.is_held && !copy.is_deletion && copy.written > row.written && copy.values == row.values
            });
            let is_wanted = is_at(wanted, held, &held_row);
            // A tombstone there only ends the holding of a row.
            if !row.is_deletion && (is_wanted || !is_released) {
                if is_wanted {
                    exact = Some(rows.len());
                }
                rows.push(row);
                committed.push(held_row);
            }
        }
        left_out += more;
    }
    let ending = format!("/{version}");
    let of_version =
        rows.iter().position(|row| !row.is_deletion && version.contains('@') && row.model.ends_with(&ending));
    // The held rows are at the end.
    let position = match wanted {
        Some(_) => exact.filter(|exact| rows.get(*exact).is_some_and(|row| !row.is_deletion)),
        None => of_version.or_else(|| rows.iter().position(|row| !row.is_deletion)),
    };
    let Some(position) = position else { return Ok(None) };
    let Some((row, chosen)) = rows.iter_mut().zip(committed).nth(position) else { return Ok(None) };
    row.counts = true;
    // A row that was chosen by its version can be newer than omitted ones, too.
    if wanted.is_none() && position > 0 && left_out > 0 {
        let at = key_rows::commit_positions(&chosen.values).next();
        older = key_rows::as_committed(app, log, &key, at).await?.2;
        if let Some(held) = &held {
            older += key_rows::as_committed(app, held, &key, at).await?.2;
        }
        older = older.min(left_out);
    }
    // Stable, so a row of the log stays before the held ones of its own batch.
    rows.sort_by_key(|row| row.written);
    Ok(Some((chosen, LoggedRows { rows, left_out, older })))
}

fn is_at(position: Option<&RowPosition>, view: &ViewDefinition, row: &CommittedRow) -> bool {
    position.is_some_and(|at| {
        at.view == view.name
            && key_rows::commit_positions(&row.values).next() == Some((at.committed, at.ordinal))
    })
}

fn logged_row(view: &ViewDefinition, row: &CommittedRow) -> LoggedRow {
    let cells = row.values.schema_ref().fields().iter().zip(row.values.columns());
    let mut values: BTreeMap<String, Value> = cells
        .filter(|(field, _)| ![COMMIT_TIME_COLUMN, ORDINAL_COLUMN].contains(&field.name().as_str()))
        .map(|(field, array)| (field.name().clone(), values::json(field, array, 0)))
        .collect();
    let is_deletion = values.remove(DELETED_COLUMN) == Some(Value::Bool(true));
    let model = values.get(LogLayout::MODEL).and_then(Value::as_str).unwrap_or_default();
    let model = if model.contains('/') { model.to_owned() } else { format!("{}/{model}", view.project) };
    let is_held = holds_rows_of(view).is_some();
    LoggedRow {
        written: row.committed,
        is_deletion,
        is_held,
        model,
        is_withdrawn: row.is_withdrawn,
        counts: false,
        values,
        history: view.recorded_history(),
    }
}

/// Reads the prediction in a batch of one row.
fn read(app: &App, view: &ViewDefinition, row: &RecordBatch) -> Result<Prediction> {
    let column = |name: &str| Some((row.schema_ref().field_with_name(name).ok()?, row.column_by_name(name)?));
    let value = |name: &str| column(name).map_or(Value::Null, |(field, array)| values::json(field, array, 0));
    let text = |name: &str| value(name).as_str().unwrap_or_default().to_owned();
    let (catalog, title, model) = (app.catalog(), text("service"), text("model"));
    let (service, features) =
        PredictionLog::of(view).and_then(|log| log.service(&catalog, &title)).ok_or_else(|| {
            lineate_node::Error::NotFound(format!(
                "the log names the service `{title}`, which does not exist"
            ))
        })?;
    let service = match catalog::describe(app, &format!("service:{}/{service}", service.project))?.definition
    {
        Some(Definition::Service(service)) => service,
        _ => Service::default(),
    };
    let logged =
        features.iter().map(|(column, feature)| (column.clone(), value(feature.name.as_str()))).collect();
    let others = view.features.iter().filter(|feature| !features.values().any(|logged| logged == feature));
    let mut outputs = others
        .map(|feature| feature.name.as_str())
        .filter(|name| *name == OUTPUT || name.starts_with("output_"));
    let output = outputs.find(|name| column(name).is_some_and(|(_, array)| array.is_valid(0)));
    let is_taken = |name: &Name| features.values().any(|logged| logged.name == *name);
    let past = PredictionLog::of(view).map(|log| log.lookup_times(is_taken)).unwrap_or_default();
    let mut times = past.into_iter().map(Name::as_str).chain([TIME]).filter_map(column);
    let as_of = times
        .find(|(_, times)| times.is_valid(0))
        .map_or(0, |(_, times)| times.as_primitive::<TimestampMicrosecondType>().value(0));
    Ok(Prediction {
        model: if model.contains('/') { model } else { format!("{}/{model}", view.project) },
        as_of: TimestampUs(as_of),
        output: output.map_or(Value::Null, value),
        values: logged,
        service,
    })
}
