//! The created times that a table states for the rows that a version removes, and for those that take their place.
//!
//! Of the rows of one identity, a view takes the one with the latest created time, and then the one that was written last.

use std::{cmp::Ordering, collections::HashMap, sync::Arc};

use arrow::{
    array::{Array, AsArray, Int64Array, RecordBatch, StringArray, new_null_array},
    compute::cast,
    datatypes::{DataType, Field, Int64Type, Schema, TimeUnit, TimestampMicrosecondType},
};
use lineate_sources::reader::Failure;

use super::table::outage;

/// A hash of the keys, the event time and the id of a row. Its 128 bits do not collide in practice.
pub(super) type RowIdentity = [u64; 2];

/// A value of the column. Only the view knows its unit, zone or format, so it is handed on as it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum StatedTime {
    Missing,
    Number(i64),
    /// The number orders text in ISO 8601, floats and decimals. Other text is ordered by its characters.
    Text(i64, Box<str>),
}

/// The latest created time of each identity among some rows. It stays empty if the table states none.
pub(super) struct CreatedTimes<'a> {
    column: Option<&'a str>,
    data_type: DataType,
    latest: HashMap<RowIdentity, StatedTime>,
}

impl<'a> CreatedTimes<'a> {
    pub(super) fn new(column: Option<&'a str>) -> Self {
        Self { column, data_type: DataType::Null, latest: HashMap::new() }
    }

    /// Notes the times of some rows of a batch, which are given by their positions.
    pub(super) fn note(&mut self, batch: &RecordBatch, rows: &[(usize, RowIdentity)]) -> Result<(), Failure> {
        let Some(column) = self.column.and_then(|name| batch.column_by_name(name)) else { return Ok(()) };
        self.data_type = column.data_type().clone();
        for ((_, identity), time) in rows.iter().zip(self.stated(batch, rows)?) {
            let latest = self.latest.entry(*identity).or_insert(StatedTime::Missing);
            if time > *latest {
                *latest = time;
            }
        }
        Ok(())
    }

    /// How the time of each of some rows compares with the latest one of its identity. All are equal if the table states none.
    pub(super) fn compare(
        &self,
        batch: &RecordBatch,
        rows: &[(usize, RowIdentity)],
    ) -> Result<Vec<Ordering>, Failure> {
        let timed = rows.iter().zip(self.stated(batch, rows)?);
        let mut orders: Vec<Ordering> =
            timed.map(|((_, identity), time)| Some(&time).cmp(&self.latest.get(identity))).collect();
        orders.resize(rows.len(), Ordering::Equal);
        Ok(orders)
    }

    /// Gives each row the latest time of its identity. `selected` has only these rows.
    pub(super) fn set(
        &self,
        selected: RecordBatch,
        rows: &[(usize, RowIdentity)],
    ) -> Result<RecordBatch, Failure> {
        let schema = selected.schema();
        let Some((position, field)) = self.column.and_then(|name| schema.column_with_name(name)) else {
            return Ok(selected);
        };
        let times = rows.iter().map(|(_, identity)| self.latest.get(identity));
        let column = if self.data_type == DataType::Null {
            new_null_array(&DataType::Null, rows.len())
        } else if has_numbers(&self.data_type) {
            let numbers: Int64Array = times.map(|time| time.and_then(StatedTime::number)).collect();
            cast(&numbers, &self.data_type).map_err(outage)?
        } else {
            let texts: StringArray = times.map(|time| time.and_then(StatedTime::text)).collect();
            cast(&texts, &self.data_type).map_err(outage)?
        };
        let mut fields = schema.fields().to_vec();
        let mut columns = selected.columns().to_vec();
        fields[position] = Arc::new(Field::new(field.name().clone(), self.data_type.clone(), true));
        columns[position] = column;
        RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map_err(outage)
    }

    fn stated(&self, batch: &RecordBatch, rows: &[(usize, RowIdentity)]) -> Result<Vec<StatedTime>, Failure> {
        let Some(column) = self.column.and_then(|name| batch.column_by_name(name)) else {
            return Ok(Vec::new());
        };
        let form = if has_numbers(column.data_type()) { DataType::Int64 } else { DataType::Utf8 };
        let values = cast(column, &form).map_err(outage)?;
        let parsed = cast(column, &DataType::Timestamp(TimeUnit::Microsecond, None)).ok();
        let parsed = parsed.as_ref().map(|times| times.as_primitive::<TimestampMicrosecondType>());
        let time_at = |row: usize| {
            if values.is_null(row) {
                StatedTime::Missing
            } else if let Some(numbers) = values.as_primitive_opt::<Int64Type>() {
                StatedTime::Number(numbers.value(row))
            } else {
                let order =
                    parsed.filter(|times| times.is_valid(row)).map_or(i64::MIN, |times| times.value(row));
                StatedTime::Text(order, values.as_string::<i32>().value(row).into())
            }
        };
        Ok(rows.iter().map(|(row, _)| time_at(*row)).collect())
    }
}

fn has_numbers(data_type: &DataType) -> bool {
    data_type.is_temporal() || data_type.is_integer()
}

impl StatedTime {
    fn number(&self) -> Option<i64> {
        if let Self::Number(number) = self { Some(*number) } else { None }
    }

    fn text(&self) -> Option<&str> {
        if let Self::Text(_, text) = self { Some(text.as_ref()) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_time_is_handed_on_in_the_type_of_its_column() {
        let zoned = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        for data_type in [zoned, DataType::Date32, DataType::Int64, DataType::Float64, DataType::Utf8] {
            let batch_of = |times: Vec<Option<i64>>| {
                let column = cast(&Int64Array::from(times), &data_type).expect("can be cast");
                RecordBatch::try_from_iter([("known", column)]).expect("is a batch")
            };
            let batch = batch_of(vec![Some(2), Some(1), None]);
            let rows: [(usize, RowIdentity); 3] = [(0, [7, 7]), (1, [7, 7]), (2, [8, 8])];
            let mut times = CreatedTimes::new(Some("known"));
            times.note(&batch, &rows).expect("has times");
            assert_eq!(
                times.compare(&batch, &rows),
                Ok(vec![Ordering::Equal, Ordering::Less, Ordering::Equal])
            );
            assert_eq!(times.set(batch, &rows), Ok(batch_of(vec![Some(2), Some(2), None])));
        }
    }
}
