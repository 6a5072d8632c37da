//! Created times that follow from event times, as in `created_time: date + 1d`
//! (`docs/design/definitions.md#created-times-that-follow-from-event-times`).

use chrono::{DateTime, Offset, TimeZone};
use lineate_types::{DurationUs, KnownAfter, TimestampUs, ViewDefinition};

use crate::spelled::times::{Zone, zone_of};

const DAY_US: i64 = 86_400_000_000;

/// The calendar in which days and months are counted.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Calendar {
    /// That of UTC, while some nodes of a cluster know no other.
    Utc,
    /// That of the view's time zone.
    Local,
    /// Whichever of the two has the later result. If stored rows were counted in UTC, an earlier created time would make their corrections
    /// lose.
    LocalOrLater,
}

/// How a view version derives created times.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct CreatedTimeRule {
    after: KnownAfter,
    zone: Option<Zone>,
    calendar: Calendar,
}

impl CreatedTimeRule {
    /// Returns `None` if the view derives none.
    pub fn of(view: &ViewDefinition, calendar: Calendar) -> Option<Self> {
        let zone = view.files.as_ref().and_then(|files| zone_of(files.time_zone.as_deref()?));
        Some(Self { after: view.known_after()?, zone, calendar })
    }

    /// Returns the same rule with another calendar.
    pub(crate) fn with_calendar(self, calendar: Calendar) -> Self {
        Self { calendar, ..self }
    }

    /// Returns the same rule for rows whose times were read in another zone than the view's.
    pub(crate) fn with_zone(self, zone: Option<Zone>) -> Self {
        Self { zone, ..self }
    }

    /// The created time of a new row.
    pub fn created_time(self, event_time: TimestampUs) -> TimestampUs {
        let [utc, local] = self.in_each_calendar(event_time);
        match self.calendar {
            Calendar::Utc => utc,
            Calendar::Local => local,
            Calendar::LocalOrLater => utc.max(local),
        }
    }

    /// The created times that a stored row can have by this rule: in UTC, and in the zone.
    pub fn in_each_calendar(self, event_time: TimestampUs) -> [TimestampUs; 2] {
        let utc = self.after.created_time(event_time);
        [utc, self.zone.and_then(|zone| self.in_zone(event_time, zone)).unwrap_or(utc)]
    }

    /// Adds a day or more on the clocks of a zone. Returns `None` for less, which is elapsed time, and beyond the calendar.
    fn in_zone(self, event_time: TimestampUs, zone: Zone) -> Option<TimestampUs> {
        if matches!(self.after, KnownAfter::Duration(DurationUs(..DAY_US))) {
            return None;
        }
        let start = event_time.0.checked_add(offset_us(zone, event_time.0)?)?;
        let end = self.after.created_time(TimestampUs(start)).0;
        let (before, after) =
            (offset_us(zone, end.checked_sub(DAY_US)?)?, offset_us(zone, end.checked_add(DAY_US)?)?);
        // If the clocks show this time twice or never, the later instant counts, which leaks nothing.
        let offset = if offset_us(zone, end - after)? == after { after } else { before };
        Some(TimestampUs(end - offset))
    }
}

/// How far the clocks of a zone are ahead of UTC at an instant.
pub(crate) fn offset_us(zone: Zone, time_us: i64) -> Option<i64> {
    let time = DateTime::from_timestamp_micros(time_us)?.naive_utc();
    let offset = match zone {
        Zone::Offset(offset) => offset,
        Zone::Named(zone) => zone.offset_from_utc_datetime(&time).fix(),
    };
    Some(i64::from(offset.local_minus_utc()) * 1_000_000)
}
