//! Compares a `float32` with a constant at 32 bits. The engine widens the `float32`, so a stored 0.1 would be greater than 0.1.

use arrow::datatypes::DataType;
use datafusion::{
    common::{DFSchema, ScalarValue, tree_node::Transformed},
    logical_expr::{Expr, ExprSchemable, cast},
};

use super::{Rewritten, alternatives, compared, long_numbers::LongNumber, replace};
use crate::corrections::Rules;

/// The functions that compare their first argument, or its items, with another one.
pub(super) const SEARCHES: [&str; 8] = [
    "nullif",
    "array_has",
    "array_has_any",
    "array_has_all",
    "array_position",
    "array_positions",
    "array_remove",
    "array_remove_all",
];

/// Rounds the constants that a part compares with a `float32`. Its operands are not coerced yet, so a cast in them was written.
pub(super) fn narrow(mut part: Expr, schema: &DFSchema, rules: Rules) -> Rewritten {
    if let Expr::ScalarFunction(call) = &mut part
        && SEARCHES.contains(&call.name())
        && call.args.iter().any(|value| alternatives(value).is_empty() && is_float32(value, schema, rules))
    {
        call.args.iter_mut().for_each(round);
        return Ok(Transformed::yes(part));
    }
    let (constants, others): (Vec<_>, Vec<_>) =
        compared(&mut part).into_iter().partition(|operand| is_constant(operand));
    let has_double = constants.iter().any(|value| {
        LongNumber::of(value).is_some() || matches!(value, Expr::Literal(ScalarValue::Float64(_), _))
    });
    if !has_double || others.is_empty() || !others.iter().all(|value| is_float32(value, schema, rules)) {
        return Ok(Transformed::no(part));
    }
    constants.into_iter().for_each(round);
    // This rounds the constant in `coalesce(x, 0.1)`, too.
    for choice in others.into_iter().filter(|value| !alternatives(value).is_empty()) {
        replace(choice, |choice| cast(choice, DataType::Float32));
    }
    Ok(Transformed::yes(part))
}

fn is_constant(value: &Expr) -> bool {
    value.as_literal().is_some() || LongNumber::of(value).is_some()
}

/// Whether all values that an expression can return are `float32`, lists of them, constants, or decimals beside a `float32`.
fn is_float32(value: &Expr, schema: &DFSchema, rules: Rules) -> bool {
    let mut choices = alternatives(value);
    choices.retain(|choice| !is_constant(choice));
    let is_decimal = |choice: &&Expr| choice.get_type(schema).is_ok_and(|found| found.is_decimal());
    if rules.revision.keeps_floats() && !choices.iter().all(is_decimal) {
        choices.retain(|choice| !is_decimal(choice));
    }
    if !choices.is_empty() {
        return choices.into_iter().all(|choice| is_float32(choice, schema, rules));
    }
    match value.get_type(schema) {
        Ok(DataType::List(item) | DataType::FixedSizeList(item, _)) => *item.data_type() == DataType::Float32,
        found => matches!(found, Ok(DataType::Float32)),
    }
}

/// Rounds a double to the nearest `float32`, unless that is infinity or zero. Its type stays.
fn round(constant: &mut Expr) {
    if let Some(number) = LongNumber::of(constant) {
        *constant = number.as_double();
    }
    match constant {
        Expr::Literal(ScalarValue::Float64(Some(value)), _) => {
            let rounded = *value as f32;
            if rounded.is_finite() && rounded != 0.0 {
                *value = rounded.into();
            }
        }
        Expr::ScalarFunction(list) if list.name() == "make_array" => list.args.iter_mut().for_each(round),
        _ => {}
    }
}
