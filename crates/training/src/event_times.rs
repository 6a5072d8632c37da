//! Notices about labels that may get values too early: they have exactly the event time of their rows, and nothing says when these became
//! known.

use std::collections::BTreeSet;

use lineate_node::{
    ServicePlan,
    api::{Notice, NoticeKind},
};
use lineate_state::rows::Rows;
use lineate_types::{MatchMode, Period, TimestampUs, ViewDefinition};

use crate::join::Found;

/// With fewer labels, their times can equal those of their rows by chance.
const LABELS_TO_JUDGE: u64 = 10;
/// One in this many labels may have another time.
const LABELS_PER_EXCEPTION: u64 = 20;

/// Returns a notice for each view whose rows are only assumed to be known at the times of nearly all labels. `found` has what was found in
/// the views of the service.
pub(crate) fn assumed_known(
    rows: &Rows,
    plan: &ServicePlan,
    mode: Option<MatchMode>,
    found: &[Found],
) -> Vec<Notice> {
    let mut told = BTreeSet::new();
    let views = plan.views.iter().map(|of_view| &*of_view.view).zip(found);
    let assumed = views.filter(|(view, found)| {
        let is_assumed =
            view.created_time.is_none() && mode.unwrap_or(view.default_mode()) == MatchMode::Event;
        let are_equal = found.at_event_time >= LABELS_TO_JUDGE
            && found.after_event_time * LABELS_PER_EXCEPTION <= found.at_event_time;
        is_assumed && are_equal && have_times(rows, view) && told.insert(view.id)
    });
    let notice = |(view, found): (&ViewDefinition, &Found)| {
        let Period { name, length } = period(rows, view, found);
        Notice {
            kind: NoticeKind::Empty,
            file: String::new(),
            column: String::new(),
            message: format!(
                "labels have exactly the event time of their row of view {view}, which has no created time, so the row may have been \
                 known only later; if it has the values of a whole {name}, for example, add `created_time: {}` to the view; \
                 if the rows are events, windows over them (`aggregates`, docs/windows.md) count only earlier ones",
                ViewDefinition::after(&view.event_time, length)
            ),
            rows: found.at_event_time,
        }
    };
    assumed.map(notice).collect()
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
