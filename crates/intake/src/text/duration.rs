//! Parses durations as programs write them: `1d12h`, `PT1H30M`, `1 days 02:03:04.5`, `02:03:04`.
//!
//! A day has 24 hours. Months and years are refused, because they have no fixed length. The forms disagree about what a minus sign applies
//! to, so no library for one of them can be used: `-1d12h` is minus 36 hours, but `-1 day, 12:00:00` of Python is minus 12.

use lineate_types::phrase;

use super::value::Parsed;
use crate::conversion_error::excerpt;

/// What to do about a duration that is finer than a microsecond.
pub(crate) const ROUND_ADVICE: &str = "round it, in pandas with `.dt.round(\"us\")`";
/// What to do about numbers for durations.
pub(crate) const UNIT_ADVICE: &str =
    "a number has no unit, so write it like `90s`, in pandas with `pd.to_timedelta(..., unit=\"s\")`";
/// What to do about durations for numbers.
pub(crate) const SECONDS_ADVICE: &str =
    "use the type `duration`, or convert them to numbers, in pandas with `.dt.total_seconds()`";

const SECOND_NS: i128 = 1_000_000_000;
const MINUTE_NS: i128 = 60 * SECOND_NS;
const HOUR_NS: i128 = 60 * MINUTE_NS;
const DAY_NS: i128 = 24 * HOUR_NS;
/// The size of months and years, which can only be counted zero times.
const CALENDAR: i128 = i128::MAX;

/// Units with their nanoseconds, from large to small.
type Units = [(&'static [&'static str], i128)];

const WORDS: &Units = &[
    (&["y", "yr", "yrs", "year", "years"], CALENDAR),
    (&["mo", "mon", "mons", "month", "months"], CALENDAR),
    (&["w", "week", "weeks"], 7 * DAY_NS),
    (&["d", "day", "days"], DAY_NS),
    (&["h", "hr", "hrs", "hour", "hours"], HOUR_NS),
    (&["m", "min", "mins", "minute", "minutes"], MINUTE_NS),
    (&["s", "sec", "secs", "second", "seconds"], SECOND_NS),
    (&["ms", "millisecond", "milliseconds"], 1_000_000),
    (&["us", "µs", "μs", "microsecond", "microseconds"], 1_000),
    (&["ns", "nanosecond", "nanoseconds"], 1),
];
const ISO_DATE: &Units = &[(&["y"], CALENDAR), (&["m"], CALENDAR), (&["w"], 7 * DAY_NS), (&["d"], DAY_NS)];
const ISO_TIME: &Units = &[(&["h"], HOUR_NS), (&["m"], MINUTE_NS), (&["s"], SECOND_NS)];

/// Why a text is not a duration.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Form,
    Calendar,
    TooFine,
    TooLong,
}

/// A number with its unit.
#[derive(Debug, Clone, Copy)]
struct Part {
    sign: Option<i128>,
    size_ns: i128,
}

/// Returns the microseconds of a duration.
pub(crate) fn duration(text: &str) -> Parsed<i64> {
    let micros = nanoseconds(text).and_then(|nanos| match nanos % 1_000 {
        0 => i64::try_from(nanos / 1_000).map_err(|_| Fault::TooLong),
        _ => Err(Fault::TooFine),
    });
    micros.map_err(|fault| {
        let found = excerpt(text);
        match fault {
            Fault::Form if text.parse::<f64>().is_ok_and(f64::is_finite) => {
                phrase!("expected duration, found {found}; {UNIT_ADVICE}")
            }
            Fault::Form => phrase!("expected duration (such as 1d12h, PT1H30M or 02:03:04), found {found}"),
            Fault::Calendar => phrase!("{found} has months or years, whose length varies; write it in days"),
            Fault::TooFine => phrase!("{found} is finer than a microsecond; {ROUND_ADVICE}"),
            Fault::TooLong => phrase!("{found} does not fit duration (64 bits of microseconds)"),
        }
    })
}

