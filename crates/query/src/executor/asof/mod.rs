//! `left ASOF JOIN right MATCH_CONDITION (left.time >= right.time) ON left.key = right.key`, as in Snowflake: each row of the left table
//! with the closest row of the right one. Without such a row, the columns of the right table are null.
//!
//! Both tables are sorted by the keys and the time, which the query engine does on the disk if they are large, and then merged.

mod join;
mod merge;
mod operator;

use std::sync::Arc;

use arrow::compute::SortOptions;
use datafusion::{
    catalog::Session as EngineSession,
    common::{Column, DFSchema},
    error::{DataFusionError, Result as EngineResult},
    execution::context::QueryPlanner,
    logical_expr::{
        Expr, ExprSchemable, Extension, LogicalPlan, LogicalPlanBuilder, Operator, UserDefinedLogicalNode,
        expr::BinaryExpr,
        physical_planning_context::PhysicalPlanningContext,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
        utils::split_conjunction_owned,
    },
    logical_expr_common::type_coercion::binary::comparison_coercion,
    physical_expr::PhysicalSortExpr,
    physical_plan::ExecutionPlan,
    physical_planner::{DefaultPhysicalPlanner, ExtensionPlanner, PhysicalPlanner},
    sql::sqlparser::ast::{self, Join, JoinConstraint, JoinOperator, TableFactor},
};
use futures::{
    FutureExt,
    future::{self, BoxFuture},
};
use join::AsofJoin;
use operator::{AsofJoinExec, Side};

use crate::{Error, corrections::Rules, error::passed_on};

/// The name of the operator in a plan.
pub(crate) const OPERATOR: &str = "AsofJoinExec";

const USAGE: &str = "write `a ASOF JOIN b MATCH_CONDITION (a.time >= b.time) ON a.key = b.key`";

/// Plans these joins. The parser has put each of them in parentheses.
#[derive(Debug)]
pub(crate) struct AsofJoins(pub(crate) Rules);

impl RelationPlanner for AsofJoins {
    fn plan_relation(
        &self,
        relation: TableFactor,
        planner: &mut dyn RelationPlannerContext,
    ) -> EngineResult<RelationPlanning> {
        let (mut tables, alias) = match relation {
            TableFactor::NestedJoin { table_with_joins, alias } => (table_with_joins, alias),
            other => return Ok(RelationPlanning::Original(Box::new(other))),
        };
        let (right, condition, constraint) = match tables.joins.pop() {
            Some(Join {
                relation,
                join_operator: JoinOperator::AsOf { match_condition, constraint },
                ..
            }) => (relation, match_condition, constraint),
            last => {
                tables.joins.extend(last);
                let relation = TableFactor::NestedJoin { table_with_joins: tables, alias };
                return Ok(RelationPlanning::Original(Box::new(relation)));
            }
        };
        let left = match tables.joins.is_empty() {
            true => tables.relation,
            false => TableFactor::NestedJoin { table_with_joins: tables, alias: None },
        };
        let (left, right) = (planner.plan(left)?, planner.plan(right)?);
        let plan = plan(left, right, condition, constraint, planner, self.0)?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}

fn plan(
    left: LogicalPlan,
    right: LogicalPlan,
    condition: ast::Expr,
    constraint: JoinConstraint,
    planner: &mut dyn RelationPlannerContext,
    rules: Rules,
) -> EngineResult<LogicalPlan> {
    let both = left.schema().join(right.schema())?;
    let of_left = left.schema().fields().len();
    let condition = planner.sql_to_expr(condition, &both)?;
    let (operator, times) = match compared(&condition, &left, &right) {
        Some((operator @ (Operator::Gt | Operator::GtEq | Operator::Lt | Operator::LtEq), times)) => {
            (operator, comparable(times, &left, &right, rules)?)
        }
        _ => {
            return Err(unsupported(
                &condition,
                "`MATCH_CONDITION` is one comparison of both tables, with >=, >, <= or <",
            ));
        }
    };
    let (mut keys, mut shared) = (Vec::new(), Vec::new());
    match constraint {
        JoinConstraint::None => {}
        JoinConstraint::On(condition) => {
            for condition in split_conjunction_owned(planner.sql_to_expr(condition, &both)?) {
                let Some((Operator::Eq, key)) = compared(&condition, &left, &right) else {
                    return Err(unsupported(
                        &condition,
                        "`ON` only says which columns of both tables are equal",
                    ));
                };
                keys.push(comparable(key, &left, &right, rules)?);
            }
        }
        JoinConstraint::Using(names) => {
            for name in names {
                let [name] = name.0.as_slice() else { return Err(misused()) };
                let name = name.as_ident().ok_or_else(misused)?.clone();
                shared.push(planner.normalize_ident(name.clone()));
                let name = ast::Expr::Identifier(name);
                let key = (
                    planner.sql_to_expr(name.clone(), left.schema())?,
                    planner.sql_to_expr(name, right.schema())?,
                );
                keys.push(comparable(key, &left, &right, rules)?);
            }
        }
        JoinConstraint::Natural => return Err(misused()),
    }
    let join = AsofJoin::new(left, right, operator, times, keys)?;
    let joined = LogicalPlan::Extension(Extension { node: Arc::new(join) });
    if shared.is_empty() {
        return Ok(joined);
    }
    // A column that both tables share appears once.
    let columns = joined.schema().iter().enumerate();
    let columns =
        columns.filter(|(position, (_, field))| *position < of_left || !shared.contains(field.name()));
    let columns: Vec<Expr> = columns.map(|(_, column)| Expr::Column(Column::from(column))).collect();
    LogicalPlanBuilder::from(joined).project(columns)?.build()
}

/// A comparison of both tables, written with the left one on the left. `None` for any other condition.
fn compared(condition: &Expr, left: &LogicalPlan, right: &LogicalPlan) -> Option<(Operator, (Expr, Expr))> {
    let Expr::BinaryExpr(BinaryExpr { left: one, op, right: other }) = condition.clone() else {
        return None;
    };
    let is_of = |expression: &Expr, schema: &DFSchema| {
        let columns = expression.column_refs();
        !columns.is_empty() && columns.into_iter().all(|column| schema.is_column_from_schema(column))
    };
    match (left.schema(), right.schema()) {
        (left, right) if is_of(&one, left) && is_of(&other, right) => Some((op, (*one, *other))),
        (left, right) if is_of(&one, right) && is_of(&other, left) => Some((op.swap()?, (*other, *one))),
        _ => None,
    }
}

/// Converts two values to a type that both can have.
fn comparable(
    (one, other): (Expr, Expr),
    left: &LogicalPlan,
    right: &LogicalPlan,
    rules: Rules,
) -> EngineResult<(Expr, Expr)> {
    let (left, right) = (left.schema().as_ref(), right.schema().as_ref());
    let (type_of_one, type_of_other) = (one.get_type(left)?, other.get_type(right)?);
    let common = comparison_coercion(&type_of_one, &type_of_other).ok_or_else(|| {
        passed_on(Error::Invalid(format!(
            "`{one}` is {type_of_one} and `{other}` is {type_of_other}, which cannot be compared"
        )))
    })?;
    if rules.revision.keeps_floats() {
        // They are converted when their types are final.
        return Ok((one, other));
    }
    Ok((one.cast_to(&common, left)?, other.cast_to(&common, right)?))
}

fn misused() -> DataFusionError {
    passed_on(Error::Invalid(format!("{USAGE}, with >=, >, <= or < in the first condition")))
}

/// The error for a condition that breaks a rule.
fn unsupported(condition: &Expr, rule: &str) -> DataFusionError {
    passed_on(Error::Invalid(format!(
        "`{}` cannot be a condition of an ASOF JOIN: {rule}; {USAGE}. To match only some rows, use a subquery: \
         `ASOF JOIN (SELECT * FROM b WHERE …) AS b`. To filter the result, use `WHERE`",
        condition.human_display()
    )))
}

/// Plans statements as the query engine does, and these joins.
#[derive(Debug)]
pub(crate) struct Planner;

// Written without `async_trait`, for the reason that `scan` in `table` has.
impl QueryPlanner for Planner {
    fn create_physical_plan<'a, 'b, 'c, 'd>(
        &'a self,
        plan: &'b LogicalPlan,
        engine: &'c dyn EngineSession,
    ) -> BoxFuture<'d, EngineResult<Arc<dyn ExecutionPlan>>>
    where
        'a: 'd,
        'b: 'd,
        'c: 'd,
    {
        physical_plan(plan, engine)
    }
}

fn physical_plan<'a>(
    plan: &'a LogicalPlan,
    engine: &'a dyn EngineSession,
) -> BoxFuture<'a, EngineResult<Arc<dyn ExecutionPlan>>> {
    let planning = async move {
        let planner = DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(Operators)]);
        planner.create_physical_plan(plan, engine).await
    };
    planning.boxed()
}

