//! The mistakes of `DataFusion` 55 that only the queries of the first revision have.

use std::{cmp::Ordering, collections::BTreeSet, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray},
    datatypes::DataType,
};
use datafusion::{
    common::{
        DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode},
    },
    error::Result as EngineResult,
    logical_expr::{
        Aggregate, Case, Expr, ExprSchemable, FetchType, LogicalPlan, LogicalPlanBuilder, Operator, Subquery,
        lit,
        utils::{conjunction, merge_schema, split_conjunction},
    },
};

use crate::corrections::{
    relational::{Rewrites, correlated_columns, is_correlated, map_named, map_own_operators},
    released::summaries::Summary,
    scalar::{contains, kernel::Kernel},
};

/// The last rule of the analyzer.
pub(super) const MISTAKES: Rewrites = Rewrites {
    name: "first_revision",
    rewrites: &[summarize_groups, widen_windows, group_by_keys, join_subqueries],
};

/// The engine computed the right side of `AND` for all rows if the left side was true for more than one in so many.
const FEW_ROWS: usize = 5;

type Rewritten<T> = EngineResult<Transformed<T>>;

/// With `GROUP BY`, `min` and `max` forgot the values before a NaN, and the sums of `corr` could cancel.
fn summarize_groups(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    if !matches!(&plan, LogicalPlan::Aggregate(aggregate) if !aggregate.group_expr.is_empty()) {
        return Ok(Transformed::no(plan));
    }
    let schema = merge_schema(&plan.inputs());
    map_named(plan, |expression| {
        expression.transform_up(|mut part| {
            let Expr::AggregateFunction(call) = &mut part else { return Ok(Transformed::no(part)) };
            let summary = match call.func.name() {
                "min" => Summary::Extreme(Ordering::Less),
                "max" => Summary::Extreme(Ordering::Greater),
                "corr" => Summary::Correlation,
                _ => return Ok(Transformed::no(part)),
            };
            summary.replace(&mut call.func, &call.params.args, &schema);
            Ok(Transformed::yes(part))
        })
    })
}

/// A window function in a subquery saw all rows, because the conditions on the outer row were applied after it.
fn widen_windows(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    let LogicalPlan::Window(window) = &plan else { return Ok(Transformed::no(plan)) };
    let LogicalPlan::Filter(filter) = window.input.as_ref() else { return Ok(Transformed::no(plan)) };
    let terms = split_conjunction(&filter.predicate).into_iter().cloned();
    let (outer, own): (Vec<_>, Vec<_>) = terms.partition(Expr::contains_outer);
    let Some(outer) = conjunction(outer) else { return Ok(Transformed::no(plan)) };
    let rows =
        LogicalPlanBuilder::from(filter.input.clone()).filter(conjunction(own).unwrap_or(lit(true)))?;
    rows.window(window.window_expr.clone())?.filter(outer)?.build().map(Transformed::yes)
}

/// `ROLLUP`, `CUBE` and `GROUPING SETS` in a subquery had the keys of the outer row in each set. So a total of no rows had no row itself.
fn group_by_keys(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    let LogicalPlan::Aggregate(aggregate) = &plan else { return Ok(Transformed::no(plan)) };
    let [sets @ Expr::GroupingSet(_)] = aggregate.group_expr.as_slice() else {
        return Ok(Transformed::no(plan));
    };
    let mut keys = BTreeSet::from_iter(correlated_columns(&aggregate.input)?);
    keys.retain(|key| aggregate.input.schema().has_column(key));
    if keys.is_empty() {
        return Ok(Transformed::no(plan));
    }
    let groups = [sets.clone()].into_iter().chain(keys.into_iter().map(Expr::Column)).collect();
    let grouped = Aggregate::try_new(aggregate.input.clone(), groups, aggregate.aggr_expr.clone())?;
    Ok(Transformed::yes(LogicalPlan::Aggregate(grouped)))
}

