//! Writes out what nulls mean for `IN (SELECT …)`.
//!
//! The query engine makes a join of it, which only says whether the value was found (DataFusion 55.3). But if it was not, and there is a
//! null on either side, the result is unknown. The engine only knows that for a plain `WHERE column NOT IN (SELECT …)`.

use std::sync::Arc;

use datafusion::{
    common::{
        Column, ScalarValue,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Expr, LogicalPlan, LogicalPlanBuilder, Operator, Subquery,
        expr::{Exists, InSubquery},
        lit,
    },
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
};

use crate::{Error, corrections::separate_lists::map_terms, error::passed_on};

/// Must come before the rule that makes joins of subqueries. The engine only supports them in filters.
#[derive(Debug)]
pub(crate) struct NullSubqueries;

impl OptimizerRule for NullSubqueries {
    fn name(&self) -> &str {
        "null_subqueries"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        if !matches!(plan, LogicalPlan::Filter(_)) {
            return Ok(Transformed::no(plan));
        }
        let change =
            |term| if is_plain_exclusion(&term) { Ok(Transformed::no(term)) } else { in_filter(term) };
        plan.map_expressions(|condition| map_terms(condition, &change))
    }
}

/// Names the columns that have `ANY` or `ALL` with a subquery. The optimizer would rename them, and fail before it says that they are
/// not supported.
pub(super) fn keep_names(plan: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    if !matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_)) {
        return Ok(Transformed::no(plan));
    }
    plan.map_expressions(|value| {
        if matches!(value, Expr::Alias(_) | Expr::GroupingSet(_))
            || !value.exists(|part| Ok(matches!(part, Expr::SetComparison(_))))?
        {
            return Ok(Transformed::no(value));
        }
        let name = value.schema_name().to_string();
        Ok(Transformed::yes(value.alias(name)))
    })
}

/// Whether a term is `column NOT IN (SELECT …)`, with a subquery that is the same for all rows.
fn is_plain_exclusion(term: &Expr) -> bool {
    let (Expr::InSubquery(test), is_negated) = without_not(term) else { return false };
    test.negated != is_negated && test.expr.any_column_refs() && test.subquery.outer_ref_columns.is_empty()
}

fn without_not(term: &Expr) -> (&Expr, bool) {
    match term {
        Expr::Not(negated) => (negated, true),
        other => (other, false),
    }
}

/// Rewrites a condition for which false and unknown are the same.
fn in_filter(condition: Expr) -> EngineResult<Transformed<Expr>> {
    condition.transform_down(|part| match part {
        Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, .. }) => Ok(Transformed::no(part)),
        Expr::InSubquery(InSubquery { negated: false, .. }) => Ok(skipping(Transformed::no(part))),
        other => anywhere(other).map(skipping),
    })
}

/// Rewrites each `IN (SELECT …)` in an expression.
fn anywhere(expression: Expr) -> EngineResult<Transformed<Expr>> {
    expression.transform_down(|part| match part {
        // An earlier pass can have written this.
        Expr::IsTrue(ref test) if matches!(**test, Expr::InSubquery(InSubquery { negated: false, .. })) => {
            Ok(skipping(Transformed::no(part)))
        }
        Expr::InSubquery(test) => Ok(skipping(Transformed::yes(written_out(test)?))),
        other => Ok(Transformed::no(other)),
    })
}

/// Keeps a walk from entering an expression.
fn skipping(expression: Transformed<Expr>) -> Transformed<Expr> {
    Transformed { tnr: TreeNodeRecursion::Jump, ..expression }
}

/// The same test with conditions that are never unknown: the value was found, or else a null could stand for it.
fn written_out(InSubquery { expr: value, subquery, negated }: InSubquery) -> EngineResult<Expr> {
    // The join has no row for an aggregate of no rows, although `count` is 0 then.
    if subquery.subquery.exists(|plan| Ok(is_aggregate_for_each_row(plan)))? {
        let why =
            "a subquery with an aggregate for each row cannot follow this `IN`; compare it with `=` or `<>`";
        return Err(passed_on(Error::Invalid(why.to_owned())));
    }
    let rows = || LogicalPlanBuilder::from(subquery.subquery.clone());
    let exists = |rows: LogicalPlanBuilder| -> EngineResult<Expr> {
        // Without a condition, the join pairs each row with all of these.
        let rows = if subquery.outer_ref_columns.is_empty() { rows.limit(0, Some(1))? } else { rows };
        Ok(Expr::Exists(Exists::new(
            Subquery { subquery: Arc::new(rows.build()?), ..subquery.clone() },
            false,
        )))
    };
    // The analyzer has checked that there is one column.
    let item = Expr::Column(Column::from(subquery.subquery.schema().qualified_field(0)));
    let has_null = exists(rows().filter(item.is_null())?)?.or(value.clone().is_null().and(exists(rows())?));
    let found = Expr::InSubquery(InSubquery::new(value, subquery, false)).is_true();
    let is_in = found.or(has_null.and(lit(ScalarValue::Boolean(None))));
    Ok(if negated { !is_in } else { is_in })
}

/// Whether an operator makes one row of all rows that belong to a row of the query around it.
fn is_aggregate_for_each_row(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty())
        && !plan.all_out_ref_exprs().is_empty()
}
