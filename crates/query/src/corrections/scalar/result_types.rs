//! Gives a result the type that its operands suggest. All of this begins with the third revision.
//!
//! A value is computed in a type that holds every result, and then [narrowed](Narrow): a difference of `uint64` to an integer,
//! `coalesce(price, 0)` to the type of `price`, and a quotient that can be large to fewer places. An operator, a comparison or a cast takes
//! its operands as they were before that. So only a final value can lose places or be too large.

use arrow::{
    array::ArrayRef,
    datatypes::{DECIMAL128_MAX_PRECISION, DataType},
    error::ArrowError,
};
use datafusion::{
    common::{
        DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode},
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Cast, Expr, ExprSchemable,
        Operator::{self, Divide, Minus, Modulo, Multiply, Plus},
        TryCast, WindowFunctionDefinition, binary_expr, cast,
    },
};

use super::{
    arithmetic::{WHOLE_DECIMAL, Widen},
    compared,
    decimals::{self, COMPARED_SCALE, Digits, QUOTIENT_SCALE, WIDE_QUOTIENT, is_quotient, scale_of},
    kernel::Kernel,
    magnitudes::{
        DIGITS, ORDINARY, added_by_divisor, constant, digits_of, is_shortened_quotient, places_beside,
        places_of_quotient, whole_digits, whole_digits_of_type,
    },
    replace,
};
use crate::corrections::relational::average_with_places;

/// Functions that return one of their arguments.
const CHOICES: [&str; 6] = ["coalesce", "nvl", "nvl2", "nullif", "greatest", "least"];
/// Functions that drop the sign or the last digits of their first argument.
const ROUNDINGS: [&str; 5] = ["abs", "round", "floor", "ceil", "trunc"];

/// Converts a computed decimal to the type of the result. It leaves other types alone, because a `CASE` or a `UNION` can get another
/// type after planning.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Narrow {
    /// A whole decimal, to this integer.
    Integer(DataType),
    /// A decimal of 256 bits, to 38 digits with at most so many places.
    Places(i8),
    /// A decimal, to this one, which holds all its values.
    Decimal(DataType),
}

/// A part whose operands are ready to be computed, and what its result needs afterwards.
pub(super) type Widened = (Expr, Option<Narrow>);

/// When an operator is seen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Its operands still show the arguments of aggregates. They must stay whole, because `GROUP BY` looks for them.
    Planning,
    /// Its operands have their final types.
    Analysis,
}

/// The step before the operands of a part are coerced.
pub(super) fn widen(part: Expr, schema: &DFSchema) -> EngineResult<Widened> {
    let mut part = part.map_children(|operand| Ok(Transformed::yes(narrowed_last(operand))))?.data;
    compare_exactly(&mut part, schema)?;
    let of_average = places_of_average(&part, schema);
    let narrow = match &mut part {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: op @ (Plus | Minus | Multiply | Divide | Modulo),
            right,
        }) => {
            let (left, right) = (std::mem::take(left.as_mut()), std::mem::take(right.as_mut()));
            return arithmetic(left, *op, right, Stage::Analysis, schema);
        }
        Expr::ScalarFunction(call) if decimals::rounded_operator(&call.func).is_some() => {
            if let Some(op) = decimals::rounded_operator(&call.func)
                && let [left, right] = call.args.as_mut_slice()
                && (places_of_wide(left, schema).is_some() || places_of_wide(right, schema).is_some())
            {
                return arithmetic(std::mem::take(left), op, std::mem::take(right), Stage::Analysis, schema);
            }
            call.args.iter_mut().for_each(unwrap);
            None
        }
        Expr::ScalarFunction(call) if CHOICES.contains(&call.name()) => {
            // The first argument of `nvl2` is only tested.
            let (tested, is_ifnull) = (usize::from(call.name() == "nvl2"), call.name() == "nvl");
            choice(call.args.iter_mut().skip(tested).collect(), is_ifnull, schema)?
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr);
            choice(results.map(AsMut::as_mut).collect(), false, schema)?
        }
        Expr::ScalarFunction(call) if ROUNDINGS.contains(&call.name()) => {
            let places = call.args.first().and_then(|value| places_of_wide(value, schema));
            call.args.iter_mut().take(usize::from(places.is_some())).for_each(unwrap);
            places.map(Narrow::Places)
        }
        Expr::Negative(value) if Narrow::of(value).is_some() => {
            let narrow = match value.get_type(schema)? {
                shown if shown.is_integer() => Some(Narrow::Integer(DataType::Int64)),
                _ => places_of_wide(value, schema).map(Narrow::Places),
            };
            unwrap(value);
            narrow
        }
        Expr::AggregateFunction(call) => {
            if let Some(places) = of_average {
                call.func = average_with_places(&call.func, places);
            }
            None
        }
        Expr::WindowFunction(call) => {
            if let Some(places) = of_average
                && let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun
            {
                *function = average_with_places(function, places);
            }
            None
        }
        _ => None,
    };
    Ok((part, narrow))
}

