//! Created times that follow from event times, as in `created_time: date + 1d`
//! (`docs/design/definitions.md#created-times-that-follow-from-event-times`).

use lineate_types::{DurationUs, KnownAfter, TimestampUs, ViewDefinition, Zone};

const DAY_US: i64 = 86_400_000_000;

/// The calendar in which days and months are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Calendar {
    /// That of UTC, while some nodes of a cluster know no other.
    Utc,
    /// That of the view's time zone.
    Local,
    /// Whichever of the two has the later result. If stored rows were counted in UTC, an earlier created time would make their corrections
    /// lose.
    LocalOrLater,
    /// Like [`Self::Local`], but a day lasts from its first instant to that of the next, also if one of them has no midnight or two.
    /// So a daily total is known when a window with steps moves on.
    LocalDays,
}

/// How a view version derives created times.
#[derive(Debug, Clone, Copy)]
pub struct CreatedTimeRule {
    after: KnownAfter,
    zone: Option<Zone>,
    calendar: Calendar,
    /// Whether rows can have been counted in [`Calendar::LocalDays`].
    knows_local_days: bool,
}

impl CreatedTimeRule {
    /// Returns `None` if the view derives none.
    pub fn of(view: &ViewDefinition, calendar: Calendar) -> Option<Self> {
        let zone = view.files.as_ref().and_then(|files| Zone::parse(files.time_zone.as_deref()?));
        Some(Self {
            after: view.known_after()?,
            zone,
            calendar,
            knows_local_days: view.revision.ends_delays_with_local_days(),
        })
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
        let utc = self.after.created_time(event_time);
        let local = || self.in_zone(event_time).unwrap_or(utc);
        match self.calendar {
            Calendar::Utc => utc,
            Calendar::Local => local(),
            Calendar::LocalOrLater => utc.max(local()),
            Calendar::LocalDays => self.after_start_of_day(event_time).unwrap_or_else(local),
        }
    }

    /// The created times that a stored row can have by this rule: in UTC, in the zone, and by the days of the zone.
    pub fn in_each_calendar(self, event_time: TimestampUs) -> [TimestampUs; 3] {
        let utc = self.after.created_time(event_time);
        let local = self.in_zone(event_time).unwrap_or(utc);
        [utc, local, self.after_start_of_day(event_time).unwrap_or(local)]
    }

    /// The zone on whose clocks the delay counts. Less than a day is elapsed time.
    fn zone_of_delay(self) -> Option<Zone> {
        self.zone.filter(|_| !matches!(self.after, KnownAfter::Duration(DurationUs(..DAY_US))))
    }

    /// Adds the delay on the clocks of the zone. Returns `None` without one, and beyond the calendar.
    fn in_zone(self, event_time: TimestampUs) -> Option<TimestampUs> {
        let zone = self.zone_of_delay()?;
        let start = event_time.0.checked_add(zone.offset_us(event_time.0)?)?;
        let end = self.after.created_time(TimestampUs(start)).0;
        let (before, after) =
            (zone.offset_us(end.checked_sub(DAY_US)?)?, zone.offset_us(end.checked_add(DAY_US)?)?);
        // If the clocks show this time twice or never, the later instant counts, which leaks nothing.
        let offset = if zone.offset_us(end - after)? == after { after } else { before };
        Some(TimestampUs(end - offset))
    }

    /// Adds the delay to the midnight of the day that begins at an event time. Returns `None` if none does.
    fn after_start_of_day(self, event_time: TimestampUs) -> Option<TimestampUs> {
        // Offsets are whole seconds, so most events need no look at the zone.
        let zone = self.zone_of_delay().filter(|_| self.knows_local_days && event_time.0 % 1_000_000 == 0)?;
        let midnight = TimestampUs(zone.day_beginning_at(event_time.0)?);
        zone.due_at(self.after.created_time(midnight).0).map(TimestampUs)
    }
}
