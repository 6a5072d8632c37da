//! The scalar functions whose values `DataFusion` 56 has changed.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BooleanArray, Float64Array, Int32Array, Int64Array, ListArray, UInt32Array,
    },
    buffer::OffsetBuffer,
    compute::{DatePart, cast, date_part, kernels::cast_utils::IntervalUnit as Unit, nullif, take},
    datatypes::{DataType, Float64Type, Int32Type, Int64Type, TimeUnit},
};
use datafusion::{
    common::{DFSchema, ScalarValue, utils::take_function_args},
    error::Result as EngineResult,
    logical_expr::{Expr, ExprSchemable, lit},
};

use super::{casts, comparisons::constant};
use crate::corrections::scalar::{kernel::Kernel, part_and_value, per_second, replace, varies};

const SECOND_NS: i32 = 1_000_000_000;

/// A step before or after a function, or in its place.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Step {
    /// In place of `date_part`: the `epoch` of a duration. Like [`Self::Fraction`], it loses the fraction of more than two seconds.
    Epoch,
    /// In place of `date_part`: the seconds of a duration or an interval, in a unit of so many nanoseconds.
    Fraction { unit_ns: i32 },
    /// Before `date_bin`: null for a time that nanoseconds do not reach, such as 9999-12-31.
    WithinNanoseconds,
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
        ("date_bin", [_, time, ..]) if has_type(time, |found| matches!(found, DataType::Timestamp(..))) => {
            replace(time, |time| Step::WithinNanoseconds.call(time));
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

/// `cosine_distance` without its bounds, so a vector can be -2.2e-16 away from itself. `bounded` has the engine's values, for their nulls.
pub(super) fn cosine_distances(vectors: &[ArrayRef], bounded: &ArrayRef) -> EngineResult<ArrayRef> {
    let [first, second] = take_function_args("cosine_distance", vectors)?;
    let doubles = DataType::new_list(DataType::Float64, true);
    let (first, second) = (cast(first, &doubles)?, cast(second, &doubles)?);
    let product = |a: &ArrayRef, b: &ArrayRef| {
        let pairs =
            a.as_primitive::<Float64Type>().values().iter().zip(b.as_primitive::<Float64Type>().values());
        pairs.fold(0.0, |sum, (a, b)| sum + a * b)
    };
    let distance = |row| {
        let (a, b) = (first.as_list::<i32>().value(row), second.as_list::<i32>().value(row));
        let (of_a, of_b) = (product(&a, &a), product(&b, &b));
        (of_a != 0.0 && of_b != 0.0).then(|| 1.0 - product(&a, &b) / (of_a.sqrt() * of_b.sqrt()))
    };
    let distances = (0..bounded.len()).map(|row| if bounded.is_valid(row) { distance(row) } else { None });
    Ok(Arc::new(distances.collect::<Float64Array>()))
}

impl Kernel for Step {
    const NAME: &'static str = "as_released";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, argument: &DataType) -> DataType {
        match self {
            Self::Epoch => DataType::Float64,
            Self::Fraction { unit_ns: 1 } => DataType::Int64,
            Self::Fraction { .. } => DataType::Int32,
            Self::WithinNanoseconds | Self::PositiveZero | Self::NullItem => argument.clone(),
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
            Self::WithinNanoseconds => within_nanoseconds(values)?,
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

fn within_nanoseconds(times: &ArrayRef) -> EngineResult<ArrayRef> {
    let DataType::Timestamp(unit, _) = times.data_type() else { return Ok(times.clone()) };
    let unit_ns = i64::from(SECOND_NS) / per_second(*unit);
    let counts = cast(times, &DataType::Int64)?;
    let is_far = |count: i64| count.checked_mul(unit_ns).is_none();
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
