//! Times and dates: from times of any unit, from each other, from text and from numbers.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, Date32Builder, TimestampMicrosecondBuilder},
    compute::cast,
    datatypes::{DataType as ArrowType, Int64Type, TimeUnit, TimestampMicrosecondType},
};
use lineate_types::DataType;

use super::{
    ConversionError, ConversionOptions,
    casts::{cast_exactly, whole_floats},
    text_and_bytes, type_name,
};
use crate::{
    notices::Conversion,
    text::value::{self, Zones},
};

const MICROSECONDS: ArrowType = ArrowType::Timestamp(TimeUnit::Microsecond, None);

/// Microseconds UTC. The zone of a column only affects how its times are displayed.
pub(super) fn timestamps(
    array: &ArrayRef,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let wanted = &DataType::Timestamp;
    match array.data_type() {
        ArrowType::Timestamp(_, None) if !options.naive_times_are_utc => Err(ConversionError::wrong_type(
            "timestamps with a time zone",
            "timestamps without one; give them their zone, in pandas with `.dt.tz_localize(...)`; only if they \
             are UTC, set `naive_times: utc` in the view",
        )),
        ArrowType::Timestamp(unit, zone) => {
            if zone.is_none() {
                options.read_naive_times();
            }
            // Arrow changes the value of times that get a zone, so cast between times without one.
            in_utc(&cast(array, &ArrowType::Timestamp(*unit, None))?)
        }
        ArrowType::Date32 | ArrowType::Date64 if !options.naive_times_are_utc => {
            Err(ConversionError::wrong_type(
                "timestamps with a time zone",
                "dates; set `naive_times: utc` in the view to read them as 00:00 UTC",
            ))
        }
        ArrowType::Date32 | ArrowType::Date64 => {
            options.converted(Conversion::Dates, wanted);
            in_utc(array)
        }
        found if found.is_string() => {
            options.converted(Conversion::Text, wanted);
            let texts = text_and_bytes::canonical(array, &ArrowType::Utf8)?;
            let mut times = TimestampMicrosecondBuilder::with_capacity(array.len()).with_timezone("UTC");
            let mut zones = Zones::default();
            for (row, text) in texts.as_string::<i32>().iter().enumerate() {
                let time = text.map(|text| zones.timestamp_or_day(text, options.naive_times_are_utc));
                times.append_option(time.transpose().map_err(|why| ConversionError::value(row, why))?);
            }
            if zones.are_missing() {
                options.read_naive_times();
            }
            Ok(Arc::new(times.finish()))
        }
        found if found.is_integer() => epoch_times(&cast_exactly(array, &ArrowType::Int64, wanted)?, options),
        found if found.is_floating() => {
            epoch_times(&whole_floats(array, &ArrowType::Int64, &DataType::Int64)?, options)
        }
        found => Err(ConversionError::wrong_type(wanted, type_name(found))),
    }
}

/// Times without a zone, or dates, as times in UTC.
fn in_utc(instants: &ArrayRef) -> Result<ArrayRef, ConversionError> {
    let times = cast_exactly(instants, &MICROSECONDS, "timestamp (whole microseconds in 64 bits)")?;
    Ok(Arc::new(times.as_primitive::<TimestampMicrosecondType>().clone().with_timezone("UTC")))
}

/// Converts whole numbers since 1970. Their magnitude tells the unit.
fn epoch_times(numbers: &ArrayRef, options: ConversionOptions<'_>) -> Result<ArrayRef, ConversionError> {
    let mut column = options.notices.epoch_column(options.column);
    let mut times = TimestampMicrosecondBuilder::with_capacity(numbers.len()).with_timezone("UTC");
    for (row, number) in numbers.as_primitive::<Int64Type>().iter().enumerate() {
        let time = number.map(|number| column.of_integer(number)).transpose();
        times.append_option(time.map_err(|why| ConversionError::value(row, why))?);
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
            let texts = text_and_bytes::canonical(array, &ArrowType::Utf8)?;
            let mut dates = Date32Builder::with_capacity(array.len());
            for (row, text) in texts.as_string::<i32>().iter().enumerate() {
                let date = text.map(value::date).transpose();
                dates.append_option(date.map_err(|why| ConversionError::value(row, why))?);
            }
            Ok(Arc::new(dates.finish()))
        }
        found => Err(ConversionError::wrong_type(wanted, type_name(found))),
    }
}
