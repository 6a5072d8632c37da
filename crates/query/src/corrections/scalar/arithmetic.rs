//! Arithmetic returns the right number or fails. The engine lets integers wrap around, cuts quotients of decimals after four more digits,
//! and drops the hours that are added to a date.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, Datum},
    compute::{CastOptions, cast, cast_with_options, kernels::numeric},
    datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Field, FieldRef, Float64Type, TimeUnit},
    error::ArrowError,
};
use datafusion::{
    common::{DFSchema, ScalarValue, plan_err},
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, ColumnarValue, Expr, ExprSchemable,
        Operator::{self, Divide, Minus, Modulo, Multiply, Plus},
        ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, binary_expr,
        type_coercion::binary::BinaryTypeCoercer,
    },
    physical_expr_common::datum,
};

use super::{
    alternatives,
    kernel::{ANY, Kernel},
};

/// Holds every `uint64`. The engine also uses it if a `uint64` meets a signed integer.
const WHOLE_DECIMAL: DataType = DataType::Decimal128(20, 0);
const DAY_NS: i64 = 86_400_000_000_000;

/// Widens the operands of an arithmetic operator.
pub(super) fn choose_types(part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    match part {
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Plus | Minus | Multiply | Divide), right }) => {
            let (left, right) = widened(*left, op, *right, schema);
            Ok(binary_expr(left, op, right))
        }
        Expr::BinaryExpr(BinaryExpr { ref left, op: Operator::BitwiseXor, ref right }) => {
            check_bits([left, right], schema)?;
            Ok(part)
        }
        other => Ok(other),
    }
}

/// Refuses `^` of fractions. It cannot become a power, because it binds less tightly than `+`.
pub(super) fn check_bits(operands: [&Expr; 2], schema: &DFSchema) -> EngineResult<()> {
    let has_fraction = |found: DataType| {
        found.is_floating() || matches!(found, DataType::Decimal128(_, 1..) | DataType::Decimal256(_, 1..))
    };
    match operands.iter().any(|operand| operand.get_type(schema).is_ok_and(has_fraction)) {
        true => plan_err!("`^` is the exclusive or of two integers; for a power, write `power(a, b)`"),
        false => Ok(()),
    }
}

/// Returns the operands in types that hold the result. If their types do not fit, the engine reports that later.
pub(super) fn widened(left: Expr, operator: Operator, right: Expr, schema: &DFSchema) -> (Expr, Expr) {
    use DataType::{Date32, Date64, Float64, Int64, Interval, Timestamp, UInt64};
    // The left operand is the long one in a chain, and the right one mostly settles the question.
    let is_open = |of_right: &DataType| !of_right.is_floating() && (operator == Divide || *of_right != Int64);
    let Some(of_right) = right.get_type(schema).ok().filter(is_open) else { return (left, right) };
    let Ok(of_left) = left.get_type(schema) else { return (left, right) };
    let Ok((common, _)) = BinaryTypeCoercer::new(&of_left, &operator, &of_right).get_input_types() else {
        return (left, right);
    };
    let widen = |operand: Expr, from: &DataType, to: DataType| match from.is_null() {
        // A parameter gets its type from the other operand.
        true => operand,
        false => Widen { from: from.clone(), to }.call(operand),
    };
    let time = Timestamp(TimeUnit::Microsecond, None);
    let wide = match (&of_left, operator, &of_right) {
        (Date32 | Date64, Plus | Minus, Interval(_)) if !is_whole_days(&right) => {
            return (widen(left, &of_left, time), right);
        }
        (Interval(_), Plus, Date32 | Date64) if !is_whole_days(&left) => {
            return (left, widen(right, &of_right, time));
        }
        (_, Divide, _) if common.is_decimal() => {
            return (
                widen(left, &of_left, Float64),
                if of_right.is_null() { right } else { Divisor.call(right) },
            );
        }
        (_, Minus, _) if common == UInt64 && is_count(&left) && is_count(&right) => Int64,
        (_, Minus, _) if common == UInt64 => WHOLE_DECIMAL,
        (_, Plus | Minus | Multiply, _) if common.is_integer() && !matches!(common, Int64 | UInt64) => Int64,
        _ => return (left, right),
    };
    (widen(left, &of_left, wide.clone()), widen(right, &of_right, wide))
}

