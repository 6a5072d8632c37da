//! Gives the key of a join with `USING` or `NATURAL` the value of the side that has a row.
//!
//! The engine keeps the key columns of both sides, and treats them as equal. For the bare name it takes the one that comes first in the row,
//! and for `*` the one whose table comes first in the alphabet. If either would be wrong, one more column with the right value is added
//! here, with a position and a table name that make the engine choose it. `users.id` and `orders.id` keep their meaning.
//!
//! The engine learns which columns are one key from the joins in a plan. So a *marker* lists them: a join with a table without columns,
//! which is removed once all names are resolved.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};

use datafusion::{
    common::{Column, NullEquality, TableReference, tree_node::Transformed},
    error::Result as EngineResult,
    functions::core::expr_fn::coalesce,
    logical_expr::{
        Expr, Join, JoinConstraint, JoinType, LogicalPlan, LogicalPlanBuilder, Projection,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
        utils::expand_wildcard,
    },
    sql::sqlparser::ast::{self, JoinOperator, TableFactor, TableWithJoins},
};

use super::{Rewritten, refused};

/// Begins the table names of added columns. It sorts before letters and digits.
const ADDED: &str = "#using";

/// Plans the joins of one statement, after [`nest`].
#[derive(Debug)]
pub(super) struct UsingJoins {
    scopes: Vec<Scope>,
    planned: AtomicU16,
}

/// These joins in one `SELECT`, and the columns that it names without a table.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) joins: Vec<ast::Join>,
    pub(super) bare_names: Vec<ast::Ident>,
}

impl RelationPlanner for UsingJoins {
    fn plan_relation(
        &self,
        relation: TableFactor,
        planner: &mut dyn RelationPlannerContext,
    ) -> EngineResult<RelationPlanning> {
        let planned = match relation {
            TableFactor::NestedJoin { table_with_joins, alias: alias @ Some(_) } => {
                let plan = planner.plan(parenthesized(*table_with_joins))?;
                PlannedRelation::new(with_each_key_once(plan)?, alias)
            }
            TableFactor::NestedJoin { table_with_joins: tables, .. } if nested_join(&tables).is_some() => {
                let written = nested_join(&tables);
                let keeps_all_rows = written.is_some_and(is_outer);
                let scopes =
                    self.scopes.iter().filter(|scope| written.is_some_and(|join| scope.joins.contains(join)));
                let bare_names: Vec<_> = scopes.flat_map(|scope| &scope.bare_names).collect();
                let plan = match planner.plan(tables.relation)? {
                    LogicalPlan::Join(join) if !join.on.is_empty() => self.with_keys(join)?,
                    // The engine has made it an inner join.
                    _ if keeps_all_rows => {
                        return Err(refused("this outer join has no common key; write it with `ON`"));
                    }
                    inner => inner,
                };
                check_names(&bare_names, &plan, planner)?;
                PlannedRelation::new(plan, None)
            }
            other => return Ok(RelationPlanning::Original(Box::new(other))),
        };
        Ok(RelationPlanning::Planned(Box::new(planned)))
    }
}

impl UsingJoins {
    pub(super) fn new(scopes: Vec<Scope>) -> Self {
        Self { scopes, planned: AtomicU16::new(0) }
    }

    /// Adds the columns and the marker that a join needs.
    fn with_keys(&self, join: Join) -> EngineResult<LogicalPlan> {
        // The name of a later join sorts first.
        let table = format!("{ADDED}{}", u16::MAX - self.planned.fetch_add(1, Ordering::Relaxed));
        let mut columns: Vec<Expr> = join.schema.columns().into_iter().map(Expr::Column).collect();
        let mut equal = Vec::new();
        for (left, right) in &join.on {
            let Some(name) = left.try_as_col().map(Column::name) else { continue };
            let mut all = join.schema.columns_with_unqualified_name(name);
            let is_left_shown = all.iter().min().is_some_and(|shown| join.left.schema().has_column(shown));
            let (first, last) = (TableReference::bare(&*table), TableReference::full("~", "~", &*table));
            // The value, its table, and its position relative to the left key.
            let added = match (join.join_type, is_left_shown) {
                (JoinType::Left, false) => Some((left.clone(), first, 1)),
                (JoinType::Right, true) => Some((right.clone(), first, 0)),
                (JoinType::Right, false) => Some((right.clone(), last, 0)),
                // The optimizer copies all arguments but the last, and the left one grows in a chain of joins.
                (JoinType::Full, _) => Some((coalesce(vec![right.clone(), left.clone()]), first, 0)),
                _ => None,
            };
            if let Some((value, relation, offset)) = added {
                if all.iter().any(|key| key.relation < Some(TableReference::bare(&*table))) {
                    return Err(refused("give the tables of this join aliases that begin with a letter"));
                }
                let position = columns.iter().take_while(|column| *column != left).count();
                columns.insert(position + offset, value.alias_qualified(Some(relation.clone()), name));
                all.push(Column::new(Some(relation), name));
            }
            if all.len() > 2 {
                equal.extend(all.into_iter().map(|key| (left.clone(), Expr::Column(key))));
            }
        }
        if equal.is_empty() {
            return Ok(LogicalPlan::Join(join));
        }
        let rows = Projection::try_new(columns, Arc::new(LogicalPlan::Join(join)))?;
        marker(LogicalPlan::Projection(rows), equal)
    }
}

