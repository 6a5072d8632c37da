//! Parses single values in CSV fields, JSON strings and text columns.
//!
//! Every function parses the whole text or returns an error. Nothing is trimmed, rounded or guessed. The only
//! exception is that a number that is written as a float becomes the nearest one.

use base64::{Engine, engine::general_purpose::STANDARD};
use lineate_types::{Action, Phrase, TimestampUs, limits, phrase};

use crate::conversion_error::excerpt;

const DAY_US: i64 = 86_400_000_000;
/// Floats represent every whole number up to this one.
const FLOAT_WHOLE: u128 = 1 << 53;
/// The same with 32 bits.
const SINGLE_WHOLE: u128 = 1 << 24;
/// From this number on, spreadsheets save only six digits.
const SHORTENED_FROM: u128 = 100_000_000_000;

/// A parsed value, or the reason why the text is invalid.
pub(crate) type Parsed<T> = Result<T, Phrase>;

/// What to do about times without a zone.
pub(crate) fn zone_advice() -> Phrase {
    phrase!(
        "only if the times are UTC, set {set_naive_times} in the view; for another zone, say {time_zone}";
        set_naive_times = Action::define("naive_times", "utc"),
        time_zone = Action::option_time_zone()
    )
}

/// Checks that a text is one JSON value.
pub(crate) fn check_json(text: &str) -> Parsed<()> {
    match serde_json::from_str::<serde::de::IgnoredAny>(text) {
        Ok(_) => Ok(()),
        Err(cause) => Err(phrase!("{} is not JSON: {cause}", excerpt(text))),
    }
}

/// Parses `true` or `false`, ignoring case.
pub(crate) fn bool(text: &str) -> Parsed<bool> {
    if text.eq_ignore_ascii_case("true") {
        Ok(true)
    } else if text.eq_ignore_ascii_case("false") {
        Ok(false)
    } else {
        Err(phrase!("expected bool (true or false), found {}", excerpt(text)))
    }
}

/// Parses a decimal integer that fits the type.
pub(crate) fn integer<T: std::str::FromStr>(text: &str, name: &str) -> Parsed<T> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let whole = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    match (text.parse(), whole) {
        (Ok(number), true) => Ok(number),
        (Err(_), true) => Err(phrase!("{} does not fit {name}", excerpt(text))),
        _ => Err(phrase!("expected {name}, found {}", excerpt(text))),
    }
}

/// Parses a whole number that is written with a point or an exponent. `None` if it has a fraction, or is written in another way.
///
/// # Errors
/// It is beyond 2^53, so it may have been rounded when it was a float, or it is how a spreadsheet shortens a long number.
pub(crate) fn whole_float(text: &str, name: &str) -> Parsed<Option<i128>> {
    if !text.contains(['.', 'e', 'E']) {
        return Ok(None);
    }
    match decimal(text, 38, 0) {
        Ok(whole) if whole.unsigned_abs() > FLOAT_WHOLE => Err(phrase!(
            "{} may have been rounded: a float does not tell whole numbers beyond 2^53 apart; write it as {name}",
            excerpt(text)
        )),
        Ok(whole) if whole.unsigned_abs() >= SHORTENED_FROM && is_shortened(text) => Err(phrase!(
            "{} has probably lost digits in a spreadsheet; give the column a format without an exponent there, and save it again",
            excerpt(text)
        )),
        whole => Ok(whole.ok()),
    }
}

/// Whether a number is like `1.23457E+15`. With fewer digits, it is more probably a round one.
fn is_shortened(text: &str) -> bool {
    let fraction = text.split_once("E+").and_then(|(digits, _)| digits.split_once('.'));
    fraction.is_some_and(|(_, fraction)| (3..=5).contains(&fraction.len()) && !fraction.ends_with('0'))
}

/// Parses a number, `NaN`, `Infinity`, `-Infinity` or `inf`, ignoring case. Finite numbers must not overflow.
///
/// Digits without a point or an exponent must be the float, or be how it is printed: JavaScript and Go print large floats with their
/// shortest digits, followed by zeros.
pub(crate) fn float<T: std::str::FromStr + Into<f64> + Copy>(text: &str, name: &str) -> Parsed<T> {
    let number: T = text.parse().map_err(|_| phrase!("expected {name}, found {}", excerpt(text)))?;
    if number.into().is_infinite() && text.bytes().any(|byte| byte.is_ascii_digit()) {
        return Err(phrase!("{} does not fit {name}", excerpt(text)));
    }
    if is_rounded_whole(text, number)
        && !text.contains(['.', 'e', 'E'])
        && !is_printed_as(number, digits(text))
    {
        return Err(phrase!("{} does not fit {name}: it would become {:.0}", excerpt(text), number.into()));
    }
    Ok(number)
}

