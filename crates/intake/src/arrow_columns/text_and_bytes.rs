//! Converts text, bytes, uuids and JSON.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, FixedSizeBinaryBuilder},
    compute::cast,
    datatypes::DataType as ArrowType,
};
use lineate_types::{limits, phrase};

use super::{ConversionError, layouts::check_total, type_name};
use crate::text::value;

/// Converts text or binary of any layout to the canonical one: `Utf8` or `Binary`, with 32-bit offsets.
pub(super) fn canonical(array: &ArrayRef, to: &ArrowType) -> Result<ArrayRef, ConversionError> {
    if array.data_type() == to {
        return Ok(array.clone());
    }
    check_total("bytes of a column of a batch", array, limits::INTAKE_COLUMN_BYTES)?;
    Ok(cast(array, to)?)
}

/// Checks that text is valid JSON, and keeps it unchanged.
pub(super) fn json(array: &ArrayRef) -> Result<ArrayRef, ConversionError> {
    let text = canonical(array, &ArrowType::Utf8)?;
    for (index, value) in text.as_string::<i32>().iter().enumerate() {
        if let Some(value) = value {
            value::check_json(value).map_err(|why| ConversionError::value(index, why))?;
        }
    }
    Ok(text)
}

/// Converts uuids from 16 bytes or from text.
pub(super) fn uuids(array: &ArrayRef) -> Result<ArrayRef, ConversionError> {
    match array.data_type() {
        ArrowType::FixedSizeBinary(16) => Ok(array.clone()),
        ArrowType::Binary | ArrowType::LargeBinary | ArrowType::BinaryView => {
            let values = canonical(array, &ArrowType::Binary)?;
            parse_uuids(values.as_binary::<i32>().iter(), |value| {
                value
                    .try_into()
                    .map_err(|_| phrase!("expected the 16 bytes of a uuid, found {}", value.len()))
            })
        }
        found if found.is_string() => {
            let values = canonical(array, &ArrowType::Utf8)?;
            parse_uuids(values.as_string::<i32>().iter(), value::uuid)
        }
        found => Err(ConversionError::wrong_type("uuid (16 bytes or text)", type_name(found))),
    }
}

fn parse_uuids<V>(
    values: impl ExactSizeIterator<Item = Option<V>>,
    parse: impl Fn(V) -> value::Parsed<[u8; 16]>,
) -> Result<ArrayRef, ConversionError> {
    let mut uuids = FixedSizeBinaryBuilder::with_capacity(values.len(), 16);
    for (index, value) in values.enumerate() {
        match value {
            Some(value) => {
                uuids.append_value(parse(value).map_err(|why| ConversionError::value(index, why))?)?
            }
            None => uuids.append_null(),
        }
    }
    Ok(Arc::new(uuids.finish()))
}