fn nanoseconds(text: &str) -> Result<i128, Fault> {
    let (sign, unsigned) = signed(text);
    if let Some(iso) = unsigned.strip_prefix(['P', 'p']) {
        let (date, time) = iso.split_once(['T', 't']).unwrap_or((iso, ""));
        let parts = [parts(date, ISO_DATE)?, parts(time, ISO_TIME)?].concat();
        return Ok(sign.unwrap_or(1) * sum(&parts)?);
    }
    // Spark.
    if let Some(literal) =
        text.strip_prefix("INTERVAL '").and_then(|rest| rest.strip_suffix("' DAY TO SECOND"))
    {
        let (sign, unsigned) = signed(literal);
        let (days, time) = unsigned.split_once(' ').ok_or(Fault::Form)?;
        return Ok(sign.unwrap_or(1) * (scaled(days, DAY_NS)? + clock(time)?));
    }
    // `1M` is a month in some programs, and a minute in others.
    if text.split(|character: char| !character.is_alphabetic()).any(|word| word == "M") {
        return Err(Fault::Form);
    }
    // .NET writes the days before a point.
    if let Some((days, time)) = unsigned
        .split_once('.')
        .filter(|(days, time)| !days.contains([':', ' ']) && time.contains(':') && !time.contains(' '))
    {
        return Ok(sign.unwrap_or(1) * (scaled(days, DAY_NS)? + clock(time)?));
    }
    if text.contains(':') {
        // In Python, pandas and PostgreSQL, the days and the clock each have their own sign.
        let (days, time) = text.rsplit_once(' ').unwrap_or(("", text));
        let mut parts = parts(days.strip_suffix(',').unwrap_or(days), WORDS)?;
        let (sign, time) = signed(time);
        parts.push(Part { sign, size_ns: clock(time)? });
        return sum(&parts);
    }
    // A single sign is that of the whole. Polars writes one before each part.
    let parts = parts(text, WORDS)?;
    match parts.iter().skip(1).all(|part| part.sign.is_none()) {
        true => {
            let unsigned: Vec<Part> = parts.iter().map(|part| Part { sign: None, ..*part }).collect();
            Ok(sign.unwrap_or(1) * sum(&unsigned)?)
        }
        false => sum(&parts),
    }
}

/// Adds some parts, each with its own sign. There must be at least one.
fn sum(parts: &[Part]) -> Result<i128, Fault> {
    let signed = parts.iter().map(|part| part.sign.unwrap_or(1) * part.size_ns);
    signed.reduce(|total, part| total + part).ok_or(Fault::Form)
}

/// Parses numbers with units, which go from large to small, each once.
fn parts(text: &str, units: &Units) -> Result<Vec<Part>, Fault> {
    let (mut parts, mut rest, mut smaller) = (Vec::new(), text, units.iter());
    while !rest.is_empty() {
        let (sign, unsigned) = signed(rest);
        let (number, tail) =
            split_while(unsigned, |character| character.is_ascii_digit() || character == '.');
        let (unit, tail) = split_while(tail.trim_start_matches(' '), char::is_alphabetic);
        let is_unit = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(unit));
        let size_ns = match smaller.find(|(names, _)| is_unit(names)).ok_or(Fault::Form)? {
            (_, CALENDAR) if scaled(number, SECOND_NS)? != 0 => return Err(Fault::Calendar),
            (_, CALENDAR) => 0,
            (_, unit_ns) => scaled(number, *unit_ns)?,
        };
        parts.push(Part { sign, size_ns });
        rest = tail.trim_start_matches(' ');
    }
    Ok(parts)
}

/// Parses `H:MM:SS.FFF`, with any number of hours. Two fields are refused: they can be hours and minutes, or minutes and seconds.
fn clock(text: &str) -> Result<i128, Fault> {
    let mut fields = text.split(':');
    let (Some(hours), Some(minutes), Some(seconds), None) =
        (fields.next(), fields.next(), fields.next(), fields.next())
    else {
        return Err(Fault::Form);
    };
    if hours.contains('.') || minutes.contains('.') {
        return Err(Fault::Form);
    }
    let (minutes_ns, seconds_ns) = (scaled(minutes, MINUTE_NS)?, scaled(seconds, SECOND_NS)?);
    match minutes_ns < HOUR_NS && seconds_ns < MINUTE_NS {
        true => Ok(scaled(hours, HOUR_NS)? + minutes_ns + seconds_ns),
        false => Err(Fault::Form),
    }
}

