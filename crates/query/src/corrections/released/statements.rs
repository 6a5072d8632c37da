//! The forms of statements that `DataFusion` 56 plans in another way, or for the first time.

use std::{mem, ops::ControlFlow, sync::Arc};

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        DFSchema,
        tree_node::{Transformed, TreeNodeRecursion},
    },
    config::ConfigOptions,
    error::Result as EngineResult,
    execution::SessionState,
    logical_expr::{
        Expr, ExprSchemable, LogicalPlan, Projection, cast,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
    },
    optimizer::{
        AnalyzerRule, ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule,
        decorrelate_predicate_subquery::DecorrelatePredicateSubquery,
        simplify_expressions::SimplifyExpressions,
    },
    sql::{
        parser::Statement,
        sqlparser::{
            ast::{self, Ident, ObjectName, Query, SelectItem, SetExpr, TableFactor, Visitor, VisitorMut},
            dialect::GenericDialect,
            parser::Parser,
        },
    },
};
use lineate_types::{Action, Problem, Revision, phrase};

use super::{
    subqueries::{ASSUME_ROWS, FORGET_ROWS},
    zeros::SignedZeros,
};
use crate::{Error, Result, corrections::relational::Rewrites, error::passed_on, walk};

/// The name of the table with the recursive part of a query, and the start of the names of its columns.
const ROUND: &str = "#round";

/// Undoes [`HideTypes`]. It must be the first rule of the analyzer.
pub(in crate::corrections) const RECURSIVE_TYPES: Rewrites =
    Rewrites { name: "recursive_types", rewrites: &[show_types] };

/// Prepares a statement, and the copy of the state that plans it.
///
/// # Errors
/// It has a form that the corrections do not know.
pub(in crate::corrections) fn prepare(state: &mut SessionState, statement: &mut Statement) -> Result<()> {
    let statement = match statement {
        Statement::Statement(statement) => statement,
        Statement::Explain(explain) => return prepare(state, &mut explain.statement),
        // They are refused later.
        _ => return Ok(()),
    };
    let mut forms = Forms::default();
    if walk::visit_mut(statement, &mut forms).is_break() {
        let why = "`IN (SELECT …)` compares one value; for several, write `EXISTS (SELECT … WHERE …)`";
        return Err(Error::Invalid(why.to_owned()));
    }
    if forms.has_recursion {
        state.register_relation_planner(Arc::new(HideTypes))?;
    }
    Ok(())
}

/// The rules of the engine's optimizer.
pub(in crate::corrections) fn optimizer_rules(
    revision: Revision,
) -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let mut rules: Vec<Arc<dyn OptimizerRule + Send + Sync>> = Vec::new();
    for rule in Optimizer::new().rules {
        if rule.name() == DecorrelatePredicateSubquery::new().name() {
            rules.push(Arc::new(OnlyInFilters(rule)));
        } else if rule.name() == SimplifyExpressions::new().name() && !revision.corrects_rare_forms() {
            rules.push(Arc::new(ASSUME_ROWS));
            rules.push(rule);
            rules.push(Arc::new(FORGET_ROWS));
        } else {
            rules.push(rule);
        }
    }
    if !revision.corrects_rare_forms() {
        rules.push(Arc::new(SignedZeros::new(revision)));
    }
    rules
}

/// Breaks off at a row of values before `IN (SELECT …)`. The corrections of comparisons take its subquery to have one column.
#[derive(Default)]
struct Forms {
    has_recursion: bool,
}

impl VisitorMut for Forms {
    type Break = ();

    fn post_visit_expr(&mut self, part: &mut ast::Expr) -> ControlFlow<()> {
        match part {
            ast::Expr::InSubquery { expr, subquery, .. } if matches!(**expr, ast::Expr::Tuple(_)) => {
                // One selected struct is compared with the row as a whole.
                let has_one_item = subquery.body.as_select().is_some_and(|select| {
                    matches!(
                        select.projection[..],
                        [SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. }]
                    )
                });
                if has_one_item { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            }
            _ => ControlFlow::Continue(()),
        }
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let Some(with) = &mut query.with else { return ControlFlow::Continue(()) };
        for table in &mut with.cte_tables {
            if with.recursive
                && let SetExpr::SetOperation { right, .. } = table.query.body.as_mut()
                && walk::visit(right.as_ref(), &mut FindTable(&table.alias.name)).is_break()
            {
                select_from_round(right);
                self.has_recursion = true;
            }
        }
        ControlFlow::Continue(())
    }
}

/// Breaks off at a table with this name.
struct FindTable<'n>(&'n Ident);

