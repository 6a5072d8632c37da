//! Batches of canonical rows with consecutive row numbers, from which rows are gathered by number.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array,
    },
    buffer::BooleanBuffer,
    compute::{concat, interleave, take},
    datatypes::{Field, FieldRef, SchemaRef},
};

use crate::{Error, Result};

/// Canonical batches of one history, possibly of several versions of a view. Rows are numbered in the order in which
/// they were added.
#[derive(Debug, Clone)]
pub(crate) struct RowBatches {
    batches: Vec<SizedBatch>,
    /// The number of the first row of each batch, apart from the batches, so that a search reads little memory.
    starts: Vec<u32>,
    rows: u32,
    /// Small batches are joined up to this many rows.
    joined_rows: usize,
    /// The columns of all batches.
    columns: usize,
    /// The join in progress. Its input batches stay in place until it is complete.
    join: Option<Join>,
}

#[derive(Debug, Clone)]
struct SizedBatch {
    batch: RecordBatch,
    /// The size of the values in bytes.
    bytes: usize,
}

/// A join of batches in progress. Each push joins only a few columns, because joining thousands of columns takes long.
#[derive(Debug, Clone)]
struct Join {
    batches: Range<usize>,
    columns: Vec<ArrayRef>,
}

/// The maximum number of batches to join at a time.
const JOINED_BATCHES: usize = 16;
/// The minimum number of columns to join per push.
const JOINED_COLUMNS: usize = 64;
/// The maximum average size of a column in a joined batch. At this size the overhead of a batch is small.
const JOINED_COLUMN_BYTES: usize = 32 * 1024;
/// The maximum size of a joined batch.
const JOINED_BYTES: usize = 8 * 1024 * 1024;
/// The approximate overhead of a batch in memory, and of each of its columns.
const BYTES_PER_BATCH: usize = 128;
const BYTES_PER_COLUMN: usize = 256;

/// The positions of some rows.
struct RowLocations<'a> {
    /// The batches that contain the rows.
    batches: Vec<&'a RecordBatch>,
    /// For each row: the index of its batch in `batches`, and the row in that batch.
    places: Vec<(usize, usize)>,
}

impl RowBatches {
    /// Creates an empty list. Small batches are joined to up to `joined_rows` rows, so that single rows do not have
    /// the overhead of a batch.
    pub(crate) fn joining(joined_rows: usize) -> Self {
        Self { batches: Vec::new(), starts: Vec::new(), rows: 0, joined_rows, columns: 0, join: None }
    }

    /// Creates a list with one batch. `bytes` is the size of its values.
    ///
    /// # Errors
    /// Those of [`Self::push`].
    pub(crate) fn of(batch: RecordBatch, bytes: usize) -> Result<Self> {
        let mut batches = Self::joining(0);
        batches.push(batch, bytes)?;
        Ok(batches)
    }

    /// Joins one column of all batches. They must have the columns of `schema`, and the column must be among them.
    ///
    /// # Errors
    /// The batches have other columns.
    pub(crate) fn column(&self, schema: &SchemaRef, position: usize) -> Result<ArrayRef> {
        let parts = self.batches.iter().filter_map(|placed| placed.batch.columns().get(position).cloned());
        joined(schema.field(position), parts.collect())
    }