/// Puts two pairs of parentheses around each of these joins. The engine lets others plan relations, but not joins: it plans the inner
/// pair, and [`UsingJoins`] the outer one.
pub(super) fn nest(tables: &mut TableWithJoins, scope: &mut Scope) {
    let alone = |relation| TableWithJoins { relation, joins: Vec::new() };
    for join in mem::take(&mut tables.joins) {
        let is_complete = is_inner(&join) || is_outer(&join);
        tables.joins.push(join);
        if is_complete {
            scope.joins.extend(tables.joins.last().cloned());
            *tables = alone(parenthesized(alone(parenthesized(tables.clone()))));
        }
    }
}

/// Replaces a marker by its rows.
pub(super) fn remove_marker(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    Ok(match plan {
        LogicalPlan::Join(Join { left, right, join_constraint: JoinConstraint::Using, .. })
            if right.schema().fields().is_empty() =>
        {
            Transformed::yes(Arc::unwrap_or_clone(left))
        }
        other => Transformed::no(other),
    })
}

/// Whether it is an outer join with `USING` or `NATURAL`.
pub(super) fn is_outer(join: &ast::Join) -> bool {
    use JoinOperator::{FullOuter, Left, LeftOuter, Right, RightOuter};
    matches!(&join.join_operator, Left(by) | LeftOuter(by) | Right(by) | RightOuter(by) | FullOuter(by) if is_by_names(by))
}

fn is_inner(join: &ast::Join) -> bool {
    matches!(&join.join_operator, JoinOperator::Join(by) | JoinOperator::Inner(by) if is_by_names(by))
}

fn is_by_names(constraint: &ast::JoinConstraint) -> bool {
    matches!(constraint, ast::JoinConstraint::Using(_) | ast::JoinConstraint::Natural)
}

fn parenthesized(tables: TableWithJoins) -> TableFactor {
    TableFactor::NestedJoin { table_with_joins: Box::new(tables), alias: None }
}

/// The join, if these tables are in the outer parentheses of [`nest`].
fn nested_join(tables: &TableWithJoins) -> Option<&ast::Join> {
    let TableFactor::NestedJoin { table_with_joins: inner, alias: None } = &tables.relation else {
        return None;
    };
    inner.joins.last().filter(|join| tables.joins.is_empty() && (is_inner(join) || is_outer(join)))
}

/// Refuses the bare name of a key in a subquery, if the engine would take it for a column of the outer query.
fn check_names(
    names: &[&ast::Ident],
    joined: &LogicalPlan,
    planner: &mut dyn RelationPlannerContext,
) -> EngineResult<()> {
    for &name in names {
        let meaning = planner.sql_to_expr(ast::Expr::Identifier(name.clone()), joined.schema());
        if let Ok(Expr::OuterReferenceColumn(_, column)) = meaning
            && joined.schema().has_column_with_unqualified_name(&column.name)
        {
            return Err(refused(format!(
                "`{name}` is a column of a join and of the outer query; write it with its table"
            )));
        }
    }
    Ok(())
}

fn marker(rows: LogicalPlan, equal: Vec<(Expr, Expr)>) -> EngineResult<LogicalPlan> {
    let (rows, nothing) = (Arc::new(rows), Arc::new(LogicalPlanBuilder::empty(true).build()?));
    let nulls = NullEquality::NullEqualsNothing;
    Join::try_new(rows, nothing, equal, None, JoinType::Inner, JoinConstraint::Using, nulls, false)
        .map(LogicalPlan::Join)
}

/// The columns of joins that get an alias. It would show the added ones.
fn with_each_key_once(plan: LogicalPlan) -> EngineResult<LogicalPlan> {
    if !plan.schema().iter().any(|(table, _)| table.is_some_and(|table| table.table().starts_with(ADDED))) {
        return Ok(plan);
    }
    let shown = expand_wildcard(plan.schema(), &plan, None)?;
    LogicalPlanBuilder::from(plan).project(shown)?.build()
}
