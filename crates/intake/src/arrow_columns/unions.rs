//! Converts unions of numbers, such as Avro's `["null", "long", "double"]`.

use std::collections::BTreeSet;

use arrow::{
    array::{Array, ArrayRef, AsArray, new_null_array},
    compute::{
        is_not_null,
        kernels::{union_extract::union_extract, zip::zip},
    },
    datatypes::UnionFields,
};
use lineate_segment::schema::arrow_type;
use lineate_types::DataType;

use super::{ConversionError, ConversionOptions, convert};

/// Whether there are several branches with different names, and each has numbers or nulls.
pub(super) fn has_only_numbers(branches: &UnionFields) -> bool {
    let numbers =
        branches.iter().filter(|(_, field)| field.data_type().is_numeric() || field.data_type().is_null());
    let names: BTreeSet<&String> = numbers.map(|(_, field)| field.name()).collect();
    names.len() > 1 && names.len() == branches.len()
}

/// Converts each branch as a column of its own, which is null in the rows of the others.
pub(super) fn numbers(
    array: &ArrayRef,
    branches: &UnionFields,
    wanted: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let mut merged = new_null_array(&arrow_type(wanted), array.len());
    for (_, field) in branches.iter().filter(|(_, field)| field.data_type().is_numeric()) {
        let branch = convert(&union_extract(array.as_union(), field.name())?, wanted, options)?;
        merged = zip(&is_not_null(&branch)?, &branch, &merged)?;
    }
    Ok(merged)
}
