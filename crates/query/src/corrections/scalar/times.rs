//! Local times, the parts of durations, and times in the text of a list.

use arrow::{
    array::{Array, ArrayRef},
    datatypes::{DataType, TimeUnit},
    util::display::{ArrayFormatter, FormatOptions},
};
use datafusion::{
    common::{DFSchema, exec_err},
    error::Result as EngineResult,
    functions::datetime::to_local_time,
    logical_expr::{BinaryExpr, Cast, Expr, ExprSchemable, Operator, TryCast, cast, lit},
};

use super::{
    alternatives, compared, contains,
    kernel::Kernel,
    local_clocks::{self, SHIFT},
    ordering::{Canonical, is_duration},
    replace,
    simplifier::Opaque,
};

/// The zone of all times that name no other.
pub(in crate::corrections) const UTC: &str = "UTC";

/// Compares and subtracts local clock readings, if `t AT TIME ZONE …` meets a time without a zone, or the same form with another zone.
pub(super) fn compare_clocks(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    let operands = match &mut part {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Minus, right }) => {
            vec![right.as_mut(), left.as_mut()]
        }
        other => compared(other),
    };
    let mut zones = Vec::new();
    for operand in &operands {
        match operand.get_type(schema)? {
            DataType::Timestamp(_, zone) => zones.push(zone),
            DataType::Date32 | DataType::Date64 => zones.push(None),
            other if other.is_string() || other.is_null() => {}
            _ => return Ok(part),
        }
    }
    zones.dedup();
    let is_converted =
        |operand: &&mut Expr| matches!(operand, Expr::Cast(cast) if is_instant(&cast.expr, schema));
    if zones.len() > 1 && (zones.contains(&None) || operands.iter().all(is_converted)) {
        operands.into_iter().for_each(|operand| read_clock(operand, schema));
    }
    Ok(part)
}

/// Corrects a cast or a function that has a time as its argument.
pub(super) fn correct(mut part: Expr, first: &DataType, schema: &DFSchema) -> EngineResult<Expr> {
    match &mut part {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            match field.data_type() {
                // The engine would go back to UTC, although its casts to `DATE` and `TIME` are local.
                DataType::Timestamp(_, None) => read_clock(expr, schema),
                text if text.is_string() && first.is_nested() && has_times(first) => {
                    replace(expr, |list| Printable.call(list))
                }
                _ => {}
            }
        }
        other => {
            if let Some((unit, value)) = part_and_value(other) {
                return Ok(correct_part(&unit, value, schema)?.unwrap_or(part));
            }
        }
    }
    Ok(part)
}

/// The corrections of times that the checker of a certificate makes in `added_sql.py`, before types are coerced: an `epoch` keeps the fraction of
/// a duration, and the added functions of the calendar read the clocks of a zone.
pub(in crate::corrections) fn as_in_checker(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    if let Some((unit, value)) = part_and_value(&mut part)
        && unit == "epoch"
        && matches!(value.get_type(schema)?, DataType::Duration(_))
    {
        return Ok(correct_part(&unit, value, schema)?.unwrap_or(part));
    }
    if let Expr::ScalarFunction(call) = &mut part
        && ["age", "date", "date_diff"].contains(&call.name())
    {
        for argument in &mut call.args {
            if matches!(argument.get_type(schema)?, DataType::Timestamp(_, Some(zone)) if !is_utc(&zone)) {
                replace(argument, |time| to_local_time().call(vec![time]));
            }
        }
    }
    Ok(part)
}

/// The operands of a call of `date_part`. The unit is in lower case.
pub(in crate::corrections) fn part_and_value(part: &mut Expr) -> Option<(String, &mut Expr)> {
    let Expr::ScalarFunction(call) = part else { return None };
    if call.name() != "date_part" {
        return None;
    }
    let [Expr::Literal(unit, _), value] = call.args.as_mut_slice() else { return None };
    Some((unit.to_string().trim_matches(['\'', '"']).to_lowercase(), value))
}

