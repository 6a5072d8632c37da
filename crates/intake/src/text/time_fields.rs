//! Parses times and dates: in a stated format, in the plain spelling, as numbers, or in one of the usual spellings.

use std::time::SystemTime;

use chrono::{DateTime, Datelike, NaiveDate, NaiveTime, Timelike};
use lineate_types::{Action, DateOrder, FileOptions, NoticeCode, Phrase, Zone, phrase};

use super::{
    options::TextOptions,
    value::{self, Parsed},
};
use crate::{
    conversion_error::excerpt,
    dialect::{self, Change, Tolerance},
    epoch,
    notices::Conversion,
    spelled::{
        serial,
        time_format::TimeFormat,
        times::{Readings, compact_date},
    },
};

const DAY_US: i64 = 86_400_000_000;
/// The digits after the point that a number since 1970 can have.
const FINEST_DIGITS: u8 = 18;

impl TextOptions {
    /// A time with a zone, microseconds as `123us`, or a number since 1970. If the zone is stated, or the view says that it is UTC, also a
    /// time without one, or a date.
    pub(super) fn timestamp(&mut self, text: &str) -> Parsed<i64> {
        if let Some(time) = self.dialect.stated_time(text) {
            self.note_format(&time, text)?;
            return self.instant(&time, text);
        }
        if is_number(text) {
            return self.number_for_time(text);
        }
        // Failing in the plain spelling is slow, so it comes second in a column that has shown another one.
        let is_spelled = self.dialect.zone.is_some()
            || self.has_changed(|change| {
                matches!(change, Change::Times | Change::Order(_) | Change::RoundedDown)
            });
        let time = match is_spelled.then(|| Readings::of(text)).flatten() {
            Some(time) => time,
            None => match self.plain_timestamp(text) {
                Err(why) if self.dialect.tolerance != Tolerance::Exact => {
                    Readings::of(text).ok_or_else(|| with_advice(why, text))?
                }
                plain => return plain,
            },
        };
        let instant = self.instant(&time, text)?;
        self.note_spelling(&time, text).map(|()| instant)
    }

    /// A date, or a time at 00:00 that has no zone or is in UTC. A number is YYYYMMDD, or such a time since 1970.
    pub(super) fn date(&mut self, text: &str) -> Parsed<i32> {
        let formatted = self.dialect.stated_time(text);
        let why = match value::date(text) {
            Ok(date) if formatted.is_none() => return Ok(date),
            Err(why) if self.dialect.tolerance == Tolerance::Exact => return Err(why),
            Ok(_) => Phrase::default(),
            Err(why) => why,
        };
        let midnight = match formatted.or_else(|| Readings::of(text)) {
            Some(time) => {
                let is_utc = |zone| matches!(zone, Zone::Offset(offset) if offset.local_minus_utc() == 0);
                if time.time.is_some_and(|time| time != NaiveTime::MIN) || !time.zone.is_none_or(is_utc) {
                    return Err(phrase!("expected a date such as 2013-06-01, found {}", excerpt(text)));
                }
                let date = self.date_of(&time, text)?;
                if formatted.is_some() {
                    self.note_format(&time, text)
                } else {
                    self.note_spelling(&time, text)
                }?;
                midnight_us(date)
            }
            None if is_number(text) => {
                let whole = text.strip_suffix(".0").unwrap_or(text);
                let since_1970 =
                    || whole.parse().ok().and_then(|number| self.epoch_dates.midnight_us(number));
                let midnight = compact_date(whole).map(midnight_us).or_else(since_1970);
                let midnight = midnight.ok_or_else(|| with_advice(why, text))?;
                self.change(Change::NumbersForDates, text).map(|()| midnight)?
            }
            None => return Err(with_advice(why, text)),
        };
        i32::try_from(midnight.div_euclid(DAY_US)).map_err(|_| phrase!("{} does not fit date", excerpt(text)))
    }

    fn plain_timestamp(&mut self, text: &str) -> Parsed<i64> {
        let is_utc = self.naive_times_are_utc && self.dialect.zone.is_none();
        if is_utc && let Some(day) = value::day(text) {
            self.converted(Conversion::Dates, "timestamp");
            return day;
        }
        let time = self.zones.timestamp(text, is_utc)?;
        self.note_naive_times();
        Ok(time)
    }

    fn number_for_time(&mut self, text: &str) -> Parsed<i64> {
        let (millionths, is_cut) =
            value::decimal(text, 38, epoch::FRACTION_DIGITS).map(|exact| (exact, false)).or_else(|why| {
                let finest = value::decimal(text, 38, FINEST_DIGITS).map_err(|_| why)?;
                Parsed::Ok((
                    finest.div_euclid(10_i128.pow((FINEST_DIGITS - epoch::FRACTION_DIGITS).into())),
                    true,
                ))
            })?;
        let time = self.epoch.time_us(millionths, || text.to_owned())?;
        if is_cut || self.epoch.is_rounded() {
            self.round_down(text)?;
        }
        Ok(time)
    }

    /// The microseconds since 1970.
    fn instant(&mut self, time: &Readings, text: &str) -> Parsed<i64> {
        let local = self.date_of(time, text)?.and_time(time.time.unwrap_or(NaiveTime::MIN));
        let in_zone = |zone| match time.time {
            Some(_) => dialect::instant(local, zone),
            None => dialect::start_of_day(local.date(), zone),
        };
        let instant = match (time.zone, self.dialect.zone) {
            (Some(zone), Some(_)) => in_zone(zone)?,
            (Some(zone), None) => self.zones.see(text, true).and_then(|()| in_zone(zone))?,
            (None, Some(zone)) => self.change(Change::Zoned, text).and_then(|()| in_zone(zone))?,
            (None, None) if !self.naive_times_are_utc => {
                return Err(phrase!(
                    "{} is not a time with an offset; {advice}",
                    excerpt(text);
                    advice = value::zone_advice()
                ));
            }
            (None, None) => {
                match time.time {
                    Some(_) => self.zones.see(text, false).map(|()| self.note_naive_times())?,
                    None => self.converted(Conversion::Dates, "timestamp"),
                }
                local.and_utc().timestamp_micros()
            }
        };
        if !local.nanosecond().is_multiple_of(1_000) {
            self.round_down(text)?;
        }
        Ok(instant)
    }

