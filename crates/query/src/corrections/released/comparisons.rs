//! Drops the casts in comparisons with constants that `DataFusion` 55 dropped, and version 56 keeps.
//!
//! So `CAST(big AS INT) > 0` does not fail for a large value. In the first revision, `CAST(price AS INT) = 19` is false for 19.25.

use arrow::datatypes::DataType;
use datafusion::{
    common::{DFSchema, ScalarValue},
    logical_expr::{
        BinaryExpr, Cast, Expr, ExprSchemable, Operator, TryCast, binary_expr, lit, simplify::SimplifyContext,
    },
    logical_expr_common::casts::{
        is_supported_type, is_timestamp_precision_narrowing_cast, try_cast_literal_to_type,
    },
    optimizer::simplify_expressions::ExprSimplifier,
};

use crate::corrections::scalar::{is_comparison, varies};

/// Whether a cast from one type to another is dropped.
type IsDropped = fn(&DataType, &DataType) -> bool;

/// Returns `None` unless a part is such a comparison.
pub(in crate::corrections) fn without_casts(
    part: &Expr,
    schema: &DFSchema,
    is_dropped: IsDropped,
) -> Option<Expr> {
    let compare = |value: &Expr, operator, bound: &Expr| {
        let (value, mut bounds) = uncast(value, std::slice::from_ref(bound), schema, is_dropped)?;
        Some(binary_expr(value, operator, lit(bounds.pop()?)))
    };
    match part {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            compare(left, *op, right).or_else(|| compare(right, op.swap()?, left))
        }
        Expr::InList(test) => {
            let (value, items) = uncast(&test.expr, &test.list, schema, is_dropped)?;
            Some(value.in_list(items.into_iter().map(lit).collect(), test.negated))
        }
        Expr::Between(range) => {
            let low = compare(&range.expr, Operator::GtEq, &range.low);
            let high = compare(&range.expr, Operator::LtEq, &range.high);
            if low.is_none() && high.is_none() {
                return None;
            }
            let written =
                |operator, bound: &Expr| binary_expr((*range.expr).clone(), operator, bound.clone());
            let is_within = low
                .unwrap_or_else(|| written(Operator::GtEq, &range.low))
                .and(high.unwrap_or_else(|| written(Operator::LtEq, &range.high)));
            Some(if range.negated { !is_within } else { is_within })
        }
        _ => None,
    }
}

/// Removes the casts around a value as long as the constants that it is compared with can get its earlier type. `None` if none is removed.
fn uncast(
    mut value: &Expr,
    compared: &[Expr],
    schema: &DFSchema,
    is_dropped: IsDropped,
) -> Option<(Expr, Vec<ScalarValue>)> {
    let mut items = None;
    while let Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) = value
        && varies(expr)
        && let Ok(from) = expr.get_type(schema)
        && is_dropped(&from, field.data_type())
        && is_supported_type(&from)
        && is_supported_type(field.data_type())
        && !is_timestamp_precision_narrowing_cast(&from, field.data_type())
        && let Some(present) = items.clone().or_else(|| constants(compared))
        && let Some(converted) =
            present.iter().map(|item| try_cast_literal_to_type(item, &from)).collect::<Option<Vec<_>>>()
    {
        (value, items) = (expr, Some(converted));
    }
    items.map(|items| (value.clone(), items))
}

/// The values of some expressions, if none of them needs a row.
pub(in crate::corrections) fn constants(values: &[Expr]) -> Option<Vec<ScalarValue>> {
    values.iter().map(constant).collect()
}

/// The value of an expression that needs no row.
pub(in crate::corrections) fn constant(value: &Expr) -> Option<ScalarValue> {
    match value {
        Expr::Literal(constant, _) => Some(constant.clone()),
        _ if varies(value) => None,
        _ => {
            let simplifier = ExprSimplifier::new(SimplifyContext::builder().build());
            simplifier.simplify(value.clone()).ok()?.as_literal().cloned()
        }
    }
}
