//! The columns of a training set: how its labels are read, and how each column is recorded.

use arrow::datatypes::Field;
use lineate_intake::SpineIntake;
use lineate_node::ServicePlan;
use lineate_segment::logical_hash::logical_type_text;
use lineate_state::command::ColumnDraft;
use lineate_types::ViewDefinition;

use crate::Result;

/// How the labels for a service are read.
pub(crate) fn spine_intake(plan: &ServicePlan, time_column: &str) -> Result<SpineIntake> {
    let keys = plan.key_columns()?.into_iter().map(|(name, key_type)| (name.to_string(), key_type));
    let outputs = plan.output.fields().iter().map(|field| field.name().clone());
    // If a view reads its own files in another zone, the same text would be another time in the labels.
    let has_zone = |view: &ViewDefinition| view.files.as_ref().is_some_and(|files| files.time_zone.is_some());
    let naive_times_are_utc =
        plan.views.iter().all(|view| view.view.naive_times_are_utc && !has_zone(&view.view));
    let request =
        plan.request_columns().iter().map(|(name, data_type)| (name.to_string(), data_type.clone()));
    let intake = SpineIntake::new(time_column, keys, naive_times_are_utc)?;
    let sources = plan.key_sources().into_iter().map(|(source, key)| (source, key.to_string()));
    Ok(intake.with_request(request)?.with_outputs(outputs).with_sources(sources))
}

/// Describes a column for the record.
///
/// # Errors
/// The type contains a union, which has no hash.
pub(crate) fn describe(field: &Field) -> Result<ColumnDraft> {
    Ok(ColumnDraft { name: field.name().clone(), data_type: logical_type_text(field)? })
}
