//! Chooses the Arrow types of Parquet columns for which the choice of the library would change values.
//!
//! It reads INT96 as nanoseconds, which wrap outside of the years 1677 to 2262, and an interval without its months. Neither can be seen in
//! the result, so such columns are scanned when the file is opened.

use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, FieldRef, IntervalUnit, Schema, TimeUnit};
use lineate_types::{NoticeCode, limits};
use parquet::{
    arrow::{
        ARROW_SCHEMA_META_KEY,
        arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions},
    },
    basic::Type,
    column::reader::ColumnReaderImpl,
    data_type::{DataType as PhysicalType, FixedLenByteArrayType, Int96, Int96Type},
    file::{metadata::ParquetMetaData, serialized_reader::SerializedPageReader},
};

use super::{ForeignFile, parquet::guarded};
use crate::{
    Error, Notices, Result,
    leaf_types::{with_leaf_types, without_views},
};

/// Spark describes its files under keys that begin like this. Its INT96 times are instants with microseconds: it writes
/// times without a zone as INT64.
pub(super) const SPARK: &str = "org.apache.spark.";
/// The rows that are scanned at a time.
const SCANNED_ROWS: usize = 4_096;

const NANOSECONDS: ArrowType = ArrowType::Timestamp(TimeUnit::Nanosecond, None);
const MICROSECONDS: ArrowType = ArrowType::Timestamp(TimeUnit::Microsecond, None);

/// The columns of a file that lose something in every Arrow type that they can be read as.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// Times that are finer than a microsecond, beside times beyond the range of nanoseconds.
    nanoseconds: Vec<String>,
    /// Intervals with months.
    pub(crate) months: Vec<String>,
}

impl Losses {
    /// # Errors
    /// One of the columns that are read has intervals with months.
    pub(crate) fn check<'a>(&self, mut read: impl Iterator<Item = &'a String>) -> Result<()> {
        let why = "its intervals have months, whose length varies; write them in days";
        let found = read.find(|column| self.months.contains(column));
        found.map_or(Ok(()), |column| Err(Error::ColumnType { column: column.clone(), why: why.into() }))
    }

    /// Adds the notices about times.
    pub(crate) fn note(&self, notices: &Notices) {
        for column in &self.nanoseconds {
            let message =
                "INT96 times rounded down to microseconds, because some are beyond the years 1677 to 2262";
            notices.add(NoticeCode::Converted, column, message);
        }
    }
}

/// Returns the metadata of a file with the types to read it with.
///
/// # Errors
/// A scanned column is damaged, or has too many values for the size of the file.
pub(super) fn choose(
    file: &ForeignFile,
    found: ArrowReaderMetadata,
) -> Result<(ArrowReaderMetadata, Losses)> {
    let mut leaves =
        Leaves { file, metadata: found.metadata(), next: 0, scanned: 0, losses: Losses::default() };
    let fields = found.schema().fields().iter().map(|field| leaves.of_field(field));
    let schema =
        Schema::new_with_metadata(fields.collect::<Result<Vec<_>>>()?, found.schema().metadata().clone());
    let losses = leaves.losses;
    if schema.fields() == found.schema().fields() {
        return Ok((found, losses));
    }
    let options = ArrowReaderOptions::new().with_schema(Arc::new(schema));
    Ok((guarded(|| ArrowReaderMetadata::try_new(found.metadata().clone(), options))?, losses))
}

/// Visits the Parquet columns of a file in order.
struct Leaves<'a> {
    file: &'a ForeignFile,
    metadata: &'a ParquetMetaData,
    /// The position of the next one.
    next: usize,
    /// The values and nulls that were scanned so far.
    scanned: u64,
    losses: Losses,
}

impl Leaves<'_> {
    fn of_field(&mut self, field: &FieldRef) -> Result<FieldRef> {
        let mut failure = None;
        let chosen = with_leaf_types(field, &mut |found| {
            self.next_type(field.name(), found).unwrap_or_else(|error| {
                failure.get_or_insert(error);
                found.clone()
            })
        });
        failure.map_or(Ok(chosen), Err)
    }

    fn next_type(&mut self, column: &str, found: &ArrowType) -> Result<ArrowType> {
        let leaf = self.next;
        self.next += 1;
        let described = self.metadata.file_metadata().schema_descr().columns().get(leaf);
        match (described.map(|described| described.physical_type()), found) {
            // With an Arrow schema, the times were nanoseconds before they were written.
            (Some(Type::INT96), &NANOSECONDS) if !self.has_key(ARROW_SCHEMA_META_KEY) => {
                self.of_int96(column, leaf)
            }
            (Some(Type::FIXED_LEN_BYTE_ARRAY), ArrowType::Interval(IntervalUnit::DayTime)) => {
                let mut has_months = false;
                // The months are the first of three numbers.
                self.scan::<FixedLenByteArrayType>(leaf, |value| {
                    has_months |= !value.data().starts_with(&[0; 4])
                })?;
                self.losses.months.extend(has_months.then(|| column.to_owned()));
                Ok(found.clone())
            }
            _ => Ok(without_views(found)),
        }
    }

    /// Microseconds, unless only nanoseconds keep all times.
    fn of_int96(&mut self, column: &str, leaf: usize) -> Result<ArrowType> {
        if self.has_key(SPARK) {
            return Ok(ArrowType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())));
        }
        let (mut is_fine, mut is_far) = (false, false);
        self.scan::<Int96Type>(leaf, |time: &Int96| {
            let of_day =
                time.data().iter().take(2).rev().fold(0_u64, |high, low| high << 32 | u64::from(*low));
            is_fine |= of_day.cast_signed() % 1_000 != 0;
            is_far |= time.to_micros().checked_mul(1_000).and_then(|nanos| nanos.checked_add(999)).is_none();
        })?;
        self.losses.nanoseconds.extend((is_fine && is_far).then(|| column.to_owned()));
        Ok(if is_fine && !is_far { NANOSECONDS } else { MICROSECONDS })
    }

    fn has_key(&self, start: &str) -> bool {
        let pairs = self.metadata.file_metadata().key_value_metadata();
        pairs.is_some_and(|pairs| pairs.iter().any(|pair| pair.key.starts_with(start)))
    }

    /// Calls `see` with each value of a Parquet column that is not null.
    fn scan<T: PhysicalType>(&mut self, leaf: usize, mut see: impl FnMut(&T::T)) -> Result<()> {
        let limit = limits::intake_bytes(self.file.bytes());
        let (mut values, mut definitions, mut repetitions) = (Vec::new(), Vec::new(), Vec::new());
        for group in self.metadata.row_groups() {
            let Some(chunk) = group.columns().get(leaf) else { continue };
            let rows = usize::try_from(group.num_rows()).unwrap_or(0);
            let pages =
                guarded(|| SerializedPageReader::new(Arc::new(self.file.clone()), chunk, rows, None))?;
            let mut reader = ColumnReaderImpl::<T>::new(chunk.column_descr_ptr(), Box::new(pages));
            loop {
                let (_, _, levels) = guarded(|| {
                    reader.read_records(
                        SCANNED_ROWS,
                        Some(&mut definitions),
                        Some(&mut repetitions),
                        &mut values,
                    )
                })?;
                if levels == 0 {
                    break;
                }
                self.scanned += levels as u64;
                if self.scanned > limit {
                    let what = "INT96 times and intervals in a file of this size";
                    return Err(Error::LimitExceeded { what, actual: self.scanned, limit });
                }
                values.drain(..).for_each(|value| see(&value));
                definitions.clear();
                repetitions.clear();
            }
        }
        Ok(())
    }
}