/// The step after the operands of a part are coerced.
pub(super) fn finish(part: Expr, narrow: Option<Narrow>, schema: &DFSchema) -> EngineResult<Expr> {
    let part = part.map_children(|operand| converted_directly(operand, schema).map(Transformed::yes))?.data;
    narrowed(converted_directly(part, schema)?, narrow, schema)
}

/// Narrows a part, unless it has that type already.
pub(super) fn narrowed(part: Expr, narrow: Option<Narrow>, schema: &DFSchema) -> EngineResult<Expr> {
    let Some(narrow) = narrow else { return Ok(part) };
    let computed = part.get_type(schema)?;
    Ok(if narrow.return_type(&computed) == computed { part } else { narrow.call(part) })
}

/// Prepares `+`, `-`, `*`, `/` or `%`.
pub(super) fn arithmetic(
    mut left: Expr,
    operator: Operator,
    mut right: Expr,
    stage: Stage,
    schema: &DFSchema,
) -> EngineResult<Widened> {
    let has_narrowed = Narrow::of(&left).or(Narrow::of(&right)).is_some();
    // The left operand is the long one in a chain, and the right one mostly settles the question.
    let is_open = |of_right: &DataType| match operator {
        _ if has_narrowed => true,
        Plus | Minus => of_right.is_decimal() || of_right.is_unsigned_integer(),
        _ => !of_right.is_floating(),
    };
    let of_right = right.get_type(schema).ok().filter(is_open);
    let Some((of_left, of_right)) = of_right.and_then(|known| Some((left.get_type(schema).ok()?, known)))
    else {
        return Ok((binary_expr(left, operator, right), None));
    };
    let wide = [&left, &right].map(|operand| places_of_wide(operand, schema));
    let is_exact = is_exact(&of_left) && is_exact(&of_right);
    let mut narrow = None;
    if of_left.is_integer() && of_right.is_integer() {
        let is_difference =
            operator == Minus && of_left.is_unsigned_integer() && of_right.is_unsigned_integer();
        let has_difference = operator != Divide && (is_signed(&left) || is_signed(&right));
        narrow = (is_difference || has_difference).then_some(Narrow::Integer(DataType::Int64));
    } else if is_exact && matches!(operator, Plus | Minus) && (has_narrowed || stage == Stage::Planning) {
        narrow = common_places(&mut [&mut left, &mut right], schema)?.map(Narrow::Places);
    }
    let places = |value: &Expr, found: &DataType, added: i32| {
        places_of_wide(value, schema)
            .or_else(|| places_of_average(value, schema))
            .unwrap_or_else(|| places_of_quotient(whole_digits(value, schema) + added, found))
    };
    let is_long_product = operator == Multiply
        && (is_shortened_quotient(&of_left) || is_shortened_quotient(&of_right))
        && scale_of(&of_left).saturating_add(scale_of(&of_right)) > QUOTIENT_SCALE;
    let needs_256_bits = is_long_product || wide != [None, None];
    let is_rounded = is_exact
        && matches!(operator, Multiply | Divide)
        && (needs_256_bits || decimals::is_rounded(&left, operator, &right, schema));
    let rounded_to = is_rounded.then(|| match operator {
        Divide => places(&left, &of_left, added_by_divisor(&right, &of_right)),
        _ => places(&left, &of_left, 0).min(places(&right, &of_right, 0)),
    });
    // The optimizer takes `x % 1` of 256 bits for 0.
    if operator != Modulo || wide == [None, None] {
        open(&mut left, stage, schema)?;
        open(&mut right, stage, schema)?;
    }
    Ok(match rounded_to.filter(|places| needs_256_bits || *places < QUOTIENT_SCALE) {
        Some(places) => {
            (decimals::rounded_widely(left, operator, right, schema)?, Some(Narrow::Places(places)))
        }
        None => (binary_expr(left, operator, right), narrow),
    })
}

