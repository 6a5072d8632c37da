//! Differences of times by the calendar, zones from columns, and multiples of intervals.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, Int64Array, IntervalMonthDayNanoArray, TimestampMicrosecondArray,
        timezone::Tz,
    },
    compute::{DatePart, cast, date_part},
    datatypes::{
        DataType, Float64Type, Int32Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
        TimeUnit, TimestampMicrosecondType,
    },
    temporal_conversions::{MICROSECONDS_IN_DAY, timestamp_us_to_datetime},
};
use datafusion::{
    common::{exec_datafusion_err, exec_err, utils::take_function_args},
    error::{DataFusionError, Result as EngineResult},
};

use super::function::{Function, Parameter};
use crate::{Error, corrections::check_calendar};

pub(super) const MULTIPLY_INTERVAL: &str = "multiply_interval";
/// Up to here, a time is in the calendar with any offset.
const MOST_US: u64 = 8_000_000_000_000_000_000;
/// Up to here, a double holds each whole number.
const MOST_FACTOR: f64 = (1_u64 << 53) as f64;

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "date",
        usage: "`date` takes a time, a date or a text",
        parameters: &[Parameter::Clock],
        result: |_| DataType::Date32,
        compute: dates,
    },
    Function {
        name: "date_diff",
        usage: "write `date_diff('day', start, end)` with two times or dates",
        parameters: &[Parameter::Word(|name| unit_named(name).map(drop)), Parameter::Clock, Parameter::Clock],
        result: |_| DataType::Int64,
        compute: differences,
    },
    Function {
        name: "age",
        usage: "write `age(end, start)` with two times or dates",
        parameters: &[Parameter::Clock, Parameter::Clock],
        result: |_| DataType::Interval(IntervalUnit::MonthDayNano),
        compute: ages,
    },
    Function {
        name: "timezone",
        usage: "`AT TIME ZONE` and `timezone` take a time, and the name of a zone",
        parameters: &[Parameter::Word(|name| zone_named(name).map(drop)), Parameter::Time],
        result: |types| match types {
            [_, DataType::Timestamp(_, None)] => {
                DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
            }
            _ => DataType::Timestamp(TimeUnit::Microsecond, None),
        },
        compute: in_zones,
    },
    Function {
        name: MULTIPLY_INTERVAL,
        usage: "an interval can only be multiplied by a number",
        parameters: &[Parameter::Interval, Parameter::Number],
        result: |_| DataType::Interval(IntervalUnit::MonthDayNano),
        compute: multiples,
    },
    Function {
        name: "without_years",
        usage: "`without_years` takes one value",
        parameters: &[Parameter::Any],
        result: |types| types.first().cloned().unwrap_or(DataType::Null),
        compute: without_years,
    },
];

/// A time without a zone, and its date.
#[derive(Clone, Copy)]
struct Clock {
    time_us: i64,
    year: i32,
    month: i32,
    day: i32,
}

/// What `date_diff` counts.
#[derive(Clone, Copy)]
enum Unit {
    Months(i32),
    /// Seven days, from any weekday.
    Week,
    Microseconds(i64),
}

impl Clock {
    /// `None` for null, and for a time outside of the calendar, such as infinity.
    fn of_rows(times: &ArrayRef) -> EngineResult<Vec<Option<Self>>> {
        let part = |part: DatePart| -> EngineResult<_> {
            Ok(date_part(times.as_ref(), part)?.as_primitive::<Int32Type>().clone())
        };
        let (years, months, days) = (part(DatePart::Year)?, part(DatePart::Month)?, part(DatePart::Day)?);
        let clock = |(row, time_us): (usize, Option<i64>)| {
            let time_us = time_us.filter(|_| years.is_valid(row))?;
            Some(Self { time_us, year: years.value(row), month: months.value(row), day: days.value(row) })
        };
        Ok(times.as_primitive::<TimestampMicrosecondType>().iter().enumerate().map(clock).collect())
    }

