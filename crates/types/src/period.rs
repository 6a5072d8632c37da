//! Finds the period of the calendar that begins at each of some times. Rows with such times often have the values of a whole period
//! (`docs/design/definitions.md#created-times-that-follow-from-event-times`).

use std::ops::AddAssign;

use jiff::{Timestamp, tz::Offset};

use crate::{DurationUs, KnownAfter, TimestampUs};

const DAY_US: i64 = 86_400_000_000;

/// A period of the calendar, in UTC. If a row has values of the whole period, such as its total, they are known at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// `day`, `week`, `month` or `year`.
    pub name: &'static str,
    /// The time from its beginning to its end.
    pub length: KnownAfter,
}

impl Period {
    /// One day.
    pub const DAY: Self = Self::of_days("day", 1);

    const fn of_days(name: &'static str, days: i64) -> Self {
        Self { name, length: KnownAfter::Duration(DurationUs(days * DAY_US)) }
    }
}

/// A summary of some times, from which their [`Period`] follows. Their order does not matter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeriodFinder {
    /// One bit for each day of the week that occurs.
    weekdays: u8,
    /// Whether a time does not begin a day. Then nothing else is looked at.
    is_within_day: bool,
    /// Whether a time does not begin a month.
    is_within_month: bool,
    /// Whether a time is not in January.
    is_within_year: bool,
}

impl PeriodFinder {
    /// Adds a time.
    #[inline]
    pub fn see(&mut self, time: TimestampUs) {
        self.is_within_day |= time.0 % DAY_US != 0;
        if self.is_within_day {
            return;
        }
        self.weekdays |= 1_u8 << (time.0 / DAY_US).rem_euclid(7);
        if !self.is_within_month {
            let date = Timestamp::from_microsecond(time.0).ok().map(|time| Offset::UTC.to_datetime(time));
            self.is_within_month = date.is_none_or(|date| date.day() != 1);
            self.is_within_year |= date.is_none_or(|date| date.month() != 1);
        }
    }

    /// Returns the longest period that begins at each time. `None` if there are no times, or if one is not a midnight.
    pub fn period(&self) -> Option<Period> {
        if self.is_within_day || self.weekdays == 0 {
            return None;
        }
        Some(match (self.is_within_month, self.is_within_year) {
            (false, false) => Period { name: "year", length: KnownAfter::Months(12) },
            (false, true) => Period { name: "month", length: KnownAfter::Months(1) },
            (true, _) if self.weekdays.is_power_of_two() => Period::of_days("week", 7),
            (true, _) => Period::DAY,
        })
    }
}

impl AddAssign for PeriodFinder {
    fn add_assign(&mut self, more: Self) {
        self.weekdays |= more.weekdays;
        self.is_within_day |= more.is_within_day;
        self.is_within_month |= more.is_within_month;
        self.is_within_year |= more.is_within_year;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_period_that_begins_at_each_time_is_found() {
        for (first, second, expected) in [
            ("1969-01-01T00:00:00Z", "2024-01-01T00:00:00Z", Some("year")),
            ("2024-01-01T00:00:00Z", "2024-02-01T00:00:00Z", Some("month")),
            ("1969-12-25T00:00:00Z", "1970-01-08T00:00:00Z", Some("week")),
            ("2024-01-01T00:00:00Z", "2024-01-02T00:00:00Z", Some("day")),
            ("2024-01-01T00:00:00Z", "9999-12-31T00:00:00Z", Some("day")),
            ("2024-01-01T00:00:00Z", "2024-02-01T06:00:00Z", None),
        ] {
            let [mut together, mut merged, mut other] = [PeriodFinder::default(); 3];
            let [one, two]: [TimestampUs; 2] = [first, second].map(|time| time.parse().expect("a time"));
            together.see(two);
            together.see(one);
            merged.see(one);
            other.see(two);
            merged += other;
            for finder in [together, merged] {
                assert_eq!(finder.period().map(|period| period.name), expected, "{first} and {second}");
            }
        }
        assert_eq!(PeriodFinder::default().period(), None);
    }
}