/// Prepares the values of which a part returns one.
fn choice(mut values: Vec<&mut Expr>, is_ifnull: bool, schema: &DFSchema) -> EngineResult<Option<Narrow>> {
    values.retain(|value| !value.as_literal().is_some_and(|literal| literal.data_type().is_null()));
    let mut types = Vec::new();
    for value in &values {
        match value.get_type(schema)? {
            found if is_exact(&found) || found.is_floating() => types.push(found),
            _ => return Ok(None),
        }
    }
    let (constants, others): (Vec<_>, Vec<_>) =
        values.iter().zip(&types).partition(|(value, _)| value.as_literal().is_some());
    let has_decimal = types.iter().any(DataType::is_decimal);
    // The engine would round a float to the places of a decimal, and fail for NaN.
    let is_float = others.iter().any(|(_, found)| found.is_floating())
        || (!has_decimal && types.iter().any(DataType::is_floating));
    let numbers: Vec<f64> = constants.iter().filter_map(|(value, _)| constant(value)).collect();
    let only_type =
        others.first().map(|(_, first)| *first).filter(|first| others.iter().all(|it| it.1 == *first));
    let mut narrow = match only_type {
        _ if is_float => None,
        Some(only) if has_decimal => (only.is_decimal() && numbers.iter().all(|number| fits(*number, only)))
            .then(|| Narrow::Decimal(only.clone())),
        _ if has_decimal => None,
        _ if !types.contains(&DataType::UInt64) => Some(Narrow::Integer(DataType::Int64)),
        _ => (others.iter().all(|it| it.1.is_unsigned_integer())
            && numbers.iter().all(|number| *number >= 0.0))
        .then_some(Narrow::Integer(DataType::UInt64)),
    };
    if !is_float && let Some(places) = common_places(&mut values, schema)? {
        narrow = Some(Narrow::Places(places));
        values
            .iter_mut()
            .filter(|value| is_float_constant(value))
            .for_each(|value| convert(value, &WIDE_QUOTIENT));
    }
    // `ifnull` of the engine makes a float of these.
    let mixes_signs =
        is_ifnull && types.contains(&DataType::UInt64) && types.iter().any(DataType::is_signed_integer);
    for value in values {
        unwrap(value);
        match value.get_type(schema)? {
            found if is_float && found.is_decimal() => convert(value, &DataType::Float64),
            _ if mixes_signs => convert(value, &WHOLE_DECIMAL),
            _ => {}
        }
    }
    Ok(narrow)
}

/// The places of a sum of values, or of a choice among them, if that needs 256 bits. Then ordinary quotients among them get these bits.
fn common_places(values: &mut [&mut Expr], schema: &DFSchema) -> EngineResult<Option<i8>> {
    let types = values.iter().map(|value| value.get_type(schema)).collect::<EngineResult<Vec<_>>>()?;
    let has_wide = values.iter().any(|value| places_of_wide(value, schema).is_some());
    if !has_wide && !types.iter().any(is_quotient) {
        return Ok(None);
    }
    let (mut whole, mut exact_places) = (0, 0);
    for (value, found) in values.iter().zip(&types).filter(|(_, found)| !is_quotient(found)) {
        whole = whole.max(whole_digits(value, schema));
        if places_of_wide(value, schema).is_none() {
            exact_places = exact_places.max(scale_of(found));
        }
    }
    if !has_wide && whole <= ORDINARY {
        return Ok(None);
    }
    for (value, from) in values.iter_mut().zip(types) {
        if is_quotient(&from) && Narrow::of(value).is_none() {
            replace(value, |quotient| Widen { from, to: WIDE_QUOTIENT }.call(quotient));
        }
    }
    Ok(Some(places_beside(whole).max(exact_places)))
}

/// Compares with 256 bits if 38 digits cannot hold both the largest operand and the places of the finest.
fn compare_exactly(part: &mut Expr, schema: &DFSchema) -> EngineResult<()> {
    let mut operands = compared(part);
    let (mut whole, mut scale, mut has_decimal, mut has_wide) = (0, 0, false, false);
    for operand in &mut operands {
        has_wide |= places_of_wide(operand, schema).is_some();
        unwrap(operand);
    }
    for operand in &operands {
        let found = operand.get_type(schema)?;
        if is_float_constant(operand) {
            scale = scale.max(COMPARED_SCALE);
        } else if !(is_exact(&found) || (has_wide && found.is_decimal())) {
            return Ok(());
        }
        (scale, has_decimal) = (scale.max(scale_of(&found)), has_decimal || found.is_decimal());
    }
    if has_decimal {
        whole = operands.iter().map(|operand| whole_digits(operand, schema)).fold(whole, i32::max);
    }
    if has_wide || whole + i32::from(scale) > DIGITS {
        let common =
            DataType::Decimal256(DECIMAL128_MAX_PRECISION + scale.min(DIGITS as i8).unsigned_abs(), scale);
        operands.into_iter().for_each(|operand| convert(operand, &common));
    }
    Ok(())
}

/// The places of a part that is an average of decimals.
fn places_of_average(part: &Expr, schema: &DFSchema) -> Option<i8> {
    let value = match part {
        Expr::AggregateFunction(call) if call.func.name() == "avg" => call.params.args.first()?,
        Expr::WindowFunction(call) if call.fun.name() == "avg" => call.params.args.first()?,
        _ => return None,
    };
    let found = value.get_type(schema).ok().filter(DataType::is_decimal)?;
    places_of_wide(value, schema).or_else(|| Some(places_of_quotient(whole_digits(value, schema), &found)))
}

