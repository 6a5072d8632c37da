//! Time zones, and the instants at which their clocks show a time.
//!
//! A *reading* is what the clocks of a zone show, as microseconds since they showed 1970-01-01 00:00.

use std::{cmp::Ordering, fmt};

use chrono::{DateTime, FixedOffset, MappedLocalTime, Offset, TimeZone};
use chrono_tz::Tz;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::ViewDefinition;

const DAY_US: i64 = 86_400_000_000;

/// A time zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Zone {
    /// One whose clocks never change.
    Offset(FixedOffset),
    /// One of the time zone database.
    Named(Tz),
}

impl Zone {
    /// UTC, by whichever name it was written.
    pub const UTC: Self = Self::Offset(FixedOffset::east_opt(0).expect("invariant: zero is an offset"));

    /// Reads `Z`, `UTC` or `GMT`, an offset with or without them, or a name such as `Europe/Berlin`.
    pub fn parse(text: &str) -> Option<Self> {
        if text.contains('/') {
            return text.parse().ok().map(Self::Named);
        }
        let (name, rest) = split_while(text, |next| next.is_ascii_alphabetic());
        let is_utc = ["Z", "UTC", "GMT"].iter().any(|utc| name.eq_ignore_ascii_case(utc));
        if is_utc && rest.is_empty() {
            return Some(Self::UTC);
        }

        let sign = if rest.starts_with('-') { -1 } else { 1 };
        let rest = rest.strip_prefix(['+', '-']).filter(|_| is_utc || name.is_empty())?;
        let (digits, rest) = split_while(rest, |next| next.is_ascii_digit());
        let (hours, (minutes, rest)) = match rest.strip_prefix(':') {
            _ if digits.len() == 4 => (digits.get(..2)?, (digits.get(2..)?, rest)),
            Some(rest) => (digits, split_while(rest, |next| next.is_ascii_digit())),
            None => (digits, ("00", rest)),
        };

        // Go writes the abbreviation after the offset.
        let is_abbreviation =
            |word: &str| (3..=5).contains(&word.len()) && word.bytes().all(|next| next.is_ascii_alphabetic());
        let is_end = rest.is_empty() || rest.strip_prefix(' ').is_some_and(is_abbreviation);
        if !is_end || hours.len() > 2 || minutes.len() != 2 {
            return None;
        }
        let minutes = minutes.parse::<i32>().ok().filter(|minutes| *minutes < 60)?;
        FixedOffset::east_opt(sign * (hours.parse::<i32>().ok()? * 3_600 + minutes * 60)).map(Self::Offset)
    }

    /// The zone in which a view counts days: its `time_zone`, or else UTC.
    pub fn of(view: &ViewDefinition) -> Self {
        match view.files.as_ref().and_then(|files| Self::parse(files.time_zone.as_deref()?)) {
            None | Some(Self::Named(Tz::Etc__UTC | Tz::Etc__GMT)) => Self::UTC,
            Some(zone) => zone,
        }
    }

    /// How far its clocks are ahead of UTC at an instant. `None` beyond the calendar.
    #[inline]
    pub fn offset_us(self, time_us: i64) -> Option<i64> {
        let time = DateTime::from_timestamp_micros(time_us)?.naive_utc();
        Some(microseconds(match self {
            Self::Offset(offset) => offset,
            Self::Named(zone) => zone.offset_from_utc_datetime(&time).fix(),
        }))
    }

    /// The instants at which its clocks have a reading.
    #[inline]
    pub fn instants(self, reading_us: i64) -> MappedLocalTime<i64> {
        let Some(reading) = DateTime::from_timestamp_micros(reading_us) else { return MappedLocalTime::None };
        let offsets = match self {
            Self::Offset(offset) => MappedLocalTime::Single(offset),
            Self::Named(zone) => {
                zone.offset_from_local_datetime(&reading.naive_utc()).map(|offset| offset.fix())
            }
        };
        offsets.map(|offset| reading_us - microseconds(offset))
    }

