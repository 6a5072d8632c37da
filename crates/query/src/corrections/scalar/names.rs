//! Keeps corrections out of the names of result columns. For the `FILTER` and `ORDER BY` of a call, the engine does not ask functions how
//! they want to be named.

use std::{cmp::Reverse, sync::Arc};

use datafusion::{
    common::tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    error::Result as EngineResult,
    logical_expr::{Expr, LogicalPlan, Projection, binary_expr},
};

use super::{arithmetic, decimals, kernel::Kernel};

/// Renames the columns of a plan that is not analyzed yet, if they show a correction.
pub(crate) fn with_written_names(plan: LogicalPlan) -> EngineResult<LogicalPlan> {
    let schema = plan.schema().clone();
    let is_in_a_name = |text: &str| schema.fields().iter().any(|field| field.name().contains(text));
    if !is_in_a_name(" FILTER (") && !is_in_a_name(" [") {
        return Ok(plan);
    }
    let mut texts: Vec<(String, String)> = Vec::new();
    plan.apply_with_subqueries(|operator| {
        operator.apply_expressions(|expression| {
            for clause in clauses(expression) {
                let written = clause.clone().transform_up(|part| Ok(as_written(part)))?;
                texts.extend(written.transformed.then(|| (clause.to_string(), written.data.to_string())));
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    if texts.is_empty() {
        return Ok(plan);
    }
    // One clause can be a part of another.
    texts.sort_by_key(|(shown, _)| Reverse(shown.len()));
    let columns = schema.iter().map(|(table, field)| {
        let name = texts
            .iter()
            .fold(field.name().clone(), |name, (shown, written)| name.replace(shown.as_str(), written));
        Expr::from((table, field)).alias_qualified(table.cloned(), name)
    });
    Projection::try_new(columns.collect(), Arc::new(plan)).map(LogicalPlan::Projection)
}

/// The filter and the sort keys of an aggregate or a window function.
fn clauses(expression: &Expr) -> Vec<&Expr> {
    let (filter, order) = match expression {
        Expr::Alias(alias) => return clauses(&alias.expr),
        Expr::AggregateFunction(call) => (&call.params.filter, &call.params.order_by),
        Expr::WindowFunction(call) => (&call.params.filter, &call.params.order_by),
        _ => return Vec::new(),
    };
    order.iter().map(|key| &key.expr).chain(filter.as_deref()).collect()
}

/// Undoes what [`super::ChooseTypes`] does while a statement is planned.
fn as_written(part: Expr) -> Transformed<Expr> {
    let Expr::ScalarFunction(call) = &part else { return Transformed::no(part) };
    match (decimals::rounded_operator(&call.func), call.args.as_slice()) {
        (Some(operator), [left, right]) => {
            Transformed::yes(binary_expr(left.clone(), operator, right.clone()))
        }
        (None, [value]) if call.name() == arithmetic::Widen::NAME => Transformed::yes(value.clone()),
        _ => arithmetic::unchecked(part),
    }
}
