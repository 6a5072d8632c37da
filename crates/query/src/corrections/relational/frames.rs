//! Corrects `RANGE` frames over dates and times.
//!
//! The engine drops the hours and seconds of an offset beside a date, and guesses the unit of an offset that has none.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::{
    common::{
        DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode},
    },
    error::Result as EngineResult,
    logical_expr::{
        Expr, ExprSchemable, LogicalPlan,
        WindowFrameBound::{Following, Preceding},
        cast,
        expr::WindowFunctionParams,
    },
};

use super::{Rewritten, map_named, refused};

/// Reads a number as days beside a date, and refuses it beside a time. Must come before coercion, while offsets are texts.
pub(super) fn read_offsets(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    map_windows(plan, |window, columns| {
        let Some(order) = window.order_by.first() else { return Ok(()) };
        for bound in [&mut window.window_frame.start_bound, &mut window.window_frame.end_bound] {
            if let Preceding(ScalarValue::Utf8(Some(offset))) | Following(ScalarValue::Utf8(Some(offset))) =
                bound
                && offset.parse::<f64>().is_ok_and(|number| number != 0.0)
            {
                match order.expr.get_type(columns)? {
                    DataType::Date32 | DataType::Date64 => offset.push_str(" days"),
                    DataType::Timestamp(..) => {
                        return Err(refused(format!(
                            "a frame over times needs a unit, such as `INTERVAL '{offset} seconds'`"
                        )));
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    })
}

/// Orders by midnight instead of a date if an offset has a time of day. All functions of an operator must keep the same order.
pub(super) fn order_dates_as_times(plan: LogicalPlan) -> Rewritten<LogicalPlan> {
    if !matches!(&plan, LogicalPlan::Window(window) if window.window_expr.iter().any(has_time_of_day)) {
        return Ok(Transformed::no(plan));
    }
    map_windows(plan, |window, columns| {
        for key in keys(window) {
            if matches!(key.get_type(columns)?, DataType::Date32 | DataType::Date64) {
                *key = cast(key.clone(), DataType::Timestamp(TimeUnit::Microsecond, None));
            }
        }
        Ok(())
    })
}

/// Changes each window function of an operator. `change` also gets the columns of the input.
fn map_windows(
    plan: LogicalPlan,
    change: impl Fn(&mut WindowFunctionParams, &DFSchema) -> EngineResult<()>,
) -> Rewritten<LogicalPlan> {
    let LogicalPlan::Window(operator) = &plan else { return Ok(Transformed::no(plan)) };
    let columns = operator.input.schema().clone();
    map_named(plan, |expression| {
        expression.transform_up(|mut part| {
            let Expr::WindowFunction(call) = &mut part else { return Ok(Transformed::no(part)) };
            change(&mut call.params, &columns)?;
            Ok(Transformed::yes(part))
        })
    })
}

/// What a window is partitioned and ordered by.
fn keys(window: &mut WindowFunctionParams) -> impl Iterator<Item = &mut Expr> {
    window.partition_by.iter_mut().chain(window.order_by.iter_mut().map(|order| &mut order.expr))
}

/// The window of an expression of a window operator.
pub(super) fn window_of(expression: &Expr) -> Option<&WindowFunctionParams> {
    match expression {
        Expr::Alias(alias) => window_of(&alias.expr),
        Expr::WindowFunction(call) => Some(&call.params),
        _ => None,
    }
}

fn has_time_of_day(call: &Expr) -> bool {
    let Some(WindowFunctionParams { window_frame: frame, .. }) = window_of(call) else { return false };
    [&frame.start_bound, &frame.end_bound].into_iter().any(|bound| {
        let (Preceding(offset) | Following(offset)) = bound else { return false };
        matches!(offset, ScalarValue::IntervalMonthDayNano(Some(interval)) if interval.nanoseconds != 0)
    })
}
