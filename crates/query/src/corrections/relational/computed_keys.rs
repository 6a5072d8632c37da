//! Corrects aggregates in subqueries with a condition such as `CAST(t AS DATE) = outer.day`.
//!
//! The engine groups by `t` and joins by the date, so the outer row is repeated for each time of its day. Here the date becomes a column.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        Column, DFSchema,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{
        Aggregate, BinaryExpr, Expr, ExprSchemable, Filter, LogicalPlan, Operator, Projection, lit,
        utils::{conjunction, split_conjunction_owned},
    },
};

use super::{Rewritten, correlated::correlated_columns, refused};

/// Begins the names of added columns.
pub(super) const KEY: &str = "#key";
/// An unused column that is added if two different keys have the same name.
const MERGED: &str = "#merged";

/// Must come after all rules that add casts or functions to a condition.
pub(super) fn correct(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    below_aggregate(plan, |key| format!("{key} {}", key.schema_name()))
}

/// [`correct`] in the second revision. It takes `a + b` for `a - b`, which have the same text once they are checked.
pub(super) fn correct_merging_keys(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    below_aggregate(plan, Expr::to_string)
}

/// Whether [`correct_merging_keys`] has made one column of two keys in an operator.
pub(in crate::corrections) fn has_merged_keys(operator: &LogicalPlan) -> bool {
    operator.schema().has_column_with_unqualified_name(MERGED)
}

/// Lets added columns pass an operator. The engine only adds the columns that it needs to lists and groups.
pub(super) fn pass_keys(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    use LogicalPlan::{Join, SubqueryAlias, Unnest, Window};
    if !matches!(plan, Join(_) | SubqueryAlias(_) | Unnest(_) | Window(_))
        || !correlated_columns(&plan)?.iter().any(is_key)
    {
        return Ok(Transformed::no(plan));
    }
    let columns = plan.schema().iter().map(Expr::from).collect();
    let rows = map_own_operators(plan, |operator| with_input_keys(operator).map(Transformed::yes))?.data;
    let mut names = BTreeSet::new();
    if !rows.schema().columns().into_iter().filter(is_key).all(|key| names.insert(key.name)) {
        return Err(refused(
            "two parts of a subquery compare the same value with the outer query; give their tables different aliases",
        ));
    }
    Ok(Transformed::yes(LogicalPlan::Projection(Projection::try_new(columns, Arc::new(rows))?)))
}

/// Rewrites a plan from the leaves up, without its lateral subqueries.
pub(in crate::corrections) fn map_own_operators(
    plan: LogicalPlan,
    rewrite: impl FnMut(LogicalPlan) -> Rewritten<LogicalPlan>,
) -> Rewritten<LogicalPlan> {
    let enter = |operator: LogicalPlan| match operator {
        LogicalPlan::Subquery(_) => Ok(Transformed::new(operator, false, TreeNodeRecursion::Jump)),
        _ => Ok(Transformed::no(operator)),
    };
    plan.transform_down_up(enter, rewrite)
}

fn below_aggregate(plan: LogicalPlan, text: fn(&Expr) -> String) -> Rewritten<LogicalPlan> {
    if !matches!(plan, LogicalPlan::Aggregate(_)) {
        return Ok(Transformed::no(plan));
    }
    map_own_operators(plan, |operator| match operator {
        LogicalPlan::Filter(filter) if filter.predicate.contains_outer() => with_key_columns(filter, text),
        other => Ok(Transformed::no(other)),
    })
}

fn is_key(column: &Column) -> bool {
    column.name.starts_with(KEY)
}

/// Makes an operator return the added columns of its input.
fn with_input_keys(operator: LogicalPlan) -> EngineResult<LogicalPlan> {
    let extended = |mut list: Vec<Expr>, input: &LogicalPlan| {
        for key in input.schema().columns().into_iter().filter(is_key).map(Expr::Column) {
            if !list.contains(&key) {
                list.push(key);
            }
        }
        list
    };
    match operator {
        LogicalPlan::Projection(list) => {
            Projection::try_new(extended(list.expr, &list.input), list.input).map(LogicalPlan::Projection)
        }
        LogicalPlan::Aggregate(groups) if !groups.group_expr.is_empty() => {
            let keys = extended(groups.group_expr, &groups.input);
            Aggregate::try_new(groups.input, keys, groups.aggr_expr).map(LogicalPlan::Aggregate)
        }
        other => other.recompute_schema(),
    }
}

fn with_key_columns(filter: Filter, text: fn(&Expr) -> String) -> Rewritten<LogicalPlan> {
    let (mut terms, mut keys) = (split_conjunction_owned(filter.predicate.clone()), BTreeMap::new());
    for term in &mut terms {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = term else { continue };
        let (key, outer) = if left.contains_outer() { (right, left) } else { (left, right) };
        if outer.contains_outer() && !outer.any_column_refs() && is_computed(key, filter.input.schema()) {
            let name = format!("{KEY} {}", text(key));
            let column = Expr::Column(Column::from_name(name.clone()));
            let value = mem::replace(key.as_mut(), column);
            if keys.insert(name, value.clone()).is_some_and(|other| other != value) {
                keys.insert(MERGED.to_owned(), lit(true));
            }
        }
    }
    filter_by_keys(filter, terms, keys)
}

/// Replaces the condition of a filter by terms that name added columns. `keys` has their values.
pub(super) fn filter_by_keys(
    filter: Filter,
    terms: Vec<Expr>,
    keys: BTreeMap<String, Expr>,
) -> Rewritten<LogicalPlan> {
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
