//! `date_bin` as `DataFusion` 55 computed it. It took negative steps, and returned null wherever nanoseconds overflow, as for 9999-12-31.

use arrow::{
    array::{Array, ArrayRef, AsArray, Int32Array, Int64Array, TimestampNanosecondArray, timezone::Tz},
    compute::{DatePart, binary, cast, date_part},
    datatypes::{DataType, Int32Type, Int64Type, IntervalMonthDayNano, TimeUnit, TimestampNanosecondType},
};
use datafusion::{
    common::ScalarValue,
    error::Result as EngineResult,
    logical_expr::ColumnarValue::{self, Scalar},
};

use crate::corrections::scalar::per_second;

const DAY_NS: i64 = 86_400_000_000_000;

/// Takes the arguments of a call. Returns `None` for those that the engine treats as it did, which are mostly invalid.
///
/// # Errors
/// The times cannot be read.
pub(super) fn bins(arguments: &[ColumnarValue], rows: usize) -> EngineResult<Option<ArrayRef>> {
    let [Scalar(ScalarValue::IntervalMonthDayNano(Some(step))), times, origin @ ..] = arguments else {
        return Ok(None);
    };
    let IntervalMonthDayNano { months, days, nanoseconds } = *step;
    let step_ns = i64::from(days).checked_mul(DAY_NS).and_then(|of_days| of_days.checked_add(nanoseconds));
    let Some(step_ns) = step_ns.filter(|step_ns| (months == 0) != (*step_ns == 0)) else { return Ok(None) };
    let (unit, origin_ns) = match (times.data_type(), origin) {
        (DataType::Timestamp(unit, _), []) => (unit, 0),
        (DataType::Timestamp(unit, _), [Scalar(ScalarValue::TimestampNanosecond(Some(origin), _))]) => {
            (unit, *origin)
        }
        (DataType::Time64(unit), []) if step_ns < 0 => (unit, 0),
        (DataType::Time64(unit), [Scalar(ScalarValue::Time64Nanosecond(Some(origin)))]) if step_ns < 0 => {
            (unit, *origin)
        }
        _ => return Ok(None),
    };
    let (times, unit_ns) = (times.to_array(rows)?, per_second(TimeUnit::Nanosecond) / per_second(unit));
    let counts = cast(&times, &DataType::Int64)?;
    let times_ns: TimestampNanosecondArray =
        counts.as_primitive::<Int64Type>().unary_opt(|count| count.checked_mul(unit_ns));
    let starts_ns: Int64Array = match months {
        0 => times_ns
            .unary_opt(|time| origin_ns.checked_add(whole_steps(time.checked_sub(origin_ns)?, step_ns)?)),
        _ => starts_of_months(&times_ns, origin_ns, months.into())?,
    };
    Ok(Some(cast(&starts_ns.unary::<_, Int64Type>(|start| start / unit_ns), times.data_type())?))
}

/// Rounds a distance from the origin to a multiple of a step: down for a positive one, and toward zero for a negative one.
fn whole_steps(distance: i64, step: i64) -> Option<i64> {
    distance.checked_sub(if step > 0 { distance.rem_euclid(step) } else { distance.checked_rem(step)? })
}

fn starts_of_months(times: &TimestampNanosecondArray, origin: i64, step: i64) -> EngineResult<Int64Array> {
    let utc: Tz = "+00:00".parse()?;
    let of_origin = month_numbers(&TimestampNanosecondArray::from(vec![origin]))?.value(0);
    let after = |months: i64| TimestampNanosecondType::add_year_months(origin, months.try_into().ok()?, utc);
    let start = |(time, month): (Option<i64>, Option<i32>)| {
        let months = whole_steps((month? - of_origin).into(), step)?;
        let start = after(months)?;
        // The origin can be later in its month than the time is.
        if start > time? { after(months - step) } else { Some(start) }
    };
    let months = month_numbers(times)?;
    Ok(times.iter().zip(&months).map(start).collect())
}

/// Counts months in UTC.
fn month_numbers(times: &TimestampNanosecondArray) -> EngineResult<Int32Array> {
    let (years, months) = (date_part(times, DatePart::Year)?, date_part(times, DatePart::Month)?);
    Ok(binary(years.as_primitive::<Int32Type>(), months.as_primitive::<Int32Type>(), |year, month| {
        year * 12 + month
    })?)
}
