//! Durations: from those of any unit, from intervals without months, from times of day, and from text.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, DurationMicrosecondArray},
    compute::cast,
    datatypes::{
        DataType as ArrowType, DurationMicrosecondType, Int64Type, IntervalDayTimeType,
        IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
    },
};
use lineate_types::DataType;

use super::{ConversionError, ConversionOptions, digits, type_name};
use crate::{
    dialect::{Change, Tolerance},
    notices::Conversion,
    text::duration::{ROUND_ADVICE, UNIT_ADVICE},
};

const DAY_NS: i128 = 86_400_000_000_000;

/// Whole microseconds.
pub(super) fn durations(
    array: &ArrayRef,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let wanted = &DataType::Duration;
    let refused = |advice: &str| {
        ConversionError::wrong_type(wanted, format!("{}; {advice}", type_name(array.data_type())))
    };
    match array.data_type() {
        ArrowType::Duration(unit) => {
            let unit_ns = match unit {
                TimeUnit::Second => 1_000_000_000,
                TimeUnit::Millisecond => 1_000_000,
                TimeUnit::Microsecond => return Ok(array.clone()),
                TimeUnit::Nanosecond => 1,
            };
            let counts = cast(array, &ArrowType::Int64)?;
            of_nanoseconds(
                counts.as_primitive::<Int64Type>().iter().map(|count| Some(i128::from(count?) * unit_ns)),
            )
        }
        ArrowType::Time32(unit) | ArrowType::Time64(unit)
            if options.dialect.tolerance != Tolerance::Exact =>
        {
            options.change(Change::TimesOfDay, 0)?;
            let width = if matches!(array.data_type(), ArrowType::Time32(_)) {
                ArrowType::Int32
            } else {
                ArrowType::Int64
            };
            let counts = cast(&cast(array, &width)?, &ArrowType::Int64)?;
            let counts = counts.as_primitive::<Int64Type>();
            if *unit != TimeUnit::Nanosecond {
                return durations(&cast(counts, &ArrowType::Duration(*unit))?, options);
            }
            if let Some(row) = counts.iter().position(|time| time.is_some_and(|time| time % 1_000 != 0)) {
                options.change(Change::RoundedDown, row)?;
            }
            Ok(Arc::new(counts.unary::<_, DurationMicrosecondType>(|time| time.div_euclid(1_000))))
        }
        ArrowType::Interval(IntervalUnit::MonthDayNano) => {
            let intervals = array.as_primitive::<IntervalMonthDayNanoType>();
            if let Some(row) =
                intervals.iter().position(|interval| interval.is_some_and(|interval| interval.months != 0))
            {
                return Err(ConversionError::value(
                    row,
                    "the interval has months, whose length varies; write it in days",
                ));
            }
            of_nanoseconds(intervals.iter().map(|interval| {
                interval.map(|interval| i128::from(interval.days) * DAY_NS + i128::from(interval.nanoseconds))
            }))
        }
        // A Parquet file whose intervals also have months is refused when it is opened.
        ArrowType::Interval(IntervalUnit::DayTime) => {
            of_nanoseconds(array.as_primitive::<IntervalDayTimeType>().iter().map(|interval| {
                interval.map(|interval| {
                    i128::from(interval.days) * DAY_NS + i128::from(interval.milliseconds) * 1_000_000
                })
            }))
        }
        ArrowType::Interval(_) => Err(refused("the length of months varies, so write them in days")),
        found if found.is_string() => {
            options.converted(Conversion::Text, wanted);
            digits::converted(array, wanted, options)
        }
        found if found.is_numeric() => Err(refused(UNIT_ADVICE)),
        found => Err(ConversionError::wrong_type(wanted, type_name(found))),
    }
}

fn of_nanoseconds(values: impl Iterator<Item = Option<i128>>) -> Result<ArrayRef, ConversionError> {
    let micros = |nanos: i128| match nanos % 1_000 {
        0 => i64::try_from(nanos / 1_000)
            .map_err(|_| format!("{nanos}ns does not fit duration (64 bits of microseconds)")),
        _ => Err(format!("{nanos}ns is finer than a microsecond; {ROUND_ADVICE}")),
    };
    let values = values
        .enumerate()
        .map(|(row, nanos)| nanos.map(micros).transpose().map_err(|why| ConversionError::value(row, why)));
    Ok(Arc::new(values.collect::<Result<DurationMicrosecondArray, _>>()?))
}
