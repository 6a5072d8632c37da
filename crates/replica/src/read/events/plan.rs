//! Resolves the features of a view of aggregates.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::{Field, Schema, SchemaRef},
};
use lineate_aggregate::Windows;
use lineate_segment::schema::arrow_field;
use lineate_state::catalog::Catalog;
use lineate_types::{EventIdentity, Name, ViewDefinition};

use super::inputs::EventInputs;
use crate::{Error, Result, expressions::CompileExpression};

/// How some features of a view of aggregates follow from stored rows.
#[derive(Debug)]
pub struct EventPlan {
    windows: Windows,
    inputs: EventInputs,
    id_columns: Option<SchemaRef>,
    features: SchemaRef,
}

impl EventPlan {
    /// Resolves some features of a view, which are given by their positions. Without `compile`, only those can be computed whose
    /// values and filters are plain columns.
    ///
    /// # Errors
    /// Returns an error if the view lacks these aggregates, or the catalog their events. That would be a bug.
    pub fn of(
        catalog: &Catalog,
        view: &ViewDefinition,
        features: &[usize],
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let events = view.aggregates().and_then(|aggregates| catalog.view_by_id(aggregates.events));
        Self::of_events(events.ok_or_else(|| lacks(view, "events"))?, view, features, compile)
    }

    /// Like [`Self::of`], given the view version with the events.
    pub(super) fn of_events(
        events: &ViewDefinition,
        view: &ViewDefinition,
        features: &[usize],
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let wanted = features.iter().map(|position| {
            let feature = view.features.get(*position)?;
            let field = arrow_field(feature.column.as_str(), &feature.data_type, true);
            Some((field, view.aggregates()?.features.get(*position)?.clone()))
        });
        let (fields, aggregates): (Vec<_>, Vec<_>) =
            wanted.collect::<Option<_>>().ok_or_else(|| lacks(view, "aggregates"))?;
        let windows = Windows::new(&aggregates)?;
        Ok(Self {
            inputs: EventInputs::of(windows.inputs(), events, view, compile)?,
            id_columns: id_columns(events, view)?,
            features: Arc::new(Schema::new(fields)),
            windows,
        })
    }

    /// The aggregates.
    pub fn windows(&self) -> &Windows {
        &self.windows
    }

    /// The features, with their names and types in storage.
    pub fn features(&self) -> &SchemaRef {
        &self.features
    }

    /// The stored columns that values, filters and buckets need. All are nullable. There may be none.
    pub fn columns(&self) -> &SchemaRef {
        self.inputs.columns()
    }

    /// The stored columns that identify an event, beside its key and time. All are nullable. There may be none. `None` if every row is
    /// an event.
    pub fn id_columns(&self) -> Option<&SchemaRef> {
        self.id_columns.as_ref()
    }

    /// Whether all expressions are compiled, which takes longer than most lookups.
    pub fn is_compiled(&self) -> bool {
        self.inputs.is_compiled()
    }

    /// Returns a column for each of [`Windows::inputs`], which is null where an event is skipped. Finds [`Self::columns`] in the rows
    /// by name; a missing one is null.
    ///
    /// # Errors
    /// Returns an error if this program cannot compile an expression, or if a column has another type.
    pub fn inputs(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>> {
        self.inputs.compute(rows)
    }
}

fn id_columns(events: &ViewDefinition, view: &ViewDefinition) -> Result<Option<SchemaRef>> {
    let ids = match &events.identity {
        None => return Err(lacks(view, "identity")),
        Some(EventIdentity::Row) => return Ok(None),
        Some(EventIdentity::Columns(ids)) => ids,
    };
    let field = |column: &Name| {
        let feature = events.features.iter().find(|feature| feature.column == *column)?;
        Some(arrow_field(column.as_str(), &feature.data_type, true))
    };
    let mut fields: Vec<Field> =
        ids.iter().map(field).collect::<Option<_>>().ok_or_else(|| lacks(view, "identity"))?;
    // In a copy, events of different keys of the original share a key.
    if view.read_history() != view.recorded_history() {
        let keys = events.keys.iter();
        fields.extend(keys.map(|key| arrow_field(key.name.as_str(), &key.key_type.data_type(), true)));
    }
    Ok(Some(Arc::new(Schema::new(fields))))
}

fn lacks(view: &ViewDefinition, what: &str) -> Error {
    Error::Internal(format!("the catalog lacks the {what} of view `{view}`"))
}
