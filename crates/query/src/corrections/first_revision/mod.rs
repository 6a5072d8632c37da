//! How the SQL of definitions with [`lineate_types::Revision::FIRST`] is read. Stored training sets and live models depend on its values,
//! also on the wrong ones, so nothing here may change them.

mod durations;

use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, TimeUnit};
use datafusion::{
    common::{DFSchema, tree_node::TreeNode},
    error::Result as EngineResult,
    execution::SessionStateBuilder,
    logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, planner::TypePlanner},
    optimizer::{Optimizer, OptimizerRule, simplify_expressions::ExprSimplifier},
    sql::sqlparser::ast::{self, TimezoneInfo},
};
use durations::{DaysAsHours, days_as_hours, has_computed_interval};
use lineate_segment::schema::lineate_type;
use lineate_types::DataType;

use super::{NullSubqueries, OptionalSeconds, SeparateLists, separate_lists::separate_lists};
use crate::{Error, Result, type_limits::TypeLimits};

/// Adds the rules for the query of a derived view.
pub(super) fn for_statements(engine: SessionStateBuilder) -> SessionStateBuilder {
    let own: Vec<Arc<dyn OptimizerRule + Send + Sync>> = vec![
        Arc::new(OptionalSeconds),
        Arc::new(NullSubqueries),
        Arc::new(SeparateLists),
        Arc::new(DaysAsHours),
    ];
    engine
        .with_optimizer_rules([own, Optimizer::new().rules].concat())
        .with_type_planner(Arc::new(StatementTypes))
}

/// Simplifies an expression. `schema` has only the columns that it uses.
pub(super) fn simplified(simplifier: &ExprSimplifier, planned: Expr, schema: &DFSchema) -> Result<Expr> {
    let typed = separate_lists(simplifier.coerce(planned, schema)?)?.data;
    // Some functions exist only until they are simplified.
    let mut simplified = simplifier.simplify(typed)?;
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
