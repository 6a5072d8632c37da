//! Corrects subqueries that refer to the row of the query around them.
//!
//! The engine makes a join of such a subquery, by moving its conditions up past all other operators. After `IN`, it cannot do so for an
//! aggregate without groups, nor for `LIMIT` and `OFFSET`, and after `EXISTS` it can repeat the outer row. It does handle a scalar subquery
//! that is just an aggregate. So other forms are written with those, and refused if that is impossible.

use std::sync::Arc;

use datafusion::{
    common::{
        Column, DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    functions::core::expr_fn::coalesce,
    functions_aggregate::expr_fn::count,
    logical_expr::{
        Distinct, Expr, Limit, LogicalPlan, LogicalPlanBuilder, Window, binary_expr,
        expr::SetQuantifier,
        expr_rewriter::strip_outer_reference,
        lit, scalar_subquery,
        utils::{conjunction, split_conjunction},
        when,
    },
};

use super::{Rewritten, frames::window_of, map_named, refused};

/// A subquery with at most one row, as expressions of the query around it.
struct SingleRow {
    values: Vec<Expr>,
    /// The row exists if all are true. None is ever unknown.
    conditions: Vec<Expr>,
}

/// Corrects the subqueries in the expressions of an operator, and checks the operator if it is part of one.
pub(super) fn correct(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    check_operator(&plan)?;
    let has_subqueries = plan.apply_subqueries(|_| Ok(TreeNodeRecursion::Stop))? == TreeNodeRecursion::Stop;
    if !has_subqueries {
        return Ok(Transformed::no(plan));
    }
    map_named(plan, |expression| {
        expression
            .transform_up(|part| Ok(written_out(&part)?.map_or(Transformed::no(part), Transformed::yes)))
    })
}

/// Returns `None` if the expression can stay as it is.
fn written_out(expression: &Expr) -> EngineResult<Option<Expr>> {
    let negate = |test: Expr, is_negated| if is_negated { !test } else { test };
    let rows = match expression {
        Expr::Exists(test) => {
            return Ok(exists(&test.subquery.subquery)?.map(|new| negate(new, test.negated)));
        }
        Expr::InSubquery(test) => &test.subquery.subquery,
        Expr::SetComparison(test) => &test.subquery.subquery,
        Expr::ScalarSubquery(subquery) => &subquery.subquery,
        _ => return Ok(None),
    };
    let Some(SingleRow { values, conditions }) = single_row(rows)? else {
        return check_rows(rows).map(|()| None);
    };
    // The engine refuses several columns.
    let Ok([value]) = <[Expr; 1]>::try_from(values) else { return Ok(None) };
    let (is_certain, has_row) = (conditions.is_empty(), all(conditions));
    Ok(match expression {
        Expr::InSubquery(test) => Some(negate(has_row.and((*test.expr).clone().eq(value)), test.negated)),
        Expr::SetComparison(test) => {
            let holds = binary_expr((*test.expr).clone(), test.op, value);
            Some(match test.quantifier {
                SetQuantifier::Any => has_row.and(holds),
                SetQuantifier::All => (!has_row).or(holds),
            })
        }
        _ if is_certain => None,
        _ => Some(when(has_row, value).end()?),
    })
}

/// Whether a subquery has rows. `None` if the engine can tell.
fn exists(rows: &LogicalPlan) -> EngineResult<Option<Expr>> {
    if let Some(row) = single_row(rows)? {
        return Ok(Some(all(row.conditions)));
    }
    match rows {
        LogicalPlan::Projection(list) => exists(&list.input),
        LogicalPlan::SubqueryAlias(alias) => exists(&alias.input),
        LogicalPlan::Distinct(Distinct::All(input)) => exists(input),
        LogicalPlan::Limit(limit) if is_correlated(rows)? => match limit.skip.as_deref() {
            None | Some(Expr::Literal(ScalarValue::Int64(Some(0)), _)) => {
                Ok(exists(&limit.input)?.map(|has_rows| has_rows.and(leaves_rows(limit, lit(1_i64)))))
            }
            Some(_) => Ok(Some(leaves_rows(limit, aggregate_of(unsorted(&limit.input), count(lit(1_i64)))?))),
        },
        _ => check_rows(rows).map(|()| None),
    }
}

/// Returns `None` unless the rows come from a correlated aggregate without groups.
fn single_row(plan: &LogicalPlan) -> EngineResult<Option<SingleRow>> {
    let input = match plan {
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() && is_correlated(plan)? => {
            let values = aggregate.aggr_expr.iter().map(|call| aggregate_of(&aggregate.input, call.clone()));
            return Ok(Some(SingleRow {
                values: values.collect::<EngineResult<_>>()?,
                conditions: Vec::new(),
            }));
        }
        LogicalPlan::Projection(list) => &list.input,
        LogicalPlan::Filter(filter) => &filter.input,
        LogicalPlan::SubqueryAlias(alias) => &alias.input,
        LogicalPlan::Sort(sort) => &sort.input,
        LogicalPlan::Limit(Limit { input, .. }) | LogicalPlan::Distinct(Distinct::All(input)) => input,
        _ => return Ok(None),
    };
    let Some(mut row) = single_row(input)? else { return Ok(None) };
    let outside = |expression| moved_out(expression, input.schema(), &row.values);
    match plan {
        LogicalPlan::Projection(list) => {
            row.values = list.expr.iter().map(outside).collect::<EngineResult<_>>()?
        }
        LogicalPlan::Filter(filter) => row.conditions.push(outside(&filter.predicate)?.is_true()),
        LogicalPlan::Limit(limit) => row.conditions.push(leaves_rows(limit, lit(1_i64))),
        _ => {}
    }
    Ok(Some(row))
}

/// An expression of a subquery as one of the query around it, given the values of the columns.
fn moved_out(expression: &Expr, columns: &DFSchema, values: &[Expr]) -> EngineResult<Expr> {
    let replaced = expression.clone().unalias_nested().data.transform_up(|part| match &part {
        Expr::Column(column) => Ok(Transformed::yes(values[columns.index_of_column(column)?].clone())),
        _ => Ok(Transformed::no(part)),
    })?;
    Ok(strip_outer_reference(replaced.data))
}

/// `(SELECT call FROM rows)`.
fn aggregate_of(rows: &Arc<LogicalPlan>, call: Expr) -> EngineResult<Expr> {
    check_rows(rows)?;
    let aggregate = LogicalPlanBuilder::from(rows.clone()).aggregate(Vec::<Expr>::new(), [call])?;
    // The query around it can have an aggregate of the same name.
    let value = aggregate.schema().columns().into_iter().map(|column| Expr::Column(column).alias("#value"));
    Ok(scalar_subquery(Arc::new(aggregate.project(value)?.build()?)))
}

/// Whether `LIMIT` and `OFFSET` leave any of so many rows.
fn leaves_rows(limit: &Limit, rows: Expr) -> Expr {
    let or = |number: Option<&Expr>, default: i64| {
        coalesce(number.cloned().into_iter().chain([lit(default)]).collect())
    };
    rows.gt(or(limit.skip.as_deref(), 0)).and(or(limit.fetch.as_deref(), 1).gt(lit(0_i64)))
}

/// As many rows, in any order and with any columns.
fn unsorted(rows: &Arc<LogicalPlan>) -> &Arc<LogicalPlan> {
    match rows.as_ref() {
        LogicalPlan::Projection(list) => unsorted(&list.input),
        LogicalPlan::Sort(sort) => unsorted(&sort.input),
        _ => rows,
    }
}

fn all(conditions: Vec<Expr>) -> Expr {
    conjunction(conditions).unwrap_or_else(|| lit(true))
}

/// Checks the part of a subquery that is left to the engine.
fn check_rows(rows: &LogicalPlan) -> EngineResult<()> {
    let has_limit = |side: &LogicalPlan| side.exists(|below| Ok(matches!(below, LogicalPlan::Limit(_))));
    each_operator(rows, |operator| match operator {
        LogicalPlan::Limit(_) => forbid("this `LIMIT` or `OFFSET`", operator),
        LogicalPlan::Join(join) if has_limit(&join.right)? => forbid("this `LIMIT` or `OFFSET`", &join.left),
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => {
            forbid("a nested aggregate without `GROUP BY`", operator)
        }
        _ => Ok(()),
    })
}

/// Refuses operators that are wrong in all correlated subqueries, including lateral ones.
fn check_operator(operator: &LogicalPlan) -> EngineResult<()> {
    match operator {
        LogicalPlan::Window(window) if !selects_whole_partitions(window)? => {
            forbid("a window function without the compared columns in `PARTITION BY`", operator)
        }
        LogicalPlan::Aggregate(aggregate)
            if matches!(aggregate.group_expr.first(), Some(Expr::GroupingSet(_))) =>
        {
            forbid("`ROLLUP`, `CUBE` or `GROUPING SETS`", operator)
        }
        _ => Ok(()),
    }
}

/// Whether the correlated conditions below window functions can be moved above them.
fn selects_whole_partitions(operator: &Window) -> EngineResult<bool> {
    Ok(correlated_columns(&operator.input)?.iter().all(|column| {
        let mut windows = operator.window_expr.iter().filter_map(window_of);
        windows.all(|window| window.partition_by.iter().any(|key| key.try_as_col() == Some(column)))
    }))
}

/// Fails if the rows depend on the query around them.
fn forbid(what: &str, rows: &LogicalPlan) -> EngineResult<()> {
    if !is_correlated(rows)? {
        return Ok(());
    }
    Err(refused(format!(
        "a subquery that refers to the outer query cannot have {what}; compute it for all keys, and join the result"
    )))
}

/// Whether the rows of a plan depend on the query around it.
pub(in crate::corrections) fn is_correlated(rows: &LogicalPlan) -> EngineResult<bool> {
    Ok(!correlations(rows)?.is_empty())
}

/// The columns of a plan that meet those of the query around it, once for each operator in which they do.
pub(in crate::corrections) fn correlated_columns(rows: &LogicalPlan) -> EngineResult<Vec<Column>> {
    Ok(correlations(rows)?.iter().flat_map(Expr::column_refs).cloned().collect())
}

/// The conditions and other expressions that refer to the query around a plan.
fn correlations(rows: &LogicalPlan) -> EngineResult<Vec<Expr>> {
    let mut found = Vec::new();
    each_operator(rows, |operator| {
        operator.apply_expressions(|expression| {
            let terms = split_conjunction(expression).into_iter().filter(|term| term.contains_outer());
            found.extend(conjunction(terms.cloned()));
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(())
    })?;
    Ok(found)
}

/// Visits a plan without its lateral subqueries, which refer to the plan itself.
pub(super) fn each_operator(
    plan: &LogicalPlan,
    mut visit: impl FnMut(&LogicalPlan) -> EngineResult<()>,
) -> EngineResult<()> {
    plan.apply(|operator| match operator {
        LogicalPlan::Subquery(_) => Ok(TreeNodeRecursion::Jump),
        _ => visit(operator).map(|()| TreeNodeRecursion::Continue),
    })?;
    Ok(())
}
