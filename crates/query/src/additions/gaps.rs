//! `array_gaps`, the differences between the neighbours in a sorted list. Sessions and the regularity of events are computed from them.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, Float64Array, ListArray},
    buffer::OffsetBuffer,
    compute::cast,
    datatypes::{
        ArrowPrimitiveType, DataType, Decimal128Type, Field, Float64Type, Int64Type, TimeUnit, UInt64Type,
    },
};
use datafusion::{common::utils::take_function_args, error::Result as EngineResult};

use super::function::{Function, Parameter};

const NAME: &str = "array_gaps";

pub(super) const FUNCTIONS: &[Function] = &[Function {
    name: NAME,
    usage: "`array_gaps` takes one list of numbers or times",
    parameters: &[Parameter::Quantities],
    result: |_| DataType::new_list(DataType::Float64, true),
    compute: array_gaps,
}];

fn array_gaps(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [lists] = take_function_args(NAME, arguments)?;
    let lists = lists.as_list::<i32>();
    // Exact values are subtracted before they are rounded. Otherwise two large ones could have no gap.
    match lists.value_type() {
        DataType::Float64 => gaps::<Float64Type>(lists, sort_floats, float_gap),
        DataType::UInt64 => gaps::<UInt64Type>(lists, <[u64]>::sort, |low, high| (high - low) as f64),
        DataType::Decimal128(_, scale) => {
            let per_whole = 10_u128.pow(scale.unsigned_abs().into()) as f64;
            gaps::<Decimal128Type>(lists, <[i128]>::sort, |low, high| high.abs_diff(low) as f64 / per_whole)
        }
        other => {
            let per_whole = match other {
                DataType::Timestamp(unit, _) | DataType::Duration(unit) => per_second(unit),
                _ => 1.0,
            };
            let integers = cast(lists, &DataType::new_list(DataType::Int64, true))?;
            let gap = |low: i64, high: i64| high.abs_diff(low) as f64 / per_whole;
            gaps::<Int64Type>(integers.as_list(), <[i64]>::sort, gap)
        }
    }
}

/// Sorts the items of each list that are not null, and computes the gap of each pair of neighbours.
fn gaps<T: ArrowPrimitiveType>(
    lists: &ListArray,
    sort: fn(&mut [T::Native]),
    gap: impl Fn(T::Native, T::Native) -> f64,
) -> EngineResult<ArrayRef> {
    let items = lists.values().as_primitive::<T>();
    let (mut sorted, mut all_gaps, mut lengths) = (Vec::new(), Vec::new(), Vec::with_capacity(lists.len()));
    let offsets = lists.value_offsets();
    for (row, (start, end)) in offsets.iter().zip(offsets.iter().skip(1)).enumerate() {
        sorted.clear();
        if lists.is_valid(row) {
            let present = (*start as usize..*end as usize).filter(|position| items.is_valid(*position));
            sorted.extend(present.map(|position| items.value(position)));
        }
        sort(&mut sorted);
        all_gaps.extend(sorted.iter().zip(sorted.iter().skip(1)).map(|(low, high)| gap(*low, *high)));
        lengths.push(sorted.len().saturating_sub(1));
    }
    Ok(Arc::new(ListArray::try_new(
        Arc::new(Field::new_list_field(DataType::Float64, true)),
        OffsetBuffer::from_lengths(lengths),
        Arc::new(Float64Array::from(all_gaps)),
        lists.nulls().cloned(),
    )?))
}

/// NaN is last, whichever sign it has.
fn sort_floats(numbers: &mut [f64]) {
    numbers.sort_by(|left, right| left.is_nan().cmp(&right.is_nan()).then(left.total_cmp(right)));
}

/// Equal infinities have no gap either. The NaN has the same bits on every processor.
fn float_gap(low: f64, high: f64) -> f64 {
    match high {
        _ if high.is_nan() => f64::NAN,
        _ if high == low => 0.0,
        _ => high - low,
    }
}

fn per_second(unit: TimeUnit) -> f64 {
    match unit {
        TimeUnit::Second => 1.0,
        TimeUnit::Millisecond => 1e3,
        TimeUnit::Microsecond => 1e6,
        TimeUnit::Nanosecond => 1e9,
    }
}
