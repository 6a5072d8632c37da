//! Compares windows and their steps with the delay and the time zone of their events.

use std::collections::BTreeMap;

use lineate_types::{
    Action, Aggregate, DurationUs, Feature, KnownAfter, Name, Notice, Phrase, Problem, Revision,
    ViewDefinition, Zone, phrase,
};

use super::{Planner, doubt};
use crate::{Error, catalog::revisions::has_other_steps};

const HOUR_US: i64 = 3_600_000_000;
const DAY_US: i64 = 24 * HOUR_US;

/// How long after their time some events are known.
struct EventDelay {
    written: KnownAfter,
    /// Months differ in length.
    least_us: i64,
    zone: Zone,
    /// That of the view with the windows.
    revision: Revision,
}

impl Planner<'_> {
    /// Returns the warnings about the windows of a view. Refuses steps that cannot follow the zone of the events, and a new window that
    /// can never have an event.
    pub(super) fn review_steps(
        &self,
        view: &Name,
        events: &ViewDefinition,
        features: &[Feature],
        aggregates: &[Aggregate],
    ) -> Result<Vec<Notice>, Error> {
        let (zone, revision) = (Zone::of(events), self.revision_of(view));
        let mut steps = aggregates.iter().filter_map(|aggregate| aggregate.step);
        if let Some((why, advice)) = steps.find_map(|step| unfit_step(step, zone, revision)) {
            return Err(Problem::invalid(phrase!(
                "step: {why}, but {events} has the `time_zone` {zone}; {advice}";
                advice = advice
            ))
            .into());
        }
        let Some(delay) = EventDelay::of(events, revision) else { return Ok(Vec::new()) };
        let present = self.catalog.view_versions(&self.project, view).pop();
        let cause = format!("the events of `{}` are known after {}", events.name, delay.written);

        // Features with the same problem share a warning.
        let mut problems: BTreeMap<Phrase, Vec<&str>> = BTreeMap::new();
        for (feature, aggregate) in features.iter().zip(aggregates) {
            let name = feature.name.as_str();
            let Some(problem) = delay.problem(aggregate) else { continue };
            if delay.outlasts(aggregate)
                && present.and_then(|present| present.aggregate(name)) != Some(aggregate)
            {
                return Err(
                    Problem::invalid(phrase!("`{name}`: {cause}, so {problem}"; problem = problem)).into()
                );
            }
            problems.entry(problem).or_default().push(name);
        }
        Ok(problems
            .iter()
            .map(|(problem, names)| {
                doubt(phrase!("{}: {cause}, so {problem}", some_of(names); problem = problem))
            })
            .collect())
    }

    /// Compares the zone of a new version of a view with the steps in which other views aggregate its events. Refuses a zone that they
    /// cannot follow, and returns a warning for each view that needs a new version to do so. The views in the file check that themselves.
    pub(super) fn review_zone_of_steps(&self, events: &ViewDefinition) -> Result<Vec<Notice>, Error> {
        let (zone, mut warnings) = (Zone::of(events), Vec::new());
        let is_left = |view: &&ViewDefinition| {
            view.aggregates().is_some()
                && !self.in_file.contains_key(&view.name)
                && self.catalog.is_newest(view)
        };
        for view in self.catalog.recorded_in(events.history).filter(is_left) {
            let mut steps = aggregates_of(view).filter_map(|aggregate| aggregate.step);
            if let Some((why, advice)) = steps.find_map(|step| unfit_step(step, zone, view.revision)) {
                return Err(Problem::invalid(phrase!(
                    "time_zone: {view} aggregates these events, and {why}, not in {zone}; add that view to this file and {advice}";
                    advice = advice
                )).into());
            }
            let kept = aggregates_of(view).find(|aggregate| has_other_steps(aggregate, zone));
            if let Some(kept) = kept.filter(|_| view.revision.steps_follow_calendar()) {
                warnings.push(doubt(format!(
                    "{view} keeps the days of {}; for those of {zone}, apply it and its services again, over the newest version of `{}`",
                    kept.step_zone.unwrap_or(Zone::UTC),
                    events.name
                )));
            }
        }
        Ok(warnings)
    }
}

impl EventDelay {
    fn of(events: &ViewDefinition, revision: Revision) -> Option<Self> {
        let written = events.known_after()?;
        let least_us = match written {
            KnownAfter::Duration(duration) => duration.0,
            KnownAfter::Months(months) => {
                (i64::from(months / 12) * 365 + i64::from(months % 12) * 28) * DAY_US
            }
        };
        Some(Self { written, least_us, zone: Zone::of(events), revision })
    }

    /// Whether the windows can have a step.
    fn takes_step(&self, step_us: i64) -> bool {
        unfit_step(DurationUs(step_us), self.zone, self.revision).is_none()
    }

