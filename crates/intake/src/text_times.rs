//! Reads a column of times in text, for a source that must order rows before they are converted.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, StringArray},
    datatypes::TimestampMicrosecondType,
};
use lineate_types::{DataType, FileOptions};

use crate::{Notices, arrow_columns::ConversionOptions, dialect::Dialect, keys::convert_column};

/// The microseconds since 1970 of each text that is a time.
pub fn times_in_text(texts: StringArray, stated: &FileOptions) -> Vec<Option<i64>> {
    let dialect = Arc::new(Dialect::default().stating(stated.clone()));
    let notices = Notices::default();
    let options = ConversionOptions {
        naive_times_are_utc: true,
        reports_naive_times: false,
        may_round: true,
        column: "time",
        dialect: &dialect,
        notices: &notices,
    };
    let read = |texts: &ArrayRef| -> Option<Vec<Option<i64>>> {
        let times = convert_column(texts, &DataType::Timestamp, options).ok()?;
        Some(times.as_primitive_opt::<TimestampMicrosecondType>()?.iter().collect())
    };
    let count = texts.len();
    let texts: ArrayRef = Arc::new(texts);
    let read_row = |row: usize| -> Option<i64> { read(&texts.slice(row, 1))?.pop().flatten() };
    read(&texts).unwrap_or_else(|| (0..count).map(read_row).collect())
}
