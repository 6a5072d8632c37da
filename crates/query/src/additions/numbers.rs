//! Functions of numbers, and the last steps of `md5_number_lower` and `mode`.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Float64Array, Int64Array},
    compute::{partition, take},
    datatypes::{DataType, Float64Type, Int64Type},
};
use datafusion::{
    common::{exec_err, utils::take_function_args},
    error::Result as EngineResult,
};

use super::function::{Function, Parameter};

/// The digits of the largest number of 64 bits.
const HASH_DIGITS: u8 = 20;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "sign",
        usage: "`sign` takes a number",
        parameters: &[Parameter::Number],
        result: |_| DataType::Int64,
        compute: |arguments| {
            let sign = |number: f64| i64::from(number > 0.0) - i64::from(number < 0.0);
            Ok(Arc::new(doubles(arguments)?.unary::<_, Int64Type>(sign)))
        },
    },
    Function {
        name: "isinf",
        usage: "`isinf` takes a number",
        parameters: &[Parameter::Number],
        result: |_| DataType::Boolean,
        compute: |arguments| Ok(Arc::new(BooleanArray::from_unary(doubles(arguments)?, f64::is_infinite))),
    },
    Function {
        name: "isfinite",
        usage: "`isfinite` takes a number",
        parameters: &[Parameter::Number],
        result: |_| DataType::Boolean,
        compute: |arguments| Ok(Arc::new(BooleanArray::from_unary(doubles(arguments)?, f64::is_finite))),
    },
    Function {
        name: "log1p",
        usage: "`log1p` takes a number",
        parameters: &[Parameter::Number],
        result: |_| DataType::Float64,
        compute: |arguments| Ok(Arc::new(doubles(arguments)?.unary::<_, Float64Type>(f64::ln_1p))),
    },
    Function {
        name: "width_bucket",
        usage: "write `width_bucket(value, low, high, count)` with an integer as the count, and cast decimals to DOUBLE",
        parameters: &[Parameter::Float, Parameter::Float, Parameter::Float, Parameter::Integer],
        result: |_| DataType::Int64,
        compute: buckets,
    },
    Function {
        name: "lower_half",
        usage: "`lower_half` takes the result of `md5`",
        parameters: &[Parameter::Text],
        // As a feature, an unsigned integer would become an `int64`, which holds only half of the hashes.
        result: |_| DataType::Decimal128(HASH_DIGITS, 0),
        compute: lower_halves,
    },
    Function {
        name: "longest_run",
        usage: "`mode` takes values that can be sorted",
        parameters: &[Parameter::List],
        result: |types| match types {
            [DataType::List(item)] => item.data_type().clone(),
            _ => DataType::Null,
        },
        compute: longest_runs,
    },
];

fn doubles(arguments: &[ArrayRef]) -> EngineResult<&Float64Array> {
    let [numbers] = take_function_args("a function of a number", arguments)?;
    Ok(numbers.as_primitive::<Float64Type>())
}

fn buckets(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [values, lows, highs, counts] = take_function_args("width_bucket", arguments)?;
    let [values, lows, highs] = [values, lows, highs].map(|numbers| numbers.as_primitive::<Float64Type>());
    let rows =
        values.iter().zip(lows.iter()).zip(highs.iter()).zip(counts.as_primitive::<Int64Type>().iter());
    let numbers = rows.map(|row| -> EngineResult<Option<i64>> {
        let (((Some(value), Some(low)), Some(high)), Some(count)) = row else { return Ok(None) };
        bucket(value, (low, high), count).map(Some)
    });
    Ok(Arc::new(numbers.collect::<EngineResult<Int64Array>>()?))
}

/// The bucket of a value, from 1. It is 0 before the first bound, and one more than the count from the second bound on.
fn bucket(value: f64, (first, second): (f64, f64), count: i64) -> EngineResult<i64> {
    let (value, low, high) = if first < second { (value, first, second) } else { (-value, -first, -second) };
    let fits = (1..=i64::from(i32::MAX)).contains(&count) && ((high - low) * count as f64).is_finite();
    if !fits || low == high || value.is_nan() {
        return exec_err!(
            "`width_bucket` takes two different finite bounds, a positive count of 32 bits, and no NaN"
        );
    }
    Ok(match value {
        _ if value < low => 0,
        _ if value >= high => count + 1,
        _ => ((count as f64 * (value - low) / (high - low)) as i64 + 1).min(count),
    })
}

/// Reads the last eight bytes of hashes in hexadecimal as a little-endian number, as DuckDB does.
fn lower_halves(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [hashes] = take_function_args("lower_half", arguments)?;
    let number =
        |hash: Option<&str>| Some(i128::from(u64::from_str_radix(hash?.get(16..)?, 16).ok()?.swap_bytes()));
    let numbers: Decimal128Array = hashes.as_string::<i32>().iter().map(number).collect();
    Ok(Arc::new(numbers.with_precision_and_scale(HASH_DIGITS, 0)?))
}

/// The item of each list that is repeated most often in a row. Of several, it is the first.
fn longest_runs(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [lists] = take_function_args("longest_run", arguments)?;
    let lists = lists.as_list::<i32>();
    let starts = lists.value_offsets().iter().take(lists.len()).enumerate();
    let positions = starts.map(|(row, start)| -> EngineResult<Option<i64>> {
        let runs = if lists.is_valid(row) { partition(&[lists.value(row)])?.ranges() } else { Vec::new() };
        let longest = runs.into_iter().rev().max_by_key(|run| run.end - run.start);
        Ok(longest.map(|run| i64::from(*start) + run.start as i64))
    });
    Ok(take(lists.values().as_ref(), &positions.collect::<EngineResult<Int64Array>>()?, None)?)
}
