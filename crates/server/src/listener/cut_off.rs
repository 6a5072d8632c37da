//! Sends clients away from a node that stays cut off from its cluster. A TCP balancer only chooses a node for new connections.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use lineate_service::App;
use tokio::time::sleep;

use crate::middleware::activity::Activity;

/// How long connections stay. Meanwhile an election can end, or a balancer notices. A new connection gets as long for its first requests.
const GRACE: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Since when this node is cut off, if it is. Clones share that.
#[derive(Clone, Default)]
pub(crate) struct CutOff(Arc<Mutex<Option<Instant>>>);

impl CutOff {
    /// Watches the node until the future is dropped.
    pub(crate) async fn watch(&self, app: &App) {
        loop {
            sleep(CHECK_INTERVAL).await;
            self.note(app.is_cut_off().await);
        }
    }

    /// Waits until a connection should close. One with stale lookups stays for as long as they can be answered.
    ///
    /// So does one that has not been used since the node was cut off. Its next request may be a stale lookup, and without a majority, a
    /// balancer takes no new connection.
    pub(super) async fn outlasts(&self, activity: &Activity) {
        let mut left = GRACE;
        while !left.is_zero() {
            sleep(left.min(GRACE)).await;
            let duration = self.duration();
            left = activity.stale_lookups().greatest().max(GRACE).saturating_sub(duration);
            if activity.idle().is_some_and(|idle| idle > duration) {
                left = left.max(CHECK_INTERVAL);
            }
        }
    }

    fn note(&self, is_cut_off: bool) {
        let mut since = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let began = since.unwrap_or_else(Instant::now);
        *since = is_cut_off.then_some(began);
    }

    fn duration(&self) -> Duration {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).map_or(Duration::ZERO, |since| since.elapsed())
    }
}
