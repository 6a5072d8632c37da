//! Corrects aggregates in subqueries with a condition such as `CAST(t AS DATE) = outer.day`.
//!
//! The engine groups by `t` and joins by the date, so the outer row is repeated for each time of its day. Here the date becomes a column.

use std::{collections::BTreeMap, mem, sync::Arc};

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        Column, DFSchema,
        tree_node::{Transformed, TreeNode},
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Expr, ExprSchemable, Filter, LogicalPlan, Operator, Projection,
        utils::{conjunction, split_conjunction_owned},
    },
};

use super::Rewritten;

/// Must come after all rules that add casts or functions to a condition.
pub(super) fn correct(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    if !matches!(plan, LogicalPlan::Aggregate(_)) {
        return Ok(Transformed::no(plan));
    }
    plan.transform_up(|operator| match operator {
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => with_key_columns(filter),
        other => Ok(Transformed::no(other)),
    })
}

fn with_key_columns(filter: Filter) -> Rewritten<LogicalPlan> {
    let (mut terms, mut keys) = (split_conjunction_owned(filter.predicate.clone()), BTreeMap::new());
    for term in &mut terms {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = term else { continue };
        let (key, outer) = if left.contains_outer() { (right, left) } else { (left, right) };
        if outer.contains_outer() && !outer.any_column_refs() && is_computed(key, filter.input.schema()) {
            let name = format!("#{key}");
            let column = Expr::Column(Column::from_name(name.clone()));
            keys.insert(name, mem::replace(key.as_mut(), column));
        }
    }
    if keys.is_empty() {
        return Ok(Transformed::no(LogicalPlan::Filter(filter)));
    }
    let columns: Vec<Expr> = filter.input.schema().iter().map(Expr::from).collect();
    let all = columns.iter().cloned().chain(keys.into_iter().map(|(name, key)| key.alias(name))).collect();
    // A key could fail for the rows that the other conditions leave out.
    let (correlated, own): (Vec<Expr>, Vec<Expr>) = terms.into_iter().partition(Expr::contains_outer);
    let keyed = LogicalPlan::Projection(Projection::try_new(all, selected(filter.input, own)?)?);
    let rows = selected(Arc::new(keyed), correlated)?;
    Ok(Transformed::yes(LogicalPlan::Projection(Projection::try_new(columns, rows)?)))
}

fn selected(rows: Arc<LogicalPlan>, terms: Vec<Expr>) -> EngineResult<Arc<LogicalPlan>> {
    Ok(match conjunction(terms) {
        Some(condition) => Arc::new(LogicalPlan::Filter(Filter::try_new(condition, rows)?)),
        None => rows,
    })
}

/// Whether a key can be equal for rows whose columns differ.
fn is_computed(key: &Expr, columns: &DFSchema) -> bool {
    match key {
        Expr::Column(_) => false,
        Expr::Cast(cast)
            if cast.expr.get_type(columns).is_ok_and(|from| keeps_apart(&from, cast.field.data_type())) =>
        {
            is_computed(&cast.expr, columns)
        }
        _ => key.any_column_refs() && !key.contains_outer(),
    }
}

/// Whether different values are still different after a cast.
fn keeps_apart(from: &DataType, to: &DataType) -> bool {
    use DataType::{Date32, Decimal128, Float32, Float64, Int32, Timestamp};
    match (from, to) {
        (Float32 | Int32, Float64) | (Date32, Timestamp(..)) => true,
        (Timestamp(unit, _), Timestamp(new_unit, _)) => new_unit >= unit,
        (Decimal128(_, scale), Decimal128(_, new_scale)) => new_scale >= scale,
        _ if from.is_integer() => to.is_integer() || to.is_string() || matches!(to, Decimal128(_, 0..)),
        _ => from.is_string() && to.is_string(),
    }
}
