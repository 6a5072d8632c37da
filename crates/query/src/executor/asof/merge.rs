//! Merges two sorted tables. Only a batch of each is in memory, and the rows that were found for the left one. They count as memory of
//! queries, so many long values end a query with an error.

use std::{mem, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array, new_null_array},
    compute::{cast, concat_batches, take, take_record_batch},
    datatypes::{DataType, SchemaRef},
    row::{RowConverter, Rows, SortField},
};
use datafusion::{
    error::Result as EngineResult,
    execution::{
        TaskContext,
        memory_pool::{MemoryConsumer, MemoryReservation},
    },
    physical_expr::PhysicalExpr,
    physical_plan::SendableRecordBatchStream,
};
use futures::TryStreamExt;
use lineate_segment::run::batch_bytes;

use super::operator::Side;

/// Two tables that are being merged.
pub(super) struct Merge {
    left: Sorted,
    right: Sorted,
    order: Order,
    is_strict: bool,
    schema: SchemaRef,
    /// The rows of the right table that are compared next.
    rows: Option<SortedRows>,
    /// The first of them that comes behind the last row of the left table.
    next: usize,
    /// The row before that, if its keys and its time are not null.
    closest: Option<usize>,
    is_right_done: bool,
    memory: MemoryReservation,
}

/// A sorted table.
struct Sorted {
    batches: SendableRecordBatchStream,
    /// The keys, then the time.
    order: Vec<Arc<dyn PhysicalExpr>>,
}

/// Compares rows of both tables.
struct Order {
    types: Vec<DataType>,
    whole: RowConverter,
    /// Without the time. `None` if there are no keys.
    keys: Option<RowConverter>,
}

/// Rows with what they are compared by.
struct SortedRows {
    batch: RecordBatch,
    columns: Vec<ArrayRef>,
    whole: Rows,
    keys: Option<Rows>,
    bytes: usize,
}

/// Rows of the right table that belong to a batch of the left one.
#[derive(Default)]
struct Found {
    parts: Vec<RecordBatch>,
    /// Those of the current rows.
    rows: Vec<u32>,
    count: u32,
    /// The size of the parts.
    bytes: usize,
}

impl Merge {
    /// Begins to merge.
    ///
    /// # Errors
    /// The inputs cannot be read, or have keys of a type that cannot be sorted.
    pub(super) fn new(
        left: &Side,
        right: &Side,
        is_strict: bool,
        schema: SchemaRef,
        context: &Arc<TaskContext>,
    ) -> EngineResult<Self> {
        let of_left = left.input.schema();
        let fields = left
            .order
            .iter()
            .map(|sorted| Ok(SortField::new_with_options(sorted.expr.data_type(&of_left)?, sorted.options)));
        let fields = fields.collect::<EngineResult<Vec<_>>>()?;
        let types = left.order.iter().map(|sorted| sorted.expr.data_type(&of_left));
        let types = types.collect::<EngineResult<Vec<_>>>()?;
        let of_keys = fields.split_last().map_or(Vec::new(), |(_, keys)| keys.to_vec());
        let keys = (!of_keys.is_empty()).then(|| RowConverter::new(of_keys)).transpose()?;
        let sorted = |side: &Side| -> EngineResult<Sorted> {
            let order = side.order.iter().map(|sorted| sorted.expr.clone()).collect();
            Ok(Sorted { batches: side.input.execute(0, context.clone())?, order })
        };
        Ok(Self {
            left: sorted(left)?,
            right: sorted(right)?,
            order: Order { types, whole: RowConverter::new(fields)?, keys },
            is_strict,
            schema,
            rows: None,
            next: 0,
            closest: None,
            is_right_done: false,
            memory: MemoryConsumer::new("AsofJoinExec").register(context.memory_pool()),
        })
    }

    /// The next rows of the left table with their matches. `None` at the end.
    ///
    /// # Errors
    /// An input fails, or the rows take too much memory.
    pub(super) async fn next(&mut self) -> EngineResult<Option<RecordBatch>> {
        let Some(batch) = self.left.batches.try_next().await? else { return Ok(None) };
        let left = self.order.sorted(&self.left, batch)?;
        let (mut found, mut matches) = (Found::default(), Vec::with_capacity(left.batch.num_rows()));
        for row in 0..left.batch.num_rows() {
            while !self.is_behind(&left, row) {
                if self.rows.as_ref().is_some_and(|rows| self.next < rows.batch.num_rows()) {
                    self.advance();
                } else {
                    self.read_right(&mut found).await?;
                    self.reserve(&left, &found)?;
                }
            }
            matches.push(self.matching(&left, row).map(|row| found.add(row)));
        }
        if let Some(rows) = &self.rows {
            found.keep(&rows.batch)?;
        }
        self.reserve(&left, &found)?;
        self.joined(&left.batch, &found, matches).map(Some)
    }

