//! Converts values for which no cast is exact by their digits, with the parsers of text. So a number gets the same bits, or is refused,
//! whether it is in an Arrow column or in a CSV file.

use arrow::{
    array::{Array, ArrayRef, AsArray},
    datatypes::{DECIMAL256_MAX_PRECISION, DataType as ArrowType, Float32Type, Float64Type},
    util::display::{ArrayFormatter, FormatOptions},
};
use lineate_types::{DataType, NoticeCode};

use super::{ConversionError, ConversionOptions, casts};
use crate::text::Builder;

/// Converts numbers, booleans or text as their text would be. A float has the shortest digits that identify it.
pub(super) fn converted(
    array: &ArrayRef,
    wanted: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let array = &widest(array, wanted)?;
    let doubles = array.as_primitive_opt::<Float64Type>();
    let format = FormatOptions::new().with_display_error(false);
    let formatter = ArrayFormatter::try_new(array, &format)?;
    let text = |row: usize| match doubles {
        Some(doubles) => Ok(format!("{:?}", doubles.value(row))),
        None => formatter.value(row).try_to_string(),
    };
    let mut builder = Builder::new(wanted, options);
    for row in 0..array.len() {
        if array.is_null(row) {
            builder.push_null();
            continue;
        }
        let pushed = match (doubles.map(|doubles| doubles.value(row)), text(row)?) {
            (Some(double), _) if !double.is_finite() => builder.push_not_finite(double),
            (_, text) if text.is_empty() => Err(format!("expected {wanted}, found an empty text").into()),
            (_, text) => builder.push_cell(&text, true),
        };
        pushed.map_err(|error| ConversionError::value(row, error.why))?;
    }
    let converted = builder.finish().map_err(|cause| ConversionError::value(0, cause.to_string()))?;
    for row in (0..array.len()).filter(|row| array.is_valid(*row)) {
        let Some((exact, printed)) = float_at(&converted, row) else { break };
        let is_exact = doubles.is_some_and(|doubles| doubles.value(row).to_bits() == exact.to_bits());
        if !is_exact && significant(&text(row)?) != significant(&printed) {
            if !options.may_round {
                return Err(ConversionError::value(row, format!("{} does not fit {wanted}", text(row)?)));
            }
            let message = format_args!("numbers with too many digits rounded to the nearest {wanted}");
            options.notices.add(NoticeCode::Converted, options.column, message);
            break;
        }
    }
    Ok(converted)
}

/// Whether a column of floats has a finite value that is not whole.
pub(super) fn has_fractions(floats: &ArrayRef) -> bool {
    let doubles = floats.as_primitive_opt::<Float64Type>();
    doubles.is_some_and(|doubles| doubles.iter().flatten().any(|double| double.fract().abs() > 0.0))
}

/// Floats with 64 bits, and decimals with a precision that shows all of their digits.
fn widest(array: &ArrayRef, wanted: &DataType) -> Result<ArrayRef, ConversionError> {
    match *array.data_type() {
        ArrowType::Float16 | ArrowType::Float32 => casts::floats(array, &ArrowType::Float64, wanted),
        ArrowType::Decimal32(_, scale)
        | ArrowType::Decimal64(_, scale)
        | ArrowType::Decimal128(_, scale)
        | ArrowType::Decimal256(_, scale) => {
            casts::decimals(array, &ArrowType::Decimal256(DECIMAL256_MAX_PRECISION, scale), wanted)
        }
        _ => Ok(array.clone()),
    }
}

/// A float, and how it is printed; `None` if the column has no floats.
fn float_at(column: &ArrayRef, row: usize) -> Option<(f64, String)> {
    if let Some(singles) = column.as_primitive_opt::<Float32Type>() {
        return Some((singles.value(row).into(), format!("{:e}", singles.value(row))));
    }
    let double = column.as_primitive_opt::<Float64Type>()?.value(row);
    Some((double, format!("{double:e}")))
}

/// The digits of a number, without its exponent and the zeros at both ends.
fn significant(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').to_owned()
}
