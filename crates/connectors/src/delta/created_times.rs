//! The created times that a table states for the rows that a version removes, and for those that take their place.
//!
//! Of the rows of one identity, a view takes the one with the latest created time, and then the one that was written last.

use std::{cmp::Ordering, collections::HashMap, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, Int64Array, RecordBatch, StringArray, StructArray, UInt64Array,
        new_null_array,
    },
    compute::{cast, take},
    datatypes::{DataType, Field, Int64Type, Schema, TimeUnit, TimestampMicrosecondType},
};
use lineate_intake::{paths::json_texts, times_in_text};
use lineate_sources::reader::Failure;
use lineate_types::FileOptions;

use super::table::outage;

pub(super) const DAY_US: i64 = 86_400_000_000;
/// Every stated time is after this one, whatever its unit is.
pub(super) const START_OF_TIME: i64 = i64::MIN;

/// A hash of the keys, the event time and the id of a row. Its 128 bits do not collide in practice.
pub(super) type RowIdentity = [u64; 2];

/// A value of the column. Only the view knows its unit, zone or format, so it is handed on as it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum StatedTime {
    Missing,
    Number(i64),
    /// Text, JSON, a float or a decimal, after the time that orders it.
    Text(i64, Box<str>),
}

/// The latest created time of each identity among some rows. It stays empty if the table states none.
pub(super) struct CreatedTimes<'a> {
    column: Option<&'a str>,
    /// How the view reads times in text.
    options: &'a FileOptions,
    data_type: DataType,
    latest: HashMap<RowIdentity, StatedTime>,
}

