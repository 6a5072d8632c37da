//! Corrects subqueries that compare `b.id` with the outer query, and also select or compare `a.id`.
//!
//! The engine makes a join of the subquery, and finds its columns by name without their tables. So it compares `a.id` instead. Here each
//! such column gets a name of its own.
//!
//! Revisions before the third lack this. In them, `apply` refuses a new query with this form, and warns about a stored one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use datafusion::{
    common::{
        Column,
        alias::AliasGenerator,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Expr, Filter, JoinType, LogicalPlan, Operator,
        utils::{split_conjunction, split_conjunction_owned},
    },
    optimizer::{OptimizerConfig, OptimizerRule},
};

use super::{
    Rewritten,
    computed_keys::{KEY, filter_by_keys, map_own_operators, pass_keys},
    correlated::{correlated_columns, each_operator},
};

/// It runs in each pass of the optimizer, because a condition after `ON` only becomes a filter in the first one.
#[derive(Debug)]
pub(in crate::corrections) struct SameNames;

impl OptimizerRule for SameNames {
    fn name(&self) -> &str {
        "same_names"
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Rewritten<LogicalPlan> {
        if names_in(&plan, |_| Ok(Vec::new()))?.is_empty() {
            return Ok(Transformed::no(plan));
        }
        plan.transform_up_with_subqueries(|operator| {
            let LogicalPlan::Subquery(mut inner) = operator else { return Ok(Transformed::no(operator)) };
            let names = confused_in(&inner.subquery, &[])?;
            let rows = map_own_operators(Arc::unwrap_or_clone(inner.subquery), |below| match below {
                LogicalPlan::Filter(filter) => renamed(filter, &names, config.alias_generator()),
                other => pass_keys(other),
            })?;
            inner.subquery = Arc::new(rows.data);
            Ok(Transformed::yes(LogicalPlan::Subquery(inner)))
        })
    }
}

/// The names for which the engine could take a column with other values, in all subqueries of a plan.
pub(in crate::corrections) fn confused_names(plan: &LogicalPlan) -> EngineResult<BTreeSet<String>> {
    names_in(plan, equal_columns)
}

fn names_in(
    plan: &LogicalPlan,
    equal: fn(&LogicalPlan) -> EngineResult<Vec<BTreeSet<Column>>>,
) -> EngineResult<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    plan.apply_with_subqueries(|operator| {
        if let LogicalPlan::Subquery(inner) = operator {
            names.extend(confused_in(&inner.subquery, &equal(&inner.subquery)?)?);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(names)
}

/// Sets of columns that are equal in all rows of a subquery, such as the keys of an inner join.
fn equal_columns(rows: &LogicalPlan) -> EngineResult<Vec<BTreeSet<Column>>> {
    let mut sets: Vec<BTreeSet<Column>> = Vec::new();
    rows.apply(|operator| {
        let (keys, condition) = match operator {
            LogicalPlan::Join(join) if join.join_type == JoinType::Inner => {
                (&join.on[..], join.filter.as_ref())
            }
            LogicalPlan::Filter(filter) => (&[][..], Some(&filter.predicate)),
            LogicalPlan::Aggregate(_)
            | LogicalPlan::Distinct(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Projection(_) => return Ok(TreeNodeRecursion::Continue),
            _ => return Ok(TreeNodeRecursion::Jump),
        };
        let compared = condition.into_iter().flat_map(split_conjunction).filter_map(|term| match term {
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => Some((&**left, &**right)),
            _ => None,
        });
        for pair in keys.iter().map(|(left, right)| (left, right)).chain(compared) {
            let (Expr::Column(left), Expr::Column(right)) = pair else { continue };
            let joined = sets.extract_if(.., |set| set.contains(left) || set.contains(right)).flatten();
            let joined = joined.chain([left.clone(), right.clone()]).collect();
            sets.push(joined);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(sets)
}

fn confused_in(rows: &LogicalPlan, equal: &[BTreeSet<Column>]) -> EngineResult<BTreeSet<String>> {
    let compared = correlated_columns(rows)?;
    let (mut results, mut joins) = (vec![rows.schema().clone()], Vec::new());
    if compared.is_empty() {
        return Ok(BTreeSet::new());
    }
    each_operator(rows, |operator| {
        match operator {
            LogicalPlan::Join(join) => joins.push(join.schema.clone()),
            LogicalPlan::SubqueryAlias(alias) if !correlated_columns(operator)?.is_empty() => {
                results.push(alias.input.schema().clone());
            }
            _ => {}
        }
        Ok(())
    })?;
    let is_confused = |column: &&Column| {
        let name = column.name();
        let differs = |other: &Column| {
            other != *column && !equal.iter().any(|set| set.contains(other) && set.contains(*column))
        };
        let is_hidden = results
            .iter()
            .any(|result| result.columns_with_unqualified_name(name).first().is_some_and(differs));
        joins.iter().any(|joined| joined.columns_with_unqualified_name(name).len() > 1)
            && (is_hidden || compared.iter().any(|other| other.name == name && differs(other)))
    };
    Ok(compared.iter().filter(is_confused).map(|column| column.name.clone()).collect())
}

fn renamed(filter: Filter, names: &BTreeSet<String>, aliases: &AliasGenerator) -> Rewritten<LogicalPlan> {
    let (mut terms, mut keys) = (split_conjunction_owned(filter.predicate.clone()), BTreeMap::new());
    for term in terms.iter_mut().filter(|term| term.contains_outer()) {
        let rewritten = term.clone().transform_up(|part| {
            if !part.try_as_col().is_some_and(|column| names.contains(&column.name)) {
                return Ok(Transformed::no(part));
            }
            let name = aliases.next(KEY);
            keys.insert(name.clone(), part);
            Ok(Transformed::yes(Expr::Column(Column::from_name(name))))
        })?;
        *term = rewritten.data;
    }
    filter_by_keys(filter, terms, keys)
}
