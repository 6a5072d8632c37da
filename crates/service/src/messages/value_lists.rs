//! Columns as lists of plain values, for callers without Arrow.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Float64Array, Int64Array, NullArray, StringArray,
    },
    compute::nullif,
    datatypes::{DataType, Field, Float32Type, Float64Type, Int32Type, Int64Type},
};
use bytes::Bytes;
use lineate_intake::values;
use lineate_proto::v1::ValueList;
use lineate_types::limits;

use crate::{Error, Result};

/// Converts the values for the entities of one lookup. Without any, the array has no type.
///
/// # Errors
/// There are too many, several lists have values, or a null is outside of them.
pub(crate) fn to_array(name: &str, list: ValueList) -> Result<ArrayRef> {
    let ValueList { doubles, integers, bools, texts, blobs, nulls } = list;
    let lengths = [doubles.len(), integers.len(), bools.len(), texts.len(), blobs.len()];
    let count: usize = lengths.iter().sum();
    if count > limits::LOOKUP_ENTITIES {
        return Err(lineate_node::Error::TooManyEntities { entities: count }.into());
    }
    let array: ArrayRef = match lengths {
        [0, 0, 0, 0, 0] => Arc::new(NullArray::new(0)),
        [_, 0, 0, 0, 0] => Arc::new(Float64Array::from(doubles)),
        [0, _, 0, 0, 0] => Arc::new(Int64Array::from(integers)),
        [0, 0, _, 0, 0] => Arc::new(BooleanArray::from(bools)),
        [0, 0, 0, _, 0] => Arc::new(StringArray::from_iter_values(texts)),
        [0, 0, 0, 0, _] => Arc::new(BinaryArray::from_iter_values(blobs)),
        _ => return Err(Error::Invalid(format!("`{name}` has values in several lists; put all into one"))),
    };
    if nulls.is_empty() {
        return Ok(array);
    }
    let mut is_null = vec![false; count];
    for position in nulls {
        *is_null.get_mut(position as usize).ok_or_else(|| {
            Error::Invalid(format!(
                "`{name}` has a null at position {position}, but only {count} values; a null needs a place in the list"
            ))
        })? = true;
    }
    Ok(nullif(&array, &BooleanArray::from(is_null)).map_err(lineate_segment::Error::from)?)
}

/// Converts a column of features.
pub(crate) fn of_array(field: &Field, array: &ArrayRef) -> ValueList {
    let rows = 0..array.len();
    let nulls = rows.clone().filter(|row| array.is_null(*row)).map(|row| row as u32).collect();
    let mut list = ValueList { nulls, ..ValueList::default() };
    match array.data_type() {
        DataType::Float32 | DataType::Float64 => list.doubles = doubles(array),
        DataType::FixedSizeList(element, length) if element.data_type().is_floating() => {
            let zeros = || vec![0.0; *length as usize];
            let vectors = array.as_fixed_size_list().iter();
            list.doubles = vectors.flat_map(|vector| vector.as_ref().map_or_else(zeros, doubles)).collect();
        }
        DataType::Int32 => {
            let integers = array.as_primitive::<Int32Type>().iter();
            list.integers = integers.map(|integer| integer.map_or(0, i64::from)).collect();
        }
        DataType::Int64 => {
            list.integers = array.as_primitive::<Int64Type>().iter().map(Option::unwrap_or_default).collect();
        }
        DataType::Boolean => list.bools = array.as_boolean().iter().map(Option::unwrap_or_default).collect(),
        DataType::Binary => {
            let blobs = array.as_binary::<i32>().iter();
            list.blobs = blobs.map(|blob| Bytes::copy_from_slice(blob.unwrap_or_default())).collect();
        }
        _ => {
            let text = |row| if array.is_null(row) { String::new() } else { values::text(field, array, row) };
            list.texts = rows.map(text).collect();
        }
    }
    list
}

/// The values of floats of either size.
fn doubles(array: &ArrayRef) -> Vec<f64> {
    match array.as_primitive_opt::<Float32Type>() {
        Some(floats) => floats.iter().map(|float| float.map_or(0.0, f64::from)).collect(),
        None => array.as_primitive::<Float64Type>().iter().map(Option::unwrap_or_default).collect(),
    }
}
