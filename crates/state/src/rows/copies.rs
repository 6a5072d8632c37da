//! Writes the rows of a push to the copies of its events (`docs/design/windows.md#a-second-key`).
//!
//! Every replica derives them when it applies the write. So the log has the rows once, and no writer can miss a copy that was added
//! while it ran.

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch, new_null_array},
    compute::filter,
    datatypes::FieldRef,
};
use lineate_segment::{
    run::PreparedRows,
    schema::{EntityKeys, ViewSchema},
};
use lineate_types::KeyType;

use super::{KnownView, Rows};
use crate::{PreparedPart, Result};

/// Converts canonical rows of any version of a view to those of a copy, in the same order. Leaves out rows without a key of the copy: it is
/// null, or too long to be one.
///
/// # Errors
/// The rows are not of the original of the copy.
pub fn copy_rows(rows: &RecordBatch, copy: &ViewSchema) -> lineate_segment::Result<RecordBatch> {
    let column = |field: &FieldRef| {
        let found = rows.column_by_name(field.name()).cloned();
        found.unwrap_or_else(|| new_null_array(field.data_type(), rows.num_rows()))
    };
    let mut columns: Vec<ArrayRef> = copy.arrow().fields().iter().map(column).collect();
    let parts: Vec<(&ArrayRef, KeyType)> =
        columns.iter().zip(copy.keys().iter().map(|key| key.key_type)).collect();
    let (keys, mut key) = (EntityKeys::of_rows(&parts, rows.num_rows())?, Vec::new());
    let has_key = |row: usize| {
        key.clear();
        matches!(keys.encode_into(row, &mut key), Ok(true))
    };
    let has_key = BooleanArray::from((0..rows.num_rows()).map(has_key).collect::<Vec<bool>>());
    if has_key.false_count() > 0 {
        columns = columns
            .iter()
            .map(|column| Ok(filter(column, &has_key)?))
            .collect::<lineate_segment::Result<_>>()?;
    }
    Ok(RecordBatch::try_new(copy.arrow().clone(), columns)?)
}

/// Returns the rows of a write for a copy. `None` if none of them has its key.
///
/// # Errors
/// The rows are not of the original of the copy.
pub(crate) fn copy_part(part: &PreparedPart, copy: &KnownView) -> Result<Option<PreparedPart>> {
    let rows = copy_rows(part.rows.batch(), &copy.schema)?;
    if rows.num_rows() == 0 {
        return Ok(None);
    }
    Ok(Some(PreparedPart {
        view: copy.definition.id,
        bytes: part.bytes,
        rows: PreparedRows::of(rows, &copy.schema)?,
    }))
}

impl Rows {
    /// The newest version of each copy that gets the rows of a write.
    pub(crate) fn copies_for(&self, part: &PreparedPart) -> Vec<KnownView> {
        let history = self.views.get(&part.view).map(|view| view.definition.history);
        let copies = self.copies.values().filter(|copy| Some(copy.definition.recorded_history()) == history);
        copies.cloned().collect()
    }
}
