//! Recognises dates and times that are written as one number, such as `202401131000`.
//!
//! Many of them are also times since 1970: this one would be in 1976. A single number proves little, since up to one in a hundred times
//! since 1970 spells a date by chance. So a column is judged as a whole.

use std::fmt;

use lineate_types::{Action, Phrase, phrase};

/// The years that a number can spell. As seconds since 1970, such numbers are between 2030 and 2036; as milliseconds, in 1976.
const YEARS: std::ops::Range<i64> = 1900..2100;
/// A column spells dates if it has more than this many of them for each other number. A few mistyped ones must not hide them.
const DATES_PER_OTHER: u64 = 9;

/// A number whose digits spell a date, and perhaps a time of day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DigitDate {
    pub(crate) number: i64,
    form: &'static Form,
}

/// The order of the digits.
#[derive(Debug, PartialEq, Eq)]
struct Form {
    /// The smallest number with as many digits as follow the year, and one more.
    year_unit: i64,
    name: &'static str,
    /// As `strptime` takes it.
    format: &'static str,
}

static FORMS: [Form; 6] = [
    Form { year_unit: 10_i64.pow(4), name: "YYYYMMDD", format: "%Y%m%d" },
    Form { year_unit: 10_i64.pow(6), name: "YYYYMMDDHH", format: "%Y%m%d%H" },
    Form { year_unit: 10_i64.pow(8), name: "YYYYMMDDHHMM", format: "%Y%m%d%H%M" },
    Form { year_unit: 10_i64.pow(10), name: "YYYYMMDDHHMMSS", format: "%Y%m%d%H%M%S" },
    Form { year_unit: 10_i64.pow(12), name: "YYYYMMDDHHMMSSff", format: "%Y%m%d%H%M%S%f" },
    Form { year_unit: 10_i64.pow(13), name: "YYYYMMDDHHMMSSfff", format: "%Y%m%d%H%M%S%f" },
];

impl DigitDate {
    /// `None` if the number spells no date of the calendar.
    pub(crate) fn of(number: i64) -> Option<Self> {
        let has_year =
            |form: &&Form| (YEARS.start * form.year_unit..YEARS.end * form.year_unit).contains(&number);
        let form = FORMS.iter().find(has_year)?;
        // Two digits each. Those that the form lacks are zero.
        let part =
            |position: u32| number.checked_div(form.year_unit / 100_i64.pow(position)).unwrap_or(0) % 100;
        let (year, month) = (number / form.year_unit, part(1));
        let is_date = (1..=12).contains(&month) && (1..=days_of_month(year, month)).contains(&part(2));
        // Weather stations count the hours from 1 to 24.
        let is_time = part(3) <= 24 && part(4) < 60 && part(5) < 60;
        (is_date && is_time).then_some(Self { number, form })
    }

    /// Says which option reads such numbers as times.
    pub(crate) fn option(self) -> Phrase {
        phrase!("say {time_format}"; time_format = Action::unquoted_time_format(self.form.format))
    }

    /// Says how to turn a column of such numbers into times.
    pub(crate) fn advice(self, column: &str) -> Phrase {
        phrase!(
            "{option}, or write them like 2024-01-31T12:00:00Z, in pandas `pd.to_datetime(df[\"{column}\"].astype(\"Int64\").astype(\"string\"), \
             format=\"{}\", utc=True)`",
            self.form.format;
            option = self.option()
        )
    }
}

impl fmt::Display for DigitDate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, such as `{}`", self.form.name, self.number)
    }
}

/// Counts the numbers of a column that spell dates.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DigitDates {
    first: Option<DigitDate>,
    dates: u64,
    others: u64,
}

impl DigitDates {
    /// Adds a value. `None` is one that is not a whole number.
    pub(crate) fn see(&mut self, number: Option<i64>) {
        match number.and_then(DigitDate::of) {
            Some(date) => {
                self.first.get_or_insert(date);
                self.dates += 1;
            }
            // Zero stands for a missing time in both forms.
            None if number == Some(0) => {}
            None => self.others += 1,
        }
    }

    /// Adds the values of another part of the column.
    pub(crate) fn add(&mut self, other: Self) {
        self.first = self.first.or(other.first);
        self.dates += other.dates;
        self.others += other.others;
    }

    /// The first date, if nearly all values are such dates.
    pub(crate) fn example(self) -> Option<DigitDate> {
        self.first.filter(|_| self.dates > self.others.saturating_mul(DATES_PER_OTHER))
    }
}

fn days_of_month(year: i64, month: i64) -> i64 {
    match month {
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dates_and_times_of_the_calendar_are_spelled() {
        for (number, form) in [
            (20_240_229, Some("YYYYMMDD")),
            (20_230_229, None),
            (2_024_011_310, Some("YYYYMMDDHH")),
            (1_950_123_124, Some("YYYYMMDDHH")),
            (2_024_011_325, None),
            (2_024_131_310, None),
            (2_024_010_010, None),
            (202_401_131_059, Some("YYYYMMDDHHMM")),
            (202_401_131_060, None),
            (20_240_113_100_059, Some("YYYYMMDDHHMMSS")),
            (20_240_113_100_060, None),
            (2_024_011_310_005_999, Some("YYYYMMDDHHMMSSff")),
            (20_240_113_100_059_999, Some("YYYYMMDDHHMMSSfff")),
            // Seconds of 2023, and not the year 1701.
            (1_701_010_100, None),
            (-20_240_113, None),
            (i64::MAX, None),
        ] {
            assert_eq!(DigitDate::of(number).map(|date| date.form.name), form, "{number}");
        }
    }
}
