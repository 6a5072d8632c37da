//! How the SQL of definitions with [`Revision::FIRST`] is read. Stored training sets and live models depend on its values,
//! also on the wrong ones, so nothing here may change them.

mod durations;
mod operators;
mod simplifier;

use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, TimeUnit};
use datafusion::{
    common::{
        DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode},
    },
    error::Result as EngineResult,
    execution::SessionStateBuilder,
    logical_expr::{
        BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, Operator, TryCast, lit, planner::TypePlanner,
        utils::merge_schema,
    },
    optimizer::{
        ApplyOrder, OptimizerConfig, OptimizerRule,
        analyzer::{resolve_grouping_function::ResolveGroupingFunction, type_coercion::TypeCoercion},
        simplify_expressions::ExprSimplifier,
    },
    sql::sqlparser::ast::{self, TimezoneInfo},
};
use durations::{DaysAsHours, days_as_hours, has_computed_interval};
use lineate_segment::schema::lineate_type;
use lineate_types::{DataType, Revision};

use super::{
    relational::{self, RENAME_COMPARED},
    released,
    scalar::{contains, map_computed},
};
use crate::{Error, Result, corrections::Rules, type_limits::TypeLimits};

/// Adds the rules for the query of a derived view.
pub(super) fn for_statements(engine: SessionStateBuilder, rules: Rules) -> SessionStateBuilder {
    let before: Vec<Arc<dyn OptimizerRule + Send + Sync>> = vec![
        Arc::new(DaysAsHours),
        Arc::new(EachExpression { name: "first_simplifier", rewrite: simplifier::simplify }),
        Arc::new(EachExpression { name: "all_branches", rewrite: operators::compute_all_branches }),
    ];
    let after = Arc::new(EachExpression { name: "compare_bits", rewrite: simplifier::compare_bits });
    engine
        .with_aggregate_functions(relational::aggregate_functions(rules))
        .with_analyzer_rules(vec![
            Arc::new(released::RECURSIVE_TYPES),
            Arc::new(released::HIDE_OFFSETS),
            Arc::new(released::MixedValues),
            Arc::new(ResolveGroupingFunction::new()),
            Arc::new(released::BEFORE_COERCION),
            Arc::new(TypeCoercion::new()),
            Arc::new(released::RestoreValues(rules.revision)),
            Arc::new(operators::MISTAKES),
            Arc::new(RENAME_COMPARED),
        ])
        .with_optimizer_rules([before, released::optimizer_rules(rules.revision), vec![after]].concat())
        .with_type_planner(Arc::new(StatementTypes))
}

/// Coerces and simplifies an expression, with the mistakes of this revision.
pub(super) fn with_mistakes(engine: &ExprSimplifier, planned: Expr, schema: &DFSchema) -> Result<Expr> {
    let typed = with_needed_seconds(planned.transform_up(|part| released::coerce(part, schema))?.data)?;
    let mistaken =
        simplifier::simplify(released::restore_values(typed, schema, Revision::FIRST)?, schema)?.data;
    Ok(simplifier::compare_bits(engine.simplify(mistaken)?, schema)?.data)
}

/// Simplifies an expression. `schema` has only the columns that it uses.
pub(super) fn simplified(engine: &ExprSimplifier, planned: Expr, schema: &DFSchema) -> Result<Expr> {
    // Some functions exist only until they are simplified.
    let mut simplified = with_mistakes(engine, planned, schema)?;
    // Expressions without these types keep the types and values that they have in stored training sets.
    let uses = |wanted: &DataType| {
        schema.fields().iter().filter_map(|field| lineate_type(field)).any(|input| input.contains(wanted))
    };
    if uses(&DataType::UInt64) {
        check_unsigned(&simplified, schema)?;
    }
    if uses(&DataType::Duration) {
        simplified = days_as_hours(simplified, schema)?.data;
        if has_computed_interval(&simplified, schema)? {
            return Err(Error::Invalid(
                "it computes with durations and intervals, which is not exact; compare a duration with a constant interval, or take its microseconds with `CAST(... AS BIGINT)`".into(),
            ));
        }
    }
    Ok(simplified)
}

/// Refuses a constant time without seconds, which only queries could have. After `TRY_CAST`, it is null.
fn with_needed_seconds(expression: Expr) -> Result<Expr> {
    let lacks_seconds = |text: &Expr, to: &FieldRef| {
        matches!(to.data_type(), ArrowType::Timestamp(..))
            && text
                .as_literal()
                .and_then(|time| time.try_as_str().flatten())
                .is_some_and(released::lacks_seconds)
    };
    if contains(
        &expression,
        |part| matches!(part, Expr::Cast(Cast { expr, field }) if lacks_seconds(expr, field)),
    ) {
        let why = "a time needs its seconds in this revision, as in '2024-03-01 12:30:00'";
        return Err(Error::Invalid(why.into()));
    }
    let tried = expression.transform_up(|part| match part {
        Expr::TryCast(TryCast { expr, field }) if lacks_seconds(&expr, &field) => {
            Ok(Transformed::yes(lit(ScalarValue::try_from(field.data_type())?)))
        }
        other => Ok(Transformed::no(other)),
    });
    Ok(tried?.data)
}

/// Refuses arithmetic on unsigned integers, in which a negative result would become a huge one.
fn check_unsigned(expression: &Expr, schema: &DFSchema) -> Result<()> {
    let wraps = |part: &Expr| {
        matches!(
            part,
            Expr::BinaryExpr(BinaryExpr { op: Operator::Plus | Operator::Minus | Operator::Multiply, .. })
        ) && matches!(part.get_type(schema), Ok(ArrowType::UInt64))
    };
    match expression.exists(|part| Ok(wraps(part)))? {
        true => Err(Error::Invalid(
            "sums, differences and products of uint64 can wrap around; use `CAST(... AS DECIMAL(20, 0))`"
                .into(),
        )),
        false => Ok(()),
    }
}

/// A rule of the optimizer that rewrites each expression. It runs in each pass, because a pass can merge the expressions of several operators.
#[derive(Debug)]
struct EachExpression {
    name: &'static str,
    rewrite: fn(Expr, &DFSchema) -> EngineResult<Transformed<Expr>>,
}

impl OptimizerRule for EachExpression {
    fn name(&self) -> &str {
        self.name
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        let schema = merge_schema(&plan.inputs());
        map_computed(plan, |expression| (self.rewrite)(expression, &schema))
    }
}

/// Like [`TypeLimits`], and a `TIMESTAMPTZ` is in UTC. The query engine would give it no zone, and its setting for that also changes the
/// types of `now()` and other functions. On-demand features do without this, because their stored values must not change.
#[derive(Debug)]
struct StatementTypes;

impl TypePlanner for StatementTypes {
    fn plan_type_field(&self, written: &ast::DataType) -> EngineResult<Option<FieldRef>> {
        let ast::DataType::Timestamp(digits, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) = written else {
            return TypeLimits.plan_type_field(written);
        };
        let unit = match digits {
            Some(0) => TimeUnit::Second,
            Some(3) => TimeUnit::Millisecond,
            Some(6) => TimeUnit::Microsecond,
            Some(9) | None => TimeUnit::Nanosecond,
            // The query engine refuses it.
            Some(_) => return Ok(None),
        };
        Ok(Some(Arc::new(Field::new("", ArrowType::Timestamp(unit, Some("UTC".into())), true))))
    }
}