/// Whether a text is a whole number that differs from its float. `1e23` does not count, since that is how its float is written.
pub(crate) fn is_rounded_whole<T: Into<f64> + Copy>(text: &str, float: T) -> bool {
    let size = float.into().abs();
    let exact_up_to = if is_single::<T>() { SINGLE_WHOLE } else { FLOAT_WHOLE };
    if !size.is_finite() || size < exact_up_to as f64 {
        return false;
    }
    let exact = format!("{size:.0}");
    if !text.contains(['.', 'e', 'E']) {
        return digits(text) != exact;
    }
    let whole = decimal(text, 38, 0).map(|whole| whole.unsigned_abs().to_string());
    whole.is_ok_and(|whole| whole != exact && !is_printed_as(float, &whole))
}

/// Whether these are the shortest digits that read back as the float, without its sign.
fn is_printed_as<T: Into<f64> + Copy>(float: T, digits: &str) -> bool {
    let size = float.into().abs();
    digits == size.to_string() || is_single::<T>() && digits == (size as f32).to_string()
}

const fn is_single<T>() -> bool {
    size_of::<T>() == size_of::<f32>()
}

/// An integer without its sign and leading zeros.
fn digits(integer: &str) -> &str {
    integer.trim_start_matches(['-', '+', '0'])
}

/// Parses RFC 3339 with an offset, or microseconds since the epoch such as `123us`. The offset is optional if
/// `naive_times_are_utc` is true. Leap seconds are rejected, because microseconds since the epoch cannot represent
/// them.
pub(crate) fn timestamp(text: &str, naive_times_are_utc: bool) -> Parsed<i64> {
    Zones::default().timestamp(text, naive_times_are_utc)
}

/// Whether the times of a column have a zone. `None` before the first one.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Zones(Option<bool>);

impl Zones {
    /// Like [`timestamp`], for the next time of a column. If only some of them have a zone, the others are probably local times, and not UTC.
    ///
    /// # Errors
    /// The text is invalid, or it has a zone and earlier times of the column have none, or the reverse.
    pub(crate) fn timestamp(&mut self, text: &str, naive_times_are_utc: bool) -> Parsed<i64> {
        let is_compact = matches!(text.get(8..9), Some("T" | "t" | " "));
        if text.get(16..19) == Some(":60") || is_compact && text.get(13..15) == Some("60") {
            return Err(phrase!("{} is a leap second, which is not supported", excerpt(text)));
        }
        let as_utc = || {
            let may_be_naive = naive_times_are_utc && text.len() >= "2013-06-01T12:00".len();
            may_be_naive.then(|| [text, "Z"].concat().parse::<TimestampUs>().ok()).flatten()
        };
        // Failing is slow, so the spelling of the earlier times comes first. No text has both.
        if self.are_missing()
            && let Some(time) = as_utc()
        {
            return Ok(time.0);
        }
        let why = match text.parse::<TimestampUs>() {
            // Microseconds need no zone.
            Ok(time) if text.ends_with("us") => return Ok(time.0),
            Ok(time) => return self.see(text, true).map(|()| time.0),
            Err(why) => why,
        };
        if let Some(time) = as_utc() {
            return self.see(text, false).map(|()| time.0);
        }
        Err(match !naive_times_are_utc && has_no_zone(text) {
            true => phrase!("{why}; {advice}"; advice = zone_advice()),
            false => why.to_string().into(),
        })
    }

    /// Whether there were times, and they had no zone.
    pub(crate) fn are_missing(self) -> bool {
        self.0 == Some(false)
    }

    /// Checks that all times of a column have a zone, or none.
    pub(crate) fn see(&mut self, text: &str, has_zone: bool) -> Parsed<()> {
        if *self.0.get_or_insert(has_zone) == has_zone {
            return Ok(());
        }
        let (has, others_have) = if has_zone { ("a zone", "none") } else { ("no zone", "one") };
        Err(phrase!(
            "{} has {has}, and earlier times of the column have {others_have}; write all of them with their zone",
            excerpt(text)
        ))
    }
}

/// Whether a text is a date, or a time without a zone.
fn has_no_zone(text: &str) -> bool {
    let with_zone = if day(text).is_some() { format!("{text}T00:00:00Z") } else { format!("{text}Z") };
    with_zone.parse::<TimestampUs>().is_ok()
}

