//! Limits how many joins this node runs at a time for the training sets of other nodes, and how many more are queued.

use std::sync::Arc;

use lineate_service::Result;
use lineate_types::Problem;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Limits running and queued joins. Clones share the limits.
#[derive(Clone)]
pub(in crate::cluster) struct JoinLimiter {
    slots: Arc<Semaphore>,
    permits: Arc<Semaphore>,
    most: usize,
}

/// A join that is queued or running. It counts against the limit until it is dropped.
pub(in crate::cluster) struct QueuedJoin {
    permits: Arc<Semaphore>,
    _slot: OwnedSemaphorePermit,
}

impl JoinLimiter {
    /// Runs up to `at_a_time` joins, and queues up to `waiting` more.
    pub(in crate::cluster) fn new(at_a_time: usize, waiting: usize) -> Self {
        let most = at_a_time + waiting;
        Self { slots: Arc::new(Semaphore::new(most)), permits: Arc::new(Semaphore::new(at_a_time)), most }
    }

    /// Queues a join.
    ///
    /// # Errors
    /// The queue is full.
    pub(in crate::cluster) fn enqueue(&self) -> Result<QueuedJoin> {
        let slot = self.slots.clone().try_acquire_owned().map_err(|_| {
            Problem::busy(format!(
                "this node joins parts of too many training sets for others (limit {}); retry later, or ask another node",
                self.most
            ))
        })?;
        Ok(QueuedJoin { permits: self.permits.clone(), _slot: slot })
    }
}

impl QueuedJoin {
    /// Waits for a permit to run. `None` only if this node stops.
    pub(in crate::cluster) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::{ErrorKind, HasKind};

    use super::*;

    #[tokio::test]
    async fn only_some_wait_and_further_ones_are_refused_for_now() {
        let limiter = JoinLimiter::new(1, 2);
        let first = limiter.enqueue().expect("there is room");
        let permit = first.acquire().await.expect("is free");
        let others = [limiter.enqueue().expect("waits"), limiter.enqueue().expect("waits")];
        let refusal = limiter.enqueue().err().expect("there is no room");
        assert_eq!(refusal.kind(), ErrorKind::ResourceExhausted);
        assert!(refusal.to_string().contains("limit 3"), "{refusal}");
        drop((permit, first));
        drop(others[0].acquire().await.expect("is free again"));
        limiter.enqueue().expect("there is room again");
    }
}
