//! Notices loaded totals that do not begin where the steps of their windows begin (`docs/reference/windows.md#totals-and-steps`). Such a
//! window lacks its latest total for a part of each step.

use std::collections::BTreeSet;

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::TimestampMicrosecondType,
};
use lineate_replica::Replica;
use lineate_segment::schema::ViewSchema;
use lineate_state::catalog::Catalog;
use lineate_types::{
    Action, DurationUs, EventIdentity, KnownAfter, Notice, NoticeCode, Phrase, Revision, TimestampUs,
    ViewDefinition, WindowBounds, Zone, phrase,
};

const MINUTE_US: i64 = 60_000_000;
/// Every day of every zone begins at a multiple of this.
const QUARTER_US: i64 = 15 * MINUTE_US;
const HOUR_US: i64 = 60 * MINUTE_US;
const DAY_US: i64 = 24 * HOUR_US;
const WEEK_US: i64 = 7 * DAY_US;
/// So many different times tell enough about a load.
const MOST_TIMES: usize = 1_024;
/// So many regular times are no coincidence.
const ENOUGH_TIMES: usize = 3;

/// The different event times of a load, as long as all of them are whole quarters of an hour.
#[derive(Debug, Default)]
pub(super) struct RoundTimes {
    times: BTreeSet<i64>,
    has_other_time: bool,
}

/// The steps in which the newest versions of views aggregate some events.
pub(super) struct SteppedWindows(Vec<Steps>);

/// One kind of step of a view of aggregates.
#[derive(PartialEq)]
struct Steps {
    view: String,
    revision: Revision,
    step: DurationUs,
    zone: Option<Zone>,
}

impl RoundTimes {
    pub(super) fn see(&mut self, schema: &ViewSchema, rows: &RecordBatch) {
        if self.has_other_time {
            return;
        }
        let times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>().values();
        self.has_other_time = times.iter().any(|time| time % QUARTER_US != 0);
        for same in times.chunk_by(PartialEq::eq) {
            if self.has_other_time || self.times.len() == MOST_TIMES {
                break;
            }
            self.times.extend(same.first());
        }
    }

    /// The earliest time, if the rows look like totals of a period. Their times must be whole periods apart, and two of three further signs
    /// must hold: there are several times, the view has a delay of a period, and a key and a time identify a row.
    fn first_total(&self, events: &ViewDefinition, period_us: i64) -> Option<i64> {
        let first = *self.times.first().filter(|_| !self.has_other_time)?;
        // Local days begin an hour earlier or later after the clocks change.
        let shift_us = if period_us >= DAY_US { HOUR_US } else { 0 };
        let phases: BTreeSet<i64> = self.times.iter().map(|time| time.rem_euclid(period_us)).collect();
        let is_near_first =
            |phase: &i64| (phase - first % period_us + shift_us).rem_euclid(period_us) <= 2 * shift_us;
        let mut with_next = self.times.iter().zip(self.times.iter().skip(1));
        let are_periods_apart = phases.len() <= 2
            && phases.iter().all(is_near_first)
            && with_next.all(|(time, next)| next.abs_diff(*time) > shift_us.unsigned_abs());

        let delay_us =
            events.known_after().filter(|_| events.states_created_time()).map(|delay| match delay {
                KnownAfter::Duration(delay) => delay.0,
                KnownAfter::Months(_) => i64::MAX,
            });
        // Daily totals that are loaded once a week are no weekly totals.
        if period_us > DAY_US && delay_us.is_some_and(|delay_us| delay_us < period_us) {
            return None;
        }
        let signs = [
            self.times.len() >= ENOUGH_TIMES,
            delay_us.is_some_and(|delay_us| delay_us >= period_us),
            events.identity == Some(EventIdentity::Columns(Vec::new())),
        ];
        (are_periods_apart && signs.into_iter().filter(|holds| *holds).count() >= 2).then_some(first)
    }

    fn begin_days_in(&self, zone: Zone) -> bool {
        self.times.iter().all(|time| zone.day_beginning_at(*time).is_some())
    }
}

impl SteppedWindows {
    /// Returns `None` if no window over the events has a step.
    pub(super) fn over(catalog: &Catalog, events: &ViewDefinition) -> Option<Self> {
        Self::of(catalog.views().filter(|view| {
            let newest = || catalog.view_versions(&view.project, &view.name).pop();
            view.aggregates().is_some_and(|aggregates| aggregates.events_history == events.history)
                && newest().is_none_or(|newest| newest.id == view.id)
        }))
    }

