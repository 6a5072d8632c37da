//! How many of the 38 digits of a decimal a quotient gets before the point, and how many after it.
//!
//! The types of the engine assume the worst: `sum(price * quantity)` has 36 digits before the point, which would leave few places to every
//! weighted average. So only what the author has declared counts: the types of columns and casts, and the values of constants.

use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::{
    common::{DFSchema, ScalarValue},
    logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator},
};

use super::{
    alternatives,
    arithmetic::{Widen, chain_of},
    decimals::{ADDED_SCALE, QUOTIENT_SCALE, is_quotient, scale_of},
    kernel::Kernel,
};

/// All digits of a decimal that features and clients can hold.
pub(super) const DIGITS: i32 = DECIMAL128_MAX_PRECISION as i32;
/// The digits before the point of a quotient with all its places.
pub(super) const ORDINARY: i32 = DIGITS - QUOTIENT_SCALE as i32;
/// A quotient has at least so many places, as in Spark and SQL Server.
const FEWEST_PLACES: i8 = 6;
/// The scales of quotients whose exact products would leave few digits before the point. Stored columns rarely have them.
const LONG_SCALES: [i8; 3] = [11, 13, 15];
/// Functions whose values are about as large as those of their first argument.
const KEEP_SIZE: [&str; 14] = [
    "sum",
    "avg",
    "median",
    "min",
    "max",
    "first_value",
    "last_value",
    "lag",
    "lead",
    "abs",
    "round",
    "floor",
    "ceil",
    "trunc",
];

/// The places that remain beside so many digits before the point.
pub(super) fn places_beside(whole: i32) -> i8 {
    (DIGITS - whole).clamp(FEWEST_PLACES.into(), QUOTIENT_SCALE.into()) as i8
}

/// The places of a quotient with so many digits before the point. They are about as many as the engine gives it, or more.
pub(in crate::corrections) fn places_of_quotient(whole: i32, dividend: &DataType) -> i8 {
    let places = places_beside(whole).max(scale_of(dividend).saturating_add(ADDED_SCALE)).min(QUOTIENT_SCALE);
    places - i8::from(LONG_SCALES.contains(&(places - 1)))
}

/// Whether a type is that of a quotient which has given up a few places.
pub(super) fn is_shortened_quotient(number: &DataType) -> bool {
    matches!(number, DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale) if LONG_SCALES.contains(scale))
}

/// The digits before the point that a type holds.
pub(in crate::corrections) fn whole_digits_of_type(number: &DataType) -> i32 {
    match *number {
        DataType::Decimal128(digits, scale) | DataType::Decimal256(digits, scale) => {
            i32::from(digits) - i32::from(scale)
        }
        DataType::UInt64 => 20,
        DataType::Int64 => 19,
        _ if number.is_integer() => 10,
        _ => 0,
    }
}

/// The digits before the point that a value is expected to need.
pub(super) fn whole_digits(mut value: &Expr, schema: &DFSchema) -> i32 {
    let declared = |part: &Expr| part.get_type(schema).map_or(0, |found| whole_digits_of_type(&found));
    let mut most_of_casts = DIGITS;
    while let Expr::Cast(cast) = value
        && cast.expr.get_type(schema).is_ok_and(|found| found.is_integer() || found.is_decimal())
    {
        (most_of_casts, value) = (most_of_casts.min(declared(value)), &cast.expr);
    }
    // Each part comes with the digits that constant factors add to it.
    let (mut open, mut most) = (vec![(value, 0)], 0);
    while let Some((part, added)) = open.pop() {
        let (parts, factor) = summed_parts(part);
        if let Some(number) = constant(part) {
            most = most.max(digits_of(number) + added);
        } else if !parts.is_empty() {
            open.extend(parts.into_iter().map(|inner| (inner, added + factor)));
        } else if let own @ ..=ORDINARY = declared(part) {
            most = most.max(own + added);
        } else {
            return most_of_casts.min(declared(part).max(declared(value)));
        }
    }
    most.min(most_of_casts)
}

/// The digits that a division can add before the point. A large constant takes some away.
pub(super) fn added_by_divisor(divisor: &Expr, of_divisor: &DataType) -> i32 {
    match constant(divisor) {
        Some(number) if number != 0.0 => 1 - digits_of(number),
        _ if is_quotient(of_divisor) => 0,
        _ => scale_of(of_divisor).into(),
    }
}

/// The value of a constant number, within any casts.
pub(super) fn constant(mut value: &Expr) -> Option<f64> {
    while let Expr::Cast(cast) = value {
        value = &cast.expr;
    }
    match value.as_literal()?.cast_to(&DataType::Float64) {
        Ok(ScalarValue::Float64(number)) => number.filter(|number| number.is_finite()),
        _ => None,
    }
}

/// The digits before the point, or minus the zeros after it.
pub(super) fn digits_of(number: f64) -> i32 {
    if number == 0.0 { 0 } else { number.abs().log10().floor() as i32 + 1 }
}

/// The parts whose size decides that of a value, and the digits that a constant factor adds. No parts if only its type tells.
fn summed_parts(value: &Expr) -> (Vec<&Expr>, i32) {
    use Operator::{Minus, Modulo, Multiply, Plus};
    let (name, arguments) = match value {
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Plus | Minus | Multiply | Modulo), right }) => {
            let factor = constant(left).or_else(|| constant(right)).filter(|_| *op == Multiply);
            return (vec![left, right], factor.map_or(0, |factor| (digits_of(factor) - 1).max(0)));
        }
        Expr::Negative(inner) => return (vec![inner], 0),
        Expr::Alias(alias) => return (vec![&alias.expr], 0),
        Expr::ScalarFunction(call) if chain_of(value).is_some() || Widen::of(value).is_some() => {
            return (call.args.iter().collect(), 0);
        }
        Expr::ScalarFunction(call) => (call.name(), &call.args[..]),
        Expr::AggregateFunction(call) => (call.func.name(), &call.params.args[..]),
        Expr::WindowFunction(call) => (call.fun.name(), &call.params.args[..]),
        _ => ("", &[][..]),
    };
    (if KEEP_SIZE.contains(&name) { arguments.iter().take(1).collect() } else { alternatives(value) }, 0)
}
