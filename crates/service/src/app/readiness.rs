//! What a node can still do for its clients while it is cut off from its cluster.

use std::{sync::atomic::Ordering, time::Duration};

use lineate_node::api::Freshness;
use tokio::time::timeout;

use super::{App, CATCH_UP_TIMEOUT};
use crate::{
    Result, blocking, certificates,
    health::{Health, StaleLookups, State},
};

impl App {
    /// Whether this node should get lookups with this staleness. `health` is from [`Self::readiness`].
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub async fn is_ready_for_stale(&self, health: &Health, max_staleness: Duration) -> Result<bool> {
        if health.state != State::NotReady || self.network().is_none() {
            return Ok(health.ready());
        }
        let (app, node) = (self.clone(), self.node());
        let has_expired = blocking(move || Ok(certificates::has_expired(app.shared.tls.get()))).await?;
        let works = node.cluster().working_level().is_reached() && !node.cluster().is_removed();
        if has_expired || !health.hot || !works || !node.cluster().keeps_up() {
            return Ok(false);
        }
        let freshness = Freshness { max_staleness, ..Freshness::default() };
        let time = timeout(CATCH_UP_TIMEOUT, node.lookups().lookup_time(None, freshness)).await;
        Ok(matches!(time, Ok(Ok(_))) && self.has_full_tables())
    }

    /// Whether clients should leave this node. It only asks the leader if a readiness probe has found it behind.
    ///
    /// An expired certificate does not count, because open connections still work, and new ones may fail on every node.
    pub async fn is_cut_off(&self) -> bool {
        let (node, was_behind) = (self.node(), &self.shared.was_behind);
        if self.network().is_none() {
            return false;
        }
        if node.cluster().is_removed() || node.health().log().leader.is_none() {
            return true;
        }
        if was_behind.load(Ordering::Relaxed) {
            let caught_up = timeout(CATCH_UP_TIMEOUT, node.cluster().include_acknowledged()).await;
            was_behind.store(!matches!(caught_up, Ok(Ok(()))), Ordering::Relaxed);
        }
        was_behind.load(Ordering::Relaxed)
    }

    /// The same app, which notes the staleness of its lookups there.
    #[must_use]
    pub fn with_stale_lookups(self, stale_lookups: Option<StaleLookups>) -> Self {
        Self { stale_lookups, ..self }
    }

    pub(crate) fn note_staleness(&self, max_staleness: Duration) {
        if let Some(stale_lookups) = &self.stale_lookups {
            stale_lookups.note(max_staleness);
        }
    }
}
