//! Quotients of decimals, and conversions between decimals and doubles.
//!
//! The engine cuts a quotient four digits behind those of the dividend, so 1 / 25000.00 is 0. Here it gets more digits, and stays a
//! decimal: as doubles, 0.30 / 0.10 would be less than 3. Products with a quotient are rounded, too. Otherwise a few of them would leave
//! no digits before the point.
//!
//! With [`Rules::is_wide`], they have the same places and 256 bits.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, Decimal256Array, StringArray},
    compute::{CastOptions, cast_with_options, kernels::numeric, try_binary},
    datatypes::{
        DECIMAL128_MAX_PRECISION, DECIMAL128_MAX_SCALE, DECIMAL256_MAX_PRECISION, DECIMAL256_MAX_SCALE,
        DataType, Decimal256Type, Field, FieldRef, Float64Type, i256,
    },
    error::ArrowError,
};
use datafusion::{
    common::{DFSchema, ScalarValue, plan_datafusion_err, utils::take_function_args},
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Cast, ColumnarValue, Expr, ExprSchemable,
        Operator::{self, Divide, Multiply},
        ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TryCast, Volatility,
        binary_expr, cast,
        type_coercion::binary::BinaryTypeCoercer,
    },
};

use super::{compared, kernel::Kernel, replace};
use crate::corrections::Rules;

/// The digits of a quotient after the point. Those before it hold every `uint64`. It is not 18, because many stored columns have that
/// scale, and their products must stay exact.
const QUOTIENT_SCALE: i8 = 17;
/// The digits that the engine adds to those of a dividend.
const ADDED_SCALE: i8 = 4;
/// What a quotient adds to the scale of a product or another quotient: as much as the engine's quotient of cents does.
const COUNTED_SCALE: i8 = 2 + ADDED_SCALE;
/// The least scale of a double that the engine compares with a decimal.
pub(super) const COMPARED_SCALE: i8 = 15;
/// The most digits of a wide quotient. The engine does not check sums of 256 bits, and the others leave room for them.
const WIDE_DIGITS: u8 = 64;
/// Smaller doubles are 0 in every decimal of 128 bits.
const NEGLIGIBLE: f64 = 1e-40;

/// The type of a quotient or an average.
pub(in crate::corrections) fn quotient_type(dividend: &DataType) -> DataType {
    widest(dividend, counted_scale(dividend).saturating_add(ADDED_SCALE))
}

/// The same decimal in 256 bits. One with the most digits keeps the most.
pub(in crate::corrections) fn in_256_bits(number: &DataType) -> DataType {
    match *number {
        DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale) if scale >= QUOTIENT_SCALE => {
            DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale)
        }
        DataType::Decimal128(digits, scale) => DataType::Decimal256(digits, scale),
        _ => number.clone(),
    }
}

/// Whether a type has 128 bits, and no more digits before the point than a quotient.
pub(super) fn has_places_of_quotient(number: &DataType) -> bool {
    matches!(number, DataType::Decimal128(DECIMAL128_MAX_PRECISION, QUOTIENT_SCALE..))
}

/// The type that holds the middle between two decimals.
pub(in crate::corrections) fn median_type(values: &DataType) -> DataType {
    match *values {
        _ if is_quotient(values) => values.clone(),
        DataType::Decimal128(digits, scale) if scale < DECIMAL128_MAX_SCALE => {
            DataType::Decimal128(DECIMAL128_MAX_PRECISION.min(digits + 1), scale + 1)
        }
        DataType::Decimal256(digits, scale) if scale < DECIMAL256_MAX_SCALE => {
            DataType::Decimal256(DECIMAL256_MAX_PRECISION.min(digits + 1), scale + 1)
        }
        _ => values.clone(),
    }
}

/// Whether an operator must become [`rounded`].
pub(super) fn is_rounded(left: &Expr, operator: Operator, right: &Expr, schema: &DFSchema) -> bool {
    let exact = |operand: &Expr| operand.get_type(schema).ok().filter(|found| !found.is_floating());
    if !matches!(operator, Divide | Multiply) {
        return false;
    }
    let Some(of_right) = exact(right) else { return false };
    let Some(of_left) = exact(left) else { return false };
    let operands = BinaryTypeCoercer::new(&of_left, &operator, &of_right).get_input_types();
    operands.is_ok_and(|(common, _)| common.is_decimal())
        && (is_quotient(&of_left)
            || is_quotient(&of_right)
            || (operator == Divide && !divides_exactly(right)))
}

