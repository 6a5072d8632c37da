//! The columns of the rows of a view, as users see them.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions, TimestampMicrosecondArray},
    datatypes::{DataType as ArrowType, Field, Schema, SchemaRef, TimestampMicrosecondType},
};
use lineate_segment::schema::{COMMIT_TIME_COLUMN, ORDINAL_COLUMN, ViewSchema, timestamp_type};
use lineate_types::{ClockCorrections, TimestampUs, ViewDefinition};

use crate::Result;

/// The columns of a row: the keys, the event time, the created time if the view has one, the features under their names,
/// `__deleted` and `__commit_time`.
pub fn history_schema(view: &ViewDefinition) -> SchemaRef {
    let schema = ViewSchema::of(view);
    let fields = schema.arrow().fields().iter().enumerate().map(|(position, field)| {
        let feature = position.checked_sub(schema.features().start).and_then(|at| view.features.get(at));
        match feature {
            Some(feature) => field.as_ref().clone().with_name(feature.name.as_str()),
            None => field.as_ref().clone(),
        }
    });
    let committed = Field::new(COMMIT_TIME_COLUMN, timestamp_type(), false);
    Arc::new(Schema::new(fields.chain([committed]).collect::<Vec<_>>()))
}

/// The columns of [`history_schema`], and then `__ordinal`: the position of a row in its commit. It decides which of the rows of a key
/// wins if all their times are equal.
pub fn ranked_history_schema(view: &ViewDefinition) -> SchemaRef {
    let ordinal = Arc::new(Field::new(ORDINAL_COLUMN, ArrowType::Int64, false));
    let fields = history_schema(view).fields().iter().cloned().chain([ordinal]).collect::<Vec<_>>();
    Arc::new(Schema::new(fields))
}

/// Some columns of the rows of a view, as they are stored and as users see them.
pub(super) struct ShownColumns {
    /// Their names and types in runs.
    pub(super) stored: SchemaRef,
    shown: SchemaRef,
    corrections: ClockCorrections,
}

impl ShownColumns {
    /// Those at some positions of [`ranked_history_schema`].
    ///
    /// # Errors
    /// There is no such position.
    pub(super) fn new(
        view: &ViewDefinition,
        positions: &[usize],
        corrections: ClockCorrections,
    ) -> Result<Self> {
        // Both schemas have the same columns in the same order.
        let stored = ViewSchema::of(view).stored(true).project(positions)?;
        let shown = ranked_history_schema(view).project(positions)?;
        Ok(Self { stored: Arc::new(stored), shown: Arc::new(shown), corrections })
    }

    /// Converts stored rows.
    ///
    /// # Errors
    /// They have other columns.
    pub(super) fn show(&self, stored: &RecordBatch) -> Result<RecordBatch> {
        let columns = self.shown.fields().iter().zip(stored.columns()).map(|(field, column)| {
            match field.name() == COMMIT_TIME_COLUMN {
                true => self.times_of_day(column),
                false => column.clone(),
            }
        });
        let options = RecordBatchOptions::new().with_row_count(Some(stored.num_rows()));
        Ok(RecordBatch::try_new_with_options(self.shown.clone(), columns.collect(), &options)?)
    }

    fn times_of_day(&self, commit_times: &ArrayRef) -> ArrayRef {
        let committed = commit_times.as_primitive::<TimestampMicrosecondType>();
        let times = committed.values().iter().map(|time| self.corrections.time_of(TimestampUs(*time)).0);
        Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_timezone("UTC"))
    }
}
