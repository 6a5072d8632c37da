//! The values of tables about the store.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch, RecordBatchOptions, StringArray,
        TimestampMicrosecondArray,
    },
    datatypes::{DataType, Field, Schema},
    error::ArrowError,
};
use lineate_segment::schema::timestamp_type;
use lineate_types::{DurationUs, Hash, Name, TimestampUs, limits};

/// The type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnType {
    Flag,
    Float,
    Number,
    Text,
    Time,
}

/// A value, or null.
#[derive(Debug, Clone)]
pub(super) enum Value {
    Null,
    Flag(bool),
    Float(f64),
    Number(i64),
    /// Many rows can have one long description.
    Text(Arc<str>),
    Time(TimestampUs),
}

/// One value for each column.
pub(super) type Row = Vec<Value>;

/// A row of values that can be converted.
macro_rules! row {
    ($($value:expr),* $(,)?) => {
        vec![$($crate::host::tables::system::values::Value::from($value)),*]
    };
}
pub(super) use row;

impl ColumnType {
    pub(super) fn data_type(self) -> DataType {
        match self {
            Self::Flag => DataType::Boolean,
            Self::Float => DataType::Float64,
            Self::Number => DataType::Int64,
            Self::Text => DataType::Utf8,
            Self::Time => timestamp_type(),
        }
    }
}

/// Splits rows so that the texts in some columns of each part fit well into a message.
pub(super) fn parts<'r>(rows: &'r [Row], columns: &[usize]) -> Vec<&'r [Row]> {
    let (mut parts, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (position, row) in rows.iter().enumerate() {
        if bytes > limits::MESSAGE_BYTES / 4 {
            parts.extend(rows.get(start..position));
            (start, bytes) = (position, 0);
        }
        let size =
            |column: &usize| if let Some(Value::Text(text)) = row.get(*column) { text.len() } else { 0 };
        bytes += columns.iter().map(size).sum::<usize>();
    }
    parts.extend(rows.get(start..));
    parts
}

/// Some columns of some rows, as an Arrow table. A value of another type than its column is null.
///
/// # Errors
/// A column does not exist.
pub(super) fn batch_of(
    columns: &[(&str, ColumnType)],
    wanted: &[usize],
    rows: &[Row],
) -> Result<RecordBatch, ArrowError> {
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for position in wanted {
        let (name, column) = columns
            .get(*position)
            .ok_or_else(|| ArrowError::SchemaError(format!("there is no column {position}")))?;
        fields.push(Field::new(*name, column.data_type(), true));
        arrays.push(array_of(*column, rows.iter().map(|row| row.get(*position).unwrap_or(&Value::Null))));
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options)
}

fn array_of<'v>(column: ColumnType, values: impl Iterator<Item = &'v Value>) -> ArrayRef {
    match column {
        ColumnType::Flag => {
            let flag = |value: &Value| if let Value::Flag(flag) = value { Some(*flag) } else { None };
            Arc::new(values.map(flag).collect::<BooleanArray>())
        }
        ColumnType::Float => {
            let float = |value: &Value| if let Value::Float(float) = value { Some(*float) } else { None };
            Arc::new(values.map(float).collect::<Float64Array>())
        }
        ColumnType::Number => {
            let number = |value: &Value| if let Value::Number(number) = value { Some(*number) } else { None };
            Arc::new(values.map(number).collect::<Int64Array>())
        }
        ColumnType::Text => {
            let text = |value: &'v Value| if let Value::Text(text) = value { Some(text) } else { None };
            Arc::new(values.map(text).collect::<StringArray>())
        }
        ColumnType::Time => {
            let time = |value: &Value| if let Value::Time(time) = value { Some(time.0) } else { None };
            Arc::new(values.map(time).collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
        }
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::Flag(flag)
    }
}

impl From<f64> for Value {
    fn from(float: f64) -> Self {
        Self::Float(float)
    }
}

impl From<u16> for Value {
    fn from(number: u16) -> Self {
        Self::Number(number.into())
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Number(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Self::Number(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl From<&Name> for Value {
    fn from(name: &Name) -> Self {
        name.to_string().into()
    }
}

impl From<Hash> for Value {
    fn from(hash: Hash) -> Self {
        hash.to_string().into()
    }
}

impl From<DurationUs> for Value {
    fn from(duration: DurationUs) -> Self {
        duration.to_string().into()
    }
}

impl From<TimestampUs> for Value {
    fn from(time: TimestampUs) -> Self {
        Self::Time(time)
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}
