//! Makes `EXCEPT ALL` and `INTERSECT ALL` count how often a row occurs.
//!
//! The engine plans a join that only asks whether the other side has the row. Here, the copies of each row are numbered on both sides, and
//! the number becomes one more key.

use std::sync::Arc;

use datafusion::{
    common::{Column, NullEquality, tree_node::Transformed},
    error::Result as EngineResult,
    functions_window::expr_fn::row_number,
    logical_expr::{Distinct, Expr, ExprFunctionExt, Join, JoinType, LogicalPlan, LogicalPlanBuilder},
};

use super::Rewritten;

/// Must come after the keys of both sides have got the same types, and before the optimizer makes such joins of other things.
pub(super) fn count_rows(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    let mut join = match plan {
        LogicalPlan::Join(join) if has_all(&join) => join,
        other => return Ok(Transformed::no(other)),
    };
    let columns = join.schema.columns().into_iter().map(Expr::Column);
    let (left_keys, right_keys) = join.on.iter().cloned().unzip();
    let left = number_copies(&mut join.left, left_keys, "#left_copy")?;
    let right = number_copies(&mut join.right, right_keys, "#right_copy")?;
    join.on.push((left, right));
    let numbered = LogicalPlan::Join(join).recompute_schema()?;
    Ok(Transformed::yes(LogicalPlanBuilder::from(numbered).project(columns)?.build()?))
}

/// Whether a join is a set operation whose left side can have a row twice.
fn has_all(join: &Join) -> bool {
    matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
        && join.null_equality == NullEquality::NullEqualsNull
        && !matches!(*join.left, LogicalPlan::Distinct(Distinct::All(_)))
}

/// Adds a column that numbers the rows with the same keys, and returns it.
fn number_copies(rows: &mut Arc<LogicalPlan>, keys: Vec<Expr>, name: &str) -> EngineResult<Expr> {
    let number = row_number().partition_by(keys).build()?.alias(name);
    *rows = Arc::new(LogicalPlanBuilder::from(rows.clone()).window([number])?.build()?);
    Ok(Expr::Column(Column::from_name(name)))
}
