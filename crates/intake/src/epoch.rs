//! Numbers that stand for times: seconds, milliseconds, microseconds or nanoseconds since 1970.
//!
//! The magnitude of a number tells its unit, as long as the time is between 1973 and 2100, or is 9999-12-31. Other numbers are refused: a
//! time of 1971 in milliseconds looks like one of the year 2000 in seconds. So is a column whose numbers spell dates, such as
//! `202401131000`.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lineate_types::{Phrase, TimestampUs, phrase};

use crate::{
    conversion_error::excerpt,
    digit_dates::{DigitDate, DigitDates},
    spelled::serial,
};

/// 1973-03-03, in seconds.
const LEAST_SECONDS: i128 = 100_000_000;
/// 2100-01-01, in seconds.
const END_SECONDS: i128 = 4_102_444_800;
/// 9999-12-31, which tables have for "no end", in seconds.
const LAST_DAY_SECONDS: i128 = 253_402_214_400;
/// Digits after the point that are kept: a fraction of a second may have microseconds.
pub(crate) const FRACTION_DIGITS: u8 = 6;
const MILLION: i128 = 1_000_000;
/// How far from the present the times of a stream usually are.
const RECENT: Duration = Duration::from_secs(7 * 86_400);

/// The unit of an epoch time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EpochUnit {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
}

impl EpochUnit {
    const ALL: [Self; 4] = [Self::Seconds, Self::Milliseconds, Self::Microseconds, Self::Nanoseconds];

    const fn per_second(self) -> i128 {
        match self {
            Self::Seconds => 1,
            Self::Milliseconds => 1_000,
            Self::Microseconds => 1_000_000,
            Self::Nanoseconds => 1_000_000_000,
        }
    }

    /// The unit in which a number of millionths is a time between 1973 and 2100.
    pub(crate) fn of(millionths: i128) -> Option<Self> {
        let number = millionths / MILLION;
        let fits = |unit: &Self| {
            (LEAST_SECONDS * unit.per_second()..END_SECONDS * unit.per_second()).contains(&number)
        };
        Self::ALL.into_iter().find(fits)
    }

    /// The unit in which a number of millionths is the start or the last second of 9999-12-31. In the next finer unit, that is an
    /// instant of 1978.
    fn of_no_end(millionths: i128) -> Option<Self> {
        let is_no_end = |unit: &Self| {
            let second = unit.per_second() * MILLION;
            millionths == LAST_DAY_SECONDS * second
                || (0..second).contains(&(millionths - (LAST_DAY_SECONDS + 86_399) * second))
        };
        Self::ALL.into_iter().find(is_no_end)
    }
}

impl fmt::Display for EpochUnit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Seconds => "seconds",
            Self::Milliseconds => "milliseconds",
            Self::Microseconds => "microseconds",
            Self::Nanoseconds => "nanoseconds",
        })
    }
}

/// Reads the numbers of one column as times.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EpochColumn {
    /// The unit of the first number that is not zero, and its time.
    first: Option<(EpochUnit, TimestampUs)>,
    dates: DigitDates,
    /// Whether a number was finer than a microsecond.
    is_rounded: bool,
}

impl EpochColumn {
    /// The microseconds since 1970 of a whole number; see [`Self::time_us`].
    pub(crate) fn of_integer(&mut self, number: i64) -> Result<i64, Phrase> {
        self.time_us(i128::from(number) * MILLION, || number.to_string())
    }

    /// The microseconds since 1970 of a number, given in millionths, rounded down. The first number sets the unit of the column. Zero is the same in
    /// every unit.
    ///
    /// # Errors
    /// Its unit is not certain, or not that of the column.
    pub(crate) fn time_us(&mut self, millionths: i128, shown: impl Fn() -> String) -> Result<i64, Phrase> {
        if millionths == 0 {
            return Ok(0);
        }
        let no_end = EpochUnit::of_no_end(millionths)
            .filter(|found| self.first.is_none_or(|(unit, _)| unit == *found));
        let found = no_end.or_else(|| EpochUnit::of(millionths)).ok_or_else(|| {
            let or_format = whole(millionths).and_then(DigitDate::of).map(DigitDate::option);
            let or_format = or_format.or_else(|| serial::advice(&shown())).map(|advice| phrase!(", or {advice}"; advice = advice));
            phrase!(
                "{} is not a time between 1973 and 2100 in seconds, milliseconds, microseconds or nanoseconds since 1970; write it like \
                 2013-06-01T12:00:00Z{or_format}",
                excerpt(&shown());
                or_format = or_format.unwrap_or_default()
            )
        })?;
        if let Some((unit, _)) = self.first.filter(|(unit, _)| *unit != found) {
            return Err(phrase!(
                "{} is in {found} since 1970, and earlier times of the column in {unit}",
                excerpt(&shown())
            ));
        }
        // Millionths of a unit, divided by the units per second, are microseconds.
        let (time, rest) = (millionths / found.per_second(), millionths % found.per_second());
        let time =
            i64::try_from(time).map_err(|_| format!("{} does not fit timestamp", excerpt(&shown())))?;
        self.is_rounded |= rest != 0;
        self.first.get_or_insert((found, TimestampUs(time)));
        self.dates.see(whole(millionths));
        Ok(time)
    }