impl Visitor for FindTable<'_> {
    type Break = ();

    fn pre_visit_relation(&mut self, table: &ObjectName) -> ControlFlow<()> {
        let name = if let [only] = &table.0[..] { only.as_ident() } else { None };
        let is_found = name.is_some_and(|name| name.value.eq_ignore_ascii_case(&self.0.value));
        if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// Selects all columns of the recursive part of a query from a table that [`HideTypes`] plans.
fn select_from_round(round: &mut SetExpr) {
    let parser =
        Parser::new(&GenericDialect).try_with_sql(&format!("SELECT * FROM (SELECT 1) AS \"{ROUND}\""));
    let mut outer = parser.and_then(|mut parser| parser.parse_query()).expect("invariant: it is a query");
    if let SetExpr::Select(select) = outer.body.as_mut()
        && let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation
    {
        mem::swap(subquery.body.as_mut(), round);
    }
    *round = *outer.body;
}

/// Gives each column of a [`ROUND`] the type of `NULL`, which the engine casts to any other.
///
/// Later rounds of a recursive query are cast to the types of the first. The engine refuses such a cast if it could lose digits, as that of
/// `total + price` always could.
#[derive(Debug)]
struct HideTypes;

impl RelationPlanner for HideTypes {
    fn plan_relation(
        &self,
        mut relation: TableFactor,
        planner: &mut dyn RelationPlannerContext,
    ) -> EngineResult<RelationPlanning> {
        let is_round = match &mut relation {
            TableFactor::Derived { alias, .. } => alias.take_if(|alias| alias.name.value == ROUND).is_some(),
            _ => false,
        };
        if !is_round {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        }
        let (values, input) = match planner.plan(relation)? {
            LogicalPlan::Projection(list) => (list.expr, list.input),
            other => (other.schema().iter().map(Expr::from).collect(), Arc::new(other)),
        };
        let hidden = |(position, value): (usize, Expr)| {
            cast(value.unalias(), DataType::Null).alias(format!("{ROUND}{position}"))
        };
        let list = Projection::try_new(values.into_iter().enumerate().map(hidden).collect(), input)?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(LogicalPlan::Projection(list), None))))
    }
}

/// Merges the list of [`HideTypes`] with the one above it, whose columns have the types of the first round.
fn show_types(plan: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    let LogicalPlan::Projection(typed) = &plan else { return Ok(Transformed::no(plan)) };
    let LogicalPlan::Projection(list) = typed.input.as_ref() else { return Ok(Transformed::no(plan)) };
    let mut values = Vec::new();
    for (value, column) in list.expr.iter().zip(typed.schema.fields()) {
        if let Expr::Alias(alias) = value
            && alias.name.starts_with(ROUND)
            && let Expr::Cast(hidden) = alias.expr.as_ref()
        {
            let value =
                hidden.expr.as_ref().clone().cast_to(column.data_type(), list.input.schema().as_ref())?;
            values.push(value.alias(&alias.name));
        }
    }
    if values.is_empty() {
        return Ok(Transformed::no(plan));
    }
    Ok(Transformed::yes(LogicalPlan::Projection(Projection::try_new(values, list.input.clone())?)))
}

/// Refuses a column of `VALUES` whose type was that of the first branch of a `CASE`, and too narrow for another branch.
///
/// Only the revisions that do not [keep floats](lineate_types::Revision::keeps_floats) have this rule.
#[derive(Debug)]
pub(in crate::corrections) struct MixedValues;

impl AnalyzerRule for MixedValues {
    fn name(&self) -> &str {
        "mixed_values"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> EngineResult<LogicalPlan> {
        plan.apply_with_subqueries(|operator| {
            let LogicalPlan::Values(rows) = operator else { return Ok(TreeNodeRecursion::Continue) };
            for (position, column) in rows.schema.fields().iter().enumerate() {
                let values = || rows.values.iter().map(|row| &row[position]);
                let is_narrow = |value| first_type(value).is_some_and(|first| first != *column.data_type());
                if values().any(|value| matches!(value, Expr::Case(_))) && values().all(is_narrow) {
                    let why = phrase!(
                        "the branches of a `CASE` in `VALUES` must have one type in this revision; cast them, or run {upgrade}";
                        upgrade = Action::apply_upgrade()
                    );
                    return Err(passed_on(Problem::invalid(why)));
                }
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(plan)
    }
}

/// The type of a value without the cast to the type of its column, or that of the first branch of a `CASE`. A written cast of a constant
/// looks the same as an added one, so only integers are taken to have been cast by the engine.
fn first_type(value: &Expr) -> Option<DataType> {
    let type_of = |value: &Expr| value.get_type(&DFSchema::empty()).ok();
    match value {
        Expr::Case(case) => {
            case.when_then_expr.iter().filter_map(|(_, then)| type_of(then)).find(|found| !found.is_null())
        }
        Expr::Cast(cast) => type_of(&cast.expr).filter(DataType::is_integer),
        other => type_of(other),
    }
}

/// Makes joins of `EXISTS` and `IN (SELECT …)` in filters only. In a `SELECT` list they fail, with the advice to write a join.
#[derive(Debug)]
struct OnlyInFilters(Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for OnlyInFilters {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> EngineResult<Transformed<LogicalPlan>> {
        match plan {
            LogicalPlan::Projection(_) => Ok(Transformed::no(plan)),
            _ => self.0.rewrite(plan, config),
        }
    }
}
