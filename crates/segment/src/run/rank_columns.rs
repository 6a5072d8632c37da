//! The columns of a canonical batch that determine the rank of its rows, and the tombstone marks.

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    buffer::ScalarBuffer,
    datatypes::TimestampMicrosecondType,
};
use lineate_types::TimestampUs;

use super::{CommitTimes, CreatedTimes, RowTimes};
use crate::{Error, Result, schema::ViewSchema};

/// The times and tombstone marks of a canonical batch.
pub(crate) struct RankColumns<'a> {
    pub(crate) event_times: &'a TimestampMicrosecondArray,
    created_times: Option<&'a TimestampMicrosecondArray>,
    deleted: &'a BooleanArray,
}

impl<'a> RankColumns<'a> {
    /// Checks that a batch is canonical, and returns its times and marks.
    ///
    /// # Errors
    /// The batch is not canonical.
    pub(crate) fn of(batch: &'a RecordBatch, schema: &ViewSchema) -> Result<Self> {
        schema.check(batch)?;
        Self::of_columns(|position| batch.columns().get(position), schema)
    }

    /// Returns the positions of the times and marks in a canonical batch.
    pub(super) fn positions(schema: &ViewSchema) -> impl Iterator<Item = usize> {
        [schema.event_time(), schema.deleted()].into_iter().chain(schema.created_time())
    }

    /// Takes the times and marks of canonical rows. `column` returns the columns at the [`Self::positions`].
    ///
    /// # Errors
    /// One of them is missing, or has another type.
    pub(super) fn of_columns(
        column: impl Fn(usize) -> Option<&'a ArrayRef>,
        schema: &ViewSchema,
    ) -> Result<Self> {
        let created_times =
            schema.created_time().map(|position| times(column(position), position)).transpose()?;
        let deleted = column(schema.deleted()).and_then(|column| column.as_boolean_opt());
        Ok(Self {
            event_times: times(column(schema.event_time()), schema.event_time())?,
            created_times,
            deleted: deleted.ok_or_else(|| missing(schema.deleted()))?,
        })
    }

    /// Returns the created time of a row, if it has one.
    pub(crate) fn created_time(&self, row: usize) -> Option<TimestampUs> {
        let created_times = self.created_times?;
        created_times.is_valid(row).then(|| TimestampUs(created_times.value(row)))
    }

    /// Returns the times of rows that are committed together. They share the memory of the columns.
    pub(super) fn row_times(&self, ordinals: ScalarBuffer<i64>, commit_time: TimestampUs) -> RowTimes {
        let created = self.created_times.filter(|times| times.null_count() < times.len());
        RowTimes {
            event: self.event_times.values().clone(),
            created: created.map(|times| CreatedTimes {
                values: times.values().clone(),
                nulls: times.nulls().filter(|nulls| nulls.null_count() > 0).cloned(),
            }),
            commit: CommitTimes::Constant(commit_time),
            ordinal: Some(ordinals),
            deleted: Some(self.deleted.values()).filter(|marks| marks.count_set_bits() > 0).cloned(),
        }
    }

    /// Returns true if a row is a tombstone.
    pub(crate) fn is_deleted(&self, row: usize) -> bool {
        self.deleted.value(row)
    }
}

fn times(column: Option<&ArrayRef>, position: usize) -> Result<&TimestampMicrosecondArray> {
    column
        .and_then(|column| column.as_primitive_opt::<TimestampMicrosecondType>())
        .ok_or_else(|| missing(position))
}

fn missing(position: usize) -> Error {
    Error::Invalid(format!("column {position} of a canonical batch is missing or has another type"))
}
