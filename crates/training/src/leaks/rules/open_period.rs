//! Rule 2: all rows begin days, weeks or months, and labels read a period that is not over. If the rows are totals, they have the future.

use std::{collections::BTreeSet, ops::RangeInclusive};

use lineate_state::catalog::watches::LeakKind;
use lineate_types::{
    Action, DurationUs, MatchMode, Period, PeriodFinder, TimestampUs, ViewDefinition, phrase,
};

use crate::leaks::{
    Certainty, DAY, HOUR, LeakSearch, Purpose,
    accepted::{HitSubject, LeakCause, RuleHit},
    read_view::ReadView,
    row_sample::RowSample,
};

/// Every time zone is a multiple of this away from UTC.
const ZONE_GRID: DurationUs = DurationUs(HOUR.0 / 4);
/// How far zones are ahead of UTC.
const ZONE_OFFSETS_US: RangeInclusive<i64> = -12 * HOUR.0..=14 * HOUR.0;
/// Fewer times can begin days by chance.
const FEWEST_TIMES: usize = 3;

/// The periods that some times begin in some zone.
#[derive(Debug, PartialEq, Eq)]
struct LocalPeriods {
    period: Period,
    /// Adding this to one of the times moves it into its local date in UTC.
    shift: DurationUs,
    /// Whether the zone changes its clocks, so that a period can be an hour shorter.
    has_summer_time: bool,
    is_utc: bool,
}

pub(in crate::leaks) fn applies(view: &ReadView<'_>, purpose: Purpose) -> bool {
    // Only a caller chooses mode `event` for a view with a created time.
    let ignores_created_time = view.visibility.mode == MatchMode::Event && purpose == Purpose::Report;
    view.stored.derived().is_none()
        && !view.stored.is_timeless()
        && (!view.stored.states_created_time() || ignores_created_time)
        && times_of_day(segment_bounds(view)).is_some()
}

pub(in crate::leaks) fn check(search: &mut LeakSearch<'_>, view: &ReadView<'_>, rows: &RowSample<'_>) {
    if !applies(view, search.purpose) {
        return;
    }
    let of_rows =
        rows.rows.iter().filter(|row| !row.is_deleted && !row.is_replaced).map(|row| row.rank.event_time);
    let Some(periods) = LocalPeriods::of(&of_rows.chain(segment_bounds(view)).collect()) else { return };
    let open: Vec<_> = rows.live_rows().map(|(_, row)| (row, periods.end_of(row.rank.event_time))).collect();

    // The name of the event time is not a part of a share.
    let event_time = (!view.is_foreign).then_some(&view.stored.event_time);
    let counts = view.for_each_window(|window| rows.count_labels([window], open.iter().copied()));
    let affected = counts.into_iter().filter(|(_, labels)| search.labels.are_many(*labels));
    let column = event_time.map(|name| name.as_str());
    let hits: Vec<_> = affected
        .map(|(feature, labels)| RuleHit::new(HitSubject::Input(view, feature), column, labels))
        .collect();

    let (Period { name, length }, title) = (periods.period, view.title());
    // Without a zone, a delay follows the calendar of UTC, and ends too early after a longer day or month.
    let has_zone = view.stored.files.as_ref().is_some_and(|files| files.time_zone.is_some());
    let zone = match periods.is_utc || has_zone {
        true => "",
        false => ", and name the zone of these local days in its `files`, as `time_zone`",
    };
    let cure = match event_time {
        _ if view.stored.states_created_time() => {
            "Use the default mode, in which the created time counts.".into()
        }
        None => {
            phrase!("If the rows are totals, ask project `{}` to give the view a delay.", view.stored.project)
        }
        Some(event_time) => phrase!(
            "If the rows are totals of their {name}, add {created_time} to the view{zone}. If they hold from its start, such as prices, \
             give them a created time.";
            created_time = Action::define("created_time", ViewDefinition::after(event_time, length))
        ),
    };
    let subject =
        event_time.map_or_else(|| format!("each row of {title}"), |time| format!("each {title}.{time}"));
    let cause = LeakCause {
        kind: LeakKind::OpenPeriod,
        certainty: Certainty::Suspicion,
        problem: &|hits| {
            let share = rows.share(RuleHit::most_labels(hits));
            format!("{subject} begins a {name}, and {share} read the row of a {name} that is not over")
        },
        cure,
    };
    search.add(&cause, &hits);
}

