//! Reduces lists, vectors and maps to plain columns, which can be compared like any other.

use std::{hash::BuildHasher, ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, Float64Array, UInt64Array},
    compute::{cast, take},
    datatypes::{DataType, Float64Type},
};
use foldhash::quality::FixedState;

use crate::{Kind, Result};

/// A norm keeps 7 of the 52 bits of its fraction, so that all normalised vectors have the same one.
const DROPPED_BITS: u32 = 45;

/// One value for each row of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aspect {
    /// The value itself.
    Value,
    /// The number of elements.
    Length,
    /// The Euclidean norm.
    Norm,
    /// The sum of the elements, with a fixed pseudo-random weight for each position. It tells vectors of one norm apart.
    Projection,
    /// The first element, or the first value of a map.
    First,
}

impl Aspect {
    /// The aspects of a type, at least one, and what each is compared as.
    pub fn all_of(data_type: &DataType) -> Vec<(Self, Kind)> {
        // Times move on by themselves, so only their absence says something.
        let kind = |data_type: &DataType| match Kind::of(data_type) {
            Kind::Time | Kind::Date => Kind::Nested,
            other => other,
        };
        let length = (Self::Length, Kind::Unsigned);
        let (norm, projection) = ((Self::Norm, Kind::Float), (Self::Projection, Kind::Float));
        match data_type {
            DataType::FixedSizeList(element, _) if element.data_type().is_numeric() => vec![norm, projection],
            DataType::List(element) if element.data_type().is_floating() => vec![length, norm, projection],
            DataType::List(element) => vec![length, (Self::First, kind(element.data_type()))],
            DataType::Map(entry, _) => {
                let value =
                    if let DataType::Struct(fields) = entry.data_type() { fields.last() } else { None };
                vec![length, (Self::First, value.map_or(Kind::Nested, |value| kind(value.data_type())))]
            }
            other => vec![(Self::Value, kind(other))],
        }
    }

    /// Its name, for people.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Value => "value",
            Self::Length => "length",
            Self::Norm => "norm",
            Self::Projection => "projection",
            Self::First => "first element",
        }
    }

    /// Computes it for a column whose type has it.
    ///
    /// # Errors
    /// Arrow cannot convert the elements.
    pub fn read(self, column: &ArrayRef) -> Result<ArrayRef> {
        let Some((elements, offsets)) = elements_of(column) else { return Ok(column.clone()) };
        let bounds = offsets.iter().zip(offsets.iter().skip(1)).enumerate();
        let rows = bounds.map(|(row, (start, end))| column.is_valid(row).then_some(*start..*end));
        match self {
            Self::Value => Ok(column.clone()),
            Self::Length => {
                Ok(Arc::new(rows.map(|row| row.map(|row| row.len() as u64)).collect::<UInt64Array>()))
            }
            Self::First => {
                let first: UInt64Array = rows.map(|row| row?.next().map(|place| place as u64)).collect();
                take(elements.as_ref(), &first, None)
            }
            Self::Norm => {
                let squares = sums(elements, rows, |_, number| number * number)?;
                Ok(Arc::new(squares.unary::<_, Float64Type>(|sum| rounded(sum.sqrt()))))
            }
            Self::Projection => Ok(Arc::new(sums(elements, rows, |place, number| weight(place) * number)?)),
        }
    }
}

/// The elements of all rows, where each row starts among them, and where the last one ends.
fn elements_of(column: &ArrayRef) -> Option<(&ArrayRef, Vec<usize>)> {
    if let Some(vectors) = column.as_fixed_size_list_opt() {
        let size = vectors.value_length() as usize;
        return Some((vectors.values(), (0..=vectors.len()).map(|row| row * size).collect()));
    }
    let of_lists = column.as_list_opt::<i32>().map(|lists| (lists.values(), lists.value_offsets()));
    let (elements, offsets) =
        of_lists.or_else(|| column.as_map_opt().map(|maps| (maps.values(), maps.value_offsets())))?;
    Some((elements, offsets.iter().map(|offset| *offset as usize).collect()))
}

/// For each row, the sum of a term of each element's position and value. Null elements are skipped.
fn sums(
    elements: &ArrayRef,
    rows: impl Iterator<Item = Option<Range<usize>>>,
    term: impl Fn(usize, f64) -> f64,
) -> Result<Float64Array> {
    let converted = cast(elements, &DataType::Float64)?;
    let numbers = converted.as_primitive::<Float64Type>();
    let sum = |row: Range<usize>| {
        let valid = row.enumerate().filter(|(_, element)| numbers.is_valid(*element));
        valid.map(|(place, element)| term(place, numbers.value(element))).sum::<f64>()
    };
    Ok(rows.map(|row| row.map(sum)).collect())
}

/// From -1 to 1.
fn weight(place: usize) -> f64 {
    FixedState::default().hash_one(place).cast_signed() as f64 / i64::MAX as f64
}

fn rounded(norm: f64) -> f64 {
    if !norm.is_finite() {
        return norm;
    }
    f64::from_bits(((norm.to_bits() + (1 << (DROPPED_BITS - 1))) >> DROPPED_BITS) << DROPPED_BITS)
}
