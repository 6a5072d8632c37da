//! Tells from the types of its columns whether an expression can have a quotient that 128 bits do not hold.

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        DFSchema, ScalarValue,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{Expr, ExprSchemable, Operator},
};

use super::{
    alternatives, contains,
    decimals::{has_places_of_quotient, is_rounded_call, rounded_operator, scale_of},
};

/// The digits of the largest integer.
const INTEGER_DIGITS: i32 = 20;

/// Whether a part of an expression whose types are chosen can be too large for the type of a quotient. The whole does not count,
/// because it must fit its type anyway.
pub(in crate::corrections) fn can_outgrow(expression: &Expr, schema: &DFSchema) -> EngineResult<bool> {
    let mut found = false;
    if contains(expression, is_rounded_call) {
        operand_digits(expression, schema, &mut found)?;
    }
    Ok(found)
}

fn operand_digits(part: &Expr, schema: &DFSchema, found: &mut bool) -> EngineResult<Vec<i32>> {
    let mut digits = Vec::new();
    part.apply_children(|operand| {
        digits.push(whole_digits(operand, schema, found)?);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(digits)
}

/// The most digits that a part can have before the point.
fn whole_digits(part: &Expr, schema: &DFSchema, found: &mut bool) -> EngineResult<i32> {
    let (operands, data_type) = (operand_digits(part, schema, found)?, part.get_type(schema)?);
    let declared = match data_type {
        DataType::Decimal128(digits, scale) | DataType::Decimal256(digits, scale) => {
            i32::from(digits) - i32::from(scale)
        }
        DataType::Int32 => INTEGER_DIGITS / 2,
        DataType::Boolean | DataType::Null => 1,
        _ if data_type.is_integer() => INTEGER_DIGITS,
        _ => i32::from(i16::MAX),
    };
    let largest = operands.iter().copied().max().unwrap_or(declared);
    let of_operator = |operator: Operator, right: &Expr| -> EngineResult<i32> {
        Ok(match (operator, operands.as_slice()) {
            (Operator::Divide, [left, _]) => left + i32::from(scale_of(&right.get_type(schema)?)),
            (Operator::Multiply, [left, right]) => left + right,
            _ => largest + 1,
        })
    };
    let digits = match part {
        Expr::Literal(ScalarValue::Int64(Some(number)), _) => of_number(*number as f64),
        Expr::Literal(ScalarValue::Float64(Some(number)), _) => return Ok(of_number(*number)),
        Expr::BinaryExpr(both) => of_operator(both.op, &both.right)?,
        Expr::ScalarFunction(call) => match (rounded_operator(&call.func), call.args.as_slice()) {
            (Some(operator), [_, right]) => of_operator(operator, right)?,
            _ if call.name() == "abs" || !alternatives(part).is_empty() => largest,
            _ => declared,
        },
        Expr::Cast(_) | Expr::Case(_) | Expr::Negative(_) => largest,
        _ => declared,
    };
    *found |= digits > declared && has_places_of_quotient(&data_type);
    Ok(if has_places_of_quotient(&data_type) { digits } else { digits.min(declared) })
}

fn of_number(number: f64) -> i32 {
    number.abs().max(1.0).log10() as i32 + 1
}
