//! Finds the scheduled refreshes that some labels need, and that had not been made at a snapshot.

use std::collections::{BTreeMap, BTreeSet};

use lineate_state::meta::Meta;
use lineate_types::{Schedule, TimestampUs, ViewDefinition};

/// Returns the start of each period that labels need and that `view` had no refresh for, with the number of these labels. `snapshot` is a
/// commit time. The result is empty for a view without a schedule.
///
/// A label needs the period that it lies in, unless that period begins outside the schedule or after the snapshot. With `every: 1d`, a label
/// of March 3 at noon needs March 3. A refresh that a caller has made for 09:00 of that day will also do. Periods that the schedule has
/// skipped are missing like any others.
pub(crate) fn missing_refreshes(
    meta: &Meta,
    view: &ViewDefinition,
    label_times: impl IntoIterator<Item = TimestampUs>,
    snapshot: TimestampUs,
) -> BTreeMap<TimestampUs, u64> {
    let mut missing = BTreeMap::new();
    let Some((schedule, first_period)) = schedule_at(meta, view, snapshot) else { return missing };
    let periods = first_period..=meta.clock_corrections().time_of(snapshot);
    let refreshed = refreshed_times(meta, view, snapshot);
    for time in label_times {
        let period = schedule.period_of(time);
        let is_scheduled = periods.contains(&period) && !schedule.has_ended(period);
        if is_scheduled && refreshed.range(period..=time).next().is_none() {
            *missing.entry(period).or_default() += 1;
        }
    }
    missing
}

/// The commit time at which a view version was defined.
pub(crate) fn defined_at(meta: &Meta, view: &ViewDefinition) -> Option<TimestampUs> {
    Some(meta.ledger().entry(&meta.view_record(view.id)?)?.commit_time)
}

/// The schedule that the history of a view had at a snapshot, and the start of its first period.
pub(crate) fn schedule_at(
    meta: &Meta,
    view: &ViewDefinition,
    snapshot: TimestampUs,
) -> Option<(Schedule, TimestampUs)> {
    let schedule_of = |version: &ViewDefinition| version.derived().and_then(|derived| derived.schedule);
    let versions = meta.catalog().views_in(view.history).rev();
    let versions = versions.filter_map(|version| Some((schedule_of(version), defined_at(meta, version)?)));
    let mut newest_first = versions.filter(|(_, defined)| *defined <= snapshot).peekable();
    let schedule = newest_first.peek()?.0?;

    // Without `since`, a schedule begins with the period in which it was applied.
    let (_, applied) = newest_first.take_while(|(other, _)| *other == Some(schedule)).last()?;
    Some((schedule, schedule.next(None, meta.clock_corrections().time_of(applied))))
}

/// The times of the refreshes that were committed up to a snapshot, and not withdrawn by then.
fn refreshed_times(meta: &Meta, view: &ViewDefinition, snapshot: TimestampUs) -> BTreeSet<TimestampUs> {
    let withdrawn = meta.withdrawn(view.history).until(snapshot);
    let loads = meta.loads_of(view.history).map(|(_, load)| load);
    let counted = loads.filter(|load| load.commit_time <= snapshot && !withdrawn.has(load.commit_time));
    let times: Option<BTreeSet<TimestampUs>> = counted.map(|load| load.kind().refreshed_for()).collect();

    // Loads from before level 3 do not have their times.
    times.or_else(|| Some(meta.refreshes(view.history)?.times.clone())).unwrap_or_default()
}
