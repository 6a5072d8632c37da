//! How long after its event time a row is known: the `1d` of `created_time: date + 1d`
//! (`docs/design/definitions.md#created-times-that-follow-from-event-times`).

use std::{fmt, str::FromStr};

use crate::{DurationUs, ParseTimeError, TimestampUs};

const MONTHS_PER_YEAR: u16 = 12;
const LONGEST_MONTH_US: i64 = 31 * 86_400_000_000;

/// The time from the event time of a row to its created time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KnownAfter {
    /// A fixed time, such as `1d`.
    Duration(DurationUs),
    /// Months of the calendar in UTC, written `3mo`, or `1y` for twelve. They differ in length, so other durations, such as a TTL, have no
    /// such unit.
    Months(u16),
}

impl KnownAfter {
    /// The created time of a row with this event time.
    pub fn created_time(self, event_time: TimestampUs) -> TimestampUs {
        match self {
            Self::Duration(duration) => event_time.saturating_add(duration),
            // The calendar ends with the year 9999.
            Self::Months(months) => event_time.checked_add_months(months).unwrap_or_else(|| {
                event_time.saturating_add(DurationUs(i64::from(months) * LONGEST_MONTH_US))
            }),
        }
    }
}

impl fmt::Display for KnownAfter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Duration(duration) => write!(f, "{duration}"),
            Self::Months(months) => match (months / MONTHS_PER_YEAR, months % MONTHS_PER_YEAR) {
                (years @ 1.., 0) => write!(f, "{years}y"),
                _ => write!(f, "{months}mo"),
            },
        }
    }
}

impl FromStr for KnownAfter {
    type Err = ParseTimeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let lowered = text.to_ascii_lowercase();
        let count = |unit: &str| lowered.strip_suffix(unit)?.parse::<u16>().ok();
        match count("mo").or_else(|| count("y")?.checked_mul(MONTHS_PER_YEAR)) {
            Some(months) => Ok(Self::Months(months)),
            None => text
                .parse::<DurationUs>()
                .map(Self::Duration)
                .map_err(|error| error.with_advice("months and years stand alone, as in 1mo or 1y")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_and_years_follow_the_calendar() {
        for (event_time, after, expected) in [
            ("2023-02-01T00:00:00Z", "1mo", "2023-03-01T00:00:00Z"),
            ("1969-12-01T06:30:00Z", "1mo", "1970-01-01T06:30:00Z"),
            ("2024-01-30T00:00:00Z", "1mo", "2024-02-29T00:00:00Z"),
            // Midnight of March 1, one hour east of UTC.
            ("2023-02-28T23:00:00Z", "1mo", "2023-03-31T23:00:00Z"),
            ("2024-10-01T00:00:00Z", "3mo", "2025-01-01T00:00:00Z"),
            ("2023-01-01T00:00:00Z", "1y", "2024-01-01T00:00:00Z"),
            ("2024-01-01T00:00:00Z", "1m", "2024-01-01T00:01:00Z"),
            ("9999-12-01T00:00:00Z", "1mo", "253402300800000000us"),
            ("9223372036854775807us", "1y", "9223372036854775807us"),
        ] {
            let known_after: KnownAfter = after.parse().expect(after);
            let created_time = known_after.created_time(event_time.parse().expect(event_time));
            assert_eq!(Ok(created_time), expected.parse::<TimestampUs>(), "{event_time} + {after}");
        }
    }

    #[test]
    fn equal_times_are_written_alike() {
        for (text, expected) in [("1mo", "1mo"), ("12mo", "1y"), ("0y", "0mo"), ("24h", "1d")] {
            assert_eq!(text.parse::<KnownAfter>().expect(text).to_string(), expected);
        }
        for text in ["mo", "-1mo", "1mo1d", "1month", "6000y"] {
            let error = text.parse::<KnownAfter>().expect_err(text).to_string();
            assert!(error.contains("1mo or 1y"), "{error}");
        }
    }
}
