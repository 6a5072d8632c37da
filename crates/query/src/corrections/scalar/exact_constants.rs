//! Makes decimals of the constants beside a decimal, if the type that the engine chooses would not hold all digits of both. This begins
//! with the fourth revision.

use std::collections::BTreeSet;

use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::{
    common::{DFSchema, ScalarValue, plan_err},
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Cast, Expr, ExprSchemable,
        Operator::{Divide, Minus, Modulo, Multiply, Plus},
        TryCast, cast, lit,
    },
};

use super::{
    alternatives, compared,
    constants::{Digits, INTEGER},
    decimals::{COMPARED_SCALE, digits_of},
    long_numbers::{DOUBLE_DIGITS, LongNumber},
    mixed_numbers::{Operand, Use, arguments, has, parts},
};
use crate::corrections::Rules;

/// Converts the constants among the operands of a part that is not coerced yet.
pub(super) fn as_decimals(mut part: Expr, schema: &DFSchema, rules: Rules) -> EngineResult<Expr> {
    match &mut part {
        Expr::Negative(value) => return Ok(LongNumber::of(value).map(LongNumber::negated).unwrap_or(part)),
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            let converted = LongNumber::of(expr).and_then(|number| match field.data_type() {
                to if to.is_floating() || *to == DataType::Boolean => Some(number.as_double()),
                to if to.is_decimal() => number.as_decimal().or_else(|| Some(lit(number.text()))),
                to => number.as_decimal().filter(|_| to.is_integer()),
            });
            if let Some(converted) = converted {
                **expr = converted;
            }
        }
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: op @ (Plus | Minus | Multiply | Divide | Modulo),
            right,
        }) => {
            // A product or a quotient could need more places than a decimal has.
            let keeps_places = !matches!(op, Multiply | Divide);
            in_arithmetic(left, right, keeps_places, schema, rules);
            in_arithmetic(right, left, keeps_places, schema, rules);
        }
        Expr::WindowFunction(call) if ["lag", "lead"].contains(&call.fun.name()) => {
            if let [value, _, default] = call.params.args.as_mut_slice()
                && value.get_type(schema).is_ok_and(|found| found.is_decimal())
            {
                make_decimal(default);
            }
        }
        _ => {}
    }
    unite(compared(&mut part), Use::Compared, schema)?;
    let has_items = matches!(&part, Expr::ScalarFunction(call)
        if call.name().starts_with("array_") || ["make_array", "nvl2"].contains(&call.name()));
    // The second argument of `nullif` is not returned.
    let only_compares = matches!(&part, Expr::ScalarFunction(call)
        if call.name() == "nullif" && call.args.iter().all(|value| LongNumber::of(value).is_none()));
    if has_items || !(only_compares || alternatives(&part).is_empty()) {
        unite(arguments(&mut part), Use::Returned, schema)?;
    }
    Ok(part)
}

/// Leaves a long divisor a double, because the places of a decimal quotient could all be 0.
pub(super) fn divisor(divisor: Expr) -> Expr {
    LongNumber::of(&divisor).map(|number| number.as_double()).unwrap_or(divisor)
}

