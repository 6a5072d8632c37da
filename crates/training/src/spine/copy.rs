//! Copies a stored table, a spine or an output file, without some of its rows.

use std::{collections::BTreeMap, ops::Range};

use arrow::{
    array::{ArrayRef, BooleanArray},
    buffer::BooleanBuffer,
    compute::{filter, nullif},
    datatypes::FieldRef,
};
use lineate_storage::blob::BlobStore;
use lineate_types::Hash;

use super::{StoredSpine, Window};
use crate::{
    Result,
    files::{ColumnEncoder, EncodedColumn, TableWriter},
};

/// A table that was copied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopiedTable {
    pub(crate) physical: Hash,
    pub(crate) bytes: u64,
    pub(crate) rows: u64,
}

/// Copies the marked rows of a table. Row group boundaries are kept. Those that lose nothing are not decoded. `cleared` marks the values
/// that become null, by the name of their column.
///
/// # Errors
/// The table cannot be read, or the blob cannot be written.
pub(crate) fn copy_marked(
    blobs: &dyn BlobStore,
    table: &StoredSpine,
    marks: &BooleanBuffer,
    cleared: &BTreeMap<String, BooleanBuffer>,
) -> Result<CopiedTable> {
    let mut copy = TableWriter::new(blobs, table.schema().clone())?;
    let mut first = 0;
    for group in table.windows() {
        let (start, marks) = (first, marks.slice(first, group.len()));
        first += group.len();
        if !marks.has_true() {
            continue;
        }
        let mut copied = copy.row_group()?;
        for (column, field) in table.schema().fields().iter().enumerate() {
            let cleared = cleared.get(field.name()).map(|cleared| cleared.slice(start, group.len()));
            let cleared = cleared.filter(BooleanBuffer::has_true);
            let stored =
                if marks.has_false() || cleared.is_some() { None } else { table.encoded(&group, column)? };
            copied.push(match stored {
                Some(stored) => stored,
                None => copy_column(table, &group, column, field, &marks, cleared.as_ref())?,
            })?;
        }
        copied.finish()?;
    }
    let (info, rows) = copy.finish()?;
    Ok(CopiedTable { physical: info.hash, bytes: info.bytes, rows })
}

fn copy_column(
    table: &StoredSpine,
    group: &Window,
    column: usize,
    field: &FieldRef,
    marks: &BooleanBuffer,
    cleared: Option<&BooleanBuffer>,
) -> Result<EncodedColumn> {
    let mut encoder = ColumnEncoder::new(field);
    let mut rows: Range<usize> = 0..0;
    for batch in table.read(group, &[column])? {
        let batch = batch?;
        rows = rows.end..rows.end + batch.num_rows();
        let marks = BooleanArray::new(marks.slice(rows.start, rows.len()), None);
        let cleared =
            cleared.map(|cleared| nullif(batch.column(0), &cleared.slice(rows.start, rows.len()).into()));
        let values: ArrayRef = filter(cleared.transpose()?.as_ref().unwrap_or(batch.column(0)), &marks)?;
        if !values.is_empty() {
            encoder.write(&values)?;
        }
    }
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::{Int64Array, RecordBatch, StringArray},
        compute::{concat_batches, filter_record_batch},
    };
    use lineate_storage::blob::MemBlobs;

    use super::*;
    use crate::files::read_table;

    /// Stores rows in row groups of three.
    fn store(blobs: &MemBlobs, rows: &RecordBatch) -> Result<Hash> {
        let mut table = TableWriter::new(blobs, rows.schema())?;
        for first in (0..rows.num_rows()).step_by(3) {
            let (mut group, rows) = (table.row_group()?, rows.slice(first, 3));
            for (field, values) in rows.schema().fields().iter().zip(rows.columns()) {
                let mut column = ColumnEncoder::new(field);
                column.write(values)?;
                group.push(column.finish()?)?;
            }
            group.finish()?;
        }
        Ok(table.finish()?.0.hash)
    }

    #[test]
    fn only_marked_rows_are_copied() {
        let blobs = MemBlobs::new();
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..9));
        let texts: ArrayRef =
            Arc::new(StringArray::from_iter_values((0..9).map(|row| format!("text {row}"))));
        let rows = RecordBatch::try_from_iter([("number", numbers), ("text", texts)]).expect("a table");
        let stored = store(&blobs, &rows).expect("room");
        let table = StoredSpine::open(&blobs, &stored).expect("opens");
        // The first row group stays, the second one goes, and of the third one a row is left.
        let some = BooleanBuffer::collect_bool(9, |row| row < 3 || row == 7);
        for marks in [some, BooleanBuffer::new_set(9), BooleanBuffer::new_unset(9)] {
            let copied = copy_marked(&blobs, &table, &marks, &BTreeMap::new()).expect("copies");
            assert_eq!(copied.rows, marks.count_set_bits() as u64);
            let read = read_table(&blobs, &copied.physical, None, None).expect("opens");
            let read: Vec<RecordBatch> = read.batches.map(|batch| batch.expect("reads")).collect();
            let expected = filter_record_batch(&rows, &BooleanArray::new(marks, None)).expect("filters");
            assert_eq!(concat_batches(expected.schema_ref(), &read).expect("alike"), expected);
        }
    }
}
