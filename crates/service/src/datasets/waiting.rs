//! Lets a training set or a preview wait for the scheduled refreshes that its labels need (`docs/design/derived-views.md`).
//!
//! A waiting request only watches the state of its node. It starts no refresh, and holds no slot of heavy work.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use lineate_node::{
    api::{OnProgress, Progress},
    refresh::{Backlog, NeededRefreshes},
};
use lineate_training::{Error, RefreshWaiter, Result};
use lineate_types::{Name, Problem, limits};
use tokio::time::{sleep, timeout};

use crate::{App, app::HeldSlots};

/// How long a request waits without a finished period.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How often it looks at the schedules, and reports their progress.
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// The phase of its progress, which counts periods.
const PHASE: &str = "waiting for scheduled refreshes";

/// Waits on behalf of one request.
struct ScheduleWaiter {
    app: App,
    /// The project that the request names.
    project: Option<Name>,
    /// They are released during the wait.
    slots: HeldSlots,
}

/// Tells whether schedules still advance.
struct StallWatch {
    /// The periods that were left at the last look.
    periods_left: u64,
    /// When the request goes on, unless a period is finished before.
    deadline: Instant,
}

/// Returns the waiter of a request that holds `slots`. An embedded store follows no schedules, so it has none.
pub(crate) fn waiter(app: &App, project: Option<Name>, slots: HeldSlots) -> Option<Arc<dyn RefreshWaiter>> {
    if app.is_embedded() {
        return None;
    }
    Some(Arc::new(ScheduleWaiter { app: app.clone(), project, slots }))
}

impl RefreshWaiter for ScheduleWaiter {
    fn wait(&self, needed: Vec<NeededRefreshes>, progress: OnProgress) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let Self { app, project, slots } = self;
            if app.refreshes().refresher.backlogs(app.node(), &needed).is_empty() {
                return Ok(());
            }
            let _waiting = app.waiting_slot(project.clone()).ok_or_else(|| {
                Problem::busy(format!(
                    "too many training sets and previews wait for scheduled refreshes (limit {}); retry later",
                    limits::HEAVY_REQUESTS
                ))
            })?;
            let watching = self.watch(needed, &progress);
            let waiting = slots.released_during(app, project.clone(), &progress, watching);
            // The schedules stop with the server. Its caller should retry, and not get old values.
            let waited = app.stop().run_until_cancelled(waiting).await;
            waited.ok_or(Error::Node(lineate_node::Error::Cancelled))
        })
    }
}

impl ScheduleWaiter {
    /// Returns when no needed period is left, or none is expected within the timeout.
    async fn watch(&self, mut needed: Vec<NeededRefreshes>, progress: &OnProgress) {
        let refreshes = self.app.refreshes();
        let (mut stall, mut total) = (StallWatch::new(Instant::now()), 0);
        loop {
            // A period of an input counts as an advance, because a period of its reader can need many of them.
            let mut backlogs = refreshes.refresher.backlogs(self.app.node(), &needed);
            let with_inputs = backlogs.iter().map(|backlog| backlog.periods + backlog.input_periods).sum();
            if stall.note(with_inputs, Instant::now()) {
                backlogs = self.without_skipped(backlogs).await;
                needed.retain(|one| backlogs.iter().any(|backlog| backlog.view.history == one.history));
            }

            // The periods of inputs are not shown, because the consumer of a share does not know those.
            let periods_left: u64 = backlogs.iter().map(|backlog| backlog.periods).sum();
            total = periods_left.max(total);
            if total > 0 {
                progress(Progress {
                    phase: PHASE,
                    done: total - periods_left,
                    total: Some(total),
                    ..Progress::default()
                });
            }

            // After failures, the next attempt of a schedule can be later than the deadline.
            let may_advance =
                backlogs.iter().any(|backlog| !refreshes.is_paused(backlog.view.id, stall.deadline));
            if !may_advance || stall.is_over(Instant::now()) {
                return;
            }
            sleep(POLL_PAUSE).await;
        }
    }

    /// Leaves out the backlogs whose periods the leader skips. It stores no skip, so a follower would wait for them in vain.
    async fn without_skipped(&self, backlogs: Vec<Backlog>) -> Vec<Backlog> {
        let mut expected = Vec::new();
        for backlog in backlogs {
            let is_unknown = !self.app.leads() && backlog.may_be_skipped(self.app.node());
            if !is_unknown || timeout(STALL_TIMEOUT, self.will_be_skipped(&backlog)).await != Ok(true) {
                expected.push(backlog);
            }
        }
        expected
    }

    /// Returns false if this node cannot tell. Then the timeout ends the wait.
    async fn will_be_skipped(&self, backlog: &Backlog) -> bool {
        let Ok(engine) = self.app.sql_engine().await else { return false };
        backlog.will_be_skipped(self.app.node(), engine.as_ref()).await.unwrap_or(false)
    }
}

impl fmt::Debug for ScheduleWaiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScheduleWaiter").field("project", &self.project).finish_non_exhaustive()
    }
}

impl StallWatch {
    fn new(now: Instant) -> Self {
        Self { periods_left: u64::MAX, deadline: now + STALL_TIMEOUT }
    }

    /// Notes how many periods are left. Returns whether they are fewer than before, as they are at the first look.
    fn note(&mut self, periods_left: u64, now: Instant) -> bool {
        let has_advanced = periods_left < self.periods_left;
        if has_advanced {
            self.deadline = now + STALL_TIMEOUT;
        }
        self.periods_left = periods_left;
        has_advanced
    }

    fn is_over(&self, now: Instant) -> bool {
        now >= self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_finished_period_grants_another_minute() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut stall = StallWatch::new(start);
        for (seconds, periods_left, is_over) in [
            (0, 9, false),
            (59, 9, false),
            (59, 8, false),
            (100, 20, false),
            (118, 20, false),
            (119, 20, true),
        ] {
            stall.note(periods_left, at(seconds));
            assert_eq!(stall.is_over(at(seconds)), is_over, "after {seconds} s");
        }
    }
}