/// Parses a date such as `2013-06-01`, or days since the epoch such as `123d`. As in an Arrow column, a time at 00:00 is its date if it has
/// no zone or is in UTC.
pub(crate) fn date(text: &str) -> Parsed<i32> {
    let wrong = || phrase!("expected a date such as 2013-06-01, found {}", excerpt(text));
    if let Some(days) = text.strip_suffix('d') {
        return integer(days, "date").map_err(|_| wrong());
    }
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let midnight = day(date).ok_or_else(wrong)?.map_err(|_| wrong())?;
    if time != "00:00" && timestamp(text, true) != Ok(midnight) {
        return Err(wrong());
    }
    i32::try_from(midnight.div_euclid(DAY_US)).map_err(|_| wrong())
}

/// The first microsecond of a date in UTC; none if the text does not look like `2013-06-01`.
pub(crate) fn day(text: &str) -> Option<Parsed<i64>> {
    let shape = |(at, byte): (usize, u8)| match at {
        4 | 7 => byte == b'-',
        _ => byte.is_ascii_digit(),
    };
    if text.len() != "2013-06-01".len() || !text.bytes().enumerate().all(shape) {
        return None;
    }
    let midnight = format!("{text}T00:00:00Z").parse::<TimestampUs>();
    Some(midnight.map(|midnight| midnight.0).map_err(|cause| cause.to_string().into()))
}

/// Parses a uuid of 32 hex digits, with all four hyphens or none.
pub(crate) fn uuid(text: &str) -> Parsed<[u8; 16]> {
    parse_uuid(text).ok_or_else(|| {
        phrase!("expected a uuid such as 123e4567-e89b-12d3-a456-426614174000, found {}", excerpt(text))
    })
}

fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    let bytes = text.as_bytes();
    let hyphens = bytes.len() == 36;
    if !hyphens && bytes.len() != 32 {
        return None;
    }
    let mut nibbles = 0_usize;
    let mut uuid = [0_u8; 16];
    for (at, byte) in bytes.iter().enumerate() {
        if hyphens && matches!(at, 8 | 13 | 18 | 23) {
            if *byte != b'-' {
                return None;
            }
            continue;
        }
        let digit = u8::try_from(char::from(*byte).to_digit(16)?).ok()?;
        let slot = uuid.get_mut(nibbles / 2)?;
        *slot = (*slot << 4) | digit;
        nibbles += 1;
    }
    (nibbles == 32).then_some(uuid)
}

/// Parses Base64 with padding (RFC 4648, section 4).
pub(crate) fn bytes(text: &str) -> Parsed<Vec<u8>> {
    STANDARD
        .decode(text)
        .map_err(|cause| phrase!("expected bytes as base64, found {}: {cause}", excerpt(text)))
}

/// Parses a decimal number with an optional exponent. Returns the unscaled value of `decimal(precision,scale)`.
pub(crate) fn decimal(text: &str, precision: u8, scale: u8) -> Parsed<i128> {
    let wrong = || phrase!("expected decimal({precision},{scale}), found {}", excerpt(text));
    let too_long = || phrase!("{} has more digits than decimal({precision},{scale}) allows", excerpt(text));
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, integer::<i32>(exponent, "exponent").map_err(|_| wrong())?),
        None => (text, 0),
    };
    let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = || whole.bytes().chain(fraction.bytes());
    if digits().next().is_none() || !digits().all(|byte| byte.is_ascii_digit()) {
        return Err(wrong());
    }
    let significant: Vec<u8> = digits().map(|byte| byte - b'0').skip_while(|digit| *digit == 0).collect();
    if significant.is_empty() {
        return Ok(0);
    }
    // The unscaled value is `significant` times 10 to the power of `shift`.
    let dropped = i64::try_from(fraction.len()).unwrap_or(i64::MAX);
    let shift = i64::from(exponent).saturating_add(i64::from(scale)).saturating_sub(dropped);
    let trailing_zeros = significant.iter().rev().take_while(|digit| **digit == 0).count();
    let cut = usize::try_from(shift.min(0).unsigned_abs()).unwrap_or(usize::MAX);
    if cut > trailing_zeros {
        return Err(phrase!(
            "{} has more than {scale} digits after the point; round the column, or declare a decimal with more",
            excerpt(text)
        ));
    }
    let kept = significant.len() - cut;
    let zeros = usize::try_from(shift.max(0)).unwrap_or(usize::MAX);
    if kept.saturating_add(zeros) > usize::from(precision) {
        return Err(too_long());
    }
    // There are at most 38 digits, which fit in 127 bits.
    let padded = significant.iter().take(kept).copied().chain(std::iter::repeat_n(0, zeros));
    let unscaled = padded.fold(0_i128, |sum, digit| sum * 10 + i128::from(digit));
    Ok(if mantissa.starts_with('-') { -unscaled } else { unscaled })
}

