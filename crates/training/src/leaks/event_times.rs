//! Notices about labels that may get values too early: they have exactly the event time of their rows, and nothing says when these became
//! known.

use std::collections::BTreeSet;

use lineate_node::Node;
use lineate_state::rows::Rows;
use lineate_types::{
    Action, MatchMode, Notice, NoticeCode, Period, PeriodFinder, TimestampUs, ViewDefinition, phrase,
};

use super::read_view::ReadView;
use crate::join::Found;

/// With fewer labels, their times can equal those of their rows by chance.
pub(super) const LABELS_TO_JUDGE: u64 = 10;
/// One in this many labels may have another time.
const LABELS_PER_EXCEPTION: u64 = 20;
/// The starts of periods are a multiple of five minutes apart. The times of single events rarely are.
const PERIOD_GRID_US: u64 = 5 * 60 * 1_000_000;

/// Returns a notice for each view whose rows are only assumed to be known at the times of nearly all labels. `found` has what was found in
/// the views of the service.
pub(super) fn assumed_known<'v>(
    node: &Node,
    views: &'v [ReadView<'v>],
    found: &[Found],
) -> Vec<(&'v ReadView<'v>, Notice)> {
    let (mut told, mut notices) = (BTreeSet::new(), Vec::new());
    for (read, found) in views.iter().zip(found) {
        if found.at_event_time < LABELS_TO_JUDGE
            || found.after_event_time * LABELS_PER_EXCEPTION > found.at_event_time
        {
            continue;
        }
        let view = &*read.plan.view;
        let sources = match (view.derived(), read.visibility.mode) {
            (None, MatchMode::Event) => vec![view.clone()],
            // With the default delay of zero, this mode gives history the same rows.
            (None, MatchMode::Known) if view.can_be_live() => vec![view.clone()],
            // The inputs of a shared view are private.
            (Some(_), MatchMode::Event | MatchMode::Known) if !read.is_foreign => {
                periodic_inputs(node, view, found)
            }
            _ => continue,
        };
        let rows = node.rows().read();
        for source in
            sources.iter().filter(|source| !source.states_created_time() && have_times(&rows, source))
        {
            if told.insert(source.id) {
                notices.push((read, notice(&rows, read, source, found)));
            }
        }
    }
    notices
}

/// `source` is the view that the service reads, or one that this is computed from.
fn notice(rows: &Rows, read: &ReadView<'_>, source: &ViewDefinition, found: &Found) -> Notice {
    let (Period { name, length }, view) = (period(rows, source, found), &read.plan.view);
    let through =
        if view.id == source.id { String::new() } else { format!(" (read by the refreshes of {view})") };
    let cure = match read.is_foreign {
        true => phrase!("ask project `{}` to give the view a delay", source.project),
        false => phrase!(
            "add {created_time} to the view; if its values hold from that time, such as prices, give it a created time; if the \
             rows are events, windows over them (`aggregates`, docs/windows.md) count only earlier ones";
            created_time = Action::define("created_time", ViewDefinition::after(&source.event_time, length))
        ),
    };
    Notice::new(
        NoticeCode::Leak,
        phrase!(
            "labels have exactly the event time of their row of view {source}{through}, which has no created time, so the row may have been \
             known only later; if it has the values of a whole {name}, for example, {cure}";
            cure = cure
        ),
    ).with_rows(found.at_event_time)
}

/// The inputs of a derived view, at any depth, whose rows probably have exactly the times of its refreshes. Only the bounds of their
/// segments are compared, because reading the rows would take as long as a refresh.
fn periodic_inputs(node: &Node, view: &ViewDefinition, found: &Found) -> Vec<ViewDefinition> {
    let (mut inputs, refreshed): (Vec<ViewDefinition>, _) = {
        let meta = node.meta().read();
        let refreshed = meta.refreshes(view.history).map(|refreshes| refreshes.times.clone());
        (meta.catalog().with_inputs(view).into_iter().cloned().collect(), refreshed.unwrap_or_default())
    };
    inputs.retain(|input| {
        let bounds = time_bounds(&node.rows().read(), input);
        let Some((first, last)) = bounds.iter().min().zip(bounds.iter().max()) else { return false };
        let mut days = PeriodFinder::default();
        bounds.iter().for_each(|time| days.see(*time));
        let is_aligned = |time: &TimestampUs| time.0.abs_diff(first.0).is_multiple_of(PERIOD_GRID_US);
        // Rows of whole days have the times of labels only if these are at midnight, too.
        (days.period().is_none() || found.event_times.period().is_some())
            && bounds.iter().all(is_aligned)
            && refreshed.range(*first..=*last).any(is_aligned)
    });
    inputs
}

/// The period that a row probably summarizes, by the rule of `lineate infer`; a day if the times do not tell.
fn period(rows: &Rows, view: &ViewDefinition, found: &Found) -> Period {
    let mut finder = found.event_times;
    // The labels alone can mislead: they may use only the first of each month, although there is a row for each day.
    time_bounds(rows, view).into_iter().for_each(|time| finder.see(time));
    finder.period().unwrap_or(Period::DAY)
}

/// Whether the rows of a view have different event times. If all have the same one, it was added because a view needs one, and says nothing.
fn have_times(rows: &Rows, view: &ViewDefinition) -> bool {
    let times = time_bounds(rows, view);
    times.iter().min() != times.iter().max()
}

/// The first and the last event time of each segment of a view. The rows of the snapshot were sealed before the join.
fn time_bounds(rows: &Rows, view: &ViewDefinition) -> Vec<TimestampUs> {
    let sealed = rows.history(view.history).into_iter().flat_map(|history| history.sealed.values());
    sealed.flat_map(|run| [run.segment.event_times.min, run.segment.event_times.max]).collect()
}