    fn of<'a>(views: impl Iterator<Item = &'a ViewDefinition>) -> Option<Self> {
        let mut found = Vec::new();
        for view in views {
            for aggregate in view.aggregates().into_iter().flat_map(|aggregates| &aggregates.features) {
                let Some(step) = aggregate.step else { continue };
                let steps = Steps {
                    view: view.to_string(),
                    revision: view.revision,
                    step,
                    zone: aggregate.step_zone,
                };
                if !found.contains(&steps) {
                    found.push(steps);
                }
            }
        }
        (!found.is_empty()).then_some(Self(found))
    }

    /// The notice about the first steps that do not fit the times of a load.
    pub(super) fn notice(&self, events: &ViewDefinition, times: &RoundTimes) -> Option<Notice> {
        Some(
            Notice::new(
                NoticeCode::MisalignedTotals,
                phrase!("these rows {misfit}"; misfit = self.misfit(events, times)?),
            )
            .in_column(events.event_time.to_string()),
        )
    }

    /// What is wrong with some rows, as a sentence without its subject.
    fn misfit(&self, events: &ViewDefinition, times: &RoundTimes) -> Option<Phrase> {
        self.0.iter().find_map(|steps| {
            let (first, cure) = steps.misfit(events, times)?;
            Some(phrase!(
                "look like totals, but they begin at times such as {}, where no step of {} in {} begins, so its windows can lack the \
                 latest total; {cure}",
                TimestampUs(first),
                steps.step,
                steps.view;
                cure = cure
            ))
        })
    }
}

/// The line of a plan if a view gets steps that do not fit the totals which are loaded already. It reads no rows, so it only knows the first
/// and the last time of each segment.
pub(crate) fn warning_of_loaded_totals(
    replica: &Replica,
    view: &ViewDefinition,
    events: &ViewDefinition,
) -> Option<Notice> {
    let windows = SteppedWindows::of(std::iter::once(view))?;
    let times: BTreeSet<i64> = {
        let rows = replica.rows();
        let ranges = rows.history(events.history)?.sealed.values().map(|run| run.segment.event_times);
        ranges.flat_map(|range| [range.min.0, range.max.0]).take(MOST_TIMES).collect()
    };
    let times = RoundTimes { has_other_time: times.iter().any(|time| time % QUARTER_US != 0), times };
    let message = phrase!("the rows of `{}` {misfit}", events.name; misfit = windows.misfit(events, &times)?);
    Some(Notice::new(NoticeCode::MisalignedTotals, message))
}

impl Steps {
    /// If the times are those of totals that begin within these steps, returns the first one and what to do.
    fn misfit(&self, events: &ViewDefinition, times: &RoundTimes) -> Option<(i64, Phrase)> {
        let (step_us, zone) = (self.step.0, self.zone.unwrap_or(Zone::UTC));
        if step_us % DAY_US != 0 {
            let first = times.first_total(events, step_us).filter(|first| first % step_us != 0)?;
            let shorter_us = [HOUR_US, QUARTER_US, MINUTE_US, 1]
                .into_iter()
                .find(|shorter_us| first % shorter_us == 0 && step_us % shorter_us == 0)?;
            return Some((first, with_shorter_step(step_us, shorter_us)));
        }
        if !times.begin_days_in(zone) {
            let first = times.first_total(events, DAY_US)?;
            return Some((first, self.with_zone_of_days(events, times, first)));
        }

        // The days fit, but weeks can begin on another one.
        let first = times.first_total(events, WEEK_US).filter(|_| step_us % WEEK_US == 0)?;
        let begins_week = |zone: Option<Zone>| {
            let weeks = WindowBounds { step: Some(DurationUs(WEEK_US)), zone, ..WindowBounds::SLIDING };
            weeks.end(TimestampUs(first)).0 == first
        };
        match (begins_week(self.zone), begins_week(Some(zone))) {
            (true, _) => None,
            (false, true) => Some((
                first,
                phrase!(
                    "{apply_upgrade} lets its weeks begin on Monday";
                    apply_upgrade = Action::apply_upgrade()
                ),
            )),
            (false, false) => Some((first, with_shorter_step(WEEK_US, DAY_US))),
        }
    }

    /// How the steps get the days of the totals.
    fn with_zone_of_days(&self, events: &ViewDefinition, times: &RoundTimes, first: i64) -> Phrase {
        let upgrade = match self.revision.steps_follow_calendar() {
            true => Phrase::default(),
            false => phrase!(" with {upgrade}"; upgrade = Action::option_upgrade()),
        };
        let name = &events.name;
        if times.begin_days_in(Zone::of(events)) {
            return phrase!(
                "apply it again{upgrade}, so that it follows the `time_zone` of `{name}`";
                upgrade = upgrade
            );
        }
        if times.begin_days_in(Zone::UTC) {
            return phrase!(
                "for days of UTC, remove the `time_zone` of `{name}` and apply both views; for local days, load plain dates"
            );
        }
        // Offsets range from -11:45 to +12:00 here. A greater one has the same days as one of these.
        let ahead_us = 12 * HOUR_US - (first % DAY_US + 12 * HOUR_US).rem_euclid(DAY_US);
        let (sign, minutes) = (if ahead_us < 0 { '-' } else { '+' }, ahead_us.abs() / MINUTE_US);
        phrase!(
            "that is midnight at {sign}{:02}:{:02}, so name the zone of these days in `{name}`, as in `files: {{time_zone: \
             Europe/Berlin}}`, and apply both views{upgrade}",
            minutes / 60,
            minutes % 60;
            upgrade = upgrade
        )
    }
}

/// With a step that the totals begin at, an offset for the rest of their period makes a window move when a total is complete.
fn with_shorter_step(period_us: i64, shorter_us: i64) -> Phrase {
    phrase!(
        "write {step}, and add {} to the `offset`",
        DurationUs(period_us - shorter_us);
        step = Action::define("step", DurationUs(shorter_us))
    )
}
