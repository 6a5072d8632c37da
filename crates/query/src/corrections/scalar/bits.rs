//! Operators on bits. The engine drops the fraction of an operand and the bits that are shifted out, and takes a shift by 64 for none.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, Datum, Decimal128Array},
    compute::{CastOptions, cast, cast_with_options},
    datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Float64Type},
    error::ArrowError,
};
use datafusion::{
    common::{DFSchema, exec_err, plan_err},
    error::Result as EngineResult,
    logical_expr::{
        Expr, ExprSchemable,
        Operator::{self, BitwiseAnd, BitwiseOr, BitwiseShiftLeft, BitwiseShiftRight, BitwiseXor},
    },
};

use super::{kernel::Kernel, replace};

/// Holds signed and unsigned integers.
const WIDE: DataType = DataType::Decimal128(DECIMAL128_MAX_PRECISION, 0);

const OF_BITS: &str = "`&`, `|`, `<<` and `>>` take whole numbers; use `round` or `trunc` first";

/// Makes an operator fail for a fraction. Whole floats are allowed, as in `flags & power(2, n)`.
pub(super) fn check_operands(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    let Expr::BinaryExpr(both) = &mut part else { return Ok(part) };
    match both.op {
        BitwiseXor => refuse_power([&both.left, &both.right], schema)?,
        BitwiseAnd | BitwiseOr | BitwiseShiftLeft | BitwiseShiftRight => {
            for operand in [both.left.as_mut(), both.right.as_mut()] {
                if can_have_fraction(operand, schema) {
                    replace(operand, |number| Whole(OF_BITS).call(number));
                }
            }
        }
        _ => {}
    }
    Ok(part)
}

/// Refuses `^` of fractions. It cannot become a power, because it binds less tightly than `+`.
pub(super) fn refuse_power(operands: [&Expr; 2], schema: &DFSchema) -> EngineResult<()> {
    match operands.iter().any(|operand| can_have_fraction(operand, schema)) {
        true => plan_err!("`^` is the exclusive or of two integers; for a power, write `power(a, b)`"),
        false => Ok(()),
    }
}

/// Computes `<<`, `>>` or `^` of integers of one type.
pub(super) fn compute(
    left: &dyn Datum,
    operator: Operator,
    right: &dyn Datum,
) -> Result<ArrayRef, ArrowError> {
    let ((lefts, is_left_constant), (rights, _)) = (left.get(), right.get());
    let rows = if is_left_constant { rights.len() } else { lefts.len() };
    let (wide_lefts, wide_rights) = (cast(lefts, &WIDE)?, cast(rights, &WIDE)?);
    let one = |(value, other): (i128, i128)| match operator {
        BitwiseXor => Ok(value ^ other),
        _ if other < 0 => Err(ArrowError::InvalidArgumentError(format!(
            "`{operator}` cannot shift by {other} bits; shift in the other direction"
        ))),
        BitwiseShiftRight => Ok(value >> other.min(64)),
        _ => Ok(value.saturating_mul(1_i128 << other.min(64))),
    };
    let pairs = each_row(&wide_lefts, rows).zip(each_row(&wide_rights, rows));
    let results = pairs.map(|(value, other)| value.zip(other).map(one).transpose());
    let wide: ArrayRef =
        Arc::new(results.collect::<Result<Decimal128Array, ArrowError>>()?.with_data_type(WIDE));
    cast_with_options(&wide, lefts.data_type(), &CastOptions { safe: false, ..CastOptions::default() }).map_err(|_| {
        ArrowError::ArithmeticOverflow(
            "the result of `<<` does not fit its type; drop the upper bits with `&` first, or cast the value to BIGINT UNSIGNED".to_owned(),
        )
    })
}

/// Repeats a constant.
fn each_row(values: &ArrayRef, rows: usize) -> impl Iterator<Item = Option<i128>> {
    (0..rows).flat_map(move |_| values.as_primitive::<Decimal128Type>().iter()).take(rows)
}

pub(super) fn can_have_fraction(operand: &Expr, schema: &DFSchema) -> bool {
    operand.get_type(schema).is_ok_and(|found| {
        found.is_floating() || matches!(found, DataType::Decimal128(_, 1..) | DataType::Decimal256(_, 1..))
    })
}

/// Returns its argument, and fails for a fraction with this message.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Whole(pub(super) &'static str);

impl Kernel for Whole {
    const NAME: &'static str = "whole";

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let has_fraction = if values.data_type().is_floating() {
            let doubles = cast(values, &DataType::Float64)?;
            doubles.as_primitive::<Float64Type>().iter().flatten().any(|value| value.fract() != 0.0)
        } else {
            cast(&cast(values, &WIDE)?, values.data_type())?.to_data() != values.to_data()
        };
        match has_fraction {
            true => exec_err!("{}", self.0),
            false => Ok(values.clone()),
        }
    }
}
