//! Instants and durations in whole microseconds, UTC.

use std::{fmt, str::FromStr};

use jiff::{SignedDuration, Span, Timestamp, civil::DateTime, fmt::temporal::Pieces};
use minicbor::{Decode, Encode};

/// Microseconds since 1970-01-01T00:00:00Z. Printed as RFC 3339 with six digits and `Z`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct TimestampUs(pub i64);

/// A non-negative duration in microseconds. Written `1d12h`, `90s`, `500us`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct DurationUs(pub i64);

/// The text is not a time or a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text:.200}` is not a {what}: {why}")]
pub struct ParseTimeError {
    text: String,
    what: &'static str,
    why: String,
}

impl ParseTimeError {
    /// The same error, with more about what would be right.
    pub(crate) fn with_advice(self, advice: &str) -> Self {
        Self { why: format!("{}; {advice}", self.why), ..self }
    }
}

impl TimestampUs {
    /// The earliest instant.
    pub const MIN: Self = Self(i64::MIN);
    /// The latest instant.
    pub const MAX: Self = Self(i64::MAX);

    /// This instant minus a duration, saturating.
    pub const fn saturating_sub(self, duration: DurationUs) -> Self {
        Self(self.0.saturating_sub(duration.0))
    }

    /// This instant plus a duration, saturating.
    pub const fn saturating_add(self, duration: DurationUs) -> Self {
        Self(self.0.saturating_add(duration.0))
    }

    /// The same day and time of day some months later, in UTC. The last day of a month, and a day that the later month lacks, become its
    /// last day. `None` if a year is beyond 9999.
    pub(crate) fn checked_add_months(self, months: u16) -> Option<Self> {
        let time = EPOCH.checked_add(SignedDuration::from_micros(self.0)).ok()?;
        let same_day = time.checked_add(Span::new().try_months(months).ok()?).ok()?;
        let later = if time.day() == time.days_in_month() { same_day.last_of_month() } else { same_day };
        i64::try_from(later.duration_since(EPOCH).as_micros()).ok().map(Self)
    }
}

impl fmt::Display for TimestampUs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Ok(timestamp) = Timestamp::from_microsecond(self.0) {
            return write!(f, "{timestamp:.6}");
        }
        match EPOCH.checked_add(SignedDuration::from_micros(self.0)) {
            Ok(last_day) => write!(f, "{last_day:.6}Z"),
            // RFC 3339 cannot represent this year.
            Err(_) => write!(f, "{}us", self.0),
        }
    }
}

impl FromStr for TimestampUs {
    type Err = ParseTimeError;

    /// Parses RFC 3339 with an offset, or whole microseconds since the epoch, written `123us`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let error = |why: String| ParseTimeError { text: text.to_owned(), what: "time with an offset", why };
        if let Some(micros) = text.strip_suffix("us") {
            return micros.parse().map(Self).map_err(|_| error("expected a whole number before `us`".into()));
        }
        let nanos = match text.parse::<Timestamp>() {
            Ok(timestamp) => timestamp.as_nanosecond(),
            Err(cause) => on_the_last_day(text).ok_or_else(|| {
                // The cause can quote all of the text.
                let cause = cause.to_string();
                error(format!(
                    "{cause:.400}; write it like 2013-06-01T12:00:00Z or 2013-06-01T12:00:00+02:00"
                ))
            })?,
        };
        if nanos % 1_000 != 0 {
            return Err(error("it is finer than a microsecond".into()));
        }
        i64::try_from(nanos / 1_000).map(Self).map_err(|_| error("it is out of range".into()))
    }
}

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Parses a time on the first or last day that RFC 3339 can represent, and returns nanoseconds since the epoch.
/// [`Timestamp`] rejects these days, because some time zones would be in a year out of range. But many data sets use
/// the last day of the year 9999 for "no end".
fn on_the_last_day(text: &str) -> Option<i128> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH).as_nanos();
    let nanos = local - i128::from(pieces.to_numeric_offset()?.seconds()) * 1_000_000_000;
    Timestamp::from_nanosecond(nanos).is_err().then_some(nanos)
}

const UNITS: [(&str, i64); 7] = [
    ("w", 604_800_000_000),
    ("d", 86_400_000_000),
    ("h", 3_600_000_000),
    ("m", 60_000_000),
    ("s", 1_000_000),
    ("ms", 1_000),
    ("us", 1),
];

impl fmt::Display for DurationUs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == 0 {
            return f.write_str("0s");
        }
        let mut rest = self.0;
        // Without weeks: people write 90d, and not 12w6d.
        for (unit, size) in UNITS.into_iter().skip(1) {
            let count = rest / size;
            if count != 0 {
                write!(f, "{count}{unit}")?;
                rest -= count * size;
            }
        }
        Ok(())
    }
}