    /// Joins all batches to one. They must have the columns of `schema`. `order` lists each row once, and sorts each column while it is
    /// still in the cache. Only one column at a time takes its memory twice. `ready` has the columns that are done, by position.
    ///
    /// # Errors
    /// The batches have other columns.
    pub(crate) fn into_batch(
        self,
        schema: &SchemaRef,
        order: Option<&UInt32Array>,
        mut ready: BTreeMap<usize, ArrayRef>,
    ) -> Result<RecordBatch> {
        let columns_of = |placed: SizedBatch| placed.batch.into_parts().1.into_iter();
        let mut parts: Vec<_> = self.batches.into_iter().map(columns_of).collect();
        let mut columns = Vec::with_capacity(schema.fields().len());
        for (position, field) in schema.fields().iter().enumerate() {
            let parts = parts.iter_mut().filter_map(Iterator::next).collect();
            columns.push(match (ready.remove(&position), order) {
                (Some(column), _) => column,
                (None, Some(order)) => take(&joined(field, parts)?, order, None)?,
                (None, None) => joined(field, parts)?,
            });
        }
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows as usize));
        Ok(RecordBatch::try_new_with_options(schema.clone(), columns, &options)?)
    }

    /// Adds a batch. `bytes` is the size of its values ([`batch_bytes`]).
    ///
    /// # Errors
    /// There would be more than `u32::MAX` rows. The list does not change then.
    pub(crate) fn push(&mut self, batch: RecordBatch, bytes: usize) -> Result<()> {
        let start = self.rows;
        let end = u64::from(start) + batch.num_rows() as u64;
        self.rows = u32::try_from(end).map_err(|_| Error::LimitExceeded {
            what: "rows of a run",
            actual: end,
            limit: u64::from(u32::MAX),
        })?;
        let columns = batch.num_columns();
        self.columns += columns;
        self.batches.push(SizedBatch { batch, bytes });
        self.starts.push(start);
        // Each row is joined a few times. This is enough even if every push has one row.
        self.join_small_batches(JOINED_COLUMNS.max(columns / 4));
        Ok(())
    }

    /// Returns the number of rows.
    pub(crate) fn rows(&self) -> u32 {
        self.rows
    }

    /// Returns a range of rows: slices of the batches, each with the number of its first row.
    pub(crate) fn slices(&self, rows: Range<u32>) -> impl Iterator<Item = (u32, RecordBatch)> {
        let first = self.starts.partition_point(|start| *start <= rows.start).saturating_sub(1);
        let touched = self.starts.iter().zip(&self.batches).skip(first);
        touched.take_while(move |(first, _)| **first < rows.end).filter_map(
            move |(first, SizedBatch { batch, .. })| {
                let start = rows.start.max(*first);
                let end = rows.end.min(first + batch.num_rows() as u32);
                let length = end.checked_sub(start).filter(|length| *length > 0)?;
                Some((start, batch.slice((start - first) as usize, length as usize)))
            },
        )
    }

    /// Returns the columns of all batches without duplicates.
    pub(crate) fn columns(&self) -> Vec<FieldRef> {
        let mut columns: Vec<FieldRef> = Vec::new();
        let mut last: Option<&SchemaRef> = None;
        for schema in self.batches.iter().map(|placed| placed.batch.schema_ref()) {
            if last.is_some_and(|last| last.fields() == schema.fields()) {
                continue;
            }
            last = Some(schema);
            for field in schema.fields() {
                if columns.iter().all(|column| column.name() != field.name()) {
                    columns.push(field.clone());
                }
            }
        }
        columns
    }

    /// Returns the average size of a row, counting the columns of `schema`.
    pub(crate) fn row_bytes(&self, schema: &SchemaRef) -> usize {
        let columns = self.batches.iter().flat_map(|placed| {
            schema.fields().iter().filter_map(|field| placed.batch.column_by_name(field.name()))
        });
        columns.map(column_bytes).sum::<usize>() / (self.rows as usize).max(1)
    }

    /// Returns the columns of `schema` for some rows, in the requested order. A nullable column is null in rows that
    /// were written without it.
    ///
    /// # Errors
    /// A row does not exist, or a column has another type or is missing and not nullable.
    pub(crate) fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        if let [only] = self.batches.as_slice() {
            return self.take(&only.batch, rows, schema);
        }
        let RowLocations { batches, places } = self.locate(rows)?;
        let columns = schema.fields().iter().map(|field| {
            let parts =
                batches.iter().map(|batch| column_or_nulls(batch, field)).collect::<Result<Vec<_>>>()?;
            let parts: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
            match parts.is_empty() {
                true => Ok(new_null_array(field.data_type(), 0)),
                false => Ok(interleave(&parts, &places)?),
            }
        });
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        Ok(RecordBatch::try_new_with_options(schema.clone(), columns, &options)?)
    }

    /// Like [`Self::gather`], but does not copy consecutive rows of the only batch. The result keeps the whole columns in memory then.
    ///
    /// # Errors
    /// Those of [`Self::gather`].
    pub(crate) fn slice_or_gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        let first = rows.first().copied().unwrap_or(0);
        let is_consecutive = first as usize + rows.len() <= self.rows as usize
            && rows.array_windows::<2>().fold(true, |all, [row, next]| all & (row.wrapping_add(1) == *next));
        let slice = match self.batches.as_slice() {
            [only] if is_consecutive => only.batch.slice(first as usize, rows.len()),
            _ => return self.gather(rows, schema),
        };
        let columns = schema.fields().iter().map(|field| column_or_nulls(&slice, field));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        Ok(RecordBatch::try_new_with_options(schema.clone(), columns, &options)?)
    }

    /// Gathers rows of the only batch, which is faster than from several.
    fn take(&self, batch: &RecordBatch, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        if let Some(row) = rows.iter().find(|row| **row >= self.rows) {
            return Err(no_row(*row, self.rows));
        }
        let rows = UInt32Array::from(rows.to_vec());
        let columns =
            schema.fields().iter().map(|field| Ok(take(&column_or_nulls(batch, field)?, &rows, None)?));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        Ok(RecordBatch::try_new_with_options(schema.clone(), columns, &options)?)
    }

    fn locate(&self, rows: &[u32]) -> Result<RowLocations<'_>> {
        let mut touched = Vec::new();
        let mut place_of_batch = vec![usize::MAX; if rows.len() > 1 { self.batches.len() } else { 0 }];
        let mut places = Vec::with_capacity(rows.len());
        for row in rows {
            let number = self.starts.partition_point(|start| start <= row).wrapping_sub(1);
            let found = self.starts.get(number).zip(self.batches.get(number)).filter(|_| *row < self.rows);
            let Some((start, SizedBatch { batch, .. })) = found else {
                return Err(no_row(*row, self.rows));
            };
            let place = match place_of_batch.get_mut(number) {
                Some(place) if *place == usize::MAX => {
                    *place = touched.len();
                    touched.push(batch);
                    *place
                }
                Some(place) => *place,
                None => {
                    touched.push(batch);
                    0
                }
            };
            places.push((place, (row - start) as usize));
        }
        Ok(RowLocations { batches: touched, places })
    }

    /// Returns the overhead of the batches in bytes. Many small batches that cannot be joined make it large.
    pub(crate) fn batch_overhead(&self) -> usize {
        self.batches.len() * BYTES_PER_BATCH + self.columns * BYTES_PER_COLUMN
    }

    /// Joins the last batches once there are [`JOINED_BATCHES`] of them, or enough to fill a joined one. Only batches
    /// of similar size are joined, so that each row is copied a few times only. Batches of different versions, and
    /// those with very large values, are never joined. Stops after `columns` columns.
    fn join_small_batches(&mut self, columns: usize) {
        let mut left = columns;
        while left > 0 {
            let Some(mut join) = self.join.take().or_else(|| self.next_join()) else { return };
            let batches = self.batches.get(join.batches.clone()).unwrap_or_default();
            let Some(schema) = batches.last().map(|last| last.batch.schema()) else { return };
            while left > 0 && join.columns.len() < schema.fields().len() {
                let parts =
                    batches.iter().filter_map(|placed| placed.batch.columns().get(join.columns.len()));
                let parts: Vec<&dyn Array> = parts.map(AsRef::as_ref).collect();
                let Ok(column) = concat(&parts) else { return };
                join.columns.push(column);
                left -= 1;
            }
            if join.columns.len() < schema.fields().len() {
                self.join = Some(join);
                return;
            }
            let bytes = bytes_of(batches);
            let Ok(batch) = RecordBatch::try_new(schema, join.columns) else { return };
            self.columns -= batch.num_columns() * (join.batches.len() - 1);
            // The joined batch starts where the first one did.
            self.starts.drain(join.batches.start + 1..join.batches.end);
            self.batches.splice(join.batches, [SizedBatch { batch, bytes }]);
        }
    }

    /// Returns the last batches if they should be joined.
    fn next_join(&self) -> Option<Join> {
        let last = &self.batches.last()?.batch;
        let most_rows = last.num_rows().saturating_mul(JOINED_BATCHES);
        let (mut count, mut rows) = (0, 0);
        for SizedBatch { batch, .. } in self.batches.iter().rev().take(JOINED_BATCHES) {
            let fits = rows + batch.num_rows() <= self.joined_rows;
            let is_alike = batch.num_rows() < most_rows && have_same_columns(batch, last);
            if !fits || !is_alike {
                break;
            }
            count += 1;
            rows += batch.num_rows();
        }
        let is_full = count >= 2 && rows + last.num_rows() > self.joined_rows;
        let batches = self.batches.len() - count..self.batches.len();
        let most_bytes = last.num_columns().saturating_mul(JOINED_COLUMN_BYTES).min(JOINED_BYTES);
        let is_due = (count == JOINED_BATCHES || is_full)
            && bytes_of(self.batches.get(batches.clone())?) <= most_bytes;
        is_due.then(|| Join { batches, columns: Vec::with_capacity(last.num_columns()) })
    }
}

