//! Rows that answers about the past lack, because a retention removed them.

use lineate_state::rows::Rows;
use lineate_types::{Notice, NoticeCode, TimestampUs};

use super::ServicePlan;

/// Returns a notice for each view of a service that lacks rows which could be the answer at this time.
pub fn removed_rows(rows: &Rows, plan: &ServicePlan, at: TimestampUs) -> Vec<Notice> {
    let removed = plan.views.iter().filter_map(|plan| {
        let view = &plan.view;
        // A copy that was made after a removal lacks the same rows as its original.
        let removals = [view.read_history(), view.recorded_history()].map(|history| rows.history(history)?.removal);
        let before = removals.into_iter().flatten().map(|removal| removal.before).max()?;
        let what = if view.aggregates().is_some() { "events" } else { "rows" };
        let is_needed = view.reach().is_none_or(|reach| at.saturating_sub(reach) < before);
        is_needed.then(|| Notice::new(
            NoticeCode::RemovedByRetention,
            format!(
                "{what} of {view} from before {before} were removed by its retention, and are missing for earlier times"
            ),
        ))
    });
    let mut removed: Vec<Notice> = removed.collect();
    // A service can use a view twice.
    removed.sort_unstable();
    removed.dedup();
    removed
}