/// Makes an operator fail if its result does not fit.
pub(super) fn checked(part: Expr, first: &DataType) -> Expr {
    let is_decimal = matches!(first, DataType::Decimal128(..));
    match part {
        Expr::BinaryExpr(both @ BinaryExpr { op: Plus | Minus | Multiply, .. })
            if first.is_integer() || is_decimal =>
        {
            call(both)
        }
        // The optimizer takes `x % 1` for 0, also if `x` has a fraction.
        Expr::BinaryExpr(both @ BinaryExpr { op: Modulo, .. }) if is_decimal => call(both),
        Expr::BinaryExpr(both @ BinaryExpr { op: Divide, .. }) if matches!(both.right.as_ref(), Expr::ScalarFunction(right) if right.name() == Divisor::NAME) => {
            call(both)
        }
        Expr::Negative(value) if first.is_integer() => Negate.call(*value),
        other => other,
    }
}

/// Whether an unsigned value is a rank, a length or a position, and so far below 2^63.
fn is_count(value: &Expr) -> bool {
    match value {
        Expr::WindowFunction(call) => {
            ["row_number", "rank", "dense_rank", "ntile"].contains(&call.fun.name())
        }
        Expr::ScalarFunction(call) => {
            ["cardinality", "array_length", "array_ndims", "array_position"].contains(&call.name())
        }
        _ => false,
    }
}

/// Whether an interval is known to have no time of day.
fn is_whole_days(interval: &Expr) -> bool {
    let is_whole = |value: &ScalarValue| match value {
        ScalarValue::IntervalMonthDayNano(Some(length)) => length.nanoseconds % DAY_NS == 0,
        other => other.is_null(),
    };
    match interval {
        Expr::Literal(value, _) => is_whole(value),
        Expr::Cast(cast) => cast
            .expr
            .as_literal()
            .is_some_and(|text| text.cast_to(cast.field.data_type()).is_ok_and(|value| is_whole(&value))),
        Expr::Negative(inner) => is_whole_days(inner),
        Expr::BinaryExpr(both) => is_whole_days(&both.right) && is_whole_days(&both.left),
        other => {
            let values = alternatives(other);
            !values.is_empty() && values.into_iter().all(is_whole_days)
        }
    }
}

/// A cast that only applies to one type. While a statement is planned, a `CASE` or a `UNION` has the type of its first branch, so a plain
/// cast could cut the fractions of another one.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Widen {
    from: DataType,
    to: DataType,
}

impl Kernel for Widen {
    const NAME: &'static str = "widen";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, argument: &DataType) -> DataType {
        if *argument == self.from { &self.to } else { argument }.clone()
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        Ok(cast_with_options(values, &self.return_type(values.data_type()), &strict)?)
    }
}

/// An exact number as a double. It marks the division for [`checked`]: an exact zero stays a failure, and does not make infinity.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Divisor;

impl Kernel for Divisor {
    const NAME: &'static str = "divisor";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, _: &DataType) -> DataType {
        DataType::Float64
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        Ok(cast(values, &DataType::Float64)?)
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Negate;

impl Kernel for Negate {
    const NAME: &'static str = "checked_negate";

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        Ok(numeric::neg(values).map_err(with_advice)?)
    }
}

/// Extends the chain on the left, if there is one.
fn call(both: BinaryExpr) -> Expr {
    let (mut operators, mut operands) = match (chain_of(&both.left).map(<[_]>::to_vec), *both.left) {
        (Some(operators), Expr::ScalarFunction(chain)) => (operators, chain.args),
        (_, left) => (Vec::new(), vec![left]),
    };
    operators.push(both.op);
    operands.push(*both.right);
    ScalarUDF::new_from_impl(Checked(operators)).call(operands)
}

