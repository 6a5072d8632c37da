//! A scalar subquery of a column without nulls was taken to be never null, although it can have no row. So the optimizer dropped the
//! `coalesce` around `(SELECT count(*) … GROUP BY …)`, and `IS NULL` was false for it.

use arrow::array::ArrayRef;
use datafusion::{
    common::tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    error::Result as EngineResult,
    logical_expr::{Expr, LogicalPlan},
    optimizer::{OptimizerConfig, OptimizerRule},
};

use crate::corrections::scalar::{contains, kernel::Kernel, map_computed, replace};

/// Comes right before the simplifier.
pub(super) const ASSUME_ROWS: Assumption =
    Assumption { name: "assume_rows", is_wanted: can_lack_row, rewrite: assume_row };

/// Comes right after it. A correlated subquery becomes an outer join, whose nulls were known. The null of any other one fails the query,
/// if it gets into a column.
pub(super) const FORGET_ROWS: Assumption =
    Assumption { name: "forget_rows", is_wanted: is_joined, rewrite: forget_row };

/// A rule of the optimizer that changes whether some parts can be null, and so whether the columns of the operators above can.
#[derive(Debug)]
pub(super) struct Assumption {
    name: &'static str,
    is_wanted: fn(&Expr) -> bool,
    rewrite: fn(Expr) -> Expr,
}

impl OptimizerRule for Assumption {
    fn name(&self) -> &str {
        self.name
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        let mut has_changed = false;
        plan.transform_up_with_subqueries(|mut operator| {
            let mut is_found = false;
            operator.apply_expressions(|expression| {
                is_found |= contains(expression, self.is_wanted);
                Ok(TreeNodeRecursion::Continue)
            })?;
            if is_found {
                let rewrite = |part| Ok(Transformed::yes((self.rewrite)(part)));
                operator = map_computed(operator, |expression| expression.transform_up(rewrite))?.data;
            }
            has_changed |= is_found;
            if has_changed {
                operator.recompute_schema().map(Transformed::yes)
            } else {
                Ok(Transformed::no(operator))
            }
        })
    }
}

fn can_lack_row(part: &Expr) -> bool {
    matches!(part, Expr::ScalarSubquery(rows) if !rows.subquery.schema().field(0).is_nullable() && rows.subquery.min_rows() == 0)
}

fn is_joined(part: &Expr) -> bool {
    let is_correlated =
        |part: &Expr| matches!(part, Expr::ScalarSubquery(rows) if !rows.outer_ref_columns.is_empty());
    NeverNull::of(part).is_some() && contains(part, is_correlated)
}

fn assume_row(mut part: Expr) -> Expr {
    // The simplifier makes `IN (SELECT …)` of a list with one subquery.
    if let Expr::InList(test) = &mut part
        && let [only] = test.list.as_mut_slice()
    {
        replace(only, without_call);
    }
    // The call of an earlier pass makes way for the new one inside it.
    if can_lack_row(&part) { NeverNull.call(part) } else { without_call(part) }
}

fn forget_row(part: Expr) -> Expr {
    if is_joined(&part) { without_call(part) } else { part }
}

fn without_call(part: Expr) -> Expr {
    let is_call = NeverNull::of(&part).is_some();
    match part {
        Expr::ScalarFunction(mut call) if is_call => call.args.remove(0),
        other => other,
    }
}

/// Returns its argument.
#[derive(Debug, PartialEq, Eq, Hash)]
struct NeverNull;

impl Kernel for NeverNull {
    const NAME: &'static str = "as_released";
    const IS_UNNAMED: bool = true;
    const IS_NEVER_NULL: bool = true;

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        Ok(values.clone())
    }
}
