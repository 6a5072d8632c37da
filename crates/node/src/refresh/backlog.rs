//! The periods that schedules still have to refresh before some labels can be joined.

use lineate_state::meta::Meta;
use lineate_types::{HistoryId, TimestampUs, ViewDefinition};

use super::{
    Refresher,
    skipped::{period_at_risk, predict_refusal},
    steps::next_period,
};
use crate::{Node, Result, sql::SqlEngine};

/// The refreshes of one schedule that a reader needs. A schedule makes them in order, so a time describes them.
#[derive(Debug, Clone, Copy)]
pub struct NeededRefreshes {
    /// The history of the derived view.
    pub history: HistoryId,
    /// The periods that begin up to this time are needed. It is not in the future.
    pub until: TimestampUs,
}

/// The needed periods that a schedule has neither refreshed nor skipped; at least one.
#[derive(Debug, Clone)]
pub struct Backlog {
    /// The view version that the leader refreshes.
    pub view: ViewDefinition,
    /// The number of periods.
    pub periods: u64,
    /// The number of periods of scheduled inputs, at any depth, that must be refreshed before the last of them.
    pub input_periods: u64,
    due: DuePeriods,
}

/// The starts of the first and the last of some periods, and their number.
#[derive(Debug, Clone, Copy)]
struct DuePeriods {
    first: TimestampUs,
    last: TimestampUs,
    count: u64,
}

impl Refresher {
    /// Returns what is left of some needed refreshes. A view that has lost its schedule has nothing left.
    ///
    /// Only the leader knows the periods that were skipped after the last refresh. Other nodes ask [`Backlog::will_be_skipped`].
    pub fn backlogs(&self, node: &Node, needed: &[NeededRefreshes]) -> Vec<Backlog> {
        let now = node.time().now();
        let meta = node.meta().read();
        let scheduled = meta.catalog().scheduled_views();
        let backlog = |needed: &NeededRefreshes| {
            let view = *scheduled.iter().find(|view| view.history == needed.history)?;
            let due = self.due_periods(&meta, view.history, needed.until, now)?;
            let inputs = meta.catalog().with_inputs(view).into_iter().filter(|input| input.id != view.id);
            let of_inputs = inputs.filter_map(|input| self.due_periods(&meta, input.history, due.last, now));
            let input_periods = of_inputs.map(|due| due.count).sum();
            Some(Backlog { view: view.clone(), periods: due.count, input_periods, due })
        };
        needed.iter().filter_map(backlog).collect()
    }

    /// The periods of a history from its next one to that of `until`. `None` if there are none.
    fn due_periods(
        &self,
        meta: &Meta,
        history: HistoryId,
        until: TimestampUs,
        now: TimestampUs,
    ) -> Option<DuePeriods> {
        let schedule = meta.catalog().schedule_of(history)?;
        let first = next_period(meta, history, self.skipped.last(history), now)?;
        let last = schedule.period_of(until);
        let later_periods =
            u64::try_from(last.0.checked_sub(first.0)?.checked_div(schedule.every.0)?).ok()?;
        Some(DuePeriods { first, last, count: later_periods + 1 })
    }
}

impl Backlog {
    /// Whether its first and its last period lack rows that a retention has removed, so that no refresh will come. Any node can tell.
    ///
    /// # Errors
    /// A query cannot be started.
    pub async fn will_be_skipped(&self, node: &Node, engine: &dyn SqlEngine) -> Result<bool> {
        for period in [self.due.first, self.due.last] {
            if predict_refusal(node, engine, &self.view, period).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether [`Self::will_be_skipped`] can be true. This starts no query.
    pub fn may_be_skipped(&self, node: &Node) -> bool {
        period_at_risk(node, &self.view).is_some()
    }
}