    /// Whether a number was finer than a microsecond.
    pub(crate) fn is_rounded(self) -> bool {
        self.is_rounded
    }

    /// The unit and the first time, if there was a number.
    pub(crate) fn first(self) -> Option<(EpochUnit, TimestampUs)> {
        self.first
    }

    /// Checks the column after its last number.
    ///
    /// # Errors
    /// Its numbers spell dates.
    pub(crate) fn check(self, column: &str) -> Result<(), Phrase> {
        let Some(((unit, _), date)) = self.first.zip(self.dates.example()) else { return Ok(()) };
        let time = TimestampUs(Self::default().of_integer(date.number)?);
        if is_recent(time, SystemTime::now()) {
            return Ok(());
        }
        Err(phrase!(
            "its numbers look like {date}, which as {unit} since 1970 would be {time}; {advice}; if they are {unit} since 1970, give them a \
             type of times, or write them in microseconds like `{}us`",
            time.0;
            advice = date.advice(column)
        ))
    }
}

/// Reads the numbers of one column as dates: midnights in UTC since 1970.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EpochDates(Option<EpochUnit>);

impl EpochDates {
    /// The microseconds since 1970; `None` unless the number is certainly a midnight, in the unit of the others. pandas writes dates in
    /// milliseconds, and also those before 1973, such as of births.
    pub(crate) fn midnight_us(&mut self, number: i64) -> Option<i64> {
        let in_us = |unit: EpochUnit| {
            let (number, per_second) = (i128::from(number), unit.per_second());
            let is_midnight = number % (86_400 * per_second) == 0 && number.abs() < END_SECONDS * per_second;
            is_midnight.then(|| i64::try_from(number * MILLION / per_second).ok()).flatten()
        };
        let unit = match (self.0, EpochUnit::of(i128::from(number) * MILLION)) {
            _ if number == 0 => return Some(0),
            (Some(known), _) => known,
            (None, Some(EpochUnit::Seconds)) if in_us(EpochUnit::Milliseconds).is_some() => return None,
            (None, found) => found.unwrap_or(EpochUnit::Milliseconds),
        };
        let midnight = in_us(unit)?;
        self.0 = Some(unit);
        Some(midnight)
    }
}

/// The number, given in millionths, if it has no fraction.
pub(crate) fn whole(millionths: i128) -> Option<i64> {
    let number = millionths / MILLION;
    i64::try_from(number).ok().filter(|_| number * MILLION == millionths)
}

/// Whether a time is close to the present. From 2030 on, the current time in seconds spells a date now and then, and a stream of single
/// rows must not stop for that.
fn is_recent(time: TimestampUs, now: SystemTime) -> bool {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    Duration::from_micros(time.0.unsigned_abs()).abs_diff(now) <= RECENT
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(numbers: &[i128]) -> Result<Vec<i64>, Phrase> {
        let mut column = EpochColumn::default();
        numbers.iter().map(|number| column.time_us(*number * MILLION, || number.to_string())).collect()
    }

    #[test]
    fn the_magnitude_of_a_number_tells_its_unit() {
        let noon = 1_370_088_000;
        for per_second in [1, 1_000, 1_000_000, 1_000_000_000] {
            assert_eq!(read(&[0, noon * per_second]), Ok(vec![0, 1_370_088_000_000_000]));
        }
        let with_fraction = EpochColumn::default().time_us(noon * MILLION + 250_000, String::new);
        assert_eq!(with_fraction, Ok(1_370_088_000_250_000));
    }

    #[test]
    fn no_end_is_not_taken_for_1978() {
        let (noon, last_second) = (1_370_088_000, LAST_DAY_SECONDS + 86_399);
        for per_second in [1, 1_000, 1_000_000] {
            for seconds in [[LAST_DAY_SECONDS, noon], [noon, last_second], [last_second, last_second]] {
                let expected = seconds.map(|time| (time * MILLION) as i64).to_vec();
                assert_eq!(read(&seconds.map(|time| time * per_second)), Ok(expected));
            }
        }
        // Among microseconds, the same number is an ordinary time.
        let in_1978 = LAST_DAY_SECONDS * 1_000;
        assert_eq!(read(&[noon * MILLION, in_1978]).map(|times| times[1]), Ok(in_1978 as i64));
    }

    #[test]
    fn a_time_is_recent_for_a_week() {
        let time = TimestampUs(2_024_011_310_000_000);
        let later = |days: u64| UNIX_EPOCH + Duration::from_secs(2_024_011_310 + days * 86_400);
        assert_eq!([0, 7, 8].map(|days| is_recent(time, later(days))), [true, true, false]);
        assert!(!is_recent(time, UNIX_EPOCH));
    }

    #[test]
    fn numbers_of_no_certain_unit_are_refused() {
        for number in [1, -1, 2024, 99_999_999, 4_102_444_800, 63_072_000_000, i128::from(i64::MAX)] {
            assert!(read(&[number]).is_err(), "{number}");
        }
        let mixed = read(&[1_370_088_000, 1_370_088_000_000]).expect_err("two units");
        assert!(
            mixed.contains("in milliseconds since 1970, and earlier times of the column in seconds"),
            "{mixed}"
        );
    }
}