impl<'a> CreatedTimes<'a> {
    pub(super) fn new(column: Option<&'a str>, options: &'a FileOptions) -> Self {
        Self { column, options, data_type: DataType::Null, latest: HashMap::new() }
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

    /// How the latest time of an identity compares with that among other rows, if both have one.
    pub(super) fn order(&self, other: &CreatedTimes<'_>, identity: &RowIdentity) -> Option<Ordering> {
        Some(self.latest.get(identity)?.cmp(other.latest.get(identity)?))
    }

    /// Whether the latest time of an identity is after a time in microseconds. Never if only the view knows its unit.
    pub(super) fn is_after(&self, identity: &RowIdentity, time_us: i64) -> bool {
        self.latest.get(identity).is_some_and(|time| time.is_after(&self.data_type, time_us))
    }

    /// Whether that can be so, in any unit and zone that the view may read it in.
    pub(super) fn may_be_after(&self, identity: &RowIdentity, time_us: i64) -> bool {
        let has_zone = matches!(self.data_type, DataType::Timestamp(_, Some(_)));
        let margin = if has_zone { 0 } else { DAY_US };
        !self.data_type.is_temporal() || self.is_after(identity, time_us.saturating_sub(margin))
    }

    /// Leaves out the rows that are after both a time in microseconds and the latest time of their identity.
    pub(super) fn without_later(
        &self,
        batch: &RecordBatch,
        rows: Vec<(usize, RowIdentity)>,
        time_us: Option<i64>,
    ) -> Result<Vec<(usize, RowIdentity)>, Failure> {
        let column = self.column.and_then(|name| batch.column_by_name(name));
        let Some((column, time_us)) = column.zip(time_us) else { return Ok(rows) };
        let times = self.stated(batch, &rows)?;
        let mut kept = Vec::with_capacity(rows.len());
        for (row, time) in rows.into_iter().zip(times) {
            if !time.is_after(column.data_type(), time_us) || Some(&time) <= self.latest.get(&row.1) {
                kept.push(row);
            }
        }
        Ok(kept)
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
        let column: ArrayRef = if self.data_type == DataType::Null {
            new_null_array(&DataType::Null, rows.len())
        } else if has_numbers(&self.data_type) {
            let numbers: Int64Array = times.map(|time| time.and_then(StatedTime::number)).collect();
            cast(&numbers, &self.data_type).map_err(outage)?
        } else {
            let texts: StringArray = times.map(|time| time.and_then(StatedTime::text)).collect();
            if let DataType::Struct(wrapper) = &self.data_type {
                let json: ArrayRef = Arc::new(texts);
                Arc::new(StructArray::try_new(wrapper.clone(), vec![json], None).map_err(outage)?)
            } else {
                cast(&texts, &self.data_type).map_err(outage)?
            }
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
        let positions = UInt64Array::from_iter_values(rows.iter().map(|(row, _)| *row as u64));
        let column = take(column, &positions, None).map_err(outage)?;
        if has_numbers(column.data_type()) {
            let numbers = cast(&column, &DataType::Int64).map_err(outage)?;
            let times = numbers.as_primitive::<Int64Type>().iter();
            return Ok(times.map(|time| time.map_or(StatedTime::Missing, StatedTime::Number)).collect());
        }
        let texts: StringArray = match json_texts(&column) {
            Some(json) => json.clone(),
            None => cast(&column, &DataType::Utf8).map_err(outage)?.as_string::<i32>().clone(),
        };
        let orders: Vec<Option<i64>> = if column.data_type().is_numeric() {
            let times = cast(&column, &DataType::Timestamp(TimeUnit::Microsecond, None)).map_err(outage)?;
            times.as_primitive::<TimestampMicrosecondType>().iter().collect()
        } else {
            let unquoted: StringArray =
                texts.iter().map(|text| text.map(|text| text.trim_matches('"'))).collect();
            times_in_text(unquoted, self.options)
        };
        let times = texts.iter().zip(orders).map(|(text, order)| {
            text.map_or(StatedTime::Missing, |text| StatedTime::Text(order.unwrap_or(i64::MIN), text.into()))
        });
        Ok(times.collect())
    }
}

fn has_numbers(data_type: &DataType) -> bool {
    data_type.is_temporal() || data_type.is_integer()
}

impl StatedTime {
    fn is_after(&self, data_type: &DataType, time_us: i64) -> bool {
        match (self, data_type) {
            _ if time_us == START_OF_TIME => true,
            (Self::Number(days), DataType::Date32) => days.saturating_mul(DAY_US) > time_us,
            (Self::Number(time), DataType::Timestamp(TimeUnit::Microsecond, _)) => *time > time_us,
            (Self::Text(time, _), _) => !data_type.is_numeric() && *time > time_us,
            _ => false,
        }
    }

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
    fn text_and_json_are_ordered_as_the_view_reads_them() {
        let mut options = FileOptions::default();
        options.time_formats.push("%d.%m.%Y %H:%M".to_owned());
        let times = ["31.03.2024 10:00", "01.04.2024 09:00", "unknown"];
        let texts: ArrayRef = Arc::new(StringArray::from_iter_values(times));
        let documents: ArrayRef =
            Arc::new(StringArray::from_iter_values(times.map(|time| format!(r#"{{"at":"{time}"}}"#))));
        let table = RecordBatch::try_from_iter([("doc", documents)]).expect("is a batch");
        let json = lineate_intake::paths::in_batch(&table, "doc.at").expect("is JSON").expect("is a path");
        for column in [texts, json] {
            let batch = RecordBatch::try_from_iter([("known", column)]).expect("is a batch");
            let rows: [(usize, RowIdentity); 3] = [(0, [7, 7]), (1, [7, 7]), (2, [7, 7])];
            let mut latest = CreatedTimes::new(Some("known"), &options);
            latest.note(&batch, &rows).expect("has times");
            assert_eq!(
                latest.compare(&batch, &rows),
                Ok(vec![Ordering::Less, Ordering::Equal, Ordering::Less])
            );
            let raised = latest.set(batch, &rows).expect("has times");
            assert_eq!(latest.compare(&raised, &rows), Ok(vec![Ordering::Equal; 3]));
        }
    }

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
            let options = FileOptions::default();
            let mut times = CreatedTimes::new(Some("known"), &options);
            times.note(&batch, &rows).expect("has times");
            assert_eq!(
                times.compare(&batch, &rows),
                Ok(vec![Ordering::Equal, Ordering::Less, Ordering::Equal])
            );
            assert_eq!(times.set(batch, &rows), Ok(batch_of(vec![Some(2), Some(2), None])));
        }
    }
}
