//! The casts whose values Arrow 60 has changed. Each gets a step before it, so that the cast itself stays as it was written.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, make_array},
    compute::{cast, nullif},
    datatypes::{DataType, Decimal128Type, Decimal256Type, Float64Type, Int64Type, TimeUnit, i256},
    util::display::array_value_to_string,
};
use bigdecimal::ToPrimitive;
use datafusion::{
    common::{DFSchema, exec_err},
    error::Result as EngineResult,
    logical_expr::{Cast, Expr, ExprSchemable, TryCast},
};
use lineate_types::Zone;

use crate::corrections::scalar::{decimals::scale_of, is_utc, kernel::Kernel, per_second, replace, varies};

/// A `float64` holds every decimal with so many digits, so both versions divide the same two numbers.
const EXACT_DIGITS: u8 = 15;

/// What happens to a value before it is cast.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum BeforeCast {
    /// Divides the digits of a decimal by a power of ten as doubles, which rounds twice. Arrow rounds once.
    Divide,
    /// Cuts a time off toward 1970 at a coarser unit. Arrow goes toward the past.
    Truncate(TimeUnit),
    /// Fails for a value that only Arrow 60 can convert to a type. For `TRY_CAST`, it returns null instead.
    Reject { to: DataType, is_tried: bool },
}

/// Restores the values of a part, if it is such a cast.
pub(super) fn restore(part: &mut Expr, schema: &DFSchema) {
    let is_tried = matches!(part, Expr::TryCast(_));
    let (Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })) = part else { return };
    convert(expr, field.data_type(), is_tried, schema);
}

/// Adds the step that a value needs before it is converted to a type, if it needs one.
pub(super) fn convert(value: &mut Expr, to: &DataType, is_tried: bool, schema: &DFSchema) {
    use DataType::{Date32, Decimal128, Decimal256, Float32, Float64, Timestamp};
    let is_affected = to.is_floating() || to.is_decimal() || to.is_temporal();
    if !is_affected || BeforeCast::of(value).is_some() {
        return;
    }
    let Ok(from) = value.get_type(schema) else { return };
    // A constant that could not be cast was refused, so no definition has one. Scans need to see the constants that bound their times.
    let could_fail = is_tried || varies(value);
    let reject = || BeforeCast::Reject { to: to.clone(), is_tried };
    let step = match (&from, to) {
        (Decimal128(_, 0) | Decimal128(..=EXACT_DIGITS, _), Float64) => return,
        (Decimal128(..) | Decimal256(..), Float32 | Float64) => BeforeCast::Divide,
        (Timestamp(_, None) | Date32, Timestamp(_, Some(zone))) if could_fail && !is_utc(zone) => reject(),
        (Timestamp(unit, _), Timestamp(coarser, _)) if coarser < unit && varies(value) => {
            BeforeCast::Truncate(*coarser)
        }
        (text, _) if text.is_string() && !to.is_floating() && could_fail => reject(),
        _ => return,
    };
    replace(value, |value| step.call(value));
}

/// Whether a text is a time that ends with its minutes, such as `2024-03-01 12:30`, or has a zone after them.
pub(in crate::corrections) fn lacks_seconds(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.len() >= "0000-00-00 00:00".len() && bytes[13] == b':' && bytes.get(16) != Some(&b':')
}

impl Kernel for BeforeCast {
    const NAME: &'static str = "as_released";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, argument: &DataType) -> DataType {
        if *self == Self::Divide { DataType::Float64 } else { argument.clone() }
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        match self {
            Self::Divide => divide(values),
            Self::Truncate(coarser) => truncate(values, *coarser),
            Self::Reject { to, is_tried } => {
                let rejected = rejected(values, to)?;
                match rejected.iter().position(|is_rejected| is_rejected == Some(true)) {
                    None => Ok(values.clone()),
                    Some(_) if *is_tried => Ok(nullif(values, &rejected)?),
                    Some(row) => {
                        let value = array_value_to_string(values, row)?;
                        exec_err!("cannot cast '{value}' to {to}; {}", advice(values.data_type(), to))
                    }
                }
            }
        }
    }
}

fn divide(decimals: &ArrayRef) -> EngineResult<ArrayRef> {
    let divisor = 10_f64.powi(scale_of(decimals.data_type()).into());
    let quotients = match decimals.as_primitive_opt::<Decimal256Type>() {
        Some(wide) => {
            let double = |digits: i256| digits.to_f64().expect("invariant: a double reaches beyond 256 bits");
            wide.unary::<_, Float64Type>(|digits| double(digits) / divisor)
        }
        None => decimals.as_primitive::<Decimal128Type>().unary(|digits| digits as f64 / divisor),
    };
    Ok(Arc::new(quotients))
}

fn truncate(times: &ArrayRef, coarser: TimeUnit) -> EngineResult<ArrayRef> {
    let DataType::Timestamp(unit, _) = times.data_type() else { return Ok(times.clone()) };
    let step = per_second(*unit) / per_second(coarser);
    let counts = cast(times, &DataType::Int64)?;
    let whole = counts.as_primitive::<Int64Type>().unary::<_, Int64Type>(|count| count - count % step);
    Ok(make_array(whole.into_data().into_builder().data_type(times.data_type().clone()).build()?))
}

/// Finds the texts and clock readings that Arrow 59 could not convert.
fn rejected(values: &ArrayRef, to: &DataType) -> EngineResult<BooleanArray> {
    if !values.data_type().is_string() {
        let zone = if let DataType::Timestamp(_, Some(zone)) = to { Zone::parse(zone) } else { None };
        let readings =
            cast(&cast(values, &DataType::Timestamp(TimeUnit::Microsecond, None))?, &DataType::Int64)?;
        let is_unclear = |reading_us| zone.is_some_and(|zone| zone.instants(reading_us).single().is_none());
        return Ok(BooleanArray::from_unary(readings.as_primitive::<Int64Type>(), is_unclear));
    }
    let is_new = |text: &str| match to {
        DataType::Timestamp(..) => lacks_seconds(text) || text.starts_with(['+', '-']),
        DataType::Date32 | DataType::Time64(_) => lacks_seconds(text) || text.trim() != text,
        number => number.is_decimal() && text.contains(['e', 'E']),
    };
    Ok(BooleanArray::from_unary(cast(values, &DataType::Utf8)?.as_string::<i32>(), is_new))
}

fn advice(from: &DataType, to: &DataType) -> &'static str {
    if !from.is_string() {
        "the clocks of that zone skip this time or show it twice, so give it an offset"
    } else if to.is_decimal() {
        "a decimal has only digits and a point, so cast a text with an exponent to DOUBLE first"
    } else {
        "write it like '2024-03-01 12:30:00', or give `to_timestamp` its format"
    }
}