/// Returns what replaces `date_part` of a duration, or corrects its argument. Its released values lose the fraction of more than two seconds.
fn correct_part(unit: &str, value: &mut Expr, schema: &DFSchema) -> EngineResult<Option<Expr>> {
    let unit = unit.trim_end_matches('s');
    let own = match value.get_type(schema)? {
        DataType::Duration(own) => own,
        // It became an interval without days, for example in `coalesce`.
        DataType::Interval(_) if unit == "day" && is_duration(value, schema) => {
            replace(value, |value| Canonical::Value.call(value));
            return Ok(None);
        }
        // The engine would count 360 days for a year. From the fifth revision on, such a call has been replaced.
        DataType::Interval(_)
            if unit == "epoch"
                && contains(
                    value,
                    |part| matches!(part, Expr::ScalarFunction(call) if call.name() == "age"),
                ) =>
        {
            return exec_err!(
                "the months of `age` have no fixed length; for seconds, write `extract(epoch FROM b - a)`"
            );
        }
        _ => return Ok(None),
    };
    let count = |unit| cast(cast(value.clone(), DataType::Duration(unit)), DataType::Int64);
    Ok(match unit {
        "epoch" => Some(cast(count(own), DataType::Float64) / lit(per_second(own) as f64)),
        "millisecond" => Some(cast(count(TimeUnit::Millisecond), DataType::Int32)),
        "microsecond" => Some(cast(count(TimeUnit::Microsecond), DataType::Int32)),
        "nanosecond" => Some(count(TimeUnit::Nanosecond)),
        _ => None,
    })
}

pub(in crate::corrections) fn per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}

pub(in crate::corrections) fn is_utc(zone: &str) -> bool {
    [UTC, "+00:00"].contains(&zone)
}

/// Replaces a local time by what the clocks of its zone show.
fn read_clock(time: &mut Expr, schema: &DFSchema) {
    if is_local(time, schema) {
        replace(time, local_clocks::read);
    }
}

/// Whether a value stands for a clock reading. `AT TIME ZONE` turns an instant into one, and a clock reading into an instant, but the
/// engine has the same type for both results.
pub(super) fn is_local(time: &Expr, schema: &DFSchema) -> bool {
    if !matches!(time.get_type(schema), Ok(DataType::Timestamp(_, Some(zone))) if !is_utc(&zone)) {
        return false;
    }
    match time {
        Expr::Cast(cast) => is_instant(&cast.expr, schema),
        Expr::BinaryExpr(sum) => is_local(&sum.left, schema) || is_local(&sum.right, schema),
        Expr::ScalarFunction(call)
            if [Opaque::NAME, SHIFT.name, "date_trunc", "date_bin"].contains(&call.name()) =>
        {
            call.args.iter().any(|argument| is_local(argument, schema))
        }
        // A parameter.
        Expr::Literal(..) => false,
        other => {
            let choices = alternatives(other);
            choices.is_empty() || choices.into_iter().any(|choice| is_local(choice, schema))
        }
    }
}

fn is_instant(time: &Expr, schema: &DFSchema) -> bool {
    // The labels of a training set keep their zone.
    matches!(time.get_type(schema), Ok(DataType::Timestamp(_, Some(_))))
        && (matches!(time, Expr::Column(_)) || !is_local(time, schema))
}

fn has_times(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => has_times(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| has_times(field.data_type())),
        other => other.is_temporal(),
    }
}

/// Fails for a list with a time outside of the calendar. A cast would put the error message into the text.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Printable;

impl Kernel for Printable {
    const NAME: &'static str = "printable";

    fn compute(&self, lists: &ArrayRef) -> EngineResult<ArrayRef> {
        let options = FormatOptions::new().with_display_error(false);
        let texts = ArrayFormatter::try_new(lists, &options)?;
        match (0..lists.len()).all(|row| texts.value(row).try_to_string().is_ok()) {
            true => Ok(lists.clone()),
            false => exec_err!(
                "a list with a time outside of the calendar, such as infinity, cannot become text; select the list itself"
            ),
        }
    }
}
