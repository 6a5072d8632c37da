//! Joins a date and a time of day that are in two columns, as the option `date_and_time` says.
//!
//! The column of the date gets the text of both, before any value is converted, so formats and zones apply as to any other time. A date that
//! has a time already stays as it is, so the same view also takes ordinary times.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, LargeStringBuilder, RecordBatch},
    compute::cast,
    datatypes::{DataType as ArrowType, Field, Schema},
};
use lineate_types::{Action, phrase};

use crate::{
    Error, Notices, Result,
    arrow_columns::unpack,
    conversion_error::{ConversionError, RowNumbers, excerpt},
    dialect::{Change, Dialect},
    names::are_alike,
    spelled::words,
    text::value::Parsed,
};

/// How programs write the time of a date.
const MIDNIGHTS: [&str; 6] = ["T00:00:00", " 00:00:00", " 00:00:00.000", " 00:00", " 0:00", " 12:00:00 AM"];
/// Numbers from this one on are times since 1970.
const LEAST_EPOCH: f64 = 1e8;

/// The positions of the two columns in a table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DateAndTime {
    pub(crate) date: usize,
    pub(crate) time: Option<usize>,
}

impl DateAndTime {
    /// `None` if the option is not stated, or the table lacks the date. Names can differ in case and punctuation.
    pub(crate) fn among(names: &[impl AsRef<str>], dialect: &Dialect) -> Option<Self> {
        let (date, time) = dialect.stated.date_and_time_columns()?;
        let find = |wanted: &str| {
            let names = || names.iter().map(AsRef::as_ref);
            names()
                .position(|name| name == wanted)
                .or_else(|| names().position(|name| are_alike(name, wanted)))
        };
        let date = find(date)?;
        Some(Self { date, time: find(time).filter(|time| *time != date) })
    }
}

/// The text of a date with its time of day; `None` if the date stays as it is.
///
/// # Errors
/// It needs a time and has none. At midnight, its row would count too early.
pub(crate) fn joined(date: &str, time: &str, dialect: &Dialect) -> Parsed<Option<String>> {
    let (date, time) = (date.trim(), time.trim());
    let is_null = |text: &str| words::null(text).is_some() || dialect.is_null(text);
    let day = MIDNIGHTS.iter().find_map(|midnight| date.strip_suffix(midnight));
    let day = day.filter(|_| !is_null(time)).unwrap_or(date);
    let has_time = day.contains(':')
        || day.ends_with("us")
        || day.parse::<f64>().is_ok_and(|number| number >= LEAST_EPOCH || number.fract() != 0.0);
    if is_null(date) || has_time {
        return Ok(None);
    }
    if is_null(time) {
        let (_, column) = dialect.stated.date_and_time_columns().unwrap_or_default();
        return Err(phrase!(
            "{} has no time of day in a column {}, which {date_and_time} names",
            excerpt(date),
            excerpt(column);
            date_and_time = Action::option_date_and_time()
        ));
    }
    Ok(Some(format!("{day} {time}")))
}

/// Joins them in a batch. Only the types of its columns decide whether the date becomes text. `first_row` is for errors.
///
/// # Errors
/// A date has no time, or one of the columns cannot be text.
pub(crate) fn join_batch(
    batch: &RecordBatch,
    first_row: u64,
    dialect: &Dialect,
    notices: &Notices,
) -> Result<RecordBatch> {
    join_batch_of_file(batch, first_row, dialect, notices, false)
}

/// Like [`join_batch`]. Spark writes ordinary timestamps as instants, so in its files one at midnight UTC is a date, too.
pub(crate) fn join_batch_of_file(
    batch: &RecordBatch,
    first_row: u64,
    dialect: &Dialect,
    notices: &Notices,
    is_of_spark: bool,
) -> Result<RecordBatch> {
    if dialect.stated.date_and_time.is_none() {
        return Ok(batch.clone());
    }
    let names: Vec<&String> = batch.schema_ref().fields().iter().map(|field| field.name()).collect();
    let Some(DateAndTime { date, time }) = DateAndTime::among(&names, dialect) else {
        return Ok(batch.clone());
    };
    let field = batch.schema_ref().field(date);
    match field.data_type() {
        ArrowType::Null => return Ok(batch.clone()),
        ArrowType::Timestamp(_, Some(_)) if !is_of_spark => return Ok(batch.clone()),
        ArrowType::Timestamp(..) if time.is_none() => return Ok(batch.clone()),
        _ => {}
    }
    let (texts, is_joined) = join_columns(batch.column(date), time.map(|time| batch.column(time)), dialect)
        .map_err(|error| error.of_column(field.name(), RowNumbers::From(first_row)))?;
    if is_joined {
        dialect.change(notices, field.name(), Change::Joined).map_err(Error::Format)?;
    }
    let (mut fields, mut columns) = (batch.schema_ref().fields().to_vec(), batch.columns().to_vec());
    fields.splice(date..=date, [Arc::new(Field::new(field.name(), ArrowType::LargeUtf8, true))]);
    columns.splice(date..=date, [texts]);
    let schema = Schema::new_with_metadata(fields, batch.schema_ref().metadata().clone());
    Ok(RecordBatch::try_new(Arc::new(schema), columns)?)
}

/// Also returns whether any date got a time.
fn join_columns(
    dates: &ArrayRef,
    times: Option<&ArrayRef>,
    dialect: &Dialect,
) -> std::result::Result<(ArrayRef, bool), ConversionError> {
    let texts = |column: &ArrayRef| Ok::<_, ConversionError>(cast(&unpack(column)?, &ArrowType::LargeUtf8)?);
    // An instant that gets no time of day keeps its zone.
    let (dates, zone) = match dates.data_type() {
        ArrowType::Timestamp(unit, Some(_)) => (cast(dates, &ArrowType::Timestamp(*unit, None))?, Some('Z')),
        _ => (dates.clone(), None),
    };
    let (dates, times) = (texts(&dates)?, times.map(texts).transpose()?);
    let (mut all, mut is_joined) = (LargeStringBuilder::new(), false);
    for (row, date) in dates.as_string::<i64>().iter().enumerate() {
        let time = times
            .as_ref()
            .filter(|times| times.is_valid(row))
            .map(|times| times.as_string::<i64>().value(row));
        let both = joined(date.unwrap_or_default(), time.unwrap_or_default(), dialect)
            .map_err(|why| ConversionError::value(row, why))?;
        is_joined |= both.is_some();
        let text = both.or_else(|| date.zip(zone).map(|(date, zone)| format!("{date}{zone}")));
        all.append_option(text.as_deref().or(date));
    }
    Ok((Arc::new(all.finish()), is_joined))
}