fn chain_of(value: &Expr) -> Option<&[Operator]> {
    let Expr::ScalarFunction(call) = value else { return None };
    call.func.inner().downcast_ref::<Checked>().map(|chain| chain.0.as_slice())
}

/// Whether a value is an integer as it was written, or checked arithmetic. Only meant for expressions that are being planned.
pub(super) fn is_integer_constant(value: &Expr) -> bool {
    matches!(value, Expr::Literal(ScalarValue::Int64(_), _)) || chain_of(value).is_some()
}

/// Applies `+`, `-`, `*`, `%`, or `/` of doubles that were exact numbers, from left to right. A long sum is one call, because the engine
/// plans nested calls slowly.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Checked(Vec<Operator>);

impl Checked {
    fn reduce<T>(
        &self,
        operands: impl IntoIterator<Item = T>,
        step: impl Fn(T, Operator, T) -> EngineResult<T>,
    ) -> EngineResult<T> {
        let mut operands = operands.into_iter();
        let first = operands.next().expect("invariant: `call` passes one more operand than operators");
        self.0.iter().zip(operands).try_fold(first, |left, (operator, right)| step(left, *operator, right))
    }
}

impl ScalarUDFImpl for Checked {
    fn name(&self) -> &str {
        "checked_arithmetic"
    }

    fn schema_name(&self, arguments: &[Expr]) -> EngineResult<String> {
        let names = arguments.iter().map(|argument| argument.schema_name().to_string());
        self.reduce(names, |left, operator, right| Ok(left + &format!(" {operator} {right}")))
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        self.reduce(arguments.iter().cloned(), |left, operator, right| {
            BinaryTypeCoercer::new(&left, &operator, &right).get_result_type()
        })
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let types: Vec<DataType> =
            arguments.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        let is_nullable = arguments.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(self.name(), self.return_type(&types)?, is_nullable)))
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        self.reduce(arguments.args, |left, operator, right| {
            datum::apply(&left, &right, |left, right| compute(left, operator, right).map_err(with_advice))
        })
    }
}

fn compute(left: &dyn Datum, operator: Operator, right: &dyn Datum) -> Result<ArrayRef, ArrowError> {
    let results = match operator {
        Plus => numeric::add(left, right),
        Minus => numeric::sub(left, right),
        Multiply => numeric::mul(left, right),
        Divide => divide(left, right),
        _ => numeric::rem(left, right),
    }?;
    // 128 bits hold some numbers of 39 digits, whose last digit would not be shown.
    if let DataType::Decimal128(digits @ DECIMAL128_MAX_PRECISION, _) = results.data_type() {
        results.as_primitive::<Decimal128Type>().validate_decimal_precision(*digits)?;
    }
    Ok(results)
}

fn divide(dividends: &dyn Datum, divisors: &dyn Datum) -> Result<ArrayRef, ArrowError> {
    let quotients = numeric::div(dividends, divisors)?;
    let (divisors, is_constant) = divisors.get();
    let divisors = divisors.as_primitive::<Float64Type>();
    let fails =
        |row: usize| divisors.value(if is_constant { 0 } else { row }) == 0.0 && quotients.is_valid(row);
    if (0..quotients.len()).any(fails) { Err(ArrowError::DivideByZero) } else { Ok(quotients) }
}

fn with_advice(error: ArrowError) -> ArrowError {
    let ArrowError::ArithmeticOverflow(what) = error else { return error };
    let operation = what.trim_start_matches("Overflow happened on: ");
    ArrowError::ArithmeticOverflow(format!(
        "{operation} does not fit its type; cast an operand to DOUBLE, or an integer to DECIMAL(38, 0)"
    ))
}
