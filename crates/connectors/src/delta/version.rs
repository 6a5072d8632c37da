//! Reads the old and the new rows of one version.

use std::sync::Arc;

use arrow::{
    array::{AsArray, BooleanArray, RecordBatch},
    compute::filter_record_batch,
    datatypes::{DataType, Field, Schema},
};
use delta_kernel::Snapshot;
use lineate_sources::reader::Failure;

use super::{
    log::Changes,
    projection::{Files, Projection, Take},
    table::{Table, outage},
};
use crate::tables::DELETED;

/// A version with what is needed to read its files.
pub(super) struct Version<'a> {
    pub(super) table: &'a Table,
    pub(super) changes: &'a Changes,
    /// Snapshots with the schemas before it, after it, and now.
    pub(super) before: &'a Snapshot,
    pub(super) after: &'a Snapshot,
    pub(super) latest: &'a Snapshot,
}

/// Some of the rows of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// Deleted rows, and updated ones as they were.
    Old,
    /// Inserted rows, and updated ones as they are.
    New,
    /// Without a feed, all new rows.
    Inserted,
    /// Without a feed, all old rows.
    Deleted,
    BeforeUpdate,
    AfterUpdate,
}

impl Version<'_> {
    pub(super) fn read_side(&self, side: Side, names: &[String], take: &mut Take<'_>) -> Result<(), Failure> {
        let (then, files, parts) = match side {
            _ if !self.changes.feed.is_empty() => (self.after, Files::Feed, &self.changes.feed),
            Side::BeforeUpdate | Side::AfterUpdate => return Ok(()),
            Side::Old | Side::Deleted => (self.before, Files::Data, &self.changes.removed),
            Side::New | Side::Inserted => (self.after, Files::Data, &self.changes.added),
        };
        let projection = Projection::new(self.table, then, self.latest, names, files).map_err(outage)?;
        for part in parts {
            projection.read(part, &mut |batch| {
                take(if files == Files::Feed { of_side(batch, side)? } else { batch })
            })?;
        }
        Ok(())
    }
}

/// The rows of a feed that belong to a side, without the last column, which says so.
fn of_side(mut batch: RecordBatch, side: Side) -> Result<RecordBatch, Failure> {
    let unknown = || outage("its change feed has an unknown `_change_type`");
    let kinds = batch.remove_column(batch.num_columns() - 1);
    let belongs = |kind: Option<&str>| match kind {
        Some("insert") => Ok(matches!(side, Side::New | Side::Inserted)),
        Some("update_postimage") => Ok(matches!(side, Side::New | Side::AfterUpdate)),
        Some("delete") => Ok(matches!(side, Side::Old | Side::Deleted)),
        Some("update_preimage") => Ok(matches!(side, Side::Old | Side::BeforeUpdate)),
        _ => Err(unknown()),
    };
    let mask = kinds
        .as_string_opt::<i32>()
        .ok_or_else(unknown)?
        .iter()
        .map(belongs)
        .collect::<Result<Vec<bool>, _>>()?;
    filter_record_batch(&batch, &BooleanArray::from(mask)).map_err(outage)
}

/// Marks all rows as deletions, whatever marks the table has itself.
pub(super) fn as_deletions(mut batch: RecordBatch) -> Result<RecordBatch, Failure> {
    if let Ok(position) = batch.schema().index_of(DELETED) {
        batch.remove_column(position);
    }
    let (mut fields, mut columns) = (batch.schema().fields().to_vec(), batch.columns().to_vec());
    fields.push(Arc::new(Field::new(DELETED, DataType::Boolean, true)));
    columns.push(Arc::new(BooleanArray::from(vec![true; batch.num_rows()])));
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map_err(outage)
}
