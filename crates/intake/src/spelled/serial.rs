//! The serial dates of spreadsheets: days since 1900, with the time of day as their fraction.

use std::ops::Range;

use chrono::{NaiveDate, NaiveDateTime, NaiveTime, TimeDelta};
use lineate_types::{Action, Phrase, phrase};

use super::times::Readings;

/// The serial date of the first day in a workbook that counts from 1904.
pub(crate) const DAYS_BEFORE_1904: f64 = 1_462.0;
/// Excel counts February 29, 1900, which did not exist. Programs agree from the day after it.
const MARCH_1900: f64 = 61.0;
const YEAR_10000: f64 = 2_958_466.0;
/// The years from 1927 to 2099, which have five digits.
const LIKELY: Range<f64> = 10_000.0..73_051.0;
const DAY_MS: f64 = 86_400_000.0;

/// The time of a serial date, rounded to the millisecond as in a spreadsheet. `None` if it is beyond the calendar of one.
pub(crate) fn time(days: f64) -> Option<NaiveDateTime> {
    (0.0..YEAR_10000).contains(&days).then_some(())?;
    let start = NaiveDate::from_ymd_opt(1899, 12, if days < MARCH_1900 - 1.0 { 31 } else { 30 })?;
    start
        .and_time(NaiveTime::MIN)
        .checked_add_signed(TimeDelta::try_milliseconds((days * DAY_MS).round() as i64)?)
}

/// Reads a number with either decimal mark as a serial date.
pub(crate) fn read(text: &str) -> Option<Readings> {
    let time = time(days(text).filter(|days| *days >= MARCH_1900)?)?;
    Some(Readings::certain(time.date(), Some(time.time()).filter(|time| *time != NaiveTime::MIN), None))
}

/// Whether a text can be the serial date of a day in our times.
pub(crate) fn is_likely(text: &str) -> bool {
    days(text).is_some_and(|days| LIKELY.contains(&days))
}

/// Says which option reads a text that [is likely](is_likely) a serial date. Other programs count days from 1960 or 1970.
pub(crate) fn advice(text: &str) -> Option<Phrase> {
    let date = time(days(text).filter(|days| LIKELY.contains(days))?)?.date();
    Some(phrase!(
        "if it is {date}, as spreadsheets count days, say {time_format}";
        time_format = Action::unquoted_time_format("excel")
    ))
}

fn days(text: &str) -> Option<f64> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b','));
    is_plain.then(|| text.replace(',', "."))?.parse().ok()
}