/// Lets a cast take a value as it was computed.
fn converted_directly(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    if let Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) = &mut part {
        let has_same_text =
            matches!(Narrow::of(expr), Some(Narrow::Integer(_))) && field.data_type().is_string();
        if has_same_text || field.data_type().is_numeric() {
            unwrap(expr);
        }
    } else if let Some(Widen { from, to }) = Widen::of(&part)
        && let Expr::ScalarFunction(call) = &part
        && let [value] = call.args.as_slice()
        && Narrow::of(value).is_some()
        && to.is_decimal()
        && value.get_type(schema)? == *from
    {
        return Ok(computed(value).clone());
    }
    Ok(part)
}

/// Gives an operand the type in which it was computed. While it is planned, that is a conversion which the analysis removes.
fn open(operand: &mut Expr, stage: Stage, schema: &DFSchema) -> EngineResult<()> {
    if stage == Stage::Analysis {
        unwrap(operand);
    } else if Narrow::of(operand).is_some() {
        let widen = Widen { from: operand.get_type(schema)?, to: computed(operand).get_type(schema)? };
        replace(operand, |narrowed| widen.call(narrowed));
    }
    Ok(())
}

/// Moves a narrowing out of an alias. The planner puts one around a function that is called by its second name, such as `ifnull`.
fn narrowed_last(operand: Expr) -> Expr {
    let Expr::Alias(mut alias) = operand else { return operand };
    let Some(narrow) = Narrow::of(&alias.expr).cloned() else { return Expr::Alias(alias) };
    unwrap(&mut alias.expr);
    narrow.call(Expr::Alias(alias))
}

/// A value before it was narrowed.
fn computed(mut value: &Expr) -> &Expr {
    while Narrow::of(value).is_some()
        && let Expr::ScalarFunction(call) = value
        && let [inner] = call.args.as_slice()
    {
        value = inner;
    }
    value
}

fn unwrap(value: &mut Expr) {
    while Narrow::of(value).is_some()
        && let Expr::ScalarFunction(call) = value
        && let Some(inner) = call.args.pop()
    {
        *value = inner;
    }
}

/// Casts a value. A float constant is converted by its digits.
fn convert(value: &mut Expr, to: &DataType) {
    let by_digits = is_float_constant(value) && to.is_decimal();
    replace(value, |value| cast(if by_digits { Digits.call(value) } else { value }, to.clone()));
}

/// The places that a value of 256 bits is narrowed to.
fn places_of_wide(value: &Expr, schema: &DFSchema) -> Option<i8> {
    let Some(Narrow::Places(places)) = Narrow::of(value) else { return None };
    matches!(computed(value).get_type(schema), Ok(DataType::Decimal256(..))).then_some(*places)
}

/// Whether a value is a signed integer that was computed from unsigned ones.
fn is_signed(value: &Expr) -> bool {
    Narrow::of(value) == Some(&Narrow::Integer(DataType::Int64))
}

/// Whether a type is an exact number of at most 38 digits, or that of a parameter.
fn is_exact(found: &DataType) -> bool {
    found.is_integer() || matches!(found, DataType::Decimal128(..) | DataType::Null)
}

fn is_float_constant(value: &Expr) -> bool {
    matches!(value, Expr::Literal(ScalarValue::Float64(Some(_)), _))
}

/// Whether a decimal holds all digits of a constant.
fn fits(number: f64, decimal: &DataType) -> bool {
    let places = number.to_string().split_once('.').map_or(0, |(_, fraction)| fraction.len());
    digits_of(number) <= whole_digits_of_type(decimal) && places as i64 <= scale_of(decimal).into()
}

impl Kernel for Narrow {
    const NAME: &'static str = "narrow";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, argument: &DataType) -> DataType {
        match (self, argument) {
            (Self::Integer(to), DataType::Decimal128(_, 0))
            | (Self::Decimal(to), DataType::Decimal128(..)) => to.clone(),
            (Self::Places(places), DataType::Decimal256(_, scale)) => {
                DataType::Decimal128(DECIMAL128_MAX_PRECISION, *places.min(scale))
            }
            _ => argument.clone(),
        }
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let to = self.return_type(values.data_type());
        decimals::narrowed(values, &to).map_err(|cause| match self {
            Self::Integer(_) => ArrowError::ArithmeticOverflow(format!(
                "a result of unsigned integers does not fit {to}; cast an operand to DECIMAL(20, 0) or DOUBLE"
            ))
            .into(),
            _ => cause,
        })
    }
}
