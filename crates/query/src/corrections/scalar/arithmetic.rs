//! Arithmetic returns the right number or fails. The engine lets integers wrap around, and drops the hours that are added to a date.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, Datum},
    compute::{CastOptions, cast_with_options, kernels::numeric},
    datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Field, FieldRef, TimeUnit},
    error::ArrowError,
};
use datafusion::{
    common::{DFSchema, ScalarValue, tree_node::Transformed},
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, ColumnarValue, Expr, ExprSchemable,
        Operator::{self, BitwiseShiftLeft, BitwiseShiftRight, BitwiseXor, Minus, Modulo, Multiply, Plus},
        ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, binary_expr,
        type_coercion::binary::BinaryTypeCoercer,
    },
    physical_expr_common::datum,
};

use super::{
    alternatives, bits, decimals,
    kernel::{ANY, Kernel},
};
use crate::corrections::Rules;

/// Holds every `uint64`. The engine also uses it if a `uint64` meets a signed integer.
pub(super) const WHOLE_DECIMAL: DataType = DataType::Decimal128(20, 0);
const DAY_NS: i64 = 86_400_000_000_000;

/// Widens the operands of an arithmetic operator.
pub(super) fn choose_types(part: Expr, schema: &DFSchema, rules: Rules) -> EngineResult<Expr> {
    match part {
        Expr::BinaryExpr(BinaryExpr { left, op, right })
            if decimals::is_rounded(&left, op, &right, schema) =>
        {
            decimals::rounded(*left, op, *right, schema, rules)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Plus | Minus | Multiply), right }) => {
            let (left, right) = widened(*left, op, *right, schema);
            Ok(binary_expr(left, op, right))
        }
        other => bits::check_operands(other, schema),
    }
}

/// Returns the operands in types that hold the result. If their types do not fit, the engine reports that later.
pub(super) fn widened(left: Expr, operator: Operator, right: Expr, schema: &DFSchema) -> (Expr, Expr) {
    use DataType::{Int64, UInt64};
    // The left operand is the long one in a chain, and the right one mostly settles the question.
    let is_open =
        |of_right: &DataType| !of_right.is_floating() && !of_right.is_decimal() && *of_right != Int64;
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
    if let Some(time) = finer_time(&of_left, &right, &of_right, schema) {
        return (widen(left, &of_left, time), right);
    }
    if let Some(time) = finer_time(&of_right, &left, &of_left, schema) {
        return (left, widen(right, &of_right, time));
    }
    let wide = match operator {
        Minus if common == UInt64 && is_count(&left, schema) && is_count(&right, schema) => Int64,
        Minus if common == UInt64 => WHOLE_DECIMAL,
        Plus | Minus | Multiply if common.is_integer() && !matches!(common, Int64 | UInt64) => Int64,
        _ => return (left, right),
    };
    (widen(left, &of_left, wide.clone()), widen(right, &of_right, wide))
}

/// Makes an operator fail if its result does not fit.
pub(super) fn checked(part: Expr, first: &DataType, rules: Rules) -> Expr {
    let is_decimal = matches!(first, DataType::Decimal128(..));
    match part {
        Expr::BinaryExpr(both @ BinaryExpr { op: Plus | Minus | Multiply, .. })
            if first.is_integer() || is_decimal =>
        {
            call(both)
        }
        // The optimizer takes `x % 1` for 0, also if `x` has a fraction.
        Expr::BinaryExpr(both @ BinaryExpr { op: Modulo, .. })
            if is_decimal || (first.is_decimal() && rules.correct_256_bits()) =>
        {
            call(both)
        }
        // The optimizer takes `a ^ a` for 0, also for null.
        Expr::BinaryExpr(both @ BinaryExpr { op: BitwiseShiftLeft | BitwiseShiftRight | BitwiseXor, .. })
            if first.is_integer() =>
        {
            call(both)
        }
        Expr::Negative(value) if first.is_integer() => Negate.call(*value),
        other => other,
    }
}

/// Undoes the correction of a part, if that only changes values which overflow.
pub(super) fn unchecked(part: Expr) -> Transformed<Expr> {
    let Expr::ScalarFunction(call) = &part else { return Transformed::no(part) };
    let widens_integer = || Widen::of(&part).is_some_and(|widen| widen.from.is_signed_integer());
    match (chain_of(&part), call.args.as_slice()) {
        (Some(operators), [first, others @ ..])
            if operators.iter().all(|operator| !matches!(operator, Modulo | BitwiseXor)) =>
        {
            let steps = operators.iter().zip(others);
            Transformed::yes(
                steps.fold(first.clone(), |left, (op, right)| binary_expr(left, *op, right.clone())),
            )
        }
        (None, [value]) if call.name() == Negate::NAME => {
            Transformed::yes(Expr::Negative(Box::new(value.clone())))
        }
        (None, [value]) if widens_integer() => Transformed::yes(value.clone()),
        _ => Transformed::no(part),
    }
}

/// Whether an unsigned value is a rank, a length or a position, and so far below 2^63.
fn is_count(value: &Expr, schema: &DFSchema) -> bool {
    match value {
        // A rank from a subquery. Features can be null, and anything else fails if it is too large.
        Expr::Column(_) => matches!(value.nullable(schema), Ok(false)),
        Expr::WindowFunction(call) => {
            ["row_number", "rank", "dense_rank", "ntile"].contains(&call.fun.name())
        }
        Expr::ScalarFunction(call) => {
            ["cardinality", "array_length", "array_ndims", "array_position"].contains(&call.name())
        }
        _ => false,
    }
}

