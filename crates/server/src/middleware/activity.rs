//! Counts the requests in flight on one connection, to detect idle connections. A request wakes no task for that.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use lineate_service::health::StaleLookups;
use tokio::time::sleep;

/// Counts the requests of a connection. Clones share the count.
#[derive(Debug, Clone)]
pub(crate) struct Activity(Arc<Requests>);

#[derive(Debug)]
struct Requests {
    in_flight: AtomicUsize,
    opened: Instant,
    /// When the last request ended, in microseconds after `opened`.
    ended_us: AtomicU64,
    stale_lookups: StaleLookups,
}

/// A request in flight; counted until it is dropped.
#[derive(Debug)]
pub(crate) struct Busy(Activity);

impl Activity {
    pub(crate) fn new() -> Self {
        let (in_flight, ended_us) = (AtomicUsize::new(0), AtomicU64::new(0));
        Self(Arc::new(Requests {
            in_flight,
            opened: Instant::now(),
            ended_us,
            stale_lookups: StaleLookups::default(),
        }))
    }

    /// How stale the lookups of the connection may be.
    pub(crate) fn stale_lookups(&self) -> StaleLookups {
        self.0.stale_lookups.clone()
    }

    /// Counts a new request.
    pub(crate) fn begin(&self) -> Busy {
        self.0.in_flight.fetch_add(1, Ordering::Relaxed);
        Busy(self.clone())
    }

    /// Waits until there was no request in flight for this long.
    pub(crate) async fn idle_for(&self, longest: Duration) {
        loop {
            let left = match self.idle() {
                Some(idle) if idle >= longest => return,
                Some(idle) => longest - idle,
                None => longest,
            };
            sleep(left).await;
        }
    }

    /// How long there was no request in flight. None if there is one.
    pub(crate) fn idle(&self) -> Option<Duration> {
        let Requests { in_flight, opened, ended_us, .. } = &*self.0;
        // Acquire: the time of the last end was stored before.
        let is_idle = in_flight.load(Ordering::Acquire) == 0;
        is_idle
            .then(|| opened.elapsed().saturating_sub(Duration::from_micros(ended_us.load(Ordering::Relaxed))))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let Requests { in_flight, opened, ended_us, .. } = &*self.0.0;
        let now_us = u64::try_from(opened.elapsed().as_micros()).unwrap_or(u64::MAX);
        ended_us.fetch_max(now_us, Ordering::Relaxed);
        in_flight.fetch_sub(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_connection_without_requests_is_idle() {
        let activity = Activity::new();
        let (first, second) = (activity.begin(), activity.begin());
        assert_eq!(activity.idle(), None);
        drop(first);
        assert_eq!(activity.idle(), None);
        drop(second);
        activity.idle_for(Duration::from_millis(1)).await;
        assert!(activity.idle() >= Some(Duration::from_millis(1)));
    }
}