impl FromStr for DurationUs {
    type Err = ParseTimeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let error =
            |why: &str| ParseTimeError { text: text.to_owned(), what: "duration", why: why.to_owned() };
        if text.is_empty() {
            return Err(error("it is empty; write it as 1d12h, 90s or 500us"));
        }
        let mut total: i64 = 0;
        let mut rest = text;
        let mut largest_allowed = 0;
        while !rest.is_empty() {
            let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
            let (number, tail) = rest.split_at(digits);
            let count: i64 =
                number.parse().map_err(|_| error("expected a number and a unit (w d h m s ms us)"))?;
            let letters = tail.len() - tail.trim_start_matches(|c: char| c.is_ascii_alphabetic()).len();
            let (unit, tail) = tail.split_at(letters);
            // `1M` is a month in many programs.
            let is_unit = |name: &str| name.eq_ignore_ascii_case(unit) && unit != "M";
            let (position, (_, size)) =
                UNITS.into_iter().enumerate().find(|(_, (name, _))| is_unit(name)).ok_or_else(
                    || match unit.to_ascii_lowercase().as_str() {
                        "m" | "mo" | "month" | "months" => {
                            error("a duration has no months; write `31d` for one (`m` is minutes)")
                        }
                        "" if number == text => error(&format!(
                            "it has no unit; write `{number}d` for days, or use one of w h m s ms us"
                        )),
                        _ => error("its unit is unknown; expected one of w d h m s ms us"),
                    },
                )?;
            if position < largest_allowed {
                return Err(error("its units must go from large to small, each once"));
            }
            largest_allowed = position + 1;
            total = count
                .checked_mul(size)
                .and_then(|part| total.checked_add(part))
                .ok_or_else(|| error("it is longer than 64 bits of microseconds"))?;
            rest = tail;
        }
        Ok(Self(total))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn times_print_with_microseconds_and_z() {
        assert_eq!(TimestampUs(0).to_string(), "1970-01-01T00:00:00.000000Z");
        assert_eq!("2013-06-01T14:00:00+02:00".parse(), Ok(TimestampUs(1_370_088_000_000_000)));
        assert_eq!("1us".parse(), Ok(TimestampUs(1)));
    }

    #[test]
    fn times_of_the_year_9999_round_trip() {
        for (text, micros) in [
            ("9999-12-31T23:59:59.999999Z", 253_402_300_799_999_999),
            ("9999-12-31T00:00:00.000000Z", 253_402_214_400_000_000),
            ("9999-12-30T21:00:00.000000Z", 253_402_203_600_000_000),
        ] {
            assert_eq!(
                (text.parse(), TimestampUs(micros).to_string()),
                (Ok(TimestampUs(micros)), text.into())
            );
        }
        assert_eq!("9999-12-31T23:00:00+01:00".parse(), Ok(TimestampUs(253_402_293_600_000_000)));
        assert_eq!(TimestampUs(253_402_300_800_000_000).to_string(), "253402300800000000us");
        for text in
            ["9999-12-31T23:59:59", "9999-12-31T23:59:59.9999999Z", "9999-12-32T00:00:00Z", "9999-12-31"]
        {
            assert!(text.parse::<TimestampUs>().is_err(), "{text}");
        }
    }

    #[test]
    fn times_without_offset_or_below_microseconds_are_rejected() {
        for text in ["2013-06-01T14:00:00", "2013-06-01", "2013-06-01T14:00:00.0000001Z", "yesterday", ""] {
            assert!(text.parse::<TimestampUs>().is_err(), "{text}");
        }
    }

    #[test]
    fn durations_parse_with_units() {
        assert_eq!("1d12h".parse(), Ok(DurationUs(129_600_000_000)));
        assert_eq!("1D12H".parse(), Ok(DurationUs(129_600_000_000)));
        assert_eq!("500us".parse(), Ok(DurationUs(500)));
        assert!("1mo".parse::<DurationUs>().is_err_and(|error| error.to_string().contains("`31d`")));
        assert!(
            "30".parse::<DurationUs>().is_err_and(|error| error.to_string().contains("no unit; write `30d`"))
        );
        assert_eq!("3h".parse::<DurationUs>().map(|d| d.to_string()), Ok("3h".into()));
        assert_eq!("12w6d".parse::<DurationUs>().map(|d| d.to_string()), Ok("90d".into()));
        for text in ["", "3", "h", "1h1d", "1h1h", "-3h", "1y", "1M", "99999999999999w"] {
            assert!(text.parse::<DurationUs>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn times_round_trip(us in any::<i64>()) {
            let time = TimestampUs(us);
            prop_assert_eq!(time.to_string().parse(), Ok(time));
        }

        #[test]
        fn durations_round_trip(us in 0..i64::MAX) {
            let duration = DurationUs(us);
            prop_assert_eq!(duration.to_string().parse(), Ok(duration));
        }
    }
}