/// After `EXISTS`, `IN`, `ANY` and `ALL`, an aggregate of no rows had no row itself. Except after `IN`, `LIMIT` and `OFFSET` were ignored.
fn join_subqueries(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    if !matches!(plan, LogicalPlan::Filter(_)) {
        return Ok(Transformed::no(plan));
    }
    plan.map_expressions(|condition| {
        condition.transform_up(|mut part| {
            match &mut part {
                Expr::Exists(test) => change_rows(&mut test.subquery, &[without_limit, without_empty_group])?,
                Expr::SetComparison(test) => {
                    change_rows(&mut test.subquery, &[without_limit, without_empty_group])?
                }
                Expr::InSubquery(test) => change_rows(&mut test.subquery, &[without_empty_group])?,
                _ => return Ok(Transformed::no(part)),
            }
            Ok(Transformed::yes(part))
        })
    })
}

/// Applies functions to each operator of a subquery that depends on the outer row.
fn change_rows(
    subquery: &mut Subquery,
    changes: &[fn(LogicalPlan) -> Rewritten<LogicalPlan>],
) -> EngineResult<()> {
    let changed = map_own_operators(subquery.subquery.as_ref().clone(), |operator| {
        if !is_correlated(&operator)? {
            return Ok(Transformed::no(operator));
        }
        changes.iter().try_fold(Transformed::no(operator), Transformed::transform_data)
    })?;
    subquery.subquery = Arc::new(changed.data);
    Ok(())
}

fn without_limit(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    match plan {
        LogicalPlan::Limit(limit) if !matches!(limit.get_fetch_type()?, FetchType::Literal(Some(0))) => {
            Ok(Transformed::yes(Arc::unwrap_or_clone(limit.input)))
        }
        other => Ok(Transformed::no(other)),
    }
}

/// Groups all rows by a constant, so that no rows have no group.
fn without_empty_group(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    match plan {
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => {
            let grouped =
                Aggregate::try_new(aggregate.input, vec![lit(true).alias("#group")], aggregate.aggr_expr)?;
            Ok(Transformed::yes(LogicalPlan::Aggregate(grouped)))
        }
        other => Ok(Transformed::no(other)),
    }
}

/// Writes a short `CASE` of truth values with `AND` and `OR`, if it divides. It then fails in branches that were not chosen.
pub(super) fn compute_all_branches(expression: Expr, schema: &DFSchema) -> Rewritten<Expr> {
    expression.transform_up(|part| {
        let Expr::Case(Case { expr: None, when_then_expr: branches, else_expr }) = &part else {
            return Ok(Transformed::no(part));
        };
        let is_short = branches.len() < 3;
        if !is_short || !contains(&part, divides) || !matches!(part.get_type(schema), Ok(DataType::Boolean)) {
            return Ok(Transformed::no(part));
        }
        let (mut is_chosen, mut value) = (lit(false), lit(false));
        for (when, then) in branches {
            let holds = (**when).clone().is_true();
            value = value.or(if_chosen(holds.clone().and(!is_chosen.clone()), (**then).clone()));
            is_chosen = is_chosen.or(holds);
        }
        let otherwise = else_expr.as_deref().cloned().unwrap_or(lit(ScalarValue::Boolean(None)));
        Ok(Transformed::yes(value.or(if_chosen(!is_chosen, otherwise))))
    })
}

fn divides(part: &Expr) -> bool {
    matches!(part, Expr::BinaryExpr(both) if matches!(both.op, Operator::Divide | Operator::Modulo))
}

/// `is_chosen AND value`, with the value computed for [`ComputedRows`].
fn if_chosen(is_chosen: Expr, value: Expr) -> Expr {
    if value.as_literal().is_some() {
        return is_chosen.and(value);
    }
    // With an operand, this `CASE` is not rewritten in the next pass.
    let branch = (ComputedRows.call(is_chosen.clone()).into(), value.into());
    Expr::Case(Case::new(Some(lit(true).into()), vec![branch], Some(lit(false).into()))).and(is_chosen)
}

/// Takes the rows that a branch is chosen for, and returns those that it is computed for.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ComputedRows;

impl Kernel for ComputedRows {
    const NAME: &'static str = "computed_rows";

    fn compute(&self, chosen: &ArrayRef) -> EngineResult<ArrayRef> {
        let are_few = chosen.as_boolean().true_count() * FEW_ROWS <= chosen.len();
        Ok(if are_few { chosen.clone() } else { Arc::new(BooleanArray::from(vec![true; chosen.len()])) })
    }
}
