//! The periods that schedules have skipped, because a retention has removed rows that they need.
//!
//! A skip is not stored. The next refresh of the schedule stores a position behind it, from which any node can tell the gap. Before that,
//! a new leader skips the periods again, and a check plans the query of the present one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use lineate_segment::matcher::ReadTime;
use lineate_state::meta::Meta;
use lineate_types::{DurationUs, HistoryId, TimestampUs, ViewDefinition};
use parking_lot::Mutex;

use super::{
    removed_rows,
    steps::{KnownFrom, Step, inputs, is_refreshed},
};
use crate::{
    Node, Result,
    sql::{Derivation, Query, SqlEngine},
};

/// How long skipped periods are reported after the last of them.
const REPORTED_FOR: DurationUs = DurationUs(7 * 86_400 * 1_000_000);
/// The most loads that are searched for a gap: those of a week with one a minute.
const SEARCHED_LOADS: usize = 7 * 24 * 60;

/// The skipped periods of all histories.
#[derive(Debug, Default)]
pub(super) struct SkippedPeriods {
    gaps: Mutex<BTreeMap<HistoryId, ScheduleGap>>,
}

/// The recently skipped periods of one schedule.
#[derive(Debug)]
struct ScheduleGap {
    first: TimestampUs,
    last: TimestampUs,
    /// Why the last one was refused.
    why: String,
    reported_until: Instant,
}

impl SkippedPeriods {
    /// Lets a schedule continue after a period.
    pub(super) fn add(&self, history: HistoryId, period: TimestampUs, why: String, now: Instant) {
        let mut gaps = self.gaps.lock();
        let recent = gaps.get(&history).filter(|gap| now < gap.reported_until);
        let (first, last) = recent.map_or((period, period), |gap| (gap.first, gap.last.max(period)));
        let reported_until = now + Duration::from_micros(REPORTED_FOR.0.unsigned_abs());
        gaps.insert(history, ScheduleGap { first, last, why, reported_until });
    }

    /// The start of the last skipped period.
    pub(super) fn last(&self, history: HistoryId) -> Option<TimestampUs> {
        self.gaps.lock().get(&history).map(|gap| gap.last)
    }

    /// Says which periods were skipped recently, and why.
    pub(super) fn report(&self, history: HistoryId, now: Instant) -> Option<String> {
        let gaps = self.gaps.lock();
        let ScheduleGap { first, last, why, reported_until } = gaps.get(&history)?;
        (now < *reported_until).then(|| {
            format!(
                "the schedule has skipped periods from {first} to {last}, and continues after them: {why}"
            )
        })
    }
}

/// Like [`SkippedPeriods::report`], from the stored positions. It knows only the last gap that a refresh has ended.
pub(super) fn stored_report(node: &Node, view: &ViewDefinition) -> Option<String> {
    if view.derived()?.schedule.is_none() || !has_removed_input_rows(node, view) {
        return None;
    }
    let since = node.time().now().saturating_sub(REPORTED_FOR);
    let (first, last) = last_gap(&node.meta().read(), view.history, since)?;
    Some(format!(
        "the schedule has skipped periods from {first} to {last}, and continues after them: they needed rows that the retention of \
         an input has removed"
    ))
}

/// The start of the present period of a view, if it has no refresh since then and an input has lost rows to a retention.
pub fn period_at_risk(node: &Node, view: &ViewDefinition) -> Option<TimestampUs> {
    let schedule = view.derived()?.schedule?;
    let now = node.time().now();
    if schedule.since > Some(now) {
        return None;
    }
    let period = schedule.next(Some(now), now).saturating_sub(schedule.every);
    let newest = node.meta().read().refreshes(view.history).and_then(|done| done.times.last().copied());
    (newest < Some(period) && !schedule.has_ended(period) && has_removed_input_rows(node, view))
        .then_some(period)
}

/// Says why a refresh for the present period would lack removed rows. It starts the queries, but does not wait for their rows.
pub(super) async fn predict_refusal(
    node: &Node,
    engine: &dyn SqlEngine,
    view: &ViewDefinition,
    period: TimestampUs,
) -> Result<Option<String>> {
    let mut unvisited = vec![view.clone()];
    let mut seen = BTreeSet::new();
    while let Some(next) = unvisited.pop() {
        let Some(derived) = next.derived() else { continue };
        let read = inputs(&node.meta().read(), &next);
        // An input without a schedule is refreshed for the same time.
        for input in &read {
            let meta = node.meta().read();
            if meta.catalog().schedule_of(input.history).is_none()
                && !is_refreshed(&meta, input.history, period)
                && seen.insert(input.id)
            {
                unvisited.push(input.clone());
            }
        }
        let derivation = Derivation::revised(read, ReadTime::at(period), next.revision);
        drop(engine.run(Query::of_derived_view(&next.project, &derived.sql, derivation.clone())).await?);
        let step = Step::requested(&next, period, KnownFrom::Commit);
        if let Some(why) = removed_rows::refusal(node.replica(), &step, &derivation, &[]) {
            return Ok(Some(format!("{next} cannot be refreshed for {period}: {why}")));
        }
    }
    Ok(None)
}

fn has_removed_input_rows(node: &Node, view: &ViewDefinition) -> bool {
    let histories: Vec<HistoryId> =
        node.meta().read().catalog().with_inputs(view).iter().map(|read| read.history).collect();
    let rows = node.rows().read();
    let has_lost_rows = |history: HistoryId| rows.history(history).is_some_and(|one| one.removal.is_some());
    histories.into_iter().any(|history| history != view.history && has_lost_rows(history))
}

/// The first and the last period of the newest gap in the positions that the present schedule has stored since a time.
fn last_gap(meta: &Meta, history: HistoryId, since: TimestampUs) -> Option<(TimestampUs, TimestampUs)> {
    let schedule = meta.catalog().schedule_of(history)?;
    let has_schedule =
        |view: &&ViewDefinition| view.derived().and_then(|derived| derived.schedule) == Some(schedule);
    let first_version = meta.catalog().views_in(history).rev().take_while(has_schedule).last()?;
    let defined = meta.ledger().entry(&meta.view_record(first_version.id)?)?.commit_time;
    let clock = meta.clock_corrections();
    let loads = meta.load_ids_of(history);
    for (index, load) in loads.iter().enumerate().rev().take(SEARCHED_LOADS) {
        let (position, _) = meta.refresh_change(*load)?;
        if position.up_to < defined || clock.time_of(position.up_to) < since {
            return None;
        }
        let reached = position.period?;
        let previous = match index.checked_sub(1) {
            Some(before) => meta.refresh_change(*loads.get(before)?)?.0.period,
            None => None,
        };
        // A schedule also passes the periods that a caller has refreshed.
        let following = |at: &TimestampUs| Some(at.saturating_add(schedule.every));
        let first = std::iter::successors(Some(schedule.next(previous, reached)), following)
            .take_while(|at| *at < reached)
            .find(|at| !is_refreshed(meta, history, *at));
        if let Some(first) = first {
            return Some((first, reached.saturating_sub(schedule.every)));
        }
    }
    None
}
