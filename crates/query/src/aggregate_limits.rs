//! Limits of aggregates and windows that would keep as much in memory as a number says, or all rows for each row. The memory pool does not
//! count that (DataFusion 55.3).

use arrow::datatypes::DataType;
use datafusion::{
    common::ScalarValue,
    logical_expr::{Expr, WindowFrame, WindowFrameBound, WindowFrameUnits, expr::WindowFunctionParams},
};

use crate::{
    Error, Result,
    operator_limits::{OFFSET_BYTES, constant_bytes},
};

/// The functions for which a number says how accurate they are, with its position. They allocate room for so many groups of values.
const WITH_ACCURACY: [(&str, usize); 2] =
    [("approx_percentile_cont", 2), ("approx_percentile_cont_with_weight", 3)];
/// The most groups.
const ACCURACY: u64 = 1_000;

/// The functions that return the values of all rows of a window, for each row.
const LISTS: [&str; 2] = ["array_agg", "string_agg"];
/// The most rows of a window for these functions.
const LISTED_ROWS: u64 = 1_000;

/// The functions that return the value of another row. The second argument says how far away it is.
const OF_OTHER_ROWS: [&str; 2] = ["lag", "lead"];
/// How far away the rows can be that a window needs. They are in memory.
const ROWS: u64 = 1_000_000;

/// The functions that copy a constant for each row where no guard sees it: with its position, what it is, and its most bytes.
const WITH_COPIES: [(&str, usize, &str, usize); 3] =
    [("string_agg", 1, "separator", 32), ("lag", 2, "default", 128), ("lead", 2, "default", 128)];

/// Checks a part of an expression that was optimized.
///
/// # Errors
/// It is an aggregate or a window that could need very much memory.
pub(crate) fn check_aggregate(part: &Expr) -> Result<()> {
    match part {
        Expr::AggregateFunction(call) => check_arguments(call.func.name(), &call.params.args),
        Expr::WindowFunction(call) => check_window(call.fun.name(), &call.params),
        _ => Ok(()),
    }
}

fn check_arguments(function: &str, arguments: &[Expr]) -> Result<()> {
    if let Some((_, position, what, most)) = WITH_COPIES.into_iter().find(|(name, ..)| *name == function)
        && let Some(Expr::Literal(value, _)) = arguments.get(position)
        && constant_bytes(value) > most + OFFSET_BYTES
    {
        return Err(Error::Invalid(format!("the {what} of `{function}` must have at most {most} bytes")));
    }
    check_accuracy(function, arguments)
}

fn check_accuracy(function: &str, arguments: &[Expr]) -> Result<()> {
    let known = WITH_ACCURACY.into_iter().find(|(name, _)| *name == function);
    let argument = known.and_then(|(_, position)| arguments.get(position));
    if argument.is_none_or(|argument| number(argument).is_some_and(|accuracy| accuracy <= ACCURACY)) {
        return Ok(());
    }
    Err(Error::Invalid(format!("the last argument of `{function}` must be a constant of at most {ACCURACY}")))
}

fn check_window(function: &str, window: &WindowFunctionParams) -> Result<()> {
    check_arguments(function, &window.args)?;
    let WindowFunctionParams { args, window_frame: frame, .. } = window;
    let bounds = [&frame.start_bound, &frame.end_bound];
    let is_beyond = |rows: u64| bounds.into_iter().any(|bound| rows_to(frame, bound) > Some(rows));
    let is_unbounded = bounds.into_iter().any(WindowFrameBound::is_unbounded);
    // Other frames can have any number of rows.
    let is_in_rows = frame.units == WindowFrameUnits::Rows;
    if LISTS.contains(&function) && (!is_in_rows || is_unbounded || is_beyond(LISTED_ROWS)) {
        let example = "array_agg(a) OVER (ORDER BY b ROWS BETWEEN 9 PRECEDING AND CURRENT ROW)";
        return Err(Error::Invalid(format!(
            "`{function}` would copy many rows to each row; write for example `{example}`, with at most {LISTED_ROWS} rows"
        )));
    }
    if is_beyond(ROWS) {
        let why = format!("a window must end at most {ROWS} rows away, or be `UNBOUNDED`");
        return Err(Error::Invalid(why));
    }
    let distance = args.get(1).filter(|_| OF_OTHER_ROWS.contains(&function)).and_then(number);
    if distance > Some(ROWS) {
        let why = format!("`{function}` can only return the value of a row that is at most {ROWS} rows away");
        return Err(Error::Invalid(why));
    }
    Ok(())
}

/// How often a function over a window can return the value of one row in its lists. `None` if it makes no lists.
pub(crate) fn listed_copies(function: &str, frame: &WindowFrame) -> Option<usize> {
    let bounds = [&frame.start_bound, &frame.end_bound].into_iter();
    let rows = bounds.filter_map(|bound| rows_to(frame, bound)).fold(1, u64::saturating_add);
    LISTS.contains(&function).then_some(usize::try_from(rows).unwrap_or(usize::MAX))
}

/// How many rows away a frame begins or ends. `None` if no number of rows says so.
fn rows_to(frame: &WindowFrame, bound: &WindowFrameBound) -> Option<u64> {
    let (WindowFrameBound::Preceding(ScalarValue::UInt64(rows))
    | WindowFrameBound::Following(ScalarValue::UInt64(rows))) = bound
    else {
        return None;
    };
    rows.filter(|_| frame.units != WindowFrameUnits::Range)
}

/// A constant number without its sign. `None` if it is something else.
fn number(argument: &Expr) -> Option<u64> {
    let Expr::Literal(value, _) = argument else { return None };
    match value.cast_to(&DataType::Int64) {
        Ok(ScalarValue::Int64(number)) => number.map(i64::unsigned_abs),
        _ => None,
    }
}