/// The first and the last event time of each segment without deletions. A deletion can have any time.
fn segment_bounds(view: &ReadView<'_>) -> impl Iterator<Item = TimestampUs> {
    let withdrawals = &view.visibility.withdrawals;
    let segments =
        view.segments.iter().filter(|info| info.tombstones == 0 && !info.has_withdrawn(withdrawals));
    segments.flat_map(|info| [info.event_times.min, info.event_times.max])
}

/// Returns the times of day in UTC, if all times can be midnights of one zone: one time of day, or two that are an hour apart.
fn times_of_day(times: impl Iterator<Item = TimestampUs>) -> Option<Vec<i64>> {
    let clocks: Vec<i64> =
        times.map(|time| time.0.rem_euclid(DAY.0)).collect::<BTreeSet<i64>>().into_iter().collect();
    let is_one_zone = match clocks[..] {
        [] | [_] => true,
        [earlier, later] => [HOUR.0, DAY.0 - HOUR.0].contains(&(later - earlier)),
        _ => false,
    };
    (is_one_zone && clocks.iter().all(|clock| clock % ZONE_GRID.0 == 0)).then_some(clocks)
}

impl LocalPeriods {
    /// Returns the longest period that begins at each time.
    fn of(times: &BTreeSet<TimestampUs>) -> Option<Self> {
        let clocks = times_of_day(times.iter().copied()).filter(|_| times.len() >= FEWEST_TIMES)?;

        // 23:00 in UTC is the midnight that begins the next date in Berlin, and 05:00 the one that begins the same date in New York. Both
        // dates are tried where zones overlap, as Honolulu and Kiritimati do.
        let clock = *clocks.first()?;
        let offsets = [-clock, DAY.0 - clock].into_iter().filter(|offset| ZONE_OFFSETS_US.contains(offset));
        let found = offsets.map(|offset| offset + DAY.0 / 2).filter_map(|shift| {
            let mut finder = PeriodFinder::default();
            times.iter().for_each(|time| finder.see(local_date(*time, DurationUs(shift))));
            Some(Self {
                period: finder.period()?,
                shift: DurationUs(shift),
                has_summer_time: clocks.len() > 1,
                is_utc: clocks == [0],
            })
        });
        found.max_by_key(|periods| periods.period.length.created_time(TimestampUs(0)))
    }

    /// The earliest time at which the period that begins at `start` can be over.
    fn end_of(&self, start: TimestampUs) -> TimestampUs {
        let date = local_date(start, self.shift);
        let length = self.period.length.created_time(date).0.saturating_sub(date.0);
        start.saturating_add(DurationUs(if self.has_summer_time { length - HOUR.0 } else { length }))
    }
}

/// The midnight in UTC of the date that a time has after a shift.
fn local_date(time: TimestampUs, shift: DurationUs) -> TimestampUs {
    let shifted = time.saturating_add(shift);
    shifted.saturating_sub(DurationUs(shifted.0.rem_euclid(DAY.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_are_found_in_any_zone() {
        let time = |text: &str| format!("2024-{text}:00Z").parse::<TimestampUs>().unwrap();
        for (times, expected) in [
            (["03-01T00:00", "03-02T00:00", "03-09T00:00"], Some(("day", "03-02T00:00"))),
            (["03-03T18:30", "03-10T18:30", "03-24T18:30"], Some(("week", "03-10T18:30"))),
            // Berlin, New York and London, each across the start of summer time.
            (["01-31T23:00", "02-29T23:00", "03-31T22:00"], Some(("month", "02-29T22:00"))),
            (["02-01T05:00", "03-01T05:00", "04-01T04:00"], Some(("month", "03-01T04:00"))),
            (["02-01T00:00", "03-01T00:00", "03-31T23:00"], Some(("month", "02-29T23:00"))),
            (["03-01T00:00", "03-02T00:00", "03-02T00:00"], None),
            (["03-01T00:00", "03-01T01:00", "03-01T02:00"], None),
            (["03-01T00:10", "03-02T00:10", "03-03T00:10"], None),
        ] {
            let found = LocalPeriods::of(&times.map(time).into());
            let found = found.map(|periods| (periods.period.name, periods.end_of(time(times[0]))));
            assert_eq!(found, expected.map(|(name, end)| (name, time(end))), "{times:?}");
        }
    }
}