/// The type that a date or a time in seconds needs so that a length can be added. `None` if its own will do.
fn finer_time(time: &DataType, length: &Expr, of_length: &DataType, schema: &DFSchema) -> Option<DataType> {
    let (step_ns, zone) = match time {
        DataType::Date32 | DataType::Date64 => (DAY_NS, None),
        DataType::Timestamp(TimeUnit::Second, zone) => (1_000_000_000, zone.clone()),
        DataType::Timestamp(TimeUnit::Millisecond, zone) => (1_000_000, zone.clone()),
        _ => return None,
    };
    let is_finer = matches!(of_length, DataType::Interval(_) | DataType::Duration(_))
        && !is_multiple(length, step_ns, schema);
    is_finer.then_some(DataType::Timestamp(TimeUnit::Microsecond, zone))
}

/// Whether an interval is known to be a whole number of steps.
pub(super) fn is_multiple(interval: &Expr, step_ns: i64, schema: &DFSchema) -> bool {
    let is_whole = |value: &ScalarValue| match value {
        ScalarValue::IntervalMonthDayNano(Some(length)) => length.nanoseconds % step_ns == 0,
        other => other.is_null(),
    };
    match interval {
        Expr::Literal(value, _) => is_whole(value),
        Expr::Cast(cast) if counts_days(&cast.expr, schema) => true,
        Expr::Cast(cast) => cast
            .expr
            .as_literal()
            .is_some_and(|text| text.cast_to(cast.field.data_type()).is_ok_and(|value| is_whole(&value))),
        Expr::Negative(inner) => is_multiple(inner, step_ns, schema),
        Expr::BinaryExpr(both) => {
            is_multiple(&both.right, step_ns, schema) && is_multiple(&both.left, step_ns, schema)
        }
        other => {
            let values = alternatives(other);
            !values.is_empty() && values.into_iter().all(|value| is_multiple(value, step_ns, schema))
        }
    }
}

/// Whether a text is like `n || ' days'`, with an integer and a unit of whole days.
fn counts_days(text: &Expr, schema: &DFSchema) -> bool {
    let (count, unit): (&Expr, &Expr) = match text {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::StringConcat, right }) => {
            (left.as_ref(), right.as_ref())
        }
        Expr::ScalarFunction(call) if call.name() == "concat" => {
            let [count, unit] = call.args.as_slice() else { return false };
            (count, unit)
        }
        _ => return false,
    };
    let is_whole = |name: &str| {
        ["day", "week", "month", "year"].contains(&name.trim().to_lowercase().trim_end_matches('s'))
    };
    before_text(count).get_type(schema).is_ok_and(|found| found.is_integer())
        && before_text(unit).as_literal().and_then(|name| name.try_as_str().flatten()).is_some_and(is_whole)
}

/// A value without its casts to text.
fn before_text(value: &Expr) -> &Expr {
    match value {
        Expr::Cast(cast) if cast.field.data_type().is_string() => before_text(&cast.expr),
        _ => value,
    }
}

/// A cast that only applies to one type. While a statement is planned, a `CASE` or a `UNION` has the type of its first branch, so a plain
/// cast could cut the fractions of another one.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Widen {
    pub(super) from: DataType,
    pub(super) to: DataType,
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

/// The operators of a value that [`checked`] has replaced.
pub(in crate::corrections) fn chain_of(value: &Expr) -> Option<&[Operator]> {
    let Expr::ScalarFunction(call) = value else { return None };
    call.func.inner().downcast_ref::<Checked>().map(|chain| chain.0.as_slice())
}

/// Whether a value is an integer as it was written, or checked arithmetic. Only meant for expressions that are being planned.
pub(super) fn is_integer_constant(value: &Expr) -> bool {
    matches!(value, Expr::Literal(ScalarValue::Int64(_), _)) || chain_of(value).is_some()
}

/// Applies operators of integers or decimals from left to right. A long sum is one call, because the engine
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
            datum::apply(&left, &right, |left, right| compute(left, operator, right))
        })
    }
}

fn compute(left: &dyn Datum, operator: Operator, right: &dyn Datum) -> Result<ArrayRef, ArrowError> {
    let results = match operator {
        Plus => numeric::add(left, right),
        Minus => numeric::sub(left, right),
        Multiply => numeric::mul(left, right),
        Modulo => numeric::rem(left, right),
        _ => return bits::compute(left, operator, right),
    }
    .map_err(with_advice)?;
    // 128 bits hold some numbers of 39 digits, whose last digit would not be shown.
    if let DataType::Decimal128(digits @ DECIMAL128_MAX_PRECISION, _) = results.data_type() {
        results.as_primitive::<Decimal128Type>().validate_decimal_precision(*digits)?;
    }
    Ok(results)
}

fn with_advice(error: ArrowError) -> ArrowError {
    let ArrowError::ArithmeticOverflow(what) = error else { return error };
    let operation = what.trim_start_matches("Overflow happened on: ");
    ArrowError::ArithmeticOverflow(format!(
        "{operation} does not fit its type; cast an operand to DOUBLE, or an integer to DECIMAL(38, 0)"
    ))
}
