//! The seconds and days of intervals. This begins with the fifth revision.
//!
//! The engine counts 360 days for the `epoch` of a year. Earlier revisions also drop the fraction of an interval with more than two seconds.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray},
    compute::{cast, kernels::cast_utils::IntervalUnit as Unit},
    datatypes::{
        DataType, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
    },
};
use datafusion::{
    common::{DFSchema, tree_node::TreeNodeRecursion},
    error::Result as EngineResult,
    logical_expr::{Expr, ExprSchemable, LogicalPlan, lit},
};

use super::{
    contains,
    kernel::Kernel,
    ordering::{Canonical, is_duration},
    replace,
    times::part_and_value,
};

const MINUTE_NS: i64 = 60_000_000_000;
const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// Whether an operator turns a duration into an interval. Those above it can get that as a column, which has hours in place of its days.
pub(super) fn converts_duration(operator: &LogicalPlan, schema: &DFSchema) -> EngineResult<bool> {
    let converts = |part: &Expr| {
        matches!(part, Expr::Cast(cast) if *cast.field.data_type() == INTERVAL) && is_duration(part, schema)
    };
    let mut found = false;
    operator.apply_expressions(|expression| {
        found |= contains(expression, converts);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

/// Whether a value is made of an interval that another operator has computed, and has not got its days since.
fn is_from_inputs(value: &Expr, schema: &DFSchema) -> bool {
    Canonical::of(value).is_none()
        && contains(value, |part| {
            matches!(part, Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_))
                && matches!(part.get_type(schema), Ok(DataType::Interval(_)))
        })
}

/// Corrects `date_part` of an interval. `has_durations` says whether an operator below [`converts_duration`].
pub(super) fn correct(mut part: Expr, schema: &DFSchema, has_durations: bool) -> EngineResult<Expr> {
    let Some((unit, value)) = part_and_value(&mut part) else { return Ok(part) };
    match value.get_type(schema)? {
        DataType::Interval(_) => {}
        DataType::Duration(_) => return Ok(with_full_name(part, &unit)),
        _ => return Ok(part),
    }
    let unit_ns = match unit.parse::<Unit>() {
        Ok(Unit::Millisecond) => 1_000_000,
        Ok(Unit::Microsecond) => 1_000,
        Ok(Unit::Nanosecond) => 1,
        Ok(Unit::Day) if has_durations && is_from_inputs(value, schema) => {
            replace(value, |interval| Canonical::Value.call(interval));
            return Ok(part);
        }
        _ if unit == "epoch" => return Ok(Epoch.call(value.clone())),
        _ => return Ok(part),
    };
    Ok(WithinMinute { unit_ns }.call(value.clone()))
}

/// Spells out units such as `ms`, since the correction for durations only knows full names.
fn with_full_name(mut part: Expr, unit: &str) -> Expr {
    let name = match unit.parse::<Unit>() {
        Ok(Unit::Millisecond) => "millisecond",
        Ok(Unit::Microsecond) => "microsecond",
        _ => return part,
    };
    if let Expr::ScalarFunction(call) = &mut part
        && let Some(unit) = call.args.first_mut()
    {
        *unit = lit(name);
    }
    part
}

/// The seconds of an interval. A year has 365.25 days and a further month 30, as in PostgreSQL and DuckDB.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Epoch;

impl Kernel for Epoch {
    const NAME: &'static str = "epoch";

    fn return_type(&self, _: &DataType) -> DataType {
        DataType::Float64
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let seconds = |interval: IntervalMonthDayNano| {
            let (years, months) = (f64::from(interval.months / 12), f64::from(interval.months % 12));
            let days = years * 365.25 + months * 30.0 + f64::from(interval.days);
            days * 86_400.0 + interval.nanoseconds as f64 / 1e9
        };
        let intervals = cast(values, &INTERVAL)?;
        Ok(Arc::new(intervals.as_primitive::<IntervalMonthDayNanoType>().unary::<_, Float64Type>(seconds)))
    }
}

/// The time of an interval beyond its whole minutes, in some unit.
#[derive(Debug, PartialEq, Eq, Hash)]
struct WithinMinute {
    unit_ns: i64,
}

impl Kernel for WithinMinute {
    const NAME: &'static str = "within_minute";

    fn return_type(&self, _: &DataType) -> DataType {
        if self.unit_ns == 1 { DataType::Int64 } else { DataType::Int32 }
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let count = |interval: IntervalMonthDayNano| interval.nanoseconds % MINUTE_NS / self.unit_ns;
        let intervals = cast(values, &INTERVAL)?;
        let counts = intervals.as_primitive::<IntervalMonthDayNanoType>().unary::<_, Int64Type>(count);
        Ok(cast(&counts, &self.return_type(&INTERVAL))?)
    }
}
