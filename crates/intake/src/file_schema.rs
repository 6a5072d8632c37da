//! The types with which rows are written to a file, so that every reader of its format gets the same values.
//!
//! Parquet has no times in seconds and no dates in milliseconds. Its library writes them as bare integers, which only some readers turn
//! back. An Arrow file has one dictionary for a column, although each batch can have its own.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayData, ArrayRef, RecordBatch, RecordBatchOptions},
    compute::{CastOptions, cast_with_options},
    datatypes::{DataType as ArrowType, FieldRef, IntervalUnit, Schema, SchemaRef, TimeUnit},
};
use lineate_segment::logical_hash::logical_type_text;
use lineate_types::NoticeCode;

use crate::{
    Error, Notices, Result,
    leaf_types::{unpacked_type, with_leaf_types, with_unpacked_types, without_views},
};

/// The columns of a file that is written.
#[derive(Debug, Clone)]
pub struct FileSchema(SchemaRef);

impl FileSchema {
    /// For an Arrow file: without dictionaries and runs.
    pub fn of_arrow(rows: &Schema) -> Self {
        Self::with_fields(rows, |field| with_unpacked_types(field, ArrowType::clone))
    }

    /// For a Parquet file: also with milliseconds for seconds, and with dates in days.
    pub fn of_parquet(rows: &Schema) -> Self {
        Self::with_fields(rows, |field| with_unpacked_types(field, in_parquet_units))
    }

    /// For the stored labels of a training set: like [`Self::of_parquet`], but categories stay. A column that gets another unit is noted.
    ///
    /// # Errors
    /// Parquet has no type for a column.
    pub(crate) fn of_labels(labels: &Schema, notices: &Notices) -> Result<Self> {
        let stored = Self::with_fields(labels, |field| with_leaf_types(field, &mut stored_label_type));
        for (field, stored) in labels.fields().iter().zip(stored.0.fields()) {
            check_intervals(field)?;
            let (before, after) = (logical_type_text(field)?, logical_type_text(stored)?);
            if before != after {
                let message = format_args!("{before} stored as {after}, because Parquet has no such unit");
                notices.add(NoticeCode::Converted, field.name(), message);
            }
        }
        Ok(stored)
    }

    /// The columns.
    pub fn arrow(&self) -> &SchemaRef {
        &self.0
    }

    /// Converts a batch to these types. Its columns can have any layout.
    ///
    /// # Errors
    /// A time is beyond the range of its new unit, or the batch has other columns.
    pub fn convert(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let options = CastOptions { safe: false, ..CastOptions::default() };
        let convert = |(field, column): (&FieldRef, &ArrayRef)| {
            let refused = |why: String| Error::ColumnType { column: field.name().clone(), why: why.into() };
            if column.data_type() == field.data_type() {
                return Ok(column.clone());
            }
            if has_overlapping_categories(&column.to_data()) {
                return Err(refused(
                    "its categories repeat long values; write it without a dictionary".to_owned(),
                ));
            }
            cast_with_options(column, field.data_type(), &options).map_err(|cause| refused(cause.to_string()))
        };
        let columns = self.0.fields().iter().zip(batch.columns()).map(convert).collect::<Result<_>>()?;
        let rows = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        Ok(RecordBatch::try_new_with_options(self.0.clone(), columns, &rows)?)
    }

    fn with_fields(rows: &Schema, change: impl Fn(&FieldRef) -> FieldRef) -> Self {
        let fields: Vec<FieldRef> = rows.fields().iter().map(change).collect();
        Self(Arc::new(Schema::new_with_metadata(fields, rows.metadata().clone())))
    }
}

/// The same values in a unit that Parquet has.
fn in_parquet_units(data_type: &ArrowType) -> ArrowType {
    match data_type {
        ArrowType::Timestamp(TimeUnit::Second, zone) => {
            ArrowType::Timestamp(TimeUnit::Millisecond, zone.clone())
        }
        ArrowType::Time32(TimeUnit::Second) => ArrowType::Time32(TimeUnit::Millisecond),
        ArrowType::Date64 => ArrowType::Date32,
        other => other.clone(),
    }
}

/// Keeps the dictionaries that the Parquet library can write and read back.
fn stored_label_type(data_type: &ArrowType) -> ArrowType {
    let is_kept = |values: &ArrowType| {
        let is_bytes = matches!(values, ArrowType::Binary | ArrowType::LargeBinary | ArrowType::BinaryView);
        let is_number = values.is_integer() || matches!(values, ArrowType::Float32 | ArrowType::Float64);
        let is_time = matches!(values, ArrowType::Timestamp(..) | ArrowType::Date32);
        values.is_string() || is_bytes || is_number || is_time && in_parquet_units(values) == *values
    };
    match data_type {
        ArrowType::Dictionary(_, values) if is_kept(values) => without_views(data_type),
        other => unpacked_type(other, in_parquet_units),
    }
}

/// Whether a dictionary of views would take much more memory if each value had its own bytes. That includes values that no row has.
fn has_overlapping_categories(column: &ArrayData) -> bool {
    let overlaps = |values: &ArrayData| {
        let is_views = matches!(values.data_type(), ArrowType::Utf8View | ArrowType::BinaryView);
        // The lowest 32 bits of a view are the length of its value.
        let lengths =
            || values.buffer::<u128>(0).iter().take(values.len()).map(|view| u64::from(*view as u32));
        is_views && lengths().sum::<u64>() > 2 * values.get_buffer_memory_size() as u64
    };
    let is_dictionary = matches!(column.data_type(), ArrowType::Dictionary(..));
    column
        .child_data()
        .iter()
        .any(|child| is_dictionary && overlaps(child) || has_overlapping_categories(child))
}

/// Refuses intervals of months, days and nanoseconds. Parquet has only milliseconds, and its library writes none of them.
fn check_intervals(field: &FieldRef) -> Result<()> {
    let mut has_intervals = false;
    with_leaf_types(&with_unpacked_types(field, ArrowType::clone), &mut |leaf| {
        has_intervals |= *leaf == ArrowType::Interval(IntervalUnit::MonthDayNano);
        leaf.clone()
    });
    if has_intervals { Err(intervals_with_months(field.name())) } else { Ok(()) }
}

/// The error about a column of labels whose intervals can have both months and days.
pub(crate) fn intervals_with_months(column: &str) -> Error {
    let why = "a training set cannot store intervals of months and days; convert them to text or to a number, in SQL with \
               `CAST(... AS VARCHAR)`, or leave the column out";
    Error::ColumnType { column: column.to_owned(), why: why.into() }
}
