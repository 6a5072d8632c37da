//! Casts numbers, decimals and times with Arrow, and casts them back to verify that nothing was lost.

use std::{fmt::Display, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::{cast, kernels::cmp::distinct},
    datatypes::{
        DECIMAL256_MAX_PRECISION, DataType as ArrowType, Decimal32Type, Decimal64Type, Decimal128Type,
        Decimal256Type, DecimalType, Float16Type, Float32Type, Float64Type,
    },
    util::display::{ArrayFormatter, FormatOptions},
};
use lineate_types::DataType;

use super::ConversionError;

/// Casts a column to another type. Every value must cast back to itself, bit for bit.
///
/// # Errors
/// A value does not. The message contains the first such value and the expected type.
pub(crate) fn cast_exactly(
    array: &ArrayRef,
    to: &ArrowType,
    wanted: impl Display,
) -> Result<ArrayRef, ConversionError> {
    if array.data_type() == to {
        return Ok(array.clone());
    }
    let converted = cast(array, to)?;
    check_same(array, &cast(&converted, array.data_type())?, wanted)?;
    Ok(converted)
}

/// Returns an error for the first value that differs after a conversion or became null.
fn check_same(before: &ArrayRef, after: &ArrayRef, wanted: impl Display) -> Result<(), ConversionError> {
    match distinct(before, after)?.values().set_indices().next() {
        Some(row) => Err(ConversionError::value(
            row,
            format!("{} does not fit {wanted}", shown(&before.slice(row, 1))?),
        )),
        None => Ok(()),
    }
}

/// Formats the only value of a column. A time outside of the calendar is formatted as its stored number.
fn shown(value: &ArrayRef) -> Result<String, ConversionError> {
    let text = |value: &ArrayRef| {
        let options = FormatOptions::new().with_display_error(false);
        ArrayFormatter::try_new(value, &options)?.value(0).try_to_string()
    };
    match *value.data_type() {
        // Arrow formats at most as many digits as the declared precision.
        ArrowType::Decimal32(_, scale) | ArrowType::Decimal64(_, scale) | ArrowType::Decimal128(_, scale) => {
            Ok(text(&cast(value, &ArrowType::Decimal256(DECIMAL256_MAX_PRECISION, scale))?)?)
        }
        _ => Ok(text(value).or_else(|_| text(&cast(value, &ArrowType::Int64)?))?),
    }
}

/// Converts floats of any width. A wider float can represent every narrower one, but a cast may change the bits of a
/// NaN. So NaNs are converted by hand.
pub(super) fn floats(
    array: &ArrayRef,
    to: &ArrowType,
    wanted: &DataType,
) -> Result<ArrayRef, ConversionError> {
    match (array.data_type(), to) {
        (ArrowType::Float16, _) => {
            let widened = array.as_primitive::<Float16Type>().unary::<_, Float32Type>(|half| {
                if half.is_nan() { widen_half_nan(half.to_bits()) } else { half.to_f32() }
            });
            floats(&(Arc::new(widened) as ArrayRef), to, wanted)
        }
        (ArrowType::Float32, ArrowType::Float64) => {
            let widened = array.as_primitive::<Float32Type>().unary::<_, Float64Type>(|single| {
                if single.is_nan() { widen_nan(single.to_bits()) } else { f64::from(single) }
            });
            Ok(Arc::new(widened))
        }
        _ => cast_exactly(array, to, wanted),
    }
}

/// Converts a 16-bit NaN to 32 bits, with its sign and payload.
fn widen_half_nan(bits: u16) -> f32 {
    let bits = u32::from(bits);
    f32::from_bits((bits & 0x8000) << 16 | 0x7f80_0000 | (bits & 0x03ff) << 13)
}

/// Converts a 32-bit NaN to 64 bits, with its sign and payload.
fn widen_nan(bits: u32) -> f64 {
    let bits = u64::from(bits);
    f64::from_bits((bits & 0x8000_0000) << 32 | 0x7ff0_0000_0000_0000 | (bits & 0x007f_ffff) << 29)
}

/// Converts decimals of any width, precision and scale.
pub(super) fn decimals(
    array: &ArrayRef,
    to: &ArrowType,
    wanted: &DataType,
) -> Result<ArrayRef, ConversionError> {
    let found = array.data_type();
    let kept = match *found {
        ArrowType::Decimal32(precision, scale) => within::<Decimal32Type>(array, precision, scale),
        ArrowType::Decimal64(precision, scale) => within::<Decimal64Type>(array, precision, scale),
        ArrowType::Decimal128(precision, scale) => within::<Decimal128Type>(array, precision, scale),
        ArrowType::Decimal256(precision, scale) => within::<Decimal256Type>(array, precision, scale),
        _ => Err(ConversionError::wrong_type(wanted, found.to_string())),
    }?;
    let converted = cast(&kept, to)?;
    check_same(array, &cast(&converted, found)?, wanted)?;
    Ok(converted)
}

/// Replaces values that exceed the precision of their own type with null. Arrow does not check them on reading or
/// casting, and may panic on such a value, even if it is behind a null.
fn within<T: DecimalType>(array: &ArrayRef, precision: u8, scale: i8) -> Result<ArrayRef, ConversionError> {
    if scale < -T::MAX_SCALE {
        return Err(ConversionError::wrong_type("decimals", array.data_type().to_string()));
    }
    let kept = array.as_primitive::<T>().null_if_overflow_precision(precision);
    Ok(Arc::new(kept.with_precision_and_scale(precision, scale)?))
}

/// Floats without a fraction as integers. Beyond 2^53, or 2^24 with 32 bits, a float stands for several whole
/// numbers, so the original number is unknown.
pub(super) fn whole_floats(
    array: &ArrayRef,
    to: &ArrowType,
    wanted: &DataType,
) -> Result<ArrayRef, ConversionError> {
    // Floats represent every whole number up to two to this power.
    let bits = match array.data_type() {
        ArrowType::Float16 => 11,
        ArrowType::Float32 => 24,
        _ => 53,
    };
    let most = 2_f64.powi(bits);
    let doubles = floats(array, &ArrowType::Float64, &DataType::Float64)?;
    // An integer cannot represent negative zero.
    let doubles: ArrayRef =
        Arc::new(doubles.as_primitive::<Float64Type>().unary::<_, Float64Type>(|double| double + 0.0));
    let whole = cast_exactly(&doubles, to, wanted)?;
    let doubles = doubles.as_primitive::<Float64Type>();
    match doubles.iter().position(|double| double.is_some_and(|double| double.abs() > most)) {
        Some(row) => Err(ConversionError::value(
            row,
            format!(
                "{} may have been rounded: a float does not tell whole numbers beyond 2^{bits} apart; write the column as {wanted}",
                doubles.value(row)
            ),
        )),
        None => Ok(whole),
    }
}
