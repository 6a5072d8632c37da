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
    sql::{
        planner::IdentNormalizer,
        sqlparser::ast::{self, JoinOperator, TableFactor, TableWithJoins},
    },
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

/// Adds a key to `GROUP BY` if the columns that its value comes from are there, such as `b.id` after a right join. The groups stay the same.
pub(super) fn group_by_keys(select: &mut ast::Select, bare_names: &[ast::Ident]) {
    let ast::GroupByExpr::Expressions(groups, _) = &mut select.group_by else { return };
    for name in bare_names {
        let is_grouped = |table: &TableFactor| groups.iter().any(|key| is_column_of(key, table, name));
        // In `GROUP BY`, the name would mean such an item.
        let takes_name = |item: &ast::SelectItem| match item {
            ast::SelectItem::ExprWithAlias { alias, .. } => is_same(alias, name),
            ast::SelectItem::UnnamedExpr(ast::Expr::CompoundIdentifier(parts)) => {
                parts.last().is_some_and(|column| is_same(column, name))
            }
            _ => false,
        };
        let key = ast::Expr::Identifier(name.clone());
        let mut sources = select.from.iter().filter_map(|tables| sources_of(name, tables));
        if sources.any(|tables| tables.into_iter().all(is_grouped))
            && !select.projection.iter().any(takes_name)
            && !groups.contains(&key)
        {
            groups.push(key);
        }
    }
}

/// The tables that the value of a key comes from. `None` unless a right or full join has that key.
fn sources_of<'t>(key: &ast::Ident, tables: &'t TableWithJoins) -> Option<Vec<&'t TableFactor>> {
    let has_key = |by: &ast::JoinConstraint| match by {
        ast::JoinConstraint::Using(names) => {
            names.iter().filter_map(last_part).any(|name| is_same(name, key))
        }
        other => is_by_names(other),
    };
    let mut sources = None;
    for join in &tables.joins {
        match &join.join_operator {
            JoinOperator::Right(by) | JoinOperator::RightOuter(by) if has_key(by) => {
                sources = Some(vec![&join.relation]);
            }
            JoinOperator::FullOuter(by) if has_key(by) => {
                sources.get_or_insert_with(|| vec![&tables.relation]).push(&join.relation);
            }
            _ => {}
        }
    }
    sources
}

/// Whether a value is written `table.column`.
fn is_column_of(value: &ast::Expr, table: &TableFactor, column: &ast::Ident) -> bool {
    let ast::Expr::CompoundIdentifier(parts) = value else { return false };
    let [.., qualifier, last] = parts.as_slice() else { return false };
    let name = match table {
        TableFactor::Table { alias: Some(alias), .. }
        | TableFactor::Derived { alias: Some(alias), .. }
        | TableFactor::NestedJoin { alias: Some(alias), .. } => Some(&alias.name),
        TableFactor::Table { name, .. } => last_part(name),
        _ => None,
    };
    is_same(last, column) && name.is_some_and(|name| is_same(name, qualifier))
}

fn last_part(name: &ast::ObjectName) -> Option<&ast::Ident> {
    name.0.last()?.as_ident()
}

fn is_same(one: &ast::Ident, other: &ast::Ident) -> bool {
    let names = IdentNormalizer::default();
    names.normalize(one.clone()) == names.normalize(other.clone())
}

/// An error message with the bare names of added columns.
pub(in crate::corrections) fn without_added_tables(message: &str) -> String {
    let mut pieces = message.split(ADDED);
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let rest = piece.trim_start_matches(|character: char| character.is_ascii_digit());
        let (before, after) = match rest.strip_prefix("\".") {
            Some(name) => (text.trim_end_matches('"').trim_end_matches("\"~\"."), name),
            None => (text.trim_end_matches("~."), rest.trim_start_matches('.')),
        };
        let kept_bytes = before.len();
        text.truncate(kept_bytes);
        text.push_str(after);
    }
    text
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
