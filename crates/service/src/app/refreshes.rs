//! What a server knows about refreshes of derived views beside the state: which are running, which have failed, and which withdrawals
//! they have followed.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lineate_node::{Node, refresh::Refresher};
use lineate_types::{Name, ViewDefinition, ViewId};

/// The pause after a scheduled refresh has failed. It doubles with each further failure.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// The longest such pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(15 * 60);
/// The pause after a failure to compute again what was made from withdrawn rows.
const FOLLOWING_PAUSE: Duration = Duration::from_secs(30);

/// The refreshes of a server.
#[derive(Default)]
pub(crate) struct Refreshes {
    pub(crate) refresher: Refresher,
    /// By view version, so that a new definition is tried at once.
    failures: Mutex<BTreeMap<ViewId, Failure>>,
    following: Mutex<Following>,
    /// Two passes over the outdated copies of a project would refuse each other's commands.
    copy_locks: Mutex<BTreeMap<Name, Arc<tokio::sync::Mutex<()>>>>,
}

/// How far this process has computed again what was made from withdrawn rows. After a start, it looks at all withdrawals.
#[derive(Default)]
struct Following {
    /// The number of withdrawals that are done.
    withdrawals: usize,
    paused_until: Option<Instant>,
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

    /// The position of the first withdrawal that this process has not followed. `None` during the pause after a failure.
    pub(crate) fn unfollowed_withdrawal(&self, now: Instant) -> Option<usize> {
        let following = self.following();
        following.paused_until.is_none_or(|end| end <= now).then_some(following.withdrawals)
    }

    /// Notes that the first withdrawals of the store are followed.
    pub(crate) fn note_followed_withdrawals(&self, withdrawals: usize) {
        *self.following() = Following { withdrawals, paused_until: None };
    }

    /// Notes a failure to follow them.
    pub(crate) fn pause_following(&self, now: Instant) {
        self.following().paused_until = Some(now + FOLLOWING_PAUSE);
    }

    /// The lock for making the outdated copies of a project again.
    pub(crate) fn copy_lock(&self, project: &Name) -> Arc<tokio::sync::Mutex<()>> {
        self.copy_locks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(project.clone())
            .or_default()
            .clone()
    }

    fn following(&self) -> MutexGuard<'_, Following> {
        self.following.lock().unwrap_or_else(PoisonError::into_inner)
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
