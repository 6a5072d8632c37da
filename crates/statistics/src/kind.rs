//! How the values of a column are compared. Ordered ones become *keys*: integers with the same order, which lose nothing.

use arrow::{
    array::{ArrayRef, AsArray},
    compute::cast,
    datatypes::{DataType, Float64Type, Int64Type, TimeUnit, UInt64Type},
};
use lineate_types::{DurationUs, TimestampUs};

use crate::Result;

const DAY_US: i64 = 86_400_000_000;

/// What the values of a column are compared as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Integers that `int64` can hold.
    Integer,
    /// `uint64`.
    Unsigned,
    /// Floats and decimals.
    Float,
    /// Timestamps.
    Time,
    /// Dates.
    Date,
    /// Durations.
    Duration,
    /// Text and booleans.
    Text,
    /// Bytes and UUIDs.
    Bytes,
    /// Lists, maps and structs, which are only counted.
    Nested,
    /// A column without a type, whose values are all missing.
    Null,
}

impl Kind {
    /// The kind of a column.
    pub fn of(data_type: &DataType) -> Self {
        match data_type {
            DataType::Null => Self::Null,
            DataType::Dictionary(_, values) => Self::of(values),
            DataType::UInt64 => Self::Unsigned,
            DataType::Timestamp(..) => Self::Time,
            DataType::Date32 | DataType::Date64 => Self::Date,
            DataType::Duration(_) => Self::Duration,
            DataType::Binary
            | DataType::LargeBinary
            | DataType::BinaryView
            | DataType::FixedSizeBinary(_) => Self::Bytes,
            other if other.is_integer() => Self::Integer,
            other if other.is_numeric() => Self::Float,
            other if other.is_nested() => Self::Nested,
            _ => Self::Text,
        }
    }

    /// The kind as which two columns can be compared, if there is one.
    pub fn common(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Null, kind) | (kind, Self::Null) => Some(kind),
            _ if self == other => Some(self),
            _ => (self.is_number() && other.is_number()).then_some(Self::Float),
        }
    }

    /// Whether its values have a mean.
    pub fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::Unsigned | Self::Float)
    }

    /// Whether its bins are ranges.
    pub fn is_ordered(self) -> bool {
        self.is_number() || matches!(self, Self::Time | Self::Date | Self::Duration)
    }

    /// Calls `visit` with the key of each row of an ordered column, or with `None` if it is missing.
    pub(crate) fn keys(self, column: &ArrayRef, mut visit: impl FnMut(Option<i64>)) -> Result<()> {
        let integers = match self {
            Self::Float => {
                let floats = cast(column, &DataType::Float64)?;
                floats
                    .as_primitive::<Float64Type>()
                    .iter()
                    .for_each(|value| visit(value.and_then(float_key)));
                return Ok(());
            }
            Self::Unsigned => {
                let numbers = cast(column, &DataType::UInt64)?;
                let key = |number: u64| number.cast_signed() ^ i64::MIN;
                numbers.as_primitive::<UInt64Type>().iter().for_each(|value| visit(value.map(key)));
                return Ok(());
            }
            Self::Time => cast(column, &DataType::Timestamp(TimeUnit::Microsecond, None))?,
            Self::Date => cast(column, &DataType::Date32)?,
            Self::Duration => cast(column, &DataType::Duration(TimeUnit::Microsecond))?,
            _ => column.clone(),
        };
        cast(&integers, &DataType::Int64)?.as_primitive::<Int64Type>().iter().for_each(visit);
        Ok(())
    }

    /// Calls `visit` with the bytes of each row of a column of text or bytes, or with `None` if it is missing.
    ///
    /// # Errors
    /// The column cannot be read as values of this kind.
    pub fn texts(self, column: &ArrayRef, mut visit: impl FnMut(Option<&[u8]>)) -> Result<()> {
        if self == Self::Bytes {
            cast(column, &DataType::LargeBinary)?.as_binary::<i64>().iter().for_each(visit);
        } else {
            let texts = cast(column, &DataType::LargeUtf8)?;
            texts.as_string::<i64>().iter().for_each(|text| visit(text.map(str::as_bytes)));
        }
        Ok(())
    }

    /// The number that a key stands for.
    pub(crate) fn number(self, key: i64) -> f64 {
        match self {
            Self::Float => f64::from_bits(flipped(key).cast_unsigned()),
            Self::Unsigned => (key ^ i64::MIN).cast_unsigned() as f64,
            _ => key as f64,
        }
    }

    /// The value of a key, for people.
    pub(crate) fn shown(self, key: i64) -> String {
        match self {
            Self::Float => match self.number(key) {
                number if number == 0.0 || (1e-5..1e16).contains(&number.abs()) => number.to_string(),
                number => format!("{number:e}"),
            },
            Self::Unsigned => (key ^ i64::MIN).cast_unsigned().to_string(),
            Self::Time => TimestampUs(key).to_string(),
            Self::Date => {
                let midnight = TimestampUs(key.saturating_mul(DAY_US)).to_string();
                midnight.split('T').next().unwrap_or_default().to_owned()
            }
            Self::Duration => DurationUs(key).to_string(),
            _ => key.to_string(),
        }
    }

    /// Text or bytes, for people.
    pub fn shown_text(self, bytes: &[u8]) -> String {
        if self == Self::Bytes { hex::encode(bytes) } else { String::from_utf8_lossy(bytes).into_owned() }
    }
}

/// `None` if the float is missing. Adding zero makes both zeros the same.
fn float_key(value: f64) -> Option<i64> {
    value.is_finite().then(|| flipped((value + 0.0).to_bits().cast_signed()))
}

/// Reverses the order of negative numbers. It is its own inverse.
const fn flipped(bits: i64) -> i64 {
    bits ^ ((bits >> 63) & i64::MAX)
}
