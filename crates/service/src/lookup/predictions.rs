//! Finds a prediction in the logs that the Python package writes (`python/lineate/predictions.py`).

use std::collections::BTreeSet;

use arrow::array::{Array, AsArray};
use arrow::datatypes::TimestampMicrosecondType;
use lineate_intake::values;
use lineate_proto::v1::{Service, definition::Definition};
use lineate_types::{Name, TimestampUs, ViewDefinition, limits};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::{
    App, Result, blocking, catalog,
    views::key_rows::{self, KeyRows},
};

const KEY: &str = "prediction_id";
const TIME: &str = "as_of";
const OUTPUT: &str = "output";
/// The columns that every log has.
const FIXED: [&str; 5] = [KEY, TIME, OUTPUT, "model", "service"];
/// The digits of the hash that ends a name which is too long or taken.
const HASH_DIGITS: usize = 8;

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
    let is_log = |view: &&ViewDefinition| {
        view.event_time.as_str() == TIME
            && view.project == *project
            && view.keys.iter().map(|key| key.name.as_str()).eq([KEY])
            && view.name.as_str().ends_with("_predictions")
    };
    let names: BTreeSet<&Name> = catalog.views().filter(is_log).map(|view| &view.name).collect();
    let newest = names.into_iter().filter_map(|name| catalog.view_versions(project, name).pop());
    newest.filter(|view| app.may_use(&view.project)).cloned().collect()
}

/// Finds a prediction in the logs of a project.
///
/// # Errors
/// None of them has it, the caller lacks the role in the project, or its service was removed.
pub async fn find(app: &App, project: &Name, id: &str) -> Result<Prediction> {
    app.check_project(project)?;
    for log in logs(app, project) {
        let found = key_rows::read(app, &log, &[id.to_owned()], TimestampUs::MAX, None).await?;
        if !found.rows.is_empty() {
            let app = app.clone();
            return blocking(move || read(&app, &found)).await;
        }
    }
    let why = format!(
        "no log of project `{project}` has this prediction; `store.log_predictions` in Python logs them, and returns their ids"
    );
    Err(lineate_node::Error::NotFound(why).into())
}

/// Reads the newest row of a prediction.
fn read(app: &App, found: &KeyRows) -> Result<Prediction> {
    let KeyRows { view, schema, rows, .. } = found;
    let column =
        |name: &str| Some((schema.field_with_name(name).ok()?, rows.first()?.values.column_by_name(name)?));
    let value = |name: &str| column(name).map_or(Value::Null, |(field, array)| values::json(field, array, 0));
    let in_project = |name: &str| match value(name).as_str().unwrap_or_default() {
        reference if reference.contains('/') => reference.to_owned(),
        reference => format!("{}/{reference}", view.project),
    };
    let service = match catalog::describe(app, &format!("service:{}", in_project("service")))?.definition {
        Some(Definition::Service(service)) => service,
        _ => Service::default(),
    };
    let features = service.features.iter().map(|feature| (&feature.column, &feature.r#type));
    let [keys, request] =
        [&service.keys, &service.request].map(|all| all.iter().map(|one| (&one.name, &one.r#type)));
    let mut taken: BTreeSet<String> = FIXED.map(str::to_owned).into();
    let mut logged = serde_json::Map::new();
    for (title, data_type) in keys.chain(features).chain(request) {
        if logged.contains_key(title) {
            continue;
        }
        let name = column_name(title, &taken);
        // If its type has changed, the name has the new one.
        let has_type = |name: &String| {
            view.feature(name).is_some_and(|(_, one)| one.data_type.to_string() == *data_type)
        };
        let stored =
            [name.clone(), column_name(&format!("{name} {data_type}"), &taken)].into_iter().find(has_type);
        logged.extend(stored.map(|stored| (title.clone(), value(&stored))));
        taken.insert(name);
    }
    let outputs = view.features.iter().map(|feature| feature.name.as_str());
    let mut outputs =
        outputs.filter(|name| *name == OUTPUT || (name.starts_with("output_") && !taken.contains(*name)));
    let output = outputs.find(|name| column(name).is_some_and(|(_, array)| array.is_valid(0)));
    let as_of =
        column(TIME).map_or(0, |(_, times)| times.as_primitive::<TimestampMicrosecondType>().value(0));
    Ok(Prediction {
        model: in_project("model"),
        as_of: TimestampUs(as_of),
        output: output.map_or(Value::Null, value),
        values: logged,
        service,
    })
}

/// The column of a log for a column of a service, as `_names.py` chooses it.
fn column_name(text: &str, taken: &BTreeSet<String>) -> String {
    let words: Vec<&str> =
        text.split(|one: char| !one.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let name = words.join("_");
    if name.len() <= limits::NAME_BYTES && !taken.contains(&name) {
        return name;
    }
    let start: String = name.chars().take(limits::NAME_BYTES - HASH_DIGITS - 1).collect();
    let digits: String = hex::encode(Sha256::digest(text)).chars().take(HASH_DIGITS).collect();
    format!("{}_{digits}", start.trim_end_matches('_'))
}