    fn date_of(&mut self, time: &Readings, text: &str) -> Parsed<NaiveDate> {
        let order = self.order_of(time, text)?;
        if let Some(order) = order {
            self.change(Change::Order(order), text)?;
        }
        time.date(order.unwrap_or(DateOrder::DayFirst)).ok_or_else(|| phrase!("{} is no date", excerpt(text)))
    }

    /// Notes that a time has a stated format, and if its century is doubtful. The clock only decides this notice, never a value.
    fn note_format(&mut self, time: &Readings, text: &str) -> Parsed<()> {
        let short = self.dialect.formats.iter().filter(|format| format.has_short_years());
        if !self.has_future_years
            && short.clone().next().is_some()
            && let Some((date, today)) = time.date(DateOrder::DayFirst).zip(today())
            && (date - today).num_days() > 1
            && !text.contains(&date.year().to_string())
            && let Some(format) =
                short.clone().find(|format| format.read(text).is_some()).or(short.clone().next())
        {
            self.has_future_years = true;
            self.notices.record(&format!("years of `{}`", self.column), "of two digits, in the future");
            self.note(NoticeCode::FutureYears, phrase!(
                "some years of two digits read as in the future, such as 62 as 2062; if they are in the last century, say \
                 {time_format}";
                time_format = Action::time_format(format!("{}{}{}", format.text, FileOptions::SINCE, today.year() - 99))
            ));
        }
        self.change(Change::Formatted, text)
    }

    /// Notes a spelling that is not plain, unless its order or its rounding says so.
    fn note_spelling(&mut self, time: &Readings, text: &str) -> Parsed<()> {
        let is_ordered = time.has_order
            && (self.dialect.stated.date_order.is_some() || time.decided().is_some() || time.is_ambiguous());
        let is_rounded = time.time.is_some_and(|time| !time.nanosecond().is_multiple_of(1_000));
        if is_ordered || is_rounded || self.has_changed(|change| change == Change::Times) {
            return Ok(());
        }
        let is_plain = value::day(text).is_some() || value::timestamp(text, true).is_ok();
        if is_plain { Ok(()) } else { self.change(Change::Times, text) }
    }

    fn round_down(&mut self, text: &str) -> Parsed<()> {
        match self.dialect.tolerance {
            Tolerance::Exact => Err(phrase!("{} is finer than a microsecond", excerpt(text))),
            _ => self.change(Change::RoundedDown, text),
        }
    }

    fn note_naive_times(&mut self) {
        if self.reports_naive_times && self.zones.are_missing() {
            self.converted(Conversion::NaiveTimes, "UTC");
        }
    }
}

fn midnight_us(date: NaiveDate) -> i64 {
    date.and_time(NaiveTime::MIN).and_utc().timestamp_micros()
}

/// Adds what settles a spelling that is not known.
fn with_advice(why: Phrase, text: &str) -> Phrase {
    match serial::advice(text).or_else(|| unknown_spelling(text).filter(|_| !is_number(text))) {
        Some(advice) => Phrase::join([why, advice], "; "),
        None => why,
    }
}

/// Says why a text that looks like a time is not read as one, and what to do.
pub(crate) fn unknown_spelling(text: &str) -> Option<Phrase> {
    let before_zone =
        text.rsplit_once(' ').filter(|(_, zone)| zone.bytes().all(|byte| byte.is_ascii_uppercase()));
    if before_zone.is_some_and(|(time, _)| Readings::of(time).is_some_and(|time| time.time.is_some())) {
        return Some(phrase!(
            "the abbreviation of a zone is ambiguous: put it into a {time_format} such as `%Y-%m-%d %H:%M:%S EST`, and state the \
             {time_zone}";
            time_format = Action::option_time_format(),
            time_zone = Action::option_time_zone()
        ));
    }
    let numbers = || text.split(|next: char| !next.is_ascii_digit()).filter(|digits| !digits.is_empty());
    match numbers().count() {
        0 | 1 => None,
        _ if numbers().all(|digits| digits.bytes().all(|digit| digit == b'0')) => None,
        _ => {
            let option = |(format, date): (TimeFormat, _)| phrase!("{time_format} if it is {date}"; time_format = Action::time_format(&format.text));
            let options: Vec<Phrase> = TimeFormat::all_for(text).into_iter().map(option).collect();
            Some(match options.is_empty() {
                true => phrase!(
                    "for another spelling, state its {time_format}";
                    time_format = Action::option_time_format()
                ),
                false => {
                    phrase!("a year of two digits is ambiguous: say {options}"; options = Phrase::join(options, ", or "))
                }
            })
        }
    }
}

fn today() -> Option<NaiveDate> {
    let seconds = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs();
    Some(DateTime::from_timestamp(seconds.try_into().ok()?, 0)?.date_naive())
}

/// Whether a text is a number instead of a formatted time. `31.12.2024` is not.
fn is_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    digits.starts_with(|first: char| first.is_ascii_digit())
        && digits.as_bytes().get(4) != Some(&b'-')
        && digits.parse::<f64>().is_ok()
}
