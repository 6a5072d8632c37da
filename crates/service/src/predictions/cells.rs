//! Reads single values of the rows of a log.

use arrow::array::RecordBatch;
use lineate_intake::values;
use lineate_node::LogLayout;
use lineate_types::ViewDefinition;
use serde_json::Value;

pub(crate) fn cell(rows: &RecordBatch, name: &str, row: usize) -> Value {
    let found = rows.schema_ref().column_with_name(name);
    found.map_or(Value::Null, |(position, field)| values::json(field, rows.column(position), row))
}

/// A value as text; empty if it is null.
pub(crate) fn text(rows: &RecordBatch, name: &str, row: usize) -> String {
    match cell(rows, name, row) {
        Value::Null => String::new(),
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// The version of the model of a row, with its project.
pub(crate) fn model(log: &ViewDefinition, rows: &RecordBatch, row: usize) -> String {
    model_title(log, &text(rows, LogLayout::MODEL, row))
}

/// Adds the project to a logged version of a model.
pub(crate) fn model_title(log: &ViewDefinition, model: &str) -> String {
    if model.contains('/') { model.to_owned() } else { format!("{}/{model}", log.project) }
}