/// The decimal type that holds all operands, if their floats are constants, and the engine's type would not do.
///
/// # Errors
/// A constant has already lost digits.
pub(super) fn exact_type(
    operands: &[Operand],
    usage: Use,
    is_needed: bool,
) -> EngineResult<Option<DataType>> {
    let (mut constants, mut decimals, mut all) = (Digits::default(), Digits::default(), Digits::default());
    let mut is_indirect = false;
    for operand in operands {
        let Some(digits) = operand.constants.or_else(|| digits_in(&operand.given)) else { return Ok(None) };
        all = all.and(digits);
        if operand.constants.is_some() {
            constants = constants.and(digits);
        }
        if has(&operand.given, DataType::is_decimal) {
            decimals = decimals.and(digits);
        }
        is_indirect |= operand.constants.is_some() && !operand.is_literal;
    }
    let has_decimal = decimals.count() > 0;
    let is_lost = |it: &Operand| !it.is_literal && it.constants.is_some_and(|digits| digits.is_rounded);
    // A short decimal is compared with it as with any float.
    let needs_digits = is_needed || usage == Use::Returned || decimals.count() > DOUBLE_DIGITS;
    if has_decimal && needs_digits && operands.iter().any(is_lost) {
        return refuse_rounded();
    }
    let places = decimals.places.max(COMPARED_SCALE.unsigned_abs().into());
    let is_too_short = match is_indirect {
        true => decimals.count() > DOUBLE_DIGITS,
        false => {
            constants.places > places
                || constants.whole > decimals.whole.max(DOUBLE_DIGITS)
                || decimals.whole.max(constants.whole) + places > DECIMAL128_MAX_PRECISION.into()
        }
    };
    let is_needed = is_needed
        || match usage {
            Use::Compared => has_decimal && is_too_short,
            // As floats, they would round the decimal.
            Use::Returned => {
                let room = decimals.whole.min(usize::from(DECIMAL128_MAX_PRECISION).saturating_sub(places));
                decimals.count() > DOUBLE_DIGITS
                    && (constants.places > places || constants.whole > room.max(DOUBLE_DIGITS))
            }
        };
    let has_nested = operands.iter().any(|it| it.constants.is_some() && it.given.is_nested());
    if !is_needed || !constants.is_written || has_nested || (is_indirect && usage == Use::Returned) {
        return Ok(None);
    }
    if is_indirect {
        // Only then is a double converted by its digits.
        all.places = all.places.max(places);
    }
    Ok(match all.decimal() {
        // Sums of a result need room.
        Some(DataType::Decimal128(_, scale)) if usage == Use::Returned => {
            Some(DataType::Decimal128(DECIMAL128_MAX_PRECISION, scale))
        }
        other => other,
    })
}

/// The error for a constant that cannot be converted, and would round a decimal or be rounded itself.
pub(super) fn refuse_rounded<T>() -> EngineResult<T> {
    plan_err!(
        "a constant with a point or an exponent is a DOUBLE here, which would lose digits beside a decimal; cast the constant, as in `CAST(0.5 AS DECIMAL(38, 18))`, or cast the decimal to DOUBLE"
    )
}

/// The digits of an exact number, or of those in a list. `None` for other types.
pub(super) fn digits_in(given: &DataType) -> Option<Digits> {
    match (given, parts(given)) {
        (DataType::Decimal128(digits, scale) | DataType::Decimal256(digits, scale), _) => {
            let places = usize::try_from(*scale).ok()?;
            Some(Digits { whole: usize::from(*digits).checked_sub(places)?, places, ..Digits::default() })
        }
        (DataType::Null, _) => Some(Digits::default()),
        (_, [item]) => digits_in(item.data_type()),
        _ => given.is_integer().then_some(INTEGER),
    }
}

/// Whether a double would round some values of a type.
pub(super) fn is_long_decimal(given: &DataType) -> bool {
    given.is_decimal() && digits_in(given).is_some_and(|digits| digits.count() > DOUBLE_DIGITS)
}

fn in_arithmetic(operand: &mut Expr, other: &Expr, keeps_places: bool, schema: &DFSchema, rules: Rules) {
    let converted = LongNumber::of(operand).and_then(|number| match other.get_type(schema).ok()? {
        // Exact arithmetic needs its digits. The engine makes the same double of it later.
        found if found.is_floating() && rules.revision.computes_exactly() => None,
        found if found.is_floating() && LongNumber::of(other).is_none() => Some(number.as_double()),
        found if found.is_decimal() && keeps_places && !number.is_whole && number.has_extra_digits() => {
            number.as_decimal()
        }
        _ => None,
    });
    if let Some(converted) = converted {
        *operand = converted;
    }
}

