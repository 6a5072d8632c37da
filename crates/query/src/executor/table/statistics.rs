//! What the planner is told about the rows of a view. It chooses with that which input of a join is kept in memory.
//! It compares the bytes of the inputs, including columns that only a condition needs, so it may choose the larger input. Choosing by the
//! number of rows makes queries no faster.
//!
//! Nothing is marked as exact, because rows that are hidden or newer than the query are counted too. But a range must contain all values
//! that a scan returns: the planner omits a sort by a column if a condition leaves only one value of its range.

use arrow::datatypes::{DataType, Schema, TimeUnit};
use datafusion::common::{ScalarValue, Statistics, stats::Precision};

use crate::protocol::RowStatistics;

/// Converts the statistics of rows with the columns of `schema`.
pub(super) fn for_planner(schema: &Schema, known: &RowStatistics) -> Statistics {
    let about = |number: u64| Precision::Inexact(usize::try_from(number).unwrap_or(usize::MAX));
    let mut statistics = Statistics::new_unknown(schema)
        .with_num_rows(about(known.rows))
        .with_total_byte_size(about(known.bytes));
    let columns = statistics.column_statistics.iter_mut().zip(schema.fields().iter());
    for ((column, field), range) in columns.zip(&known.ranges) {
        // The planner would take a column with one value for a constant, even if it has nulls.
        if let Some((min, max)) = *range
            && min < max
            && let Some((min, max)) = value(field.data_type(), min).zip(value(field.data_type(), max))
        {
            column.min_value = Precision::Inexact(min);
            column.max_value = Precision::Inexact(max);
        }
    }
    statistics
}

/// An end of a range, in the type of its column.
fn value(data_type: &DataType, number: i64) -> Option<ScalarValue> {
    Some(match data_type {
        DataType::Int32 => ScalarValue::Int32(Some(i32::try_from(number).ok()?)),
        DataType::Int64 => ScalarValue::Int64(Some(number)),
        DataType::Date32 => ScalarValue::Date32(Some(i32::try_from(number).ok()?)),
        DataType::Timestamp(TimeUnit::Microsecond, zone) => {
            ScalarValue::TimestampMicrosecond(Some(number), zone.clone())
        }
        _ => return None,
    })
}