/// A quotient of decimals, or a product with one.
pub(super) fn rounded(
    left: Expr,
    operator: Operator,
    right: Expr,
    schema: &DFSchema,
    rules: Rules,
) -> EngineResult<Expr> {
    let function = Rounded {
        operator,
        is_wide: rules.is_wide,
        signature: Signature::user_defined(Volatility::Immutable),
    };
    // Only beside an operator does a parameter get the type of the other operand.
    Ok(match binary_expr(left, operator, right).infer_placeholder_types(schema)?.0 {
        Expr::BinaryExpr(BinaryExpr { left, right, .. }) => {
            ScalarUDF::new_from_impl(function).call(vec![*left, *right])
        }
        other => other,
    })
}

/// The operator that a function of [`rounded`] stands for.
pub(super) fn rounded_operator(function: &ScalarUDF) -> Option<Operator> {
    function.inner().downcast_ref::<Rounded>().map(|rounded| rounded.operator)
}

/// Whether a part was made by [`rounded`].
pub(in crate::corrections) fn is_rounded_call(part: &Expr) -> bool {
    matches!(part, Expr::ScalarFunction(call) if rounded_operator(&call.func).is_some())
}

/// Compares a decimal with a computed double as doubles. The engine would cut the double after 15 places, and fail for NaN.
pub(super) fn compare_as_doubles(mut part: Expr, schema: &DFSchema) -> Expr {
    let operands = compared(&mut part);
    let is_double = |value: &Expr| {
        value.as_literal().is_none() && matches!(value.get_type(schema), Ok(DataType::Float64))
    };
    if operands.iter().any(|operand| is_double(operand)) {
        for operand in operands {
            if operand.get_type(schema).is_ok_and(|found| found.is_decimal()) {
                replace(operand, |decimal| cast(decimal, DataType::Float64));
            }
        }
    }
    part
}

/// Converts between doubles and long decimals by their digits. The engine scales them as doubles, so 19.99 would not equal 19.99.
pub(super) fn correct(mut part: Expr, first: &DataType, rules: Rules) -> Expr {
    if let Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) = &mut part {
        match (first, field.data_type()) {
            (DataType::Float64, DataType::Decimal128(_, scale @ 0..))
                if *scale >= COMPARED_SCALE || expr.as_literal().is_some() =>
            {
                replace(expr, |double| Digits.call(double));
            }
            (DataType::Float64, DataType::Decimal256(_, 0..)) if rules.correct_256_bits() => {
                replace(expr, |double| Digits.call(double));
            }
            (_, DataType::Float64) if scale_of(first) >= COMPARED_SCALE => {
                replace(expr, |decimal| cast(decimal, DataType::Utf8));
            }
            _ => {}
        }
    }
    part
}

/// Converts the result of a calculation with 256 bits.
pub(in crate::corrections) fn narrowed(values: &ArrayRef, to: &DataType) -> EngineResult<ArrayRef> {
    Ok(strictly(values, to).map_err(|_| overflow(to))?)
}

/// Whether the digits that the engine adds hold every quotient, as for `cents / 100`.
fn divides_exactly(divisor: &Expr) -> bool {
    match divisor {
        Expr::Literal(ScalarValue::Int64(Some(number)), _) => {
            10_i64.pow(ADDED_SCALE.unsigned_abs().into()).checked_rem(*number) == Some(0)
        }
        Expr::Cast(cast) => divides_exactly(&cast.expr),
        _ => false,
    }
}

fn is_quotient(number: &DataType) -> bool {
    *number == widest(number, QUOTIENT_SCALE)
}

pub(in crate::corrections) fn scale_of(number: &DataType) -> i8 {
    if let DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) = number { *scale } else { 0 }
}

fn counted_scale(number: &DataType) -> i8 {
    if is_quotient(number) { COUNTED_SCALE } else { scale_of(number) }
}

/// The decimal with the most digits in as many bits as another one, and at least the scale of a quotient.
fn widest(like: &DataType, scale: i8) -> DataType {
    match like {
        DataType::Decimal256(..) => {
            DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale.clamp(QUOTIENT_SCALE, DECIMAL256_MAX_SCALE))
        }
        _ => {
            DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale.clamp(QUOTIENT_SCALE, DECIMAL128_MAX_SCALE))
        }
    }
}

fn strictly(values: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(values, to, &CastOptions { safe: false, ..CastOptions::default() })
}

fn overflow(result: &DataType) -> ArrowError {
    ArrowError::ArithmeticOverflow(format!(
        "a quotient, an average or a product with one does not fit {result}; cast an operand to DOUBLE, or to a wider type such as DECIMAL(60, 10)"
    ))
}

/// `/` or `*`. Halves are rounded away from zero. It also takes floats, because a `CASE` or a `UNION` can become one after planning.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Rounded {
    operator: Operator,
    is_wide: bool,
    signature: Signature,
}

