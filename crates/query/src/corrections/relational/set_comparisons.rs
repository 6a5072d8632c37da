//! Lets `ALL` and `ANY` compare two computed columns of one name, as in `HAVING sum(x) >= ALL (SELECT sum(x) FROM t GROUP BY k)`.
//!
//! The engine makes a join of the subquery, in which it cannot tell these columns apart. Here the inner one gets a name of its own.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TreeNode},
    logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder},
};

use super::Rewritten;

/// Must come after the rules that look for the expression which a subquery selects.
pub(super) fn rename_columns(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    if !matches!(plan, LogicalPlan::Filter(_)) {
        return Ok(Transformed::no(plan));
    }
    plan.map_expressions(|condition| {
        condition.transform_up(|mut part| {
            let Expr::SetComparison(test) = &mut part else { return Ok(Transformed::no(part)) };
            let rows = &mut test.subquery.subquery;
            // A column of a table is told apart by that table.
            let Some(column @ (None, _)) = rows.schema().iter().next() else {
                return Ok(Transformed::no(part));
            };
            let renamed = Expr::from(column).alias("#compared");
            *rows = Arc::new(LogicalPlanBuilder::from(rows.clone()).project([renamed])?.build()?);
            Ok(Transformed::yes(part))
        })
    })
}
