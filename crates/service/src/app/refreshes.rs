//! What a server knows about refreshes of derived views beside the state: which are running, and which have failed.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lineate_node::{Node, refresh::Refresher};
use lineate_types::{ViewDefinition, ViewId};

/// The pause after a scheduled refresh has failed. It doubles with each further failure.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// The longest such pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(15 * 60);

/// The refreshes of a server.
#[derive(Default)]
pub(crate) struct Refreshes {
    pub(crate) refresher: Refresher,
    /// By view version, so that a new definition is tried at once.
    failures: Mutex<BTreeMap<ViewId, Failure>>,
}

/// The last failure of a scheduled refresh.
struct Failure {
    why: String,
    at: Instant,
    pause: Duration,
}

impl Refreshes {
    /// Why the schedule of a view is held up, or else why it has recently skipped periods.
    pub(crate) fn problem(&self, node: &Node, view: &ViewDefinition) -> Option<String> {
        self.error(view.id).or_else(|| self.refresher.skipped_periods(node, view))
    }

    /// Why the last scheduled refresh of a view failed. `None` if it did not.
    fn error(&self, view: ViewId) -> Option<String> {
        self.failures().get(&view).map(|failure| failure.why.clone())
    }

    /// Whether a view has failed too recently to be tried again.
    pub(crate) fn is_paused(&self, view: ViewId, now: Instant) -> bool {
        self.failures().get(&view).is_some_and(|failure| now < failure.at + failure.pause)
    }

    /// Notes a failure. Returns the pause before the next attempt.
    pub(crate) fn fail(&self, view: ViewId, why: String, at: Instant) -> Duration {
        let mut failures = self.failures();
        let pause = failures.get(&view).map_or(FIRST_PAUSE, |last| LONGEST_PAUSE.min(2 * last.pause));
        failures.insert(view, Failure { why, at, pause });
        pause
    }

    /// Forgets the failures of some views.
    pub(crate) fn forget(&self, is_over: impl Fn(ViewId) -> bool) {
        self.failures().retain(|view, _| !is_over(*view));
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<ViewId, Failure>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_after_failures_doubles_up_to_a_limit_and_ends_with_a_success() {
        let (refreshes, view, now) = (Refreshes::default(), ViewId(1), Instant::now());
        let fail = || refreshes.fail(view, "no".to_owned(), now).as_secs();
        assert_eq!([(); 11].map(|()| fail()), [2, 4, 8, 16, 32, 64, 128, 256, 512, 900, 900]);
        assert!(refreshes.is_paused(view, now) && !refreshes.is_paused(view, now + LONGEST_PAUSE));
        assert!(!refreshes.is_paused(ViewId(2), now));
        refreshes.forget(|failed| failed == view);
        assert_eq!((refreshes.error(view), fail()), (None, 2));
    }
}