struct Operators;

impl ExtensionPlanner for Operators {
    fn plan_extension<'a, 'b, 'c, 'd, 'e, 'f, 'g, 'h, 'i>(
        &'a self,
        planner: &'b dyn PhysicalPlanner,
        node: &'c dyn UserDefinedLogicalNode,
        _: &'d [&'e LogicalPlan],
        inputs: &'f [Arc<dyn ExecutionPlan>],
        engine: &'g dyn EngineSession,
        context: &'h PhysicalPlanningContext,
    ) -> BoxFuture<'i, EngineResult<Option<Arc<dyn ExecutionPlan>>>>
    where
        'a: 'i,
        'b: 'i,
        'c: 'i,
        'd: 'i,
        'e: 'i,
        'f: 'i,
        'g: 'i,
        'h: 'i,
    {
        future::ready(operator_of(node, inputs, planner, engine, context)).boxed()
    }
}

/// The operator for a node of a plan; `None` if the node is not one of these joins.
fn operator_of(
    node: &dyn UserDefinedLogicalNode,
    inputs: &[Arc<dyn ExecutionPlan>],
    planner: &dyn PhysicalPlanner,
    engine: &dyn EngineSession,
    context: &PhysicalPlanningContext,
) -> EngineResult<Option<Arc<dyn ExecutionPlan>>> {
    let (Some(join), [left, right]) = (node.as_any().downcast_ref::<AsofJoin>(), inputs) else {
        return Ok(None);
    };
    let side = |input: &Arc<dyn ExecutionPlan>, plan: &LogicalPlan, order: Vec<&Expr>| {
        let options = SortOptions { descending: join.wants_earliest(), nulls_first: true };
        let sorted = order.into_iter().map(|expression| {
            let expression = planner.create_physical_expr(expression, plan.schema(), engine, context)?;
            Ok(PhysicalSortExpr::new(expression, options))
        });
        Ok::<_, DataFusionError>(Side { input: input.clone(), order: sorted.collect::<EngineResult<_>>()? })
    };
    let (of_left, of_right) = join.order();
    let (left, right) = (side(left, &join.left, of_left)?, side(right, &join.right, of_right)?);
    Ok(Some(Arc::new(AsofJoinExec::new(left, right, join.is_strict()))))
}
