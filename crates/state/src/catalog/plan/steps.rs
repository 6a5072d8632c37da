//! Compares windows and their steps with the delay and the time zone of their events.

use std::collections::BTreeMap;

use lineate_types::{Aggregate, DurationUs, Feature, KnownAfter, Name, ViewDefinition};

use super::Planner;
use crate::Error;

const HOUR_US: i64 = 3_600_000_000;
const DAY_US: i64 = 24 * HOUR_US;

/// How long after their time some events are known.
struct EventDelay {
    written: KnownAfter,
    /// Months differ in length.
    least_us: i64,
    has_local_days: bool,
}

impl Planner<'_> {
    /// Returns the warnings about the windows of a view. Refuses steps over local days, and a new window that can never have an event.
    pub(super) fn review_steps(
        &self,
        view: &Name,
        events: &ViewDefinition,
        features: &[Feature],
        aggregates: &[Aggregate],
    ) -> Result<Vec<String>, Error> {
        if let Some(zone) = local_zone(events)
            && aggregates.iter().any(|aggregate| aggregate.step.is_some())
        {
            return Err(Error::Invalid(format!(
                "step: steps count in UTC, but {events} has the `time_zone` {zone}; leave `step` out, and for daily totals, write \
                 their delay as the `offset`"
            )));
        }
        let Some(delay) = EventDelay::of(events) else { return Ok(Vec::new()) };
        let present = self.catalog.view_versions(&self.project, view).pop();
        let cause = format!("the events of `{}` are known after {}", events.name, delay.written);

        // Features with the same problem share a warning.
        let mut problems: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (feature, aggregate) in features.iter().zip(aggregates) {
            let name = feature.name.as_str();
            let Some(problem) = delay.problem(aggregate) else { continue };
            if delay.outlasts(aggregate)
                && present.and_then(|present| present.aggregate(name)) != Some(aggregate)
            {
                return Err(Error::Invalid(format!("`{name}`: {cause}, so {problem}")));
            }
            problems.entry(problem).or_default().push(name);
        }
        Ok(problems
            .iter()
            .map(|(problem, names)| format!("{}: {cause}, so {problem}", some_of(names)))
            .collect())
    }

    /// Checks that a new version of a view has no local days if its events are aggregated in steps. The views in the file check that
    /// themselves, since they may give their steps up.
    pub(super) fn check_zone_of_steps(&self, events: &ViewDefinition) -> Result<(), Error> {
        let Some(zone) = local_zone(events) else { return Ok(()) };
        let has_steps = |view: &&ViewDefinition| {
            aggregates_of(view).any(|aggregate| aggregate.step.is_some())
                && !self.in_file.contains_key(&view.name)
                && self.catalog.is_newest(view)
        };
        match self.catalog.recorded_in(events.history).find(has_steps) {
            Some(view) => Err(Error::Invalid(format!(
                "time_zone: {view} aggregates these events in steps of UTC, not of {zone}; remove its `step`, or leave `time_zone` out"
            ))),
            None => Ok(()),
        }
    }
}

impl EventDelay {
    fn of(events: &ViewDefinition) -> Option<Self> {
        let written = events.known_after()?;
        let least_us = match written {
            KnownAfter::Duration(duration) => duration.0,
            KnownAfter::Months(months) => {
                (i64::from(months / 12) * 365 + i64::from(months % 12) * 28) * DAY_US
            }
        };
        Some(Self { written, least_us, has_local_days: local_zone(events).is_some() })
    }

    /// Whether each event has left a window when it becomes known.
    fn outlasts(&self, aggregate: &Aggregate) -> bool {
        // A sliding window still has an event that is as old as its reach. One with steps has just moved on.
        aggregate.reach().is_some_and(|reach| reach.0 - i64::from(aggregate.step.is_some()) < self.least_us)
    }

    /// What is wrong with a window, and the way out.
    fn problem(&self, aggregate: &Aggregate) -> Option<String> {
        if self.outlasts(aggregate) {
            return Some(format!(
                "the window can never have an event; lengthen it, or {}",
                self.advice(aggregate)
            ));
        }
        if aggregate.is_lifetime() || self.least_us < HOUR_US {
            return None;
        }
        // A sliding window moves in steps of a microsecond.
        let step_us = aggregate.step.map_or(1, |step| step.0);
        let waits_for_events = aggregate.offset.map_or(0, |offset| offset.0) >= self.least_us - step_us;
        if waits_for_events && (aggregate.step.is_some() || self.has_local_days) {
            return None;
        }
        let harm = if aggregate.step.is_some() {
            "the window moves on before its latest events are known"
        } else {
            "if they are totals of periods, a sliding window has other ones for a label at the start of a period than for a lookup \
             during it"
        };
        Some(format!("{harm}; {}", self.advice(aggregate)))
    }

    /// The settings with which a window moves when its events become known.
    fn advice(&self, aggregate: &Aggregate) -> String {
        let KnownAfter::Duration(delay) = self.written else {
            return "take the latest months with `last_k` over `all`, since no `step` follows the calendar"
                .to_owned();
        };
        if let Some(step) = aggregate.step {
            return format!("write `offset: {}`", DurationUs(delay.0 - step.0));
        }
        // The step must divide the window, and the offset is the rest of the delay.
        let step_us = [DAY_US, HOUR_US]
            .into_iter()
            .find(|step_us| *step_us <= delay.0 && aggregate.window.0 % step_us == 0);
        match step_us.map(DurationUs) {
            _ if self.has_local_days => {
                format!("write `offset: {delay}`, since no `step` follows a `time_zone`")
            }
            Some(step) if step == delay => format!("write `step: {step}`"),
            Some(step) => format!("write `step: {step}` and `offset: {}`", DurationUs(delay.0 - step.0)),
            None => format!("write `offset: {delay}`, and for totals their period as the `step`"),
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

/// The time zone of a view, unless that is UTC.
fn local_zone(view: &ViewDefinition) -> Option<&str> {
    let zone = view.files.as_ref()?.time_zone.as_deref()?;
    let is_utc = ["UTC", "Etc/UTC", "GMT", "Z", "+00:00"].iter().any(|utc| zone.eq_ignore_ascii_case(utc));
    (!is_utc).then_some(zone)
}

/// Names the first few features.
fn some_of(names: &[&str]) -> String {
    const NAMED: usize = 3;
    let first = names.iter().take(NAMED).map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
    if names.len() > NAMED { format!("{first} and {} more", names.len() - NAMED) } else { first }
}
