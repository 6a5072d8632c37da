//! The latest row of one key with the columns of its view, for queries. It is only taken from the hot table: nothing is read, and no
//! other node is asked.

use std::{
    iter::once,
    sync::{Arc, atomic::Ordering},
};

use arrow::array::{ArrayRef, RecordBatch, TimestampMicrosecondArray};
use lineate_replica::{
    Error, Result,
    read::{history_schema, key_columns},
};
use lineate_segment::{
    matcher::{Outcome, RemainingEvents, Visibility},
    schema::ViewSchema,
};
use lineate_types::{EntityKey, TimestampUs, ViewDefinition};

use super::Online;
use crate::{
    found_rows::value_column,
    row::{PackedRow, RowLayout},
    table::{CachedRow, TableId},
};

impl Online {
    /// Returns some columns of the row that a lookup of a key finds at the read point `up_to`, or `None` if the hot table does not know it.
    /// It has no rows of aggregates.
    ///
    /// # Errors
    /// Returns an error if a column does not exist.
    pub fn hot_row(
        &self,
        view: &ViewDefinition,
        key: &EntityKey,
        up_to: TimestampUs,
        columns: &[usize],
    ) -> Result<Option<RecordBatch>> {
        let Some(history) = self.hot().history(TableId::of(view)) else { return Ok(None) };
        let corrections = self.replica.commands.clock_corrections();
        let at = corrections.time_of(up_to);
        // The table compares times of day. After a correction of the clock, later commits can have the same one.
        if corrections.commit_time_at(at) != up_to {
            return Ok(None);
        }
        let row = {
            let table = history.read();
            match table.find(key.as_bytes(), self.hot().hash(key.as_bytes()), at) {
                // An earlier event may answer, which the table does not have.
                CachedRow::Row(row) if row.is_deleted() && RemainingEvents::of(view).is_some() => {
                    return Ok(None);
                }
                CachedRow::Row(row) => Some(row.clone()),
                CachedRow::Nothing => None,
                CachedRow::Unknown => return Ok(None),
            }
        };
        self.counts.hits.fetch_add(1, Ordering::Relaxed);
        let visibility = Visibility { ttl: view.ttl, ..history.visibility(corrections) };
        let row =
            row.filter(|row| visibility.outcome(row.event_time(), row.is_deleted(), at) == Outcome::Live);
        let schema = Arc::new(history_schema(view).project(columns)?);
        let Some(row) = row else { return Ok(Some(RecordBatch::new_empty(schema))) };
        let values = unpack(view, &history.layout(), key, &row, columns)?;
        Ok(Some(RecordBatch::try_new(schema, values)?))
    }
}

/// Returns some columns of a row that is not a tombstone, given by their positions in [`history_schema`].
fn unpack(
    view: &ViewDefinition,
    layout: &RowLayout,
    key: &EntityKey,
    row: &PackedRow,
    columns: &[usize],
) -> Result<Vec<ArrayRef>> {
    let schema = ViewSchema::of(view);
    let mut before_features = key_columns(view, once(key.as_bytes()))?;
    before_features.push(time_column(Some(row.event_time())));
    before_features.extend(schema.created_time().map(|_| time_column(row.created_time())));
    let column = |position: &usize| -> Result<ArrayRef> {
        if let Some(column) = before_features.get(*position) {
            return Ok(column.clone());
        }
        let missing = || Error::Internal(format!("the hot table of {view} has no column {position}"));
        let field = schema.arrow().fields().get(*position).ok_or_else(missing)?;
        value_column(row, layout.cell(field.name()).ok_or_else(missing)?, field)
    };
    columns.iter().map(column).collect()
}

fn time_column(time: Option<TimestampUs>) -> ArrayRef {
    Arc::new(TimestampMicrosecondArray::from(vec![time.map(|time| time.0)]).with_timezone("UTC"))
}
