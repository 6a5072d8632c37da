//! Times and dates: from times of any unit, from each other, from text and from numbers.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, TimestampMicrosecondBuilder},
    compute::cast,
    datatypes::{
        DataType as ArrowType, Int64Type, TimeUnit, TimestampMicrosecondType, TimestampNanosecondType,
    },
};
use chrono::{DateTime, NaiveTime};
use lineate_types::{Action, DataType, Zone, phrase};

use super::{
    ConversionError, ConversionOptions,
    casts::{cast_exactly, whole_floats},
    text_and_bytes, type_name,
};
use crate::{
    dialect::{self, Change, Tolerance},
    notices::Conversion,
    text::Builder,
};

const MICROSECONDS: ArrowType = ArrowType::Timestamp(TimeUnit::Microsecond, None);

/// Microseconds UTC. The zone of a column only affects how its times are displayed.
pub(super) fn timestamps(
    array: &ArrayRef,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let wanted = &DataType::Timestamp;
    let is_naive =
        matches!(array.data_type(), ArrowType::Timestamp(_, None) | ArrowType::Date32 | ArrowType::Date64);
    if let Some(zone) = options.dialect.zone.filter(|_| is_naive) {
        return in_zone(array, zone, options);
    }
    match array.data_type() {
        ArrowType::Timestamp(_, None) if !options.naive_times_are_utc => Err(ConversionError::wrong_type(
            "timestamps with a time zone",
            phrase!(
                "timestamps without one; give them their zone, in pandas with `.dt.tz_localize(...)`; only if they \
                 are UTC, set {set_naive_times} in the view; for another zone, say {time_zone}";
                set_naive_times = Action::define("naive_times", "utc"),
                time_zone = Action::option_time_zone()
            ),
        )),
        ArrowType::Timestamp(unit, zone) => {
            if zone.is_none() {
                options.read_naive_times();
            }
            // Arrow changes the value of times that get a zone, so cast between times without one.
            in_utc(&cast(array, &ArrowType::Timestamp(*unit, None))?, options)
        }
        ArrowType::Date32 | ArrowType::Date64 if !options.naive_times_are_utc => {
            Err(ConversionError::wrong_type(
                "timestamps with a time zone",
                phrase!(
                    "dates; set {set_naive_times} in the view to read them as 00:00 UTC";
                    set_naive_times = Action::define("naive_times", "utc")
                ),
            ))
        }
        ArrowType::Date32 | ArrowType::Date64 => {
            options.converted(Conversion::Dates, wanted);
            in_utc(array, options)
        }
        found if found.is_string() => {
            options.converted(Conversion::Text, wanted);
            of_texts(array, wanted, options)
        }
        found if found.is_integer() && !options.dialect.stated.time_formats.is_empty() => {
            of_texts(array, wanted, options)
        }
        found if found.is_floating() && options.dialect.has_serial_dates() => {
            of_texts(array, wanted, options)
        }
        found if found.is_integer() => epoch_times(&cast_exactly(array, &ArrowType::Int64, wanted)?, options),
        found if found.is_floating() => {
            epoch_times(&whole_floats(array, &ArrowType::Int64, &DataType::Int64)?, options)
        }
        found => Err(ConversionError::wrong_type(wanted, type_name(found))),
    }
}

/// Times without a zone, or dates, as times in UTC.
fn in_utc(instants: &ArrayRef, options: ConversionOptions<'_>) -> Result<ArrayRef, ConversionError> {
    if let Some(nanos) = instants.as_primitive_opt::<TimestampNanosecondType>()
        && options.dialect.tolerance != Tolerance::Exact
    {
        if let Some(row) = nanos.iter().position(|time| time.is_some_and(|time| time % 1_000 != 0)) {
            options.change(Change::RoundedDown, row)?;
        }
        return Ok(Arc::new(
            nanos.unary::<_, TimestampMicrosecondType>(|time| time.div_euclid(1_000)).with_timezone("UTC"),
        ));
    }
    let times = cast_exactly(instants, &MICROSECONDS, "timestamp (whole microseconds in 64 bits)")?;
    Ok(Arc::new(times.as_primitive::<TimestampMicrosecondType>().clone().with_timezone("UTC")))
}

