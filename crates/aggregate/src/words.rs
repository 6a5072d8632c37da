//! Numbers and times as *words*: 64-bit integers that have the order of the values, and keep all their bits.

use arrow::{
    array::{Array, AsArray},
    buffer::ScalarBuffer,
    datatypes::{
        ArrowPrimitiveType, Date32Type, Decimal128Type, DurationMicrosecondType, Float32Type, Float64Type,
        Int32Type, Int64Type, TimestampMicrosecondType,
    },
};
use lineate_types::{AggregateFunction, DataType};

use crate::{Error, Result, Scalar, exact::Number};

/// What words stand for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WordType {
    /// Signed integers, timestamps, dates or durations.
    Integer,
    /// The digits of decimals.
    Decimal,
    Float32,
    Float64,
}

impl WordType {
    /// Returns `None` if values of the type do not fit into words.
    pub(crate) fn of(data_type: &DataType) -> Option<Self> {
        match data_type {
            DataType::Int32 | DataType::Int64 | DataType::Timestamp | DataType::Date | DataType::Duration => {
                Some(Self::Integer)
            }
            DataType::Decimal { precision, .. } => {
                (*precision <= AggregateFunction::DECIMAL_DIGITS).then_some(Self::Decimal)
            }
            DataType::Float32 => Some(Self::Float32),
            DataType::Float64 => Some(Self::Float64),
            _ => None,
        }
    }

    /// The value of a word, for sums.
    #[inline(always)]
    pub(crate) fn number(self, word: i64) -> Number {
        match self {
            Self::Integer | Self::Decimal => Number::of_integer(word),
            Self::Float32 | Self::Float64 => Number::of_float(self.float(word)),
        }
    }

    /// The float that is nearest to the value of a word.
    #[inline(always)]
    pub(crate) fn float(self, word: i64) -> f64 {
        match self {
            Self::Integer | Self::Decimal => word as f64,
            Self::Float32 => f64::from(float32_of(word)),
            Self::Float64 => float64_of(word),
        }
    }

    /// The value of a word, as the result of `min` or `max`.
    #[inline]
    pub(crate) fn scalar(self, word: i64) -> Scalar {
        match self {
            Self::Integer => Scalar::Integer(word),
            Self::Decimal => Scalar::Decimal(word.into()),
            Self::Float32 => Scalar::Float32(float32_of(word)),
            Self::Float64 => Scalar::Float64(float64_of(word)),
        }
    }
}

/// Returns the word of each value of a column. Those of nulls are meaningless.
///
/// # Errors
/// The column does not have numbers or times.
pub(crate) fn words_of(column: &dyn Array) -> Result<ScalarBuffer<i64>> {
    let words = (column.as_primitive_opt::<Int64Type>().map(|column| column.values().clone()))
        .or_else(|| {
            column.as_primitive_opt::<TimestampMicrosecondType>().map(|column| column.values().clone())
        })
        .or_else(|| converted::<Float64Type>(column, word_of_float))
        .or_else(|| converted::<Float32Type>(column, |value| ordered_32(value.to_bits() as i32).into()))
        .or_else(|| converted::<DurationMicrosecondType>(column, i64::from))
        .or_else(|| converted::<Int32Type>(column, i64::from))
        .or_else(|| converted::<Date32Type>(column, i64::from))
        .or_else(|| converted::<Decimal128Type>(column, |digits| digits as i64));
    words.ok_or_else(|| Error::Mismatch(format!("a column of type {} has no numbers", column.data_type())))
}

/// The word of a `float64`.
#[inline(always)]
pub(crate) fn word_of_float(value: f64) -> i64 {
    ordered_64(value.to_bits() as i64)
}

fn converted<T: ArrowPrimitiveType>(
    column: &dyn Array,
    word: impl Fn(T::Native) -> i64,
) -> Option<ScalarBuffer<i64>> {
    Some(column.as_primitive_opt::<T>()?.values().iter().map(|value| word(*value)).collect::<Vec<_>>().into())
}

#[inline(always)]
fn float64_of(word: i64) -> f64 {
    f64::from_bits(ordered_64(word) as u64)
}

#[inline(always)]
fn float32_of(word: i64) -> f32 {
    f32::from_bits(ordered_32(word as i32) as u32)
}

/// Inverts all bits of a negative float but its sign, as `f64::total_cmp` does. It is its own inverse.
#[inline(always)]
fn ordered_64(bits: i64) -> i64 {
    bits ^ (bits >> 63 & i64::MAX)
}

#[inline(always)]
fn ordered_32(bits: i32) -> i32 {
    bits ^ (bits >> 31 & i32::MAX)
}