/// Checks the length of a line or record.
pub(crate) fn check_line(bytes: usize) -> Parsed<()> {
    if bytes > limits::INTAKE_LINE_BYTES {
        return Err(phrase!("it is longer than {} bytes", limits::INTAKE_LINE_BYTES));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_are_exact_or_rejected() {
        for (text, expected) in [
            ("0", Some(0)),
            ("-0.00", Some(0)),
            ("1", Some(100)),
            ("1.5", Some(150)),
            ("-1.50", Some(-150)),
            ("1.500", Some(150)),
            ("1.505", None),
            ("123.45", Some(12345)),
            ("1234.5", None),
            ("1e2", Some(10000)),
            ("1e3", None),
            ("15e-1", Some(150)),
            ("1500E-3", Some(150)),
            (".5", Some(50)),
            ("5.", Some(500)),
            ("", None),
            (".", None),
            ("-", None),
            ("1e", None),
            ("1,5", None),
            (" 1", None),
            ("0x10", None),
            ("NaN", None),
            ("1e999999999999", None),
            ("0e2147483647", Some(0)),
            ("1e-2147483648", None),
        ] {
            assert_eq!(decimal(text, 5, 2).ok(), expected, "{text}");
        }
        let nines = "9".repeat(38);
        assert_eq!(decimal(&nines, 38, 0).ok(), nines.parse().ok());
        assert!(decimal(&format!("{nines}9"), 38, 0).is_err());
    }

    #[test]
    fn times_need_an_offset_unless_the_view_says_utc() {
        let noon = 1_370_088_000_000_000;
        assert_eq!(timestamp("2013-06-01T12:00:00Z", false), Ok(noon));
        assert_eq!(timestamp("2013-06-01T14:00:00+02:00", true), Ok(noon));
        assert!(timestamp("2013-06-01T12:00:00", false).is_err());
        assert_eq!(timestamp("2013-06-01T12:00:00", true), Ok(noon));
        assert_eq!(timestamp("2013-06-01 12:00:00.000001", true), Ok(noon + 1));
        assert!(timestamp("2013-06-01T12:00:00.0000001Z", true).is_err());
        assert!(timestamp("2013-06-01", true).is_err());
        assert!(timestamp("2016-12-31T23:59:60Z", false).is_err());
        assert!(timestamp("12", true).is_err());
    }

    #[test]
    fn dates_uuids_and_numbers_are_parsed_strictly() {
        assert_eq!(date("2013-06-01"), Ok(15_857));
        assert_eq!(date("1969-12-31"), Ok(-1));
        assert_eq!(date("9999-12-31"), Ok(2_932_896));
        assert_eq!(date("-4d"), Ok(-4));
        assert_eq!(date("2013-06-01 00:00:00"), date("2013-06-01T00:00:00Z"));
        assert_eq!(date("2013-06-01T00:00:00Z"), Ok(15_857));
        for text in ["2013-6-1", "2013-02-30", "20130601", "2013-06-01T00:00:00+02:00", ""] {
            assert!(date(text).is_err(), "{text}");
        }
        assert!(uuid("123e4567-e89b-12d3-a456-426614174000").is_ok());
        assert!(uuid("123E4567E89B12D3A456426614174000").is_ok());
        for text in ["123e4567-e89b-12d3-a456-42661417400", "{123e4567-e89b-12d3-a456-426614174000}", ""] {
            assert!(uuid(text).is_err(), "{text}");
        }
        assert_eq!(integer::<i32>("-2147483648", "int32"), Ok(i32::MIN));
        for text in ["2147483648", "1.0", "", "-", "1e3", " 1", "+-1"] {
            assert!(integer::<i32>(text, "int32").is_err(), "{text}");
        }
        assert_eq!(float::<f64>("-0", "float64").map(f64::to_bits), Ok((-0.0_f64).to_bits()));
        assert!(float::<f64>("1e999", "float64").is_err());
        assert!(float::<f32>("1e39", "float32").is_err());
        assert_eq!(float::<f64>("Infinity", "float64"), Ok(f64::INFINITY));
        assert!(float::<f64>("1_0", "float64").is_err());
    }
}
