//! When the rows of a service have changed. Snapshots with no change between them give the same values.

use std::ops::RangeInclusive;

use lineate_node::{Node, ServicePlan};
use lineate_types::TimestampUs;

/// Commit times that cover all writes and withdrawals of the views of a service.
pub(super) struct ChangeTimes(Vec<RangeInclusive<TimestampUs>>);

impl ChangeTimes {
    pub(super) fn of(node: &Node, plan: &ServicePlan) -> Self {
        let mut times = Vec::new();
        for view in &plan.views {
            times.extend(crate::join::withdrawn(node, view).spans().iter().map(|span| span.at..=span.at));
            let rows = node.rows().read();
            let Some(history) = rows.history(view.view.recorded_history()) else { continue };
            times.extend(
                history.unsealed().map(|(_, run)| run.summary.first_commit..=run.summary.last_commit),
            );
            times.extend(history.sealed.values().map(|run| match run.segment.commit_times() {
                Some(commits) => commits.min..=commits.max,
                None => TimestampUs::MIN..=TimestampUs::MAX,
            }));
        }
        times.sort_unstable_by_key(|range| (*range.start(), *range.end()));
        times.dedup();
        Self(times)
    }

    /// Whether rows may have changed after one commit time, and up to another.
    pub(super) fn has_any_between(&self, after: TimestampUs, up_to: TimestampUs) -> bool {
        self.0.iter().take_while(|range| *range.start() <= up_to).any(|range| *range.end() > after)
    }
}