    /// Counts what is in memory.
    fn reserve(&self, left: &SortedRows, found: &Found) -> EngineResult<()> {
        let right = self.rows.as_ref().map_or(0, |rows| rows.bytes);
        self.memory.try_resize(left.bytes + right + found.bytes)
    }

    /// Whether all rows of the right table that are still to come are behind a row of the left one.
    fn is_behind(&self, left: &SortedRows, row: usize) -> bool {
        let next = self.rows.as_ref().filter(|rows| self.next < rows.batch.num_rows());
        let Some(rows) = next else { return self.is_right_done };
        let (right, left) = (rows.whole.row(self.next), left.whole.row(row));
        if self.is_strict { right >= left } else { right > left }
    }

    /// Goes on to the next row of the right table.
    fn advance(&mut self) {
        if self.rows.as_ref().is_some_and(|rows| !rows.has_null(self.next)) {
            self.closest = Some(self.next);
        }
        self.next += 1;
    }

    /// The closest row of the right table, if it has the keys of a row of the left one.
    fn matching(&self, left: &SortedRows, row: usize) -> Option<usize> {
        let (rows, closest) = self.rows.as_ref().zip(self.closest)?;
        let has_same_keys = match (&rows.keys, &left.keys) {
            (Some(of_right), Some(of_left)) => of_right.row(closest) == of_left.row(row),
            _ => true,
        };
        (has_same_keys && !left.has_null(row)).then_some(closest)
    }

    /// Reads more rows of the right table. The closest one so far becomes the first of them.
    async fn read_right(&mut self, found: &mut Found) -> EngineResult<()> {
        let Some(mut batch) = self.right.batches.try_next().await? else {
            self.is_right_done = true;
            return Ok(());
        };
        self.next = 0;
        if let Some(rows) = &self.rows {
            found.keep(&rows.batch)?;
            if let Some(closest) = self.closest {
                batch = concat_batches(&batch.schema(), [&rows.batch.slice(closest, 1), &batch])?;
                (self.closest, self.next) = (Some(0), 1);
            }
        }
        self.rows = Some(self.order.sorted(&self.right, batch)?);
        Ok(())
    }

    fn joined(
        &self,
        left: &RecordBatch,
        found: &Found,
        matches: Vec<Option<u32>>,
    ) -> EngineResult<RecordBatch> {
        let mut columns = left.columns().to_vec();
        let types = self.schema.fields().iter().skip(columns.len()).map(|field| field.data_type());
        match found.parts.first() {
            None => columns.extend(types.map(|data_type| new_null_array(data_type, left.num_rows()))),
            Some(first) => {
                let (rows, matches) =
                    (concat_batches(&first.schema(), &found.parts)?, UInt32Array::from(matches));
                for column in rows.columns() {
                    columns.push(take(column, &matches, None)?);
                }
            }
        }
        let options = RecordBatchOptions::new().with_row_count(Some(left.num_rows()));
        Ok(RecordBatch::try_new_with_options(self.schema.clone(), columns, &options)?)
    }
}

impl Order {
    /// Computes what some rows are compared by.
    fn sorted(&self, table: &Sorted, batch: RecordBatch) -> EngineResult<SortedRows> {
        let columns = table.order.iter().zip(&self.types).map(|(expression, data_type)| {
            let values = expression.evaluate(&batch)?.into_array(batch.num_rows())?;
            // The optimizer can choose different types for text.
            Ok(if values.data_type() == data_type { values } else { cast(&values, data_type)? })
        });
        let columns = columns.collect::<EngineResult<Vec<ArrayRef>>>()?;
        let whole = self.whole.convert_columns(&columns)?;
        let of_keys = columns.get(..columns.len().saturating_sub(1)).unwrap_or_default();
        let keys = self.keys.as_ref().map(|keys| keys.convert_columns(of_keys)).transpose()?;
        let bytes = batch_bytes(&batch) + whole.size() + keys.as_ref().map_or(0, Rows::size);
        Ok(SortedRows { batch, columns, whole, keys, bytes })
    }
}

impl SortedRows {
    /// Whether a key or the time of a row is null. Such a row matches nothing.
    fn has_null(&self, row: usize) -> bool {
        self.columns.iter().any(|column| column.is_null(row))
    }
}

impl Found {
    /// Adds one of the current rows of the right table. Returns its position among all that were found.
    fn add(&mut self, row: usize) -> u32 {
        // A batch has far fewer rows than 32 bits can count.
        let row = row as u32;
        if self.rows.last() != Some(&row) {
            self.rows.push(row);
            self.count += 1;
        }
        self.count - 1
    }

    /// Copies the current rows that were found, before others take their place.
    fn keep(&mut self, current: &RecordBatch) -> EngineResult<()> {
        if !self.rows.is_empty() {
            let rows = UInt32Array::from(mem::take(&mut self.rows));
            let part = take_record_batch(current, &rows)?;
            self.bytes += batch_bytes(&part);
            self.parts.push(part);
        }
        Ok(())
    }
}
