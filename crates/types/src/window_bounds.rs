//! Where a window begins and ends, given the time of a label or lookup (`docs/reference/windows.md#steps`).

use crate::{DurationUs, TimestampUs, Zone};

const DAY_US: i64 = 86_400_000_000;
const WEEK_US: i64 = 7 * DAY_US;
/// The Monday before 1970-01-01.
const FIRST_MONDAY_US: i64 = -3 * DAY_US;

/// How a window follows the time of a label or lookup. Neither of its bounds ever moves back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WindowBounds {
    /// How long before that time it ends.
    pub offset: DurationUs,
    /// What its end is rounded down to a multiple of. `None` if it slides.
    pub step: Option<DurationUs>,
    /// See [`Aggregate::step_zone`](crate::Aggregate::step_zone).
    pub zone: Option<Zone>,
}

impl WindowBounds {
    /// Those of a window that ends at the time itself.
    pub const SLIDING: Self = Self { offset: DurationUs(0), step: None, zone: None };

    /// The zone that the latest revision stores with a step, given that of the events. It stores none where the multiples of the step
    /// since 1970 are the same times, so that an upgrade leaves such definitions alone.
    pub fn zone_of_step(step: DurationUs, of_events: Zone) -> Option<Zone> {
        let unit_us = if of_events == Zone::UTC { WEEK_US } else { DAY_US };
        (step.0 % unit_us == 0).then_some(of_events)
    }

    /// Whether its steps are whole weeks that begin on Mondays.
    pub fn begins_on_mondays(self) -> bool {
        self.zone.is_some() && self.step.is_some_and(|step| step.0 % WEEK_US == 0)
    }

    /// The first time after the window.
    #[inline]
    pub fn end(self, at: TimestampUs) -> TimestampUs {
        self.start(at, DurationUs(0))
    }

    /// The first time of a window with a length.
    #[inline]
    pub fn start(self, at: TimestampUs, length: DurationUs) -> TimestampUs {
        if let (Some(zone), Some(step)) = (self.zone, self.step) {
            return TimestampUs(self.start_on_clocks(zone, step.0, at.0, length.0));
        }
        let sliding = at.0.saturating_sub(self.offset.0);
        let into_step = self.step.and_then(|step| sliding.checked_rem_euclid(step.0)).unwrap_or(0);
        TimestampUs(sliding.saturating_sub(into_step).saturating_sub(length.0))
    }

    /// How much earlier or later a bound can be than it would be if the clocks never changed. They have been set by a whole day.
    pub fn leeway(self) -> DurationUs {
        DurationUs(if matches!(self.zone, Some(Zone::Named(_))) { DAY_US } else { 0 })
    }

    /// The longest time from the end of the window to the label or lookup.
    pub fn greatest_lag(self) -> DurationUs {
        let step_us = self.step.map_or(0, |step| step.0);
        DurationUs(self.offset.0.saturating_add(step_us).saturating_add(self.leeway().0))
    }

    /// The shortest such time.
    pub fn least_lag(self) -> DurationUs {
        DurationUs(self.offset.0.saturating_sub(self.leeway().0).max(0))
    }

