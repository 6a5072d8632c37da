//! The forms of statements that `DataFusion` 56 plans in another way, or for the first time.

use std::{mem, ops::ControlFlow, sync::Arc};

use arrow::{array::ArrayRef, datatypes::DataType};
use datafusion::{
    common::{
        DFSchema, internal_err, plan_err,
        tree_node::{Transformed, TreeNodeRecursion},
    },
    config::ConfigOptions,
    error::Result as EngineResult,
    execution::{FunctionRegistry, SessionState},
    logical_expr::{Cast, Expr, ExprSchemable, LogicalPlan, cast},
    optimizer::{
        AnalyzerRule, ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule,
        decorrelate_predicate_subquery::DecorrelatePredicateSubquery,
    },
    sql::{
        parser::Statement,
        sqlparser::ast::{
            self, GroupByExpr, Ident, ObjectName, Query, SelectItem, SetExpr, Visitor, VisitorMut,
        },
    },
};

use super::EachPart;
use crate::{Error, Result, corrections::scalar::kernel::Kernel, walk};

/// Replaces each [`AnyType`] by its argument. It must be the first rule of the analyzer.
pub(in crate::corrections) const RECURSIVE_TYPES: EachPart =
    EachPart { name: "recursive_types", rewrite: without_any_type };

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
        state.register_udf(Arc::new(AnyType.function()))?;
    }
    Ok(())
}

/// The rules of the engine's optimizer.
pub(in crate::corrections) fn optimizer_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let mut rules = Optimizer::new().rules;
    for rule in &mut rules {
        if rule.name() == DecorrelatePredicateSubquery::new().name() {
            *rule = Arc::new(OnlyInFilters(rule.clone()));
        }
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
                hide_types(right);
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

/// Puts [`AnyType`] around each value that the recursive part of a query selects.
fn hide_types(rows: &mut SetExpr) {
    let select = match rows {
        SetExpr::Query(query) if query.order_by.is_none() && query.limit_clause.is_none() => {
            return hide_types(&mut query.body);
        }
        SetExpr::Select(select) => select,
        _ => return,
    };
    // Groups would be formed by the hidden types.
    let has_groups = !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    if has_groups || select.distinct.is_some() {
        return;
    }
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. } = item {
            let written = mem::replace(value, ast::Expr::value(ast::Value::Null));
            *value = ast::Expr::Function(ast::Function {
                name: ObjectName::from(vec![Ident::new(AnyType::NAME)]),
                args: ast::FunctionArguments::List(ast::FunctionArgumentList {
                    args: vec![ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(written))],
                    duplicate_treatment: None,
                    clauses: Vec::new(),
                }),
                uses_odbc_syntax: false,
                parameters: ast::FunctionArguments::None,
                filter: None,
                null_treatment: None,
                over: None,
                within_group: Vec::new(),
            });
        }
    }
}

/// Has the type of `NULL` while a statement is planned, so that the engine casts it to any other.
///
/// Later rounds of a recursive query are cast to the types of the first. The engine refuses such a cast if it could lose digits, as that of
/// `total + price` always could.
#[derive(Debug, PartialEq, Eq, Hash)]
struct AnyType;

impl Kernel for AnyType {
    const NAME: &'static str = "#any_type";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, _: &DataType) -> DataType {
        DataType::Null
    }

    fn compute(&self, _: &ArrayRef) -> EngineResult<ArrayRef> {
        internal_err!("the analyzer removes `{}`", Self::NAME)
    }
}

fn without_any_type(part: Expr, schema: &DFSchema) -> Expr {
    let is_hidden = AnyType::of(&part).is_some();
    match part {
        // The call is visited before the cast around it, so it first becomes a cast that keeps its type.
        Expr::ScalarFunction(mut call) if is_hidden => cast(call.args.remove(0), DataType::Null),
        Expr::Cast(Cast { expr, field }) => match *expr {
            Expr::Cast(hidden) if hidden.field.data_type().is_null() => {
                let has_type = hidden.expr.get_type(schema).is_ok_and(|found| found == *field.data_type());
                if has_type { *hidden.expr } else { Expr::Cast(Cast { expr: hidden.expr, field }) }
            }
            other => Expr::Cast(Cast { expr: Box::new(other), field }),
        },
        other => other,
    }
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
                    return plan_err!(
                        "the branches of a `CASE` in `VALUES` must have one type in this revision; cast them, or run `lineate apply --upgrade`"
                    );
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
