//! The seconds of intervals, and the hours and shorter parts of durations. This begins with the fifth revision.
//!
//! The engine counts 360 days for the `epoch` of a year, and drops the fraction of an interval with more than two seconds.
//!
//! Its `hour` of a duration includes the whole days, unlike that of PostgreSQL and DuckDB. That form is refused and not changed, because
//! rules and checks follow the latest revision: one with `hour(b - a) < 48` would always pass. A rule or check with it is read
//! by the fourth revision.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray},
    compute::{cast, kernels::cast_utils::IntervalUnit as Unit},
    datatypes::{
        DataType, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
    },
};
use datafusion::{
    common::{DFSchema, ScalarValue, exec_err, tree_node::TreeNodeRecursion},
    error::Result as EngineResult,
    logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator},
};

use super::{
    contains,
    kernel::Kernel,
    ordering::{Canonical, is_duration},
    replace,
    times::part_and_value,
};

/// The words by which the refusal of such a part is recognized.
pub(crate) const AMBIGUOUS_PART: &str = "of a duration has two meanings";
const MINUTE_NS: i64 = 60_000_000_000;
const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// A part of a duration that is shorter than a day.
struct ShortPart {
    name: &'static str,
    /// At how many of them it starts again.
    period: i64,
    /// What turns seconds into it.
    of_seconds: &'static str,
}

impl ShortPart {
    /// `None` if the engine and PostgreSQL agree on what this part of a value means.
    fn if_ambiguous(unit: &str, value: &Expr, schema: &DFSchema, has_durations: bool) -> Option<Self> {
        let unit: Unit = unit.parse().ok()?;
        let is_ambiguous = match value.get_type(schema).ok()? {
            DataType::Duration(_) => true,
            // It became an interval without days, for example in `coalesce`.
            DataType::Interval(_) => {
                matches!(unit, Unit::Hour)
                    && (is_duration(value, schema) || (has_durations && is_from_inputs(value, schema)))
            }
            _ => false,
        };
        let (name, period, of_seconds) = match unit {
            Unit::Hour => ("hour", 24, " / 3600"),
            Unit::Minute => ("minute", 60, " / 60"),
            Unit::Second => ("second", 60, ""),
            Unit::Millisecond => ("millisecond", 60_000, " * 1000"),
            Unit::Microsecond => ("microsecond", 60_000_000, " * 1000000"),
            Unit::Nanosecond => ("nanosecond", MINUTE_NS, " * 1000000000"),
            _ => return None,
        };
        is_ambiguous.then_some(Self { name, period, of_seconds })
    }
}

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

/// Lets `hour(b - a) % 24` pass [`correct`], because both meanings give the same remainder. It comes before the operands are corrected.
pub(super) fn allow_remainder(part: &mut Expr, schema: &DFSchema, has_durations: bool) {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Modulo, right }) = part else { return };
    let Expr::Literal(ScalarValue::Int64(Some(divisor)), _) = **right else { return };
    let dividend = match left.as_mut() {
        Expr::Cast(widened) => widened.expr.as_mut(),
        other => other,
    };
    if let Some((unit, value)) = part_and_value(dividend)
        && let Some(short) = ShortPart::if_ambiguous(&unit, value, schema, has_durations)
        && short.period.checked_rem(divisor) == Some(0)
    {
        replace(value, |duration| Canonical::Value.call(duration));
    }
}

/// Corrects or refuses `date_part` of an interval or a duration. `has_durations` says whether an operator below [`converts_duration`].
pub(super) fn correct(mut part: Expr, schema: &DFSchema, has_durations: bool) -> EngineResult<Expr> {
    let Some((unit, value)) = part_and_value(&mut part) else { return Ok(part) };
    if let Some(ShortPart { name, period, of_seconds }) =
        ShortPart::if_ambiguous(&unit, value, schema, has_durations)
    {
        return exec_err!(
            "the `{name}` {AMBIGUOUS_PART}; for all {name}s, write `trunc(extract(epoch FROM b - a){of_seconds})`, and for \
             that part as in PostgreSQL, `extract({name} FROM b - a) % {period}`"
        );
    }
    if !matches!(value.get_type(schema)?, DataType::Interval(_)) {
        return Ok(part);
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