/// Converts the constants among some values that get one type.
fn unite(mut values: Vec<&mut Expr>, usage: Use, schema: &DFSchema) -> EngineResult<()> {
    in_structs(&mut values, schema);
    let (mut members, mut operands, mut has_list) = (Vec::new(), Vec::new(), false);
    for value in values {
        // The engine reports types that do not fit.
        let Ok(operand) = Operand::of(value, schema) else { return Ok(()) };
        let is_list = operand.constants.is_some()
            && matches!(&*value, Expr::ScalarFunction(call) if call.name() == "make_array");
        match (is_list, value) {
            (true, Expr::ScalarFunction(list)) => {
                has_list = true;
                for item in &mut list.args {
                    operands.push(Operand::of(before_cast(item), schema)?);
                    members.push((item, true));
                }
            }
            (_, value) => {
                members.push((value, operand.constants.is_some()));
                operands.push(operand);
            }
        }
    }
    let numbers = || members.iter().filter_map(|(value, _)| LongNumber::of(value));
    let is_exact = numbers().any(|number| number.is_whole || number.has_extra_digits());
    let decimals = || operands.iter().filter(|operand| has(&operand.given, DataType::is_decimal));
    let has_decimal = decimals().next().is_some();
    let is_needed = (has_decimal && numbers().next().is_some())
        || (is_exact && usage == Use::Compared)
        || (has_list && decimals().any(|operand| has(&operand.given, is_long_decimal)));
    let has_float = operands.iter().any(|operand| operand.has_float() && operand.constants.is_none());
    let common = exact_type(&operands, usage, is_needed)?;
    for (value, is_constant) in members {
        let number = LongNumber::of(value);
        *value = match (&common, number) {
            (Some(common), _) if is_constant => converted(before_cast(value), common, schema)?,
            (None, Some(number)) if has_float => number.as_double(),
            (None, Some(number)) if has_decimal && !number.is_whole => {
                match (number.has_extra_digits(), usage) {
                    (true, _) => return refuse_rounded(),
                    // It is beyond the decimal, such as 1e300, so they can be compared as floats.
                    (false, Use::Compared) if operands.len() == 2 => {
                        cast(number.as_double(), DataType::Float64)
                    }
                    (false, _) => number.as_double(),
                }
            }
            _ => continue,
        };
    }
    Ok(())
}

/// Converts the constant fields of structs that meet a long decimal, as in `(amount, id) IN ((0.5, 1))`.
fn in_structs(values: &mut [&mut Expr], schema: &DFSchema) {
    let is_struct = |value: &Expr| matches!(value, Expr::ScalarFunction(call) if ["struct", "named_struct"].contains(&call.name()));
    if !values.iter().any(|value| is_struct(value)) {
        return;
    }
    let types: Vec<DataType> =
        values.iter().map(|it| it.get_type(schema).unwrap_or(DataType::Null)).collect();
    let long: BTreeSet<&String> = types
        .iter()
        .flat_map(parts)
        .filter(|it| is_long_decimal(it.data_type()))
        .map(|it| it.name())
        .collect();
    for (value, own) in values.iter_mut().zip(&types).filter(|(value, _)| is_struct(value)) {
        let Expr::ScalarFunction(call) = &mut **value else { continue };
        let names = usize::from(call.name() == "named_struct");
        for (member, field) in call.args.iter_mut().skip(names).step_by(names + 1).zip(parts(own)) {
            if long.contains(field.name()) {
                make_decimal(member);
            }
        }
    }
}

/// Makes the shortest decimal of a written double, if there is one.
fn make_decimal(value: &mut Expr) {
    let text = text_of(value);
    let exact = text
        .and_then(|text| ScalarValue::from(text.as_str()).cast_to(&Digits::of_text(&text).decimal()?).ok());
    if let Some(exact) = exact {
        *value = lit(exact);
    }
}

/// An item of a list of constants without the cast that has made a double of it.
fn before_cast(item: &Expr) -> &Expr {
    if let Expr::Cast(cast) = item { &cast.expr } else { item }
}

/// A value in a decimal type. A written number is converted by its digits.
pub(super) fn converted(value: &Expr, decimal: &DataType, schema: &DFSchema) -> EngineResult<Expr> {
    match text_of(value) {
        Some(text) => ScalarValue::from(text).cast_to(decimal).map(lit),
        None => value.clone().cast_to(decimal, schema),
    }
}

fn text_of(constant: &Expr) -> Option<String> {
    match constant {
        Expr::Literal(ScalarValue::Float64(double), _) => double.map(digits_of),
        other => LongNumber::of(other).map(|number| number.text().to_owned()),
    }
}