    /// Whether each event has left a window when it becomes known.
    fn outlasts(&self, aggregate: &Aggregate) -> bool {
        // A sliding window still has an event that is as old as its reach. One with steps has just moved on.
        let unused_us = aggregate.bounds().leeway().0 + i64::from(aggregate.step.is_some());
        aggregate.reach().is_some_and(|reach| reach.0 - unused_us < self.least_us)
    }

    /// What is wrong with a window, and the way out.
    fn problem(&self, aggregate: &Aggregate) -> Option<Phrase> {
        if self.outlasts(aggregate) {
            return Some(phrase!(
                "the window can never have an event; lengthen it, or {advice}";
                advice = self.advice(aggregate)
            ));
        }
        if aggregate.is_lifetime() || self.least_us < HOUR_US {
            return None;
        }
        // A sliding window moves in steps of a microsecond.
        let step_us = aggregate.step.map_or(1, |step| step.0);
        let waits_for_events = aggregate.offset.map_or(0, |offset| offset.0) >= self.least_us - step_us;
        if waits_for_events && (aggregate.step.is_some() || !self.takes_step(DAY_US)) {
            return None;
        }
        let harm = if aggregate.step.is_some() {
            "the window moves on before its latest events are known"
        } else {
            "if they are totals of periods, a sliding window has other ones for a label at the start of a period than for a lookup \
             during it"
        };
        Some(phrase!("{harm}; {advice}"; advice = self.advice(aggregate)))
    }

    /// The settings with which a window moves when its events become known.
    fn advice(&self, aggregate: &Aggregate) -> Phrase {
        let KnownAfter::Duration(delay) = self.written else {
            return "take the latest months with `last_k` over `all`, since no `step` follows the calendar"
                .into();
        };
        if let Some(step) = aggregate.step {
            return phrase!(
                "write {set_offset}";
                set_offset = Action::define("offset", DurationUs(delay.0 - step.0))
            );
        }
        // The step must divide the window, and the offset is the rest of the delay.
        let step_us = [DAY_US, HOUR_US].into_iter().find(|step_us| {
            *step_us <= delay.0 && aggregate.window.0 % step_us == 0 && self.takes_step(*step_us)
        });
        match step_us.map(DurationUs) {
            _ if !self.takes_step(DAY_US) => {
                phrase!(
                    "write {set_offset}, or for local days {set_step} with {apply_upgrade}";
                    set_offset = Action::define("offset", delay),
                    set_step = Action::define("step", "1d"),
                    apply_upgrade = Action::apply_upgrade()
                )
            }
            Some(step) if step == delay => phrase!(
                "write {set_step}";
                set_step = Action::define("step", step)
            ),
            Some(step) => phrase!(
                "write {set_step} and {set_offset}";
                set_step = Action::define("step", step),
                set_offset = Action::define("offset", DurationUs(delay.0 - step.0))
            ),
            None => phrase!(
                "write {set_offset}, and for totals their period as the `step`";
                set_offset = Action::define("offset", delay)
            ),
        }
    }
}

/// Whether a view has an aggregate that came with level 14.
pub(super) fn has_step_or_kept_nulls(view: &ViewDefinition) -> bool {
    aggregates_of(view).any(|aggregate| aggregate.step.is_some() || aggregate.keeps_nulls.is_some())
}

fn aggregates_of(view: &ViewDefinition) -> impl Iterator<Item = &Aggregate> {
    view.aggregates().into_iter().flat_map(|aggregates| &aggregates.features)
}

/// If a revision cannot count a step in a zone, returns how it would count, and the way out.
fn unfit_step(step: DurationUs, zone: Zone, revision: Revision) -> Option<(String, Phrase)> {
    /// 2025-01-01 and 2025-07-01. A plan must not depend on the day on which it is made.
    const SEASONS_US: [i64; 2] = [20_089 * DAY_US, 20_270 * DAY_US];
    if zone == Zone::UTC {
        return None;
    }
    if !revision.steps_follow_calendar() {
        let why = format!("the steps of revision {revision} count in UTC");
        return Some((why, phrase!("run {upgrade}, or leave `step` out"; upgrade = Action::apply_upgrade())));
    }
    let is_alike_in_utc =
        |time_us: &i64| zone.offset_us(*time_us).is_some_and(|offset_us| offset_us % step.0 == 0);
    let fits = step.0 % DAY_US == 0 || SEASONS_US.iter().all(is_alike_in_utc);
    let advice = "write whole days, or a step that divides the offsets of the zone, such as `1h` or `15m`";
    (!fits).then(|| (format!("steps of {step} count in UTC"), advice.into()))
}

/// Names the first few features.
fn some_of(names: &[&str]) -> String {
    const NAMED: usize = 3;
    let first = names.iter().take(NAMED).map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
    if names.len() > NAMED { format!("{first} and {} more", names.len() - NAMED) } else { first }
}