    /// Counts step, offset and length on the clocks of a zone. Beyond the calendar, those are the clocks of UTC.
    fn start_on_clocks(self, zone: Zone, step_us: i64, at_us: i64, length_us: i64) -> i64 {
        let origin_us = if self.begins_on_mondays() { FIRST_MONDAY_US } else { 0 };
        let reading_us = at_us.saturating_add(zone.offset_us(at_us).unwrap_or(0));
        let sliding_us = reading_us.saturating_sub(self.offset.0);
        let into_step = sliding_us.saturating_sub(origin_us).checked_rem_euclid(step_us).unwrap_or(0);
        let by_reading = sliding_us.saturating_sub(into_step);

        // Clocks that are set back show an earlier step again, and a skipped or doubled time is due later than they first pass it. So
        // the window ends at the latest step that is due, which can be a neighbour of the one that they show.
        let is_due = |end_us: &i64| {
            let moves_us = end_us.saturating_add(self.offset.0);
            zone.due_at(moves_us).unwrap_or(moves_us) <= at_us
        };
        let candidates = [by_reading.saturating_add(step_us), by_reading];
        let end_us = candidates.into_iter().find(is_due).unwrap_or(by_reading.saturating_sub(step_us));

        let start_us = end_us.saturating_sub(length_us);
        zone.first_instant(start_us).unwrap_or(start_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_US: i64 = DAY_US / 24;

    fn bounds(zone: &str, step: &str, offset: &str) -> WindowBounds {
        let [step, offset] = [step, offset].map(|text| text.parse().expect("a duration"));
        let zone = WindowBounds::zone_of_step(step, Zone::parse(zone).expect("a zone"));
        WindowBounds { offset, step: Some(step), zone }
    }

    fn time(text: &str) -> TimestampUs {
        text.replacen(' ', ":00", 1).parse().expect("a time")
    }

    #[test]
    fn a_window_of_one_step_has_whole_local_days() {
        // The zone, the step, the offset, the time of the label, and the bounds.
        for case in [
            "Europe/Berlin, 1d, 0s, 2024-04-01T00:00 +02:00, 2024-03-31T00:00 +01:00, 2024-04-01T00:00 +02:00",
            "Europe/Berlin, 1d, 0s, 2024-10-27T23:59 +01:00, 2024-10-26T00:00 +02:00, 2024-10-27T00:00 +02:00",
            "Europe/Berlin, 1d, 6h, 2024-03-31T06:00 +02:00, 2024-03-30T00:00 +01:00, 2024-03-31T00:00 +01:00",
            "Europe/Berlin, 1d, 2h30m, 2024-03-31T03:29 +02:00, 2024-03-29T00:00 +01:00, 2024-03-30T00:00 +01:00",
            "Europe/Berlin, 1d, 2h30m, 2024-10-27T02:45 +02:00, 2024-10-25T00:00 +02:00, 2024-10-26T00:00 +02:00",
            "Europe/Berlin, 1w, 0s, 2024-04-07T23:59 +02:00, 2024-03-25T00:00 +01:00, 2024-04-01T00:00 +02:00",
            "America/Santiago, 1d, 0s, 2024-09-09T00:00 -03:00, 2024-09-08T01:00 -03:00, 2024-09-09T00:00 -03:00",
            "America/Havana, 1d, 0s, 2024-11-03T00:00 -04:00, 2024-11-02T00:00 -04:00, 2024-11-03T00:00 -04:00",
            // The clocks went back from 00:01 to 23:01.
            "America/St_Johns, 1d, 0s, 2006-10-28T23:30 -03:30, 2006-10-28T00:00 -02:30, 2006-10-29T00:00 -02:30",
            // The day before was skipped.
            "Pacific/Apia, 1d, 0s, 2011-12-31T12:00 +14:00, 2011-12-31T00:00 +14:00, 2011-12-31T00:00 +14:00",
            "+05:30, 1d, 0s, 1969-07-01T12:00 +05:30, 1969-06-30T00:00 +05:30, 1969-07-01T00:00 +05:30",
            "UTC, 2w, 0s, 2000-01-16T00:00 Z, 1999-12-20T00:00 Z, 2000-01-03T00:00 Z",
        ] {
            let [zone, step, offset, at, start, end] = case.split(", ").collect::<Vec<_>>()[..] else {
                panic!("{case} lacks a part")
            };
            let (bounds, length) = (bounds(zone, step, offset), step.parse().expect("a duration"));
            assert_eq!(
                (bounds.start(time(at), length), bounds.end(time(at))),
                (time(start), time(end)),
                "{case}"
            );
        }
    }

    #[test]
    fn bounds_never_move_back_and_stay_within_their_lags() {
        for (zone, change) in [
            ("Europe/Berlin", "2024-03-31"),
            ("Europe/Berlin", "2024-10-27"),
            ("America/Santiago", "2024-04-07"),
            ("America/Santiago", "2024-09-08"),
            ("America/Havana", "2024-11-03"),
            ("America/St_Johns", "2006-10-29"),
            ("Australia/Lord_Howe", "2024-04-07"),
            ("Pacific/Apia", "2011-12-30"),
            ("Pacific/Kwajalein", "1969-09-30"),
        ] {
            let first = time(&format!("{change}T00:00 Z")).0 - 3 * DAY_US;
            for offset in ["0s", "30m", "2h30m", "23h30m", "2d"] {
                let (bounds, length) = (bounds(zone, "1d", offset), DurationUs(2 * DAY_US));
                let mut before = (TimestampUs::MIN, TimestampUs::MIN);
                for at in (0..9 * 24 * 4).map(|quarter| TimestampUs(first + quarter * HOUR_US / 4)) {
                    let (start, end) = (bounds.start(at, length), bounds.end(at));
                    let context = format!("{zone} with {offset} at {at}");
                    assert!(before.0 <= start && before.1 <= end && start <= end, "{context}");
                    assert!(bounds.least_lag().0 <= at.0 - end.0, "{context}");
                    assert!(at.0 - end.0 <= bounds.greatest_lag().0, "{context}");
                    assert!(at.0 - start.0 <= bounds.greatest_lag().0 + length.0, "{context}");
                    before = (start, end);
                }
            }
        }
    }

    #[test]
    fn times_beyond_the_calendar_have_bounds() {
        let bounds = bounds("Europe/Berlin", "1w", "6h");
        for at in [TimestampUs::MIN, TimestampUs(i64::MAX - 1)] {
            assert!(bounds.start(at, DurationUs(i64::MAX)) <= bounds.end(at) && bounds.end(at) <= at);
        }
    }
}
