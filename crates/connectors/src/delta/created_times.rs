//! The created times that a table states for the rows that a version removes, and for those that take their place.
//!
//! Of the rows of one identity, a view takes the one with the latest created time, and then the one that was written last.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{AsArray, Int64Array, RecordBatch, StringArray, new_null_array},
    compute::cast,
    datatypes::{DataType, Field, Int64Type, Schema},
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
    /// Its order need not be that of time.
    Text(Box<str>),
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

    /// Whether the time of an identity is later than in `other`, or has another type. Text is compared by its characters.
    pub(super) fn may_be_later_than(&self, other: &CreatedTimes<'_>, identity: &RowIdentity) -> bool {
        self.data_type != other.data_type || self.latest.get(identity) > other.latest.get(identity)
    }

    /// Forgets the identities whose time is not certainly later than in `other`.
    pub(super) fn retain_later_than(&mut self, other: &CreatedTimes<'_>) {
        let is_comparable = self.data_type == other.data_type;
        self.latest.retain(|identity, time| is_comparable && time.is_later_than(other.latest.get(identity)));
    }

    /// Whether the time of any identity is certainly later than in `other`.
    pub(super) fn has_later_than(&self, other: &CreatedTimes<'_>) -> bool {
        self.data_type == other.data_type
            && self.latest.iter().any(|(identity, time)| time.is_later_than(other.latest.get(identity)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    pub(super) fn has(&self, identity: &RowIdentity) -> bool {
        self.latest.contains_key(identity)
    }

    /// Those of some rows that have the latest time of their identity.
    pub(super) fn latest_among(
        &self,
        batch: &RecordBatch,
        rows: &[(usize, RowIdentity)],
    ) -> Result<Vec<(usize, RowIdentity)>, Failure> {
        let timed = rows.iter().copied().zip(self.stated(batch, rows)?);
        Ok(timed
            .filter(|((_, identity), time)| self.latest.get(identity) == Some(time))
            .map(|(row, _)| row)
            .collect())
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
        } else if self.has_numbers() {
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

    fn has_numbers(&self) -> bool {
        self.data_type.is_temporal() || self.data_type.is_integer()
    }

    fn stated(&self, batch: &RecordBatch, rows: &[(usize, RowIdentity)]) -> Result<Vec<StatedTime>, Failure> {
        let Some(column) = self.column.and_then(|name| batch.column_by_name(name)) else {
            return Ok(Vec::new());
        };
        let form = if self.has_numbers() { DataType::Int64 } else { DataType::Utf8 };
        let values = cast(column, &form).map_err(outage)?;
        let time_at = |row: usize| {
            if values.is_null(row) {
                StatedTime::Missing
            } else if let Some(numbers) = values.as_primitive_opt::<Int64Type>() {
                StatedTime::Number(numbers.value(row))
            } else {
                StatedTime::Text(values.as_string::<i32>().value(row).into())
            }
        };
        Ok(rows.iter().map(|(row, _)| time_at(*row)).collect())
    }
}

impl StatedTime {
    fn is_later_than(&self, other: Option<&Self>) -> bool {
        matches!((self, other), (Self::Number(own), Some(Self::Number(others))) if own > others)
    }

    fn number(&self) -> Option<i64> {
        if let Self::Number(number) = self { Some(*number) } else { None }
    }

    fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text.as_ref()) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_time_is_handed_on_in_the_type_of_its_column() {
        let zoned = DataType::Timestamp(arrow::datatypes::TimeUnit::Microsecond, Some("UTC".into()));
        for data_type in [zoned, DataType::Date32, DataType::Int64, DataType::Float64, DataType::Utf8] {
            let batch_of = |times: Vec<Option<i64>>| {
                let column = cast(&Int64Array::from(times), &data_type).expect("can be cast");
                RecordBatch::try_from_iter([("known", column)]).expect("is a batch")
            };
            let batch = batch_of(vec![Some(2), Some(1), None]);
            let rows: [(usize, RowIdentity); 3] = [(0, [7, 7]), (1, [7, 7]), (2, [8, 8])];
            let mut times = CreatedTimes::new(Some("known"));
            times.note(&batch, &rows).expect("has times");
            assert_eq!(times.latest_among(&batch, &rows), Ok(vec![rows[0], rows[2]]));
            assert_eq!(times.set(batch, &rows), Ok(batch_of(vec![Some(2), Some(2), None])));
        }
    }
}
