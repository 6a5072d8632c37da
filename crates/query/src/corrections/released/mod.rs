//! Keeps the values and types that all released revisions have, where `DataFusion` 56 and Arrow 60 give others than versions 55 and 59 did.
//!
//! Most of the new values are better. But a stored training set must verify, and a live model must keep its inputs, so only a new revision
//! can take them. A failure counts as a value, because it makes a feature null.
//!
//! [`super::first_revision`] has the mistakes that only the first revision shows, since the later ones correct them.

mod bins;
mod casts;
pub(super) mod comparisons;
mod functions;
mod mistakes;
mod quotients;
mod signatures;
mod statements;
mod subqueries;
pub(super) mod summaries;
mod unreadable;
mod vectors;
mod zeros;

use std::cell::Cell;

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        DFSchema,
        tree_node::{Transformed, TreeNode, TreeNodeRewriter},
    },
    config::ConfigOptions,
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, cast,
        type_coercion::functions::fields_with_udf, utils::merge_schema,
    },
    optimizer::{AnalyzerRule, analyzer::type_coercion::TypeCoercionRewriter},
};
use lineate_types::Revision;

pub(crate) use self::casts::{check_calendar, rows_with_whole_microseconds, with_whole_microseconds};
pub(super) use self::{
    casts::divide,
    mistakes::HIDE_OFFSETS,
    signatures::{ZonesAsCasts, with_released_types},
    statements::{MixedValues, RECURSIVE_TYPES, optimizer_rules, prepare},
    unreadable::lacks_seconds,
};
use super::scalar::{UTC, is_utc, map_computed, replace};

/// Applies [`restore_values`] to a plan. It must come after all rules that add casts.
#[derive(Debug)]
pub(super) struct RestoreValues(pub(super) Revision);

impl AnalyzerRule for RestoreValues {
    fn name(&self) -> &str {
        "restore_values"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> EngineResult<LogicalPlan> {
        rewrite_parts(plan, restoration(self.0))
    }
}

/// Stands in for [`coerce`] in plans that only the engine coerces. The types of columns are not final yet, so it leaves out the calls whose
/// constants take their type from a column.
pub(super) const BEFORE_COERCION: EachPart = EachPart {
    name: "released_coercion",
    rewrite: |part, schema| match &part {
        Expr::ScalarFunction(call) if call.name() == "round" => cast_constants(part, schema),
        _ => subtract_instants(part, schema),
    },
};

/// A rule of the analyzer that rewrites each part of each expression, from the leaves up. Columns keep their names.
#[derive(Debug)]
pub(super) struct EachPart {
    name: &'static str,
    rewrite: fn(Expr, &DFSchema) -> Expr,
}

impl AnalyzerRule for EachPart {
    fn name(&self) -> &str {
        self.name
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> EngineResult<LogicalPlan> {
        rewrite_parts(plan, self.rewrite)
    }
}

fn rewrite_parts(plan: LogicalPlan, rewrite: impl Fn(Expr, &DFSchema) -> Expr) -> EngineResult<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|operator| {
        let schema = merge_schema(&operator.inputs());
        map_computed(operator, |expression| {
            expression.transform_up(|part| Ok(Transformed::yes(rewrite(part, &schema))))
        })
    });
    Ok(rewritten?.data)
}

/// Coerces a part whose operands are coerced.
///
/// # Errors
/// Their types do not fit.
pub(super) fn coerce(part: Expr, schema: &DFSchema) -> EngineResult<Transformed<Expr>> {
    TypeCoercionRewriter::new(schema).f_up(cast_constants(subtract_instants(part, schema), schema))
}

/// Gives the casts and calls of a coerced expression their released values.
///
/// # Errors
/// It cannot be visited.
pub(super) fn restore_values(expression: Expr, schema: &DFSchema, revision: Revision) -> EngineResult<Expr> {
    let restore = restoration(revision);
    Ok(expression.transform_up(|part| Ok(Transformed::yes(restore(part, schema))))?.data)
}

/// Returns the function that restores the parts of one expression or plan, from the leaves up.
fn restoration(revision: Revision) -> impl Fn(Expr, &DFSchema) -> Expr {
    let has_hidden_values = Cell::new(false);
    move |mut part, schema| {
        casts::restore(&mut part, schema);
        summaries::restore_median(&mut part, schema);
        if !revision.corrects_rare_forms() {
            mistakes::keep(&mut part, schema, &has_hidden_values);
        }
        let mut part = functions::restore(part, schema);
        if !revision.corrects_rare_forms() {
            part = zeros::SignedZeros::new(revision).restore(part, schema);
        }
        // The corrections have hidden the other casts that were dropped.
        comparisons::without_casts(&part, schema, |from, to| from.is_integer() && to.is_integer())
            .unwrap_or(part)
    }
}

/// Writes out the casts of the constants in a call. The engine would convert the constants at once. Then the corrections would not see that
/// 19.99 becomes a decimal, and `round(price, 2)` would have another type.
fn cast_constants(mut part: Expr, schema: &DFSchema) -> Expr {
    let Expr::ScalarFunction(call) = &mut part else { return part };
    if call.args.iter().all(|argument| argument.as_literal().is_none()) {
        return part;
    }
    let given: EngineResult<Vec<_>> =
        call.args.iter().map(|argument| Ok(argument.to_field(schema)?.1)).collect();
    // The engine reports arguments that do not fit.
    let Ok(wanted) = given.and_then(|given| fields_with_udf(&given, call.func.as_ref())) else { return part };
    for (argument, wanted) in call.args.iter_mut().zip(wanted) {
        if argument.as_literal().is_some()
            && let Ok(converted) = argument.clone().cast_to(wanted.data_type(), schema)
        {
            *argument = converted;
        }
    }
    part
}

/// Takes a time without a zone for one in UTC, if it is subtracted from a local time of the same unit, or the other way round. The engine
/// would read it in the zone of the other time.
fn subtract_instants(mut part: Expr, schema: &DFSchema) -> Expr {
    if let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) = &mut part
        && let Ok(DataType::Timestamp(unit, right_zone)) = right.get_type(schema)
        && let Ok(DataType::Timestamp(left_unit, left_zone)) = left.get_type(schema)
        && unit == left_unit
    {
        let in_utc = |time| cast(time, DataType::Timestamp(unit, Some(UTC.into())));
        match (left_zone, right_zone) {
            (None, Some(zone)) if !is_utc(&zone) => replace(left, in_utc),
            (Some(zone), None) if !is_utc(&zone) => replace(right, in_utc),
            _ => {}
        }
    }
    part
}