    /// The first instant at which its clocks have a reading or a later one. For a midnight, this is the start of its day, also if the
    /// clocks show it twice or never. `None` beyond the calendar.
    #[inline]
    pub fn first_instant(self, reading_us: i64) -> Option<i64> {
        if let Some(first) = self.instants(reading_us).earliest() {
            return Some(first);
        }
        // The clocks were set forward over it. No offset is as long as a day, so bisection finds when.
        let (mut before, mut first) = (reading_us.checked_sub(DAY_US)?, reading_us.checked_add(DAY_US)?);
        while first - before > 1 {
            let middle = before.midpoint(first);
            if middle + self.offset_us(middle)? < reading_us { before = middle } else { first = middle }
        }
        Some(first)
    }

    /// The instant at which something is due that waits for a reading. A midnight is the start of its day. Any other reading that the
    /// clocks show twice or never counts as the later instant, which leaks nothing. `None` beyond the calendar.
    #[inline]
    pub fn due_at(self, reading_us: i64) -> Option<i64> {
        if reading_us % DAY_US == 0 {
            return self.first_instant(reading_us);
        }
        let by_earlier_clocks = || Some(reading_us - self.offset_us(reading_us.checked_sub(DAY_US)?)?);
        self.instants(reading_us).latest().or_else(by_earlier_clocks)
    }

    /// The midnight of the day that begins at an instant, as a reading. `None` if no day begins then.
    pub fn day_beginning_at(self, time_us: i64) -> Option<i64> {
        let reading_us = time_us + self.offset_us(time_us)?;
        let midnight_us = reading_us - reading_us.rem_euclid(DAY_US);
        (self.first_instant(midnight_us)? == time_us).then_some(midnight_us)
    }

    fn sort_key(self) -> (bool, i32) {
        match self {
            Self::Offset(offset) => (false, offset.local_minus_utc()),
            Self::Named(zone) => (true, zone as i32),
        }
    }
}

/// An arbitrary order, which brings equal zones together.
impl Ord for Zone {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl PartialOrd for Zone {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// `UTC`, `+05:30` or `Europe/Berlin`. Definitions store this text.
impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            _ if *self == Self::UTC => f.write_str("UTC"),
            Self::Offset(offset) => offset.fmt(f),
            Self::Named(zone) => f.write_str(zone.name()),
        }
    }
}

impl<C> Encode<C> for Zone {
    fn encode<W: encode::Write>(
        &self,
        to: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        to.str(&self.to_string())?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Zone {
    fn decode(from: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let name = from.str()?;
        Self::parse(name)
            .ok_or_else(|| decode::Error::message(format!("the time zone {name:?} needs a later release")))
    }
}

fn microseconds(offset: FixedOffset) -> i64 {
    i64::from(offset.local_minus_utc()) * 1_000_000
}

/// Splits a text before its first character that is not wanted.
fn split_while(text: &str, is_wanted: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|next| !is_wanted(next)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_stored_as_a_text_that_reads_back() {
        for (written, stored) in [
            ("z", "UTC"),
            ("-00:00", "UTC"),
            ("GMT+1", "+01:00"),
            ("-0330", "-03:30"),
            ("+05:45", "+05:45"),
            ("+0100 CET", "+01:00"),
            ("US/Eastern", "US/Eastern"),
        ] {
            let zone = Zone::parse(written).expect("a zone");
            let bytes = minicbor::to_vec(zone).expect("encoded");
            assert_eq!(minicbor::decode::<&str>(&bytes).expect("a text"), stored);
            assert_eq!(minicbor::decode::<Zone>(&bytes).expect("a zone"), zone);
        }
        for other in
            ["", "CET", "+", "+100", "+24:00", "+01:60", "+01:0", "+01 C", "EST+5", "Europe/Atlantis"]
        {
            assert_eq!(Zone::parse(other), None, "{other}");
        }
    }
}
