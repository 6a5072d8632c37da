//! Resolves the features of a view of aggregates.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::{Schema, SchemaRef},
};
use lineate_aggregate::Windows;
use lineate_segment::{
    Rank,
    matcher::Visibility,
    schema::arrow_field,
    versions::{Ranking, id_fields},
};
use lineate_state::catalog::Catalog;
use lineate_types::{EventExpression, Name, Notice, ViewDefinition};

use super::inputs::EventInputs;
use crate::{Error, Result, expressions::CompileExpression};

/// How some features of a view of aggregates follow from stored rows.
#[derive(Debug)]
pub struct EventPlan {
    windows: Windows,
    ranking: Ranking,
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
        let id_columns = id_columns(events, view)?;
        let named = features.iter().filter_map(|position| view.features.get(*position));
        let names = named.map(|feature| format!("`{}` of {view}", feature.name));
        let mut windows = Windows::new(&aggregates)?.with_names(names);
        let ranking = Ranking::of(view.revision);
        // If key and time identify an event, no two events tie.
        let has_ties = id_columns.as_ref().is_none_or(|ids| !ids.fields().is_empty());
        if let Some(all) = view.aggregates().filter(|_| has_ties && ranking.breaks_ties_by_value) {
            windows = windows.with_tie_breakers(&id_values(events), &all.features);
        }
        Ok(Self {
            inputs: EventInputs::of(windows.inputs(), events, view, compile)?,
            id_columns,
            features: Arc::new(Schema::new(fields)),
            windows,
            ranking,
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

    /// Returns what the versions of an event are compared by.
    #[inline]
    pub fn rank_of(&self, stored: Rank, visibility: &Visibility) -> Rank {
        self.ranking.window_key(stored, &visibility.corrections)
    }

    pub(crate) fn failures(&self) -> impl Iterator<Item = Notice> {
        self.inputs.failures()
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
    if events.identity.is_none() {
        return Err(lacks(view, "identity"));
    }
    let Some(mut fields) = id_fields(events) else { return Ok(None) };
    // In a copy, events of different keys of the original share a key.
    if view.read_history() != view.recorded_history() {
        let keys = events.keys.iter();
        fields.extend(keys.map(|key| arrow_field(key.name.as_str(), &key.key_type.data_type(), true)));
    }
    Ok(Some(Arc::new(Schema::new(fields))))
}

/// The features of the identity, as values of events.
fn id_values(events: &ViewDefinition) -> Vec<EventExpression> {
    let value = |name: &Name| {
        let (_, data_type) = events.stored_column(name.as_str())?;
        Some(EventExpression { text: name.to_string(), data_type, inputs: vec![name.clone()] })
    };
    events.id_features().into_iter().flatten().filter_map(value).collect()
}

fn lacks(view: &ViewDefinition, what: &str) -> Error {
    Error::Internal(format!("the catalog lacks the {what} of view `{view}`"))
}