/// Times without a zone, or dates, as times in a zone.
fn in_zone(
    times: &ArrayRef,
    zone: Zone,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let are_dates = matches!(times.data_type(), ArrowType::Date32 | ArrowType::Date64);
    let times = in_utc(times, options)?;
    let mut instants = TimestampMicrosecondBuilder::with_capacity(times.len()).with_timezone("UTC");
    for (row, time) in times.as_primitive::<TimestampMicrosecondType>().iter().enumerate() {
        let instant = |time: i64| {
            let local = DateTime::from_timestamp_micros(time)
                .ok_or_else(|| format!("{time}us is beyond the calendar"))?;
            match are_dates && local.time() == NaiveTime::MIN {
                true => dialect::start_of_day(local.date_naive(), zone),
                false => dialect::instant(local.naive_utc(), zone),
            }
        };
        instants
            .append_option(time.map(instant).transpose().map_err(|why| ConversionError::value(row, why))?);
    }
    options.change(Change::Zoned, 0)?;
    Ok(Arc::new(instants.finish()))
}

/// Reads texts, or the digits of whole numbers, like the fields of a CSV file.
fn of_texts(
    array: &ArrayRef,
    wanted: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let texts = match array.data_type().is_string() {
        true => text_and_bytes::canonical(array, &ArrowType::Utf8)?,
        false => cast(array, &ArrowType::Utf8)?,
    };
    let mut builder = Builder::new(wanted, options);
    for (row, text) in texts.as_string::<i32>().iter().enumerate() {
        let pushed = match text {
            Some("") => builder.push_spelled("", format!("expected {wanted}, found an empty text").into()),
            text => builder.push_field(text.unwrap_or_default(), true),
        };
        pushed.map_err(|error| ConversionError::value(row, error.why))?;
    }
    builder.finish().map_err(|cause| ConversionError::value(0, cause.to_string()))
}

/// Converts whole numbers since 1970. Their magnitude tells the unit.
fn epoch_times(numbers: &ArrayRef, options: ConversionOptions<'_>) -> Result<ArrayRef, ConversionError> {
    let (mut column, mut is_rounded) = (options.notices.epoch_column(options.column), false);
    let mut times = TimestampMicrosecondBuilder::with_capacity(numbers.len()).with_timezone("UTC");
    for (row, number) in numbers.as_primitive::<Int64Type>().iter().enumerate() {
        let time = number.map(|number| column.of_integer(number)).transpose();
        times.append_option(time.map_err(|why| ConversionError::value(row, why))?);
        if column.is_rounded() && !std::mem::replace(&mut is_rounded, true) {
            options.change(Change::RoundedDown, row)?;
        }
    }
    options.notices.keep_epoch_column(options.column, column);
    Ok(Arc::new(times.finish()))
}

/// Whole days.
pub(super) fn dates(array: &ArrayRef, options: ConversionOptions<'_>) -> Result<ArrayRef, ConversionError> {
    let wanted = &DataType::Date;
    match array.data_type() {
        ArrowType::Date32 | ArrowType::Date64 => cast_exactly(array, &ArrowType::Date32, wanted),
        // The day of an instant depends on the zone, so only times of UTC or of no zone have one.
        ArrowType::Timestamp(unit, zone)
            if zone.as_deref().is_none_or(|zone| matches!(zone, "UTC" | "+00:00")) =>
        {
            options.converted(Conversion::Midnights, wanted);
            cast_exactly(&cast(array, &ArrowType::Timestamp(*unit, None))?, &ArrowType::Date32, wanted)
        }
        found if found.is_string() => {
            options.converted(Conversion::Text, wanted);
            of_texts(array, wanted, options)
        }
        found if found.is_numeric() && options.dialect.has_serial_dates() => of_texts(array, wanted, options),
        found if found.is_integer() && options.dialect.survey.is_some() => of_texts(array, wanted, options),
        found => Err(ConversionError::wrong_type(wanted, type_name(found))),
    }
}