/// Returns true if both batches belong to the same version of a view. Batches of one
/// [`ViewSchema`](crate::schema::ViewSchema) share their schema, so this is usually a pointer comparison.
pub(super) fn have_same_columns(a: &RecordBatch, b: &RecordBatch) -> bool {
    let (a, b) = (a.schema_ref(), b.schema_ref());
    Arc::ptr_eq(a, b) || a.fields() == b.fields()
}

/// Gathers some rows of a column, which must all exist. This is quick for tombstone marks if none is set.
///
/// # Errors
/// The result would be too large for its type.
pub fn take_rows(column: &ArrayRef, rows: &UInt32Array) -> Result<ArrayRef> {
    match column.as_boolean_opt() {
        Some(marks) if marks.null_count() == 0 && !marks.values().has_true() => {
            Ok(Arc::new(BooleanArray::new(BooleanBuffer::new_unset(rows.len()), None)))
        }
        _ => Ok(take(column, rows, None)?),
    }
}

/// Joins the parts of a column, and frees them.
fn joined(field: &Field, parts: Vec<ArrayRef>) -> Result<ArrayRef> {
    let arrays: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
    match arrays.is_empty() {
        true => Ok(new_null_array(field.data_type(), 0)),
        false => Ok(concat(&arrays)?),
    }
}

