//! A fair queue before the log. It shares the log among sessions by bytes, so that large pushes do not hold up smaller ones.
//!
//! This is self-clocked fair queueing (Golestani, 1994), with a clock that counts bytes. A push is due when the clock has advanced by its
//! size, and the one that is due first goes next. A session waits with one push at a time, so no state is kept for it. While the log
//! is full, all waiting sessions get about equally many bytes.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Pushes up to this size do not wait.
const SMALL_BYTES: usize = 64 * 1024;
/// How many bytes of other pushes may be in the log at a time. A larger push is in the log alone.
const LOG_BYTES: usize = 2 * 1024 * 1024;

/// Decides which push enters the log next.
#[derive(Debug, Clone, Default)]
pub struct FairQueue(Arc<Mutex<QueueState>>);

#[derive(Debug, Default)]
struct QueueState {
    /// When the last push that entered the log was due.
    clock: u64,
    /// The number of pushes that have asked so far.
    arrivals: u64,
    /// The bytes of all permits that are held.
    in_log: usize,
    /// By when they are due, and then by their arrival.
    waiting: BTreeMap<(u64, u64), Waiting>,
}

#[derive(Debug)]
struct Waiting {
    bytes: usize,
    caller: oneshot::Sender<Permit>,
}

/// The permission for a push to be in the log. Dropping it releases it.
#[derive(Debug)]
pub struct Permit {
    queue: FairQueue,
    bytes: usize,
}

impl FairQueue {
    /// Whether a push of this size must wait for a permit.
    pub fn is_needed(bytes: usize) -> bool {
        bytes > SMALL_BYTES
    }

    /// Waits for a permit. It can be granted while the future is not polled, and others may then wait for it.
    pub async fn acquire(&self, bytes: usize) -> Permit {
        let (caller, permit) = oneshot::channel();
        self.change(|state| {
            state.arrivals += 1;
            state.waiting.insert((state.clock + bytes as u64, state.arrivals), Waiting { bytes, caller });
        });
        permit.await.expect("invariant: a caller that still waits only leaves the queue with a permit")
    }

    /// Changes the queue, and grants the permits that are due.
    fn change(&self, change: impl FnOnce(&mut QueueState)) {
        let mut state = self.0.lock();
        change(&mut state);
        let admitted: Vec<Waiting> = std::iter::from_fn(|| state.admit()).collect();
        // If a caller has just gone, its permit is released here, which needs the lock.
        drop(state);
        for Waiting { bytes, caller } in admitted {
            drop(caller.send(Permit { queue: self.clone(), bytes }));
        }
    }
}

impl QueueState {
    /// Takes the push that is due first, if the log has room for it.
    fn admit(&mut self) -> Option<Waiting> {
        let mut first = self.waiting.first_entry()?;
        while first.get().caller.is_closed() {
            first.remove();
            first = self.waiting.first_entry()?;
        }
        if self.in_log > 0 && self.in_log + first.get().bytes > LOG_BYTES {
            return None;
        }
        let ((due, _), admitted) = first.remove_entry();
        self.clock = due;
        self.in_log += admitted.bytes;
        Some(admitted)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.queue.change(|state| state.in_log -= self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use futures::{FutureExt, future::BoxFuture};

    use super::*;

    type Asked<'t> = BoxFuture<'t, Permit>;

    /// Fills the log.
    fn fill(queue: &FairQueue) -> Permit {
        queue.acquire(LOG_BYTES).now_or_never().expect("the log is empty")
    }

    /// Asks for a permit that cannot be granted yet.
    fn ask(queue: &FairQueue, bytes: usize) -> Asked<'_> {
        let mut asked = queue.acquire(bytes).boxed();
        assert!(poll(&mut asked).is_none(), "the log is full");
        asked
    }

    fn poll(asked: &mut Asked<'_>) -> Option<Permit> {
        asked.now_or_never()
    }

    #[test]
    fn a_smaller_push_goes_before_a_larger_one_that_asked_earlier() {
        let queue = FairQueue::default();
        let full = fill(&queue);
        let (mut larger, mut smaller) = (ask(&queue, 8 * LOG_BYTES), ask(&queue, SMALL_BYTES + 1));
        drop(full);
        let permit = poll(&mut smaller).expect("it is due first");
        assert!(poll(&mut larger).is_none(), "it must be in the log alone");
        drop(permit);
        assert!(poll(&mut larger).is_some());
    }

    #[test]
    fn sessions_that_always_wait_get_equally_many_bytes() {
        let sizes = [SMALL_BYTES + 1, LOG_BYTES, 8 * LOG_BYTES];
        let queue = FairQueue::default();
        let mut log = VecDeque::from([fill(&queue)]);
        let mut sessions = sizes.map(|size| (size, ask(&queue, size), 0));
        for _ in 0..10_000 {
            drop(log.pop_front().expect("the log is never idle while pushes wait"));
            for (size, asked, written) in &mut sessions {
                while let Some(permit) = poll(asked) {
                    log.push_back(permit);
                    *written += *size;
                    *asked = queue.acquire(*size).boxed();
                }
            }
            assert!(log.len() == 1 || log.iter().map(|permit| permit.bytes).sum::<usize>() <= LOG_BYTES);
        }
        let written = sessions.map(|(_, _, written)| written);
        let (least, most) = (written.iter().min().expect("three"), written.iter().max().expect("three"));
        assert!(*most < least * 3 / 2, "{written:?}");
    }

    #[test]
    fn a_caller_that_gives_up_keeps_no_permit() {
        let queue = FairQueue::default();
        let full = fill(&queue);
        let (waiting, admitted) = (ask(&queue, LOG_BYTES), ask(&queue, LOG_BYTES));
        let mut last = ask(&queue, LOG_BYTES);
        drop(waiting);
        drop(full);
        assert!(poll(&mut last).is_none());
        drop(admitted);
        assert!(poll(&mut last).is_some());
    }
}
