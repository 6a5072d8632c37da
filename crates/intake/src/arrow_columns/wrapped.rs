//! Columns that the Python package wraps in a struct, whose only field says how to read them (`docs/formats/typed-lines.md`).
//!
//! No struct of a view has such a field, because names do not begin with `_`.

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, new_null_array},
    compute::nullif,
    datatypes::{DataType as ArrowType, Float64Type},
};
use lineate_segment::schema::arrow_type;
use lineate_types::{DataType, NoticeCode};
use serde_json::value::RawValue;

use super::{ConversionError, ConversionOptions, casts, convert};
use crate::{
    keys,
    text::{Builder, Json, NAN_IS_KEPT},
};

/// Each value is typed JSON.
pub(crate) const JSON: &str = "__lineate_json";
/// In the metadata of that field: the values come from dictionaries, so they are read as in a typed line.
const OF_ROWS: &str = "lineate.rows";
/// Each value is JSON as in a file. Only paths into texts make such columns.
pub(crate) const PLAIN_JSON: &str = "__lineate_plain_json";
/// Floats of Python, whose NaN is a missing value unless the column has floats.
const FLOATS: &str = "__lineate_floats";
/// A column that a lookup took.
const LOOKUP: &str = "__lineate_lookup";

/// Converts a wrapped column. Returns `None` for any other column.
pub(super) fn converted(
    array: &ArrayRef,
    wanted: &DataType,
    options: ConversionOptions<'_>,
) -> Option<Result<ArrayRef, ConversionError>> {
    let wrapper = array.as_struct_opt().filter(|wrapper| wrapper.null_count() == 0)?;
    let ([field], [values]) = (wrapper.fields().as_ref(), wrapper.columns()) else { return None };
    match field.name().as_str() {
        JSON if field.metadata().contains_key(OF_ROWS) => {
            Some(typed_json(values, wanted, Json::TypedLine, options))
        }
        JSON => Some(typed_json(values, wanted, Json::TypedColumn, options)),
        PLAIN_JSON => Some(typed_json(values, wanted, Json::Plain, options)),
        FLOATS if values.data_type().is_floating() => Some(floats(values, wanted, options)),
        LOOKUP => {
            // The lookup would have refused times without a zone unless they are UTC.
            let options = ConversionOptions { naive_times_are_utc: true, ..options };
            Some(keys::convert_column(values, wanted, options))
        }
        _ => None,
    }
}

fn typed_json(
    values: &ArrayRef,
    wanted: &DataType,
    json: Json,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let texts = convert(values, &DataType::String, options)?;
    let mut builder = Builder::new(wanted, options);
    for (row, text) in texts.as_string::<i32>().iter().enumerate() {
        let raw: &RawValue = serde_json::from_str(text.unwrap_or("null"))
            .map_err(|cause| ConversionError::value(row, format!("expected JSON: {cause}")))?;
        let pushed = builder.push_value(raw, json);
        pushed.map_err(|error| ConversionError::Value { index: row, path: error.path, why: error.why })?;
    }
    builder.finish().map_err(|cause| ConversionError::value(0, cause.to_string()))
}

fn floats(
    values: &ArrayRef,
    wanted: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let doubles = casts::floats(values, &ArrowType::Float64, &DataType::Float64)?;
    let is_nan = BooleanArray::from_unary(doubles.as_primitive::<Float64Type>(), f64::is_nan);
    if matches!(wanted, DataType::Float32 | DataType::Float64) {
        if is_nan.true_count() > 0 {
            options.notices.add(NoticeCode::NanKept, options.column, NAN_IS_KEPT);
        }
        return convert(values, wanted, options);
    }
    let present = nullif(values, &is_nan)?;
    match present.null_count() == present.len() {
        true => Ok(new_null_array(&arrow_type(wanted), present.len())),
        false => convert(&present, wanted, options),
    }
}