fn bytes_of(batches: &[SizedBatch]) -> usize {
    batches.iter().map(|placed| placed.bytes).sum()
}

/// Creates the error for a row that does not exist.
pub(super) fn no_row(row: u32, rows: u32) -> Error {
    Error::Invalid(format!("row {row} does not exist; the run has {rows} rows"))
}

/// Returns a column by name, or nulls if the batch was written without it.
pub(crate) fn column_or_nulls(batch: &RecordBatch, field: &Field) -> Result<ArrayRef> {
    match batch.column_by_name(field.name()) {
        Some(column) if column.data_type() == field.data_type() => Ok(column.clone()),
        Some(column) => Err(Error::Invalid(format!(
            "column `{}` is stored as {}, but was requested as {}",
            field.name(),
            column.data_type(),
            field.data_type()
        ))),
        None if field.is_nullable() => Ok(new_null_array(field.data_type(), batch.num_rows())),
        None => Err(Error::Invalid(format!("column `{}` is not in these rows", field.name()))),
    }
}

/// Returns the size of the values of a batch. Buffers may be larger, because slices share them.
pub fn batch_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(column_bytes).sum()
}

/// Like [`batch_bytes`], for one column.
pub fn column_bytes(column: &ArrayRef) -> usize {
    column.to_data().get_slice_memory_size().unwrap_or(column.get_buffer_memory_size())
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{AsArray, Int64Array},
        datatypes::{Int64Type, Schema},
    };
    use proptest::prelude::*;

    use super::*;

    const JOINED_ROWS: usize = 4_096;

    fn batch(first: i64, rows: usize, columns: usize) -> RecordBatch {
        let column: ArrayRef = Arc::new(Int64Array::from_iter_values(first..first + rows as i64));
        let names = ["a", "b"];
        RecordBatch::try_from_iter(names.iter().take(columns).map(|name| (*name, column.clone())))
            .expect("a batch")
    }

    fn pushed(sizes: impl IntoIterator<Item = (usize, usize)>) -> RowBatches {
        let mut batches = RowBatches::joining(JOINED_ROWS);
        let mut first = 0;
        for (rows, columns) in sizes {
            let batch = batch(first, rows, columns);
            let bytes = batch_bytes(&batch);
            batches.push(batch, bytes).expect("few");
            first += rows as i64;
        }
        batches
    }

    #[test]
    fn pushes_of_any_size_result_in_few_batches() {
        for rows in [1, 2, 16, 100, 256, 257, 300, 1_000, 2_000, 4_096] {
            let pushes = 65_536 / rows;
            let batches = pushed((0..pushes).map(|_| (rows, 1)));
            assert!(
                batches.batches.len() <= 65_536 / 2_048 + 3 * JOINED_BATCHES,
                "{rows}: {}",
                batches.batches.len()
            );
        }
    }

    #[test]
    fn wide_batches_are_joined_a_few_columns_at_a_time() {
        let mut batches = RowBatches::joining(JOINED_ROWS);
        let names: Vec<String> = (0..400).map(|column| format!("c{column}")).collect();
        let mut joined = 0;
        for row in 0..600_u32 {
            let column: ArrayRef = Arc::new(Int64Array::from(vec![i64::from(row)]));
            let batch = RecordBatch::try_from_iter(names.iter().map(|name| (name, column.clone())));
            batches.push(batch.expect("a batch"), 400 * 8).expect("few");
            let now = batches.join.as_ref().map_or(0, |join| join.columns.len());
            assert!(now <= joined + 100, "{joined} columns were joined, then {now}");
            joined = now;
            let schema =
                Arc::new(Schema::new(vec![Field::new("c399", arrow::datatypes::DataType::Int64, true)]));
            let gathered = batches.gather(&[row / 2, row], &schema).expect("there");
            let expected = Int64Array::from(vec![i64::from(row / 2), i64::from(row)]);
            assert_eq!(gathered.column(0).as_ref(), &expected as &dyn Array);
        }
        assert!(batches.batches.len() <= 4 * JOINED_BATCHES, "{}", batches.batches.len());
    }

    #[test]
    fn consecutive_rows_of_sorted_columns_are_not_copied() {
        let schema = batch(0, 0, 2).schema();
        let order = UInt32Array::from(vec![4, 0, 3, 1, 2]);
        let sorted =
            pushed([(2, 2), (3, 2)]).into_batch(&schema, Some(&order), BTreeMap::new()).expect("alike");
        let batches = RowBatches::of(sorted.clone(), 0).expect("few");
        let values = |batch: &RecordBatch| batch.column(1).as_primitive::<Int64Type>().values().clone();
        let gathered = |rows: &[u32]| batches.slice_or_gather(rows, &schema).map(|rows| values(&rows));
        assert_eq!(values(&sorted).to_vec(), [4_i64, 0, 3, 1, 2]);
        assert!(gathered(&[2, 3, 4]).expect("there").ptr_eq(&values(&sorted).slice(2, 3)));
        assert_eq!(gathered(&[0, 0, 2]).expect("there").to_vec(), [4_i64, 4, 3]);
        assert!(gathered(&[]).expect("no rows").is_empty());
        assert!(gathered(&[4, 5]).is_err() && gathered(&[7]).is_err());
    }

    #[test]
    fn batches_that_cannot_be_joined_are_counted() {
        let apart = pushed((0..1_000).map(|push| (1, 1 + push % 2)));
        assert_eq!(apart.batches.len(), 1_000);
        assert_eq!(apart.batch_overhead(), 1_000 * BYTES_PER_BATCH + 1_500 * BYTES_PER_COLUMN);
        let joined = pushed((0..1_024).map(|_| (1, 2)));
        assert_eq!(joined.batch_overhead(), joined.batches.len() * (BYTES_PER_BATCH + 2 * BYTES_PER_COLUMN));
        assert!(joined.batch_overhead() < 50_000);
    }

    proptest! {
        #[test]
        fn joining_batches_keeps_row_numbers(
            sizes in prop::collection::vec((prop_oneof![1..4_usize, 1..700_usize], 1..3_usize), 1..80),
        ) {
            let batches = pushed(sizes);
            let rows: Vec<u32> = (0..batches.rows).collect();
            let columns: usize = batches.batches.iter().map(|placed| placed.batch.num_columns()).sum();
            prop_assert_eq!(columns, batches.columns);
            let middle = batches.rows / 3..batches.rows - batches.rows / 4;
            let mut next = middle.start;
            for (start, slice) in batches.slices(middle.clone()) {
                prop_assert_eq!(start, next);
                let first = batches.gather(&[start], slice.schema_ref()).expect("there");
                prop_assert_eq!(first, slice.slice(0, 1));
                next += slice.num_rows() as u32;
            }
            prop_assert_eq!(next, middle.end);
            let schema = Arc::new(Schema::new(vec![Field::new("a", arrow::datatypes::DataType::Int64, true)]));
            let gathered = batches.gather(&rows, &schema).expect("there");
            let expected = Int64Array::from_iter_values(rows.iter().map(|row| i64::from(*row)));
            prop_assert_eq!(gathered.column(0).as_ref(), &expected as &dyn Array);
        }
    }
}
