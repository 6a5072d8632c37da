//! Tells parts of dates from other numbers that all rows of a window share, such as an interest rate.

use std::f64::consts::TAU;

/// The units of constant length, in days, each with the greatest count in a cycle: minutes of a day, hours of a week, and days and weeks
/// of a year.
const EVEN_UNITS: [(f64, f64); 4] = [(1.0 / 1440.0, 1440.0), (1.0 / 24.0, 168.0), (1.0, 366.0), (7.0, 53.0)];
/// Months, and quarters or seasons: their months, the shift of their start, and their greatest count.
const MONTHLY_UNITS: [(i64, i64, f64); 4] = [(1, 0, 12.0), (3, 0, 4.0), (3, 1, 4.0), (3, 2, 4.0)];
/// The rows of a window cannot share a count that advances more often in it.
const MOST_UNITS_PER_WINDOW: f64 = 31.0;
/// A month may begin so many days early, because of time zones.
const EARLY_DAYS: f64 = 2.0;
/// It may begin so many days late, if a weekly pipeline writes it.
const LATE_DAYS: f64 = 9.0;
/// What parts of dates are divided by, or multiples of that. Four years have 1,461 days.
const CYCLES: [f64; 13] =
    [11.0, 23.0, 29.0, 31.0, 52.0, 53.0, 59.0, 168.0, 364.0, 365.0, 366.0, 1440.0, 1461.0];
/// The error of a sine that was computed with 32 bits.
const ROUNDING: f64 = 1e-6;
/// The last decimal place of a rate that is written as a fraction, such as 0.04125.
const QUOTED_UNIT: f64 = 1e-5;

/// The number that most rows of a window have, if there is one (the majority vote of Boyer and Moore).
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MajorityNumber {
    pub(super) number: Option<f64>,
    lead: u64,
}

/// The number of a window. Its times are in days since 1970, or in the unit that the number may count.
#[derive(Debug, Clone, Copy)]
pub(super) struct DatedNumber {
    pub(super) start: f64,
    pub(super) end: f64,
    pub(super) number: f64,
}

impl MajorityNumber {
    pub(super) fn add(&mut self, number: f64) {
        if self.lead == 0 {
            self.number = Some(number);
        }
        if self.number == Some(number) {
            self.lead += 1;
        } else {
            self.lead -= 1;
        }
    }
}

/// Whether the numbers of ascending windows can be parts of dates. Names, which have no numbers, always can.
pub(super) fn may_be_part_of_date(windows: &[DatedNumber]) -> bool {
    let all = |holds: fn(f64) -> bool| windows.iter().all(|window| holds(window.number));
    if all(|number| number.fract() == 0.0) {
        return all(is_written_date) || counts_time(windows);
    }
    !all(is_quoted) && all(is_position_in_cycle)
}

/// Such as 202403 or 20240331.
fn is_written_date(number: f64) -> bool {
    (190_001.0..=210_053.0).contains(&number) || (19_000_101.0..=21_001_231.0).contains(&number)
}

fn is_quoted(number: f64) -> bool {
    let units = number / QUOTED_UNIT;
    (units - units.round()).abs() <= units.abs() * f64::from(f32::EPSILON)
}

/// Whether it is a share of a cycle, such as 5/12, or the sine or cosine of one.
fn is_position_in_cycle(number: f64) -> bool {
    let fits = |cycle: f64| {
        let share = (number * cycle).round() / cycle;
        // A cosine is a sine a quarter of a cycle later.
        let step = TAU / (4.0 * cycle);
        let sine = ((number.asin() / step).round() * step).sin();
        (number - share).abs() <= ROUNDING || (number - sine).abs() <= ROUNDING
    };
    number.abs() <= 1.0 && CYCLES.into_iter().any(fits)
}

/// Whether the numbers count some unit of the calendar, or the days up to a date.
fn counts_time(windows: &[DatedNumber]) -> bool {
    let counts_evenly = EVEN_UNITS.into_iter().any(|(days, greatest)| {
        // A unit can begin at any time, as a week does on different days.
        let in_units =
            |one: &DatedNumber| DatedNumber { start: one.start / days - 1.0, end: one.end / days, ..*one };
        windows.iter().all(|one| one.end - one.start <= MOST_UNITS_PER_WINDOW * days)
            && is_counter(windows.iter().map(in_units), greatest)
    });
    let counts_months = MONTHLY_UNITS.into_iter().any(|(months, shift, greatest)| {
        let unit = |day: f64| (month_of(day.floor() as i64) + shift).div_euclid(months) as f64;
        let in_units = |one: &DatedNumber| DatedNumber {
            start: unit(one.start - LATE_DAYS),
            end: unit(one.end + EARLY_DAYS),
            ..*one
        };
        is_counter(windows.iter().map(in_units), greatest)
    });
    let backwards = |one: &DatedNumber| DatedNumber { start: -one.end - 1.0, end: -one.start, ..*one };
    counts_evenly || counts_months || is_counter(windows.iter().rev().map(backwards), 366.0)
}

/// Whether the numbers rise by one in each unit of time, and fall only to begin again at 0 or 1.
fn is_counter(windows: impl Iterator<Item = DatedNumber>, greatest: f64) -> bool {
    // The times at which the present cycle can have been at zero. Each window narrows them.
    let mut origin = f64::NEG_INFINITY..f64::INFINITY;
    let mut previous: Option<DatedNumber> = None;
    for window in windows {
        if let Some(previous) = previous
            && window.number < previous.number
        {
            if window.number > window.end - previous.start {
                return false;
            }
            origin = f64::NEG_INFINITY..f64::INFINITY;
        }
        origin = origin.start.max(window.start - window.number)..origin.end.min(window.end - window.number);
        if origin.start > origin.end || !(0.0..=greatest).contains(&window.number) {
            return false;
        }
        previous = Some(window);
    }
    true
}

/// The months from March 1968 to a day since 1970. It is exact from 1901 to 2099, when every fourth year is a leap year.
fn month_of(day: i64) -> i64 {
    let quarter_days = 4 * (day + 671) + 3;
    let day_of_year = quarter_days.rem_euclid(1461) / 4;
    // From March on, five months have 153 days.
    12 * quarter_days.div_euclid(1461) + (5 * day_of_year + 2) / 153
}