    /// The months since the start of the year 0.
    fn months(self) -> i32 {
        self.year * 12 + self.month - 1
    }

    fn days_of_month(self) -> i32 {
        match self.month {
            2 if self.year % 4 == 0 && (self.year % 100 != 0 || self.year % 400 == 0) => 29,
            2 => 28,
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        }
    }
}

impl Unit {
    /// How often a new unit begins after one time, up to another. `None` if that does not fit.
    fn between(self, start: Clock, end: Clock) -> Option<i64> {
        match self {
            Self::Months(each) => {
                Some(i64::from(end.months().div_euclid(each) - start.months().div_euclid(each)))
            }
            Self::Week => Some(Self::Microseconds(MICROSECONDS_IN_DAY).between(start, end)? / 7),
            Self::Microseconds(each) => {
                end.time_us.div_euclid(each).checked_sub(start.time_us.div_euclid(each))
            }
        }
    }
}

fn unit_named(name: &str) -> EngineResult<Unit> {
    Ok(match name.to_lowercase().trim_end_matches('s') {
        "year" => Unit::Months(12),
        "quarter" => Unit::Months(3),
        "month" => Unit::Months(1),
        "week" => Unit::Week,
        "day" => Unit::Microseconds(MICROSECONDS_IN_DAY),
        "hour" => Unit::Microseconds(3_600_000_000),
        "minute" => Unit::Microseconds(60_000_000),
        "second" => Unit::Microseconds(1_000_000),
        "millisecond" => Unit::Microseconds(1_000),
        "microsecond" => Unit::Microseconds(1),
        _ => {
            return exec_err!(
                "the first argument of `date_diff` is 'year', 'quarter', 'month', 'week', 'day', 'hour', 'minute', 'second', 'millisecond' or 'microsecond'"
            );
        }
    })
}

fn zone_named(name: &str) -> EngineResult<Tz> {
    name.parse::<Tz>().map_err(|_| {
        exec_datafusion_err!("a time zone is unknown; write it like 'Europe/Berlin' or '+02:00'")
    })
}

fn dates(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [times] = take_function_args("date", arguments)?;
    check_calendar(times)?;
    Ok(cast(times.as_ref(), &DataType::Date32)?)
}

fn differences(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [units, starts, ends] = take_function_args("date_diff", arguments)?;
    let rows = units.as_string::<i32>().iter().zip(Clock::of_rows(starts)?).zip(Clock::of_rows(ends)?);
    let counts = rows.map(|row| -> EngineResult<Option<i64>> {
        let ((Some(unit), Some(start)), Some(end)) = row else { return Ok(None) };
        let count = unit_named(unit)?.between(start, end);
        count
            .map(Some)
            .ok_or_else(|| exec_datafusion_err!("`date_diff` does not fit into 64 bits; take a larger unit"))
    });
    Ok(Arc::new(counts.collect::<EngineResult<Int64Array>>()?))
}

fn ages(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [ends, starts] = take_function_args("age", arguments)?;
    let rows = Clock::of_rows(ends)?.into_iter().zip(Clock::of_rows(starts)?);
    Ok(Arc::new(rows.map(|(end, start)| Some(age(end?, start?))).collect::<IntervalMonthDayNanoArray>()))
}

/// Subtracts field by field. A borrowed month has the days of the earlier time's month, as in PostgreSQL and DuckDB.
fn age(end: Clock, start: Clock) -> IntervalMonthDayNano {
    let (later, earlier, sign) =
        if end.time_us < start.time_us { (start, end, -1_i32) } else { (end, start, 1) };
    let rest_us =
        later.time_us.rem_euclid(MICROSECONDS_IN_DAY) - earlier.time_us.rem_euclid(MICROSECONDS_IN_DAY);
    let days = later.day - earlier.day - i32::from(rest_us < 0);
    let months = later.months() - earlier.months() - i32::from(days < 0);
    IntervalMonthDayNano {
        months: sign * months,
        days: sign * if days < 0 { days + earlier.days_of_month() } else { days },
        nanoseconds: i64::from(sign) * rest_us.rem_euclid(MICROSECONDS_IN_DAY) * 1_000,
    }
}

