//! The scalar functions whose values `DataFusion` 56 has changed.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BooleanArray, Float64Array, Int32Array, Int64Array, ListArray, StringArray,
        UInt32Array,
    },
    buffer::OffsetBuffer,
    compute::{DatePart, cast, date_part, kernels::cast_utils::IntervalUnit as Unit, nullif, take},
    datatypes::{DataType, Float64Type, Int32Type, Int64Type, TimeUnit},
};
use datafusion::{
    common::{DFSchema, ScalarValue},
    error::Result as EngineResult,
    logical_expr::{Expr, ExprSchemable, lit},
};

use super::{casts, comparisons::constant};
use crate::corrections::scalar::{kernel::Kernel, part_and_value, replace, varies};

const SECOND_NS: i32 = 1_000_000_000;

/// A step before or after a function, or in its place.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Step {
    /// In place of `date_part`: the `epoch` of a duration. Like [`Self::Fraction`], it loses the fraction of more than two seconds.
    Epoch,
    /// In place of `date_part`: the seconds of a duration or an interval, in a unit of so many nanoseconds.
    Fraction { unit_ns: i32 },
    /// Before `date_part`: null for a time without a zone that is outside of the calendar. The engine finds its hour all the same.
    WithinCalendar,
    /// Before `regexp_like`, `regexp_match` and `regexp_replace`: fails for a row with empty flags, by making them invalid.
    SomeFlags,
    /// Before `trunc`: 0.0 for -0.0.
    PositiveZero,
    /// After `map_extract`: `[NULL]` for a missing key and for a null map.
    NullItem,
}

/// Restores the values of a part, if it is such a call.
pub(super) fn restore(mut part: Expr, schema: &DFSchema) -> Expr {
    // From the fifth revision on, the corrections have replaced all these calls.
    if let Some((unit, value)) = part_and_value(&mut part) {
        let step = match (unit.parse::<Unit>(), value.get_type(schema)) {
            (_, Ok(DataType::Duration(_))) if unit == "epoch" => Step::Epoch,
            (Ok(unit), Ok(DataType::Duration(_) | DataType::Interval(_))) => match unit {
                Unit::Millisecond => Step::Fraction { unit_ns: 1_000_000 },
                Unit::Microsecond => Step::Fraction { unit_ns: 1_000 },
                Unit::Nanosecond => Step::Fraction { unit_ns: 1 },
                _ => return part,
            },
            (Ok(Unit::Hour | Unit::Minute | Unit::Second), Ok(DataType::Timestamp(own, None)))
                if own != TimeUnit::Nanosecond =>
            {
                replace(value, |time| Step::WithinCalendar.call(time));
                return part;
            }
            _ => return part,
        };
        return step.call(std::mem::take(value));
    }
    let Expr::ScalarFunction(call) = &mut part else { return part };
    let in_unit = |unit| DataType::Timestamp(unit, None);
    let has_type = |value: &Expr, is_wanted: fn(&DataType) -> bool| {
        Step::of(value).is_none() && value.get_type(schema).is_ok_and(|found| is_wanted(&found))
    };
    match (call.func.name(), call.args.as_mut_slice()) {
        ("to_timestamp" | "to_timestamp_nanos", [value]) if has_type(value, DataType::is_string) => {
            casts::convert(value, &in_unit(TimeUnit::Nanosecond), false, schema);
        }
        ("to_timestamp_micros", [value]) => {
            casts::convert(value, &in_unit(TimeUnit::Microsecond), false, schema)
        }
        ("to_timestamp_millis", [value]) => {
            casts::convert(value, &in_unit(TimeUnit::Millisecond), false, schema)
        }
        ("to_timestamp_seconds" | "to_unixtime", [value]) => {
            casts::convert(value, &in_unit(TimeUnit::Second), false, schema);
        }
        ("to_date", [value]) => casts::convert(value, &DataType::Date32, false, schema),
        (name @ ("regexp_like" | "regexp_match"), [_, _, flags])
        | (name @ "regexp_replace", [_, _, _, flags])
            if has_type(flags, DataType::is_string)
                && constant(flags)
                    .is_none_or(|flags| name != "regexp_like" && flags.try_as_str() == Some(Some(""))) =>
        {
            replace(flags, |flags| Step::SomeFlags.call(flags));
        }
        ("trunc", [number]) if has_type(number, DataType::is_floating) => {
            replace(number, |number| Step::PositiveZero.call(number));
        }
        ("array_has", [list, wanted]) => return as_in_list(list, wanted).unwrap_or(part),
        ("map_extract", _) => return Step::NullItem.call(part),
        _ => {}
    }
    part
}