impl Rounded {
    fn of_decimals(&self, left: &ArrayRef, right: &ArrayRef, result: &DataType) -> EngineResult<ArrayRef> {
        let wide = |number: &DataType| DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale_of(number));
        let [of_left, of_right, wanted] =
            [left.data_type(), right.data_type(), result].map(|number| i32::from(scale_of(number)));
        let shift = wanted - if self.operator == Divide { of_left - of_right } else { of_left + of_right };
        let power = |digits: i32| i256::from_i128(10).checked_pow(digits.max(0).unsigned_abs());
        let (up, down) = (power(shift), power(-shift));
        let compute = |left: i256, right: i256| match self.operator {
            Divide => nearest(left.checked_mul(up?)?, right.checked_mul(down?)?),
            _ => nearest(left.checked_mul(right)?.checked_mul(up?)?, down?),
        };
        let (lefts, rights) =
            (strictly(left, &wide(left.data_type()))?, strictly(right, &wide(right.data_type()))?);
        let values: Decimal256Array = try_binary(
            lefts.as_primitive::<Decimal256Type>(),
            rights.as_primitive::<Decimal256Type>(),
            |left: i256, right: i256| {
                compute(left, right).ok_or_else(|| {
                    if right == i256::ZERO { ArrowError::DivideByZero } else { overflow(result) }
                })
            },
        )?;
        if self.is_wide {
            values.validate_decimal_precision(WIDE_DIGITS).map_err(|_| overflow(result))?;
        }
        let scaled: ArrayRef = Arc::new(values.with_data_type(wide(result)));
        narrowed(&scaled, result)
    }
}

fn nearest(dividend: i256, divisor: i256) -> Option<i256> {
    let half = divisor.checked_abs()? >> 1_u8;
    let moved = if dividend.is_negative() { dividend.checked_sub(half) } else { dividend.checked_add(half) };
    moved?.checked_div(divisor)
}

impl ScalarUDFImpl for Rounded {
    fn name(&self) -> &str {
        if self.operator == Divide { "rounded_quotient" } else { "rounded_product" }
    }

    fn schema_name(&self, arguments: &[Expr]) -> EngineResult<String> {
        let [left, right] = take_function_args(self.name(), arguments)?;
        Ok(format!("{} {} {}", left.schema_name(), self.operator, right.schema_name()))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn coerce_types(&self, arguments: &[DataType]) -> EngineResult<Vec<DataType>> {
        let [left, right] = take_function_args(self.name(), arguments)?;
        let held = |number: &DataType| if self.is_wide { in_256_bits(number) } else { number.clone() };
        // A sum has the same operands, and no limit on their scales.
        let (first, second) = BinaryTypeCoercer::new(&held(left), &Operator::Plus, &held(right))
            .get_input_types()
            .map_err(|_| {
                plan_datafusion_err!(
                    "`{}` cannot combine {left} and {right}; cast one of them",
                    self.operator
                )
            })?;
        Ok(vec![held(&first), held(&second)])
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        let [left, right] = take_function_args(self.name(), arguments)?;
        Ok(match self.operator {
            _ if !left.is_decimal() => left.clone(),
            Divide => quotient_type(left),
            _ => widest(left, counted_scale(left).saturating_add(counted_scale(right))),
        })
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let [left, right] = take_function_args(self.name(), arguments.arg_fields)?;
        let result = self.return_type(&[left.data_type().clone(), right.data_type().clone()])?;
        Ok(Arc::new(Field::new(self.name(), result, left.is_nullable() || right.is_nullable())))
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let [left, right] = take_function_args(self.name(), arguments.args)?;
        let (rows, result) = (arguments.number_rows, arguments.return_field.data_type());
        let (lefts, rights) = (left.into_array(rows)?, right.into_array(rows)?);
        Ok(ColumnarValue::Array(match self.operator {
            _ if result.is_decimal() => self.of_decimals(&lefts, &rights, result)?,
            Divide => numeric::div(&lefts, &rights)?,
            _ => numeric::mul(&lefts, &rights)?,
        }))
    }
}

/// A double as the shortest text without an exponent. A whole number keeps all its digits.
pub(super) fn digits_of(value: f64) -> String {
    if value.fract() == 0.0 { format!("{value:.0}") } else { value.to_string() }
}

/// Applies [`digits_of`].
#[derive(Debug, PartialEq, Eq, Hash)]
struct Digits;

impl Kernel for Digits {
    const NAME: &'static str = "digits";

    fn return_type(&self, _: &DataType) -> DataType {
        DataType::Utf8
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let text = |value: f64| match value.fract().abs() < NEGLIGIBLE {
            true => format!("{value:.0}"),
            false => digits_of(value),
        };
        let doubles = values.as_primitive::<Float64Type>().iter();
        Ok(Arc::new(doubles.map(|value| value.map(text)).collect::<StringArray>()))
    }
}
