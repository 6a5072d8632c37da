//! Remembers the events of pushes that are in the log but may not be applied, since a search for stored versions misses those.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use foldhash::HashMap;
use tokio::sync::OwnedMutexGuard;

/// Applied events are forgotten once there are twice as many events as after the last time, and at least so many.
const LEAST_EVENTS: usize = 1_024;
/// With more events, all commands are awaited. Only the answers to callers that have disconnected are missed so long.
const MOST_EVENTS: usize = 1 << 20;

/// Keeps the other writers of a view from dating rows.
pub type DatingTurn = OwnedMutexGuard<QueuedEvents>;

/// The pushed events of one view, in the memory of its leader.
#[derive(Default)]
pub struct QueuedEvents {
    /// By the hash of each event, the number of the last push with it.
    pushes: HashMap<u64, u64>,
    last_push: u64,
    last_with_any_event: u64,
    /// All pushes up to this one are applied or refused.
    applied: Arc<AtomicU64>,
    kept_events: usize,
}

/// A push that is about to be queued.
pub struct QueuedPush {
    number: u64,
    applied: Arc<AtomicU64>,
}

impl QueuedEvents {
    /// Adds the events of the next push. Also returns whether it must wait until the earlier ones are applied.
    pub(crate) fn add(&mut self, events: Option<&[u64]>) -> (QueuedPush, bool) {
        let applied = self.applied.load(Ordering::Acquire);
        if self.pushes.len() > LEAST_EVENTS.max(2 * self.kept_events) {
            self.pushes.retain(|_, push| *push > applied);
            self.kept_events = self.pushes.len();
        }
        self.last_push += 1;
        let mut must_wait = self.kept_events > MOST_EVENTS || applied < self.last_with_any_event;
        if events.is_none() {
            must_wait |= applied + 1 < self.last_push;
            self.last_with_any_event = self.last_push;
        }
        for event in events.into_iter().flatten() {
            let earlier = self.pushes.insert(*event, self.last_push);
            must_wait |= earlier.is_some_and(|push| applied < push && push < self.last_push);
        }
        (QueuedPush { number: self.last_push, applied: self.applied.clone() }, must_wait)
    }

    /// Notes that all pushes before the last one are applied.
    pub(crate) fn settle(&mut self) {
        self.applied.fetch_max(self.last_push.saturating_sub(1), Ordering::Release);
        self.kept_events = 0;
    }
}

impl QueuedPush {
    /// Notes that it is applied. So are all earlier ones, since the log has them in order.
    pub fn finish(&self) {
        self.applied.fetch_max(self.number, Ordering::Release);
    }
}