/// `array_has([a, b], x)` was `x IN (a, b)`, which is null if `x` is not found and an item is null. The engine returns false for that.
fn as_in_list(list: &Expr, wanted: &Expr) -> Option<Expr> {
    if !varies(list) && !varies(wanted) {
        return None;
    }
    let items = match list {
        Expr::ScalarFunction(call) if call.name() == "make_array" && varies(list) => call.args.clone(),
        _ => {
            let ScalarValue::List(lists) = constant(list)? else { return None };
            let items = lists.iter().next().flatten().filter(|items| items.null_count() > 0)?;
            let item = |position| ScalarValue::try_from_array(&items, position).ok().map(lit);
            (0..items.len()).map(item).collect::<Option<_>>()?
        }
    };
    Some(wanted.clone().in_list(items, false))
}

impl Kernel for Step {
    const NAME: &'static str = "as_released";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, argument: &DataType) -> DataType {
        match self {
            Self::Epoch => DataType::Float64,
            Self::Fraction { unit_ns: 1 } => DataType::Int64,
            Self::Fraction { .. } => DataType::Int32,
            Self::WithinCalendar | Self::SomeFlags | Self::PositiveZero | Self::NullItem => argument.clone(),
        }
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        Ok(match *self {
            Self::Epoch => Arc::new(of_seconds::<_, Float64Array>(values, |seconds, ns| {
                f64::from(seconds) + f64::from(ns % SECOND_NS) / f64::from(SECOND_NS)
            })?),
            Self::Fraction { unit_ns: 1 } => Arc::new(of_seconds::<_, Int64Array>(values, |seconds, ns| {
                i64::from(seconds) * i64::from(SECOND_NS) + i64::from(ns)
            })?),
            Self::Fraction { unit_ns } => Arc::new(of_seconds::<_, Int32Array>(values, |seconds, ns| {
                seconds.wrapping_mul(SECOND_NS / unit_ns).wrapping_add(ns % SECOND_NS / unit_ns)
            })?),
            Self::WithinCalendar => within_calendar(values)?,
            Self::SomeFlags => {
                let texts = cast(values, &DataType::Utf8)?;
                let flags = texts
                    .as_string::<i32>()
                    .iter()
                    .map(|flags| if flags == Some("") { Some("?") } else { flags });
                cast(&flags.collect::<StringArray>(), values.data_type())?
            }
            Self::PositiveZero => {
                let doubles = cast(values, &DataType::Float64)?;
                let positive =
                    doubles.as_primitive::<Float64Type>().unary::<_, Float64Type>(|value| value + 0.0);
                cast(&positive, values.data_type())?
            }
            Self::NullItem => with_null_item(values)?,
        })
    }
}

/// Combines the seconds and the nanoseconds of each length of time. Nanoseconds that do not fit into 32 bits count as 0.
fn of_seconds<T, A: FromIterator<Option<T>>>(
    lengths: &ArrayRef,
    combine: impl Fn(i32, i32) -> T,
) -> EngineResult<A> {
    let seconds = date_part(lengths, DatePart::Second)?;
    let nanoseconds = date_part(lengths, DatePart::Nanosecond)?;
    let parts = seconds.as_primitive::<Int32Type>().iter().zip(nanoseconds.as_primitive::<Int32Type>());
    Ok(parts.map(|(seconds, ns)| Some(combine(seconds?, ns.unwrap_or(0)))).collect())
}

fn within_calendar(times: &ArrayRef) -> EngineResult<ArrayRef> {
    let DataType::Timestamp(unit, _) = times.data_type() else { return Ok(times.clone()) };
    let counts = cast(times, &DataType::Int64)?;
    let is_far = |count| !casts::has_date(count, *unit);
    Ok(nullif(times, &BooleanArray::from_unary(counts.as_primitive::<Int64Type>(), is_far))?)
}

fn with_null_item(found: &ArrayRef) -> EngineResult<ArrayRef> {
    let Some(lists) = found.as_list_opt::<i32>() else { return Ok(found.clone()) };
    let has_item = |row| lists.is_valid(row) && lists.value_length(row) > 0;
    let positions: UInt32Array = (0..lists.len())
        .map(|row| has_item(row).then(|| lists.value_offsets()[row].cast_unsigned()))
        .collect();
    let items = take(lists.values(), &positions, None)?;
    let offsets = OffsetBuffer::from_repeated_length(1, lists.len());
    Ok(Arc::new(ListArray::try_new(lists.value_field().clone(), offsets, items, None)?))
}