/// Returns its argument, unless that is an interval with years. `epoch` would count 360 days for each.
fn without_years(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [values] = take_function_args("without_years", arguments)?;
    let intervals = values.as_primitive_opt::<IntervalMonthDayNanoType>();
    if intervals.is_some_and(|all| all.iter().flatten().any(|interval| interval.months / 12 != 0)) {
        return exec_err!(
            "the years of an interval have no fixed length; for seconds, write `extract(epoch FROM b - a)`"
        );
    }
    Ok(values.clone())
}

/// Turns instants into what the clocks of a zone show, and such readings into instants.
fn in_zones(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [zones, times] = take_function_args("timezone", arguments)?;
    let are_readings = matches!(times.data_type(), DataType::Timestamp(_, None));
    let rows = zones.as_string::<i32>().iter().zip(times.as_primitive::<TimestampMicrosecondType>().iter());
    let converted = rows.map(|row| -> EngineResult<Option<i64>> {
        let (Some(name), Some(time_us)) = row else { return Ok(None) };
        let zone = zone_named(name)?;
        let time = timestamp_us_to_datetime(time_us).filter(|_| time_us.unsigned_abs() < MOST_US);
        let other_us = time.and_then(|time| match are_readings {
            true => Some(time.and_local_timezone(zone).latest()?.timestamp_micros()),
            false => Some(time.and_utc().with_timezone(&zone).naive_local().and_utc().timestamp_micros()),
        });
        other_us.map(Some).ok_or_else(|| {
            exec_datafusion_err!(
                "a time does not exist in its zone: the clocks skip it, or it is outside of the calendar"
            )
        })
    });
    let converted = converted.collect::<EngineResult<TimestampMicrosecondArray>>()?;
    Ok(Arc::new(converted.with_timezone_opt(are_readings.then_some("UTC"))))
}

fn multiples(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [intervals, factors] = take_function_args(MULTIPLY_INTERVAL, arguments)?;
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let rows = intervals.iter().zip(factors.as_primitive::<Float64Type>().iter());
    let products = rows.map(|row| -> EngineResult<Option<IntervalMonthDayNano>> {
        let (Some(interval), Some(factor)) = row else { return Ok(None) };
        multiple(interval, factor).map(Some).ok_or_else(|| {
            let why =
                "a multiple of an interval does not fit its type; hours and shorter units end at 292 years";
            DataFusionError::External(Box::new(Error::Overflow(why.to_owned())))
        })
    });
    Ok(Arc::new(products.collect::<EngineResult<IntervalMonthDayNanoArray>>()?))
}

/// A fraction of a month becomes days, of which it has 30, and a fraction of a day becomes microseconds. `None` if it does not fit.
fn multiple(interval: IntervalMonthDayNano, factor: f64) -> Option<IntervalMonthDayNano> {
    if factor.is_nan() || factor.abs() >= MOST_FACTOR {
        return None;
    }
    // As doubles, 0.29 times 100 days are a little less than 29.
    let settled = |days: f64| {
        let is_whole = ((days - days.round()) * MICROSECONDS_IN_DAY as f64).abs() < 0.5;
        if is_whole { days.round() } else { days }
    };
    let months = f64::from(interval.months) * factor;
    let days = settled(f64::from(interval.days) * factor + months.fract() * 30.0);
    let nanoseconds = if factor.fract() == 0.0 {
        interval.nanoseconds.checked_mul(factor as i64)?
    } else {
        let rest_us = days.fract() * MICROSECONDS_IN_DAY as f64 + interval.nanoseconds as f64 / 1e3 * factor;
        (rest_us.round() as i64).checked_mul(1_000)?
    };
    let whole = |count: f64| i32::try_from(count as i64).ok();
    Some(IntervalMonthDayNano { months: whole(months)?, days: whole(days)?, nanoseconds })
}
