//! Lets a node of a cluster learn of the newest grants before it refuses a caller.
//!
//! Invariant: refused requests hold at most one read of the log, however many there are. So they cannot use up the reads of other callers.

use std::time::{Duration, Instant};

use tokio::{sync::Mutex, time::timeout};

/// How long a refused request waits.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The read barriers of refused requests. Holds the start of the last one that succeeded.
#[derive(Default)]
pub(crate) struct CatchUp(Mutex<Option<Instant>>);

impl CatchUp {
    /// Returns whether a barrier succeeded that began after `arrived`. Runs `barrier` unless that of another request did.
    pub(crate) async fn since(&self, arrived: Instant, barrier: impl Future<Output = bool>) -> bool {
        let waiting = async {
            // The lock is held during the barrier. Requests that arrive meanwhile queue here, and share the next one.
            let mut last = self.0.lock().await;
            if last.is_some_and(|began| began > arrived) {
                return true;
            }
            let began = Instant::now();
            let has_succeeded = barrier.await;
            if has_succeeded {
                *last = Some(began);
            }
            has_succeeded
        };
        timeout(CATCH_UP_TIMEOUT, waiting).await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_barrier_serves_only_the_requests_that_arrived_before_it() {
        let catch_up = CatchUp::default();
        let earlier = Instant::now().checked_sub(Duration::from_millis(1)).expect("a time");
        assert!(!catch_up.since(earlier, ready(false)).await);
        assert!(!catch_up.since(earlier, ready(false)).await, "a failed barrier serves no request");
        assert!(catch_up.since(earlier, ready(true)).await);
        assert!(catch_up.since(earlier, ready(false)).await, "it needs no barrier of its own");
        assert!(!catch_up.since(Instant::now(), ready(false)).await, "it needs a new barrier");
    }
}
