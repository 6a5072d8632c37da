//! Finds a prediction in the logs that the Python package writes (`python/lineate/predictions.py`).

use std::collections::BTreeSet;

use arrow::array::{Array, AsArray};
use arrow::datatypes::TimestampMicrosecondType;
use lineate_intake::values;
use lineate_node::PredictionLog;
use lineate_proto::v1::{Service, definition::Definition};
use lineate_types::{Name, TimestampUs, ViewDefinition};
use serde_json::Value;

use crate::{
    App, Result, blocking, catalog,
    views::key_rows::{self, KeyRows},
};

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

/// The logs of predictions in a project.
pub fn logs(app: &App, project: &Name) -> Vec<ViewDefinition> {
    let catalog = app.catalog();
    let is_log = |view: &&ViewDefinition| view.project == *project && PredictionLog::of(view).is_some();
    let names: BTreeSet<&Name> = catalog.views().filter(is_log).map(|view| &view.name).collect();
    let newest = names.into_iter().filter_map(|name| catalog.view_versions(project, name).pop());
    newest.filter(|view| app.may_use(&view.project)).cloned().collect()
}

/// Finds a prediction in the logs of a project. Several models can log the same id. Then that of `near` is returned, which is the name of
/// a model or service.
///
/// # Errors
/// None of them has it, the caller lacks the role in the project, or its service was removed.
pub async fn find(app: &App, project: &Name, id: &str, near: &str) -> Result<Prediction> {
    app.check_project(project)?;
    let mut other = None;
    for log in logs(app, project) {
        let found = key_rows::read(app, &log, &[id.to_owned()], (TimestampUs::MAX, None), "").await?;
        if !found.rows.is_empty() {
            let app = app.clone();
            match blocking(move || read(&app, &found)).await {
                Ok(logged) if logged.service.name == near || logged.model.contains(&format!("/{near}@")) => {
                    return Ok(logged);
                }
                logged => other = other.or(Some(logged)),
            }
        }
    }
    let why = format!(
        "no log of project `{project}` has this prediction; `store.log_predictions` in Python logs them, and returns their ids"
    );
    other.unwrap_or_else(|| Err(lineate_node::Error::NotFound(why).into()))
}

/// Reads the newest row of a prediction.
fn read(app: &App, found: &KeyRows) -> Result<Prediction> {
    let KeyRows { view, schema, rows, .. } = found;
    let column =
        |name: &str| Some((schema.field_with_name(name).ok()?, rows.first()?.values.column_by_name(name)?));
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
    let as_of =
        column(TIME).map_or(0, |(_, times)| times.as_primitive::<TimestampMicrosecondType>().value(0));
    Ok(Prediction {
        model: if model.contains('/') { model } else { format!("{}/{model}", view.project) },
        as_of: TimestampUs(as_of),
        output: output.map_or(Value::Null, value),
        values: logged,
        service,
    })
}