/// Multiplies digits with an optional fraction by a unit. The result is below 2^127 / 100, so that parts can be added.
fn scaled(number: &str, unit_ns: i128) -> Result<i128, Fault> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(whole) || !is_digits(fraction) {
        return Err(Fault::Form);
    }
    let (whole, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
    match (whole.len(), fraction.len()) {
        (digits, _) if digits > 21 => return Err(Fault::TooLong),
        (_, digits) if digits > 21 => return Err(Fault::TooFine),
        _ => {}
    }
    let value = |digits: &str| digits.bytes().fold(0, |value, digit| value * 10 + i128::from(digit - b'0'));
    let (of_fraction, divisor) = (value(fraction) * unit_ns, 10_i128.pow(fraction.len() as u32));
    match of_fraction % divisor {
        0 => Ok(value(whole) * unit_ns + of_fraction / divisor),
        _ => Err(Fault::TooFine),
    }
}

/// Splits off a sign, as 1 or -1.
fn signed(text: &str) -> (Option<i128>, &str) {
    match text.split_at_checked(1) {
        Some(("-", rest)) => (Some(-1), rest),
        Some(("+", rest)) => (Some(1), rest),
        _ => (None, text),
    }
}

fn split_while(text: &str, is_part: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|character| !is_part(character)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::{ArrayRef, DurationMicrosecondArray},
        datatypes::Field,
    };
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_are_read_as_their_writers_mean_them() {
        const HOUR: i64 = 3_600_000_000;
        let cases: [(i64, &[&str]); 7] = [
            (
                36 * HOUR,
                &["1d12h", "1D12H", "1.5d", "P1DT12H", "P0Y0M1DT12H0M0S", "36:00:00", "1 day 12 hours"],
            ),
            (-36 * HOUR, &["-1d12h", "-1d -12h", "-P1DT12H", "PT-36H", "-36:00:00", "-1 days -12:00:00"]),
            (-36 * HOUR, &["INTERVAL '-1 12:00:00' DAY TO SECOND", "-2 days +12:00:00"]),
            (-HOUR, &["-1 days +23:00:00", "-1 day, 23:00:00", "P-1DT23H0M0S", "0 days -1 hours"]),
            (93_784_500_000, &["1 days 02:03:04.5", "1 day, 2:03:04.500000000", "26h3m4.5s", "PT93784.5S"]),
            (1, &["1us", "1µs", "1000ns", "0.001ms", "00:00:00.000001"]),
            (0, &["0s", "P0D", "0 days", "-00:00:00"]),
        ];
        for (micros, texts) in cases {
            for text in texts {
                assert_eq!(duration(text), Ok(micros), "{text}");
            }
        }
    }

    #[test]
    fn what_is_unclear_or_inexact_is_refused() {
        let cases: [(&str, &[&str]); 5] = [
            ("has no unit", &["90", "-1.5", "1e3"]),
            ("months or years", &["P1M", "P1Y", "1 mon 02:00:00", "1mo"]),
            ("finer than a microsecond", &["1ns", "PT0.0000001S", "0 days 00:00:00.000000001"]),
            (
                "does not fit",
                &["9223372036854775808us", "999999999999999999999w", "1000000000000000000000000d"],
            ),
            (
                "such as 1d12h",
                &["", "P", "PT", "-", "1M", "02:03", "1:60:00", "1h1d", "1h1h", "1h30", "h", "1 02:03:04"],
            ),
        ];
        for (why, texts) in cases {
            for text in texts {
                assert!(
                    duration(text).is_err_and(|error| error.contains(why)),
                    "{text}: {:?}",
                    duration(text)
                );
            }
        }
    }

    proptest! {
        #[test]
        fn what_is_exported_reads_back(micros in prop_oneof![any::<i64>(), -5_000_000..5_000_000_i64, Just(i64::MIN), Just(i64::MAX)]) {
            let column: ArrayRef = Arc::new(DurationMicrosecondArray::from(vec![micros]));
            let text = crate::values::text(&Field::new("d", column.data_type().clone(), true), &column, 0);
            prop_assert_eq!(duration(&text), Ok(micros));
        }

        #[test]
        fn no_text_panics(text in "[-+PT]{0,2}([0-9]{0,23}[.:]?[0-9]{0,23}[wdhmsµ ,:-]{0,2}){0,4}") {
            let _ = duration(&text);
        }
    }
}
