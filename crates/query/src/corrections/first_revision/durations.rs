//! Makes comparisons of durations with intervals exact.
//!
//! The engine converts a duration to an interval that has only nanoseconds, and compares intervals field by field. So 48
//! hours would be less than `INTERVAL '1 day'`. Here the days of such a constant become nanoseconds, too.

use arrow::datatypes::{DataType, IntervalMonthDayNano};
use datafusion::{
    common::{
        DFSchema, ScalarValue, plan_err,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, expr_rewriter::NamePreserver,
        utils::merge_schema,
    },
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
};

const DAY_NS: i64 = 86_400_000_000_000;

/// Applies [`days_as_hours`] to a plan.
#[derive(Debug)]
pub(crate) struct DaysAsHours;

impl OptimizerRule for DaysAsHours {
    fn name(&self) -> &str {
        "days_as_hours"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> EngineResult<Transformed<LogicalPlan>> {
        let mut has_days = false;
        plan.apply_expressions(|expression| {
            has_days |= expression.exists(|part| Ok(with_days(part).is_some()))?;
            Ok(TreeNodeRecursion::Continue)
        })?;
        if !has_days {
            return Ok(Transformed::no(plan));
        }
        let (names, schema) = (NamePreserver::new(&plan), merge_schema(&plan.inputs()));
        plan.map_expressions(|expression| {
            let name = names.save(&expression);
            Ok(days_as_hours(expression, &schema)?.update_data(|expression| name.restore(expression)))
        })
    }
}

/// Rewrites the constant intervals that stand beside a duration: in comparisons, lists and calls such as `greatest`.
///
/// # Errors
/// One of them has months, or is too long.
pub(crate) fn days_as_hours(expression: Expr, schema: &DFSchema) -> EngineResult<Transformed<Expr>> {
    expression.transform_up(|part| {
        if !has_operand(&part, |operand| is_converted_duration(operand, schema))? {
            return Ok(Transformed::no(part));
        }
        part.map_children(|operand| {
            let Some(IntervalMonthDayNano { months, days, nanoseconds }) = with_days(&operand) else {
                return Ok(Transformed::no(operand));
            };
            let total_ns = i64::from(days).checked_mul(DAY_NS).and_then(|of_days| of_days.checked_add(nanoseconds));
            match total_ns.filter(|_| months == 0) {
                Some(total_ns) => Ok(Transformed::yes(Expr::Literal(ScalarValue::new_interval_mdn(0, 0, total_ns), None))),
                None => plan_err!(
                    "an interval beside a duration has no months or years, and is below 292 years; write it like INTERVAL '30 days'"
                ),
            }
        })
    })
}

/// Whether an expression has an interval with days beside a duration, even after [`days_as_hours`], because it is no constant.
pub(crate) fn has_computed_interval(expression: &Expr, schema: &DFSchema) -> EngineResult<bool> {
    let is_computed = |operand: &Expr| {
        let is_interval = matches!(operand.get_type(schema), Ok(DataType::Interval(_)));
        is_interval && !matches!(operand, Expr::Literal(..)) && !is_converted_duration(operand, schema)
    };
    expression.exists(|part| has_operand(part, is_computed))
}

/// Whether an expression may compare its operands, and one of them is wanted. Sums keep their days, which matter for times in a zone.
fn has_operand(expression: &Expr, is_wanted: impl Fn(&Expr) -> bool) -> EngineResult<bool> {
    let mut found = false;
    if !matches!(expression, Expr::BinaryExpr(BinaryExpr { op: Operator::Plus | Operator::Minus, .. })) {
        expression.apply_children(|operand| {
            found |= is_wanted(operand);
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    Ok(found)
}

fn is_converted_duration(expression: &Expr, schema: &DFSchema) -> bool {
    let Expr::Cast(cast) = expression else { return false };
    matches!(expression.get_type(schema), Ok(DataType::Interval(_)))
        && matches!(cast.expr.get_type(schema), Ok(DataType::Duration(_)))
}

/// The value of a constant interval that has days or months.
fn with_days(expression: &Expr) -> Option<IntervalMonthDayNano> {
    let Expr::Literal(ScalarValue::IntervalMonthDayNano(interval), _) = expression else { return None };
    interval.filter(|interval| (interval.months, interval.days) != (0, 0))
}
