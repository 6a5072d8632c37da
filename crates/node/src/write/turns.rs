//! Sessions take turns by bytes before the log, so that large pushes do not hold up smaller ones.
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
#[derive(Clone, Default)]
pub(crate) struct Turns(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    /// When the last push that entered the log was due.
    clock: u64,
    /// The number of pushes that have asked so far.
    arrivals: u64,
    /// The bytes of all turns that have not ended.
    in_log: usize,
    /// By when they are due, and then by their arrival.
    waiting: BTreeMap<(u64, u64), Waiting>,
}

struct Waiting {
    bytes: usize,
    caller: oneshot::Sender<Turn>,
}

/// The permission for a push to be in the log. It ends when it is dropped.
pub(super) struct Turn {
    turns: Turns,
    bytes: usize,
}

impl Turns {
    /// Whether a push of this size must wait for a turn.
    pub(super) fn is_needed(bytes: usize) -> bool {
        bytes > SMALL_BYTES
    }

    /// Waits for the turn of a push. It can begin while the future is not polled, and others may then wait for it.
    pub(super) async fn take(&self, bytes: usize) -> Turn {
        let (caller, turn) = oneshot::channel();
        self.change(|queue| {
            queue.arrivals += 1;
            queue.waiting.insert((queue.clock + bytes as u64, queue.arrivals), Waiting { bytes, caller });
        });
        turn.await.expect("invariant: a caller that still waits only leaves the queue with a turn")
    }

    /// Changes the queue, and starts the turns that have come.
    fn change(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.0.lock();
        change(&mut queue);
        let admitted: Vec<Waiting> = std::iter::from_fn(|| queue.admit()).collect();
        // If a caller has just gone, its turn ends here, which needs the lock.
        drop(queue);
        for Waiting { bytes, caller } in admitted {
            drop(caller.send(Turn { turns: self.clone(), bytes }));
        }
    }
}

impl Queue {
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

impl Drop for Turn {
    fn drop(&mut self) {
        self.turns.change(|queue| queue.in_log -= self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use futures::{FutureExt, future::BoxFuture};

    use super::*;

    type Asked<'t> = BoxFuture<'t, Turn>;

    /// Fills the log.
    fn fill(turns: &Turns) -> Turn {
        turns.take(LOG_BYTES).now_or_never().expect("the log is empty")
    }

    /// Asks for a turn that has to wait.
    fn ask(turns: &Turns, bytes: usize) -> Asked<'_> {
        let mut asked = turns.take(bytes).boxed();
        assert!(poll(&mut asked).is_none(), "the log is full");
        asked
    }

    fn poll(asked: &mut Asked<'_>) -> Option<Turn> {
        asked.now_or_never()
    }

    #[test]
    fn a_smaller_push_goes_before_a_larger_one_that_asked_earlier() {
        let turns = Turns::default();
        let full = fill(&turns);
        let (mut larger, mut smaller) = (ask(&turns, 8 * LOG_BYTES), ask(&turns, SMALL_BYTES + 1));
        drop(full);
        let turn = poll(&mut smaller).expect("it is due first");
        assert!(poll(&mut larger).is_none(), "it must be in the log alone");
        drop(turn);
        assert!(poll(&mut larger).is_some());
    }

    #[test]
    fn sessions_that_always_wait_get_equally_many_bytes() {
        let sizes = [SMALL_BYTES + 1, LOG_BYTES, 8 * LOG_BYTES];
        let turns = Turns::default();
        let mut log = VecDeque::from([fill(&turns)]);
        let mut sessions = sizes.map(|size| (size, ask(&turns, size), 0));
        for _ in 0..10_000 {
            drop(log.pop_front().expect("the log is never idle while pushes wait"));
            for (size, asked, written) in &mut sessions {
                while let Some(turn) = poll(asked) {
                    log.push_back(turn);
                    *written += *size;
                    *asked = turns.take(*size).boxed();
                }
            }
            assert!(log.len() == 1 || log.iter().map(|turn| turn.bytes).sum::<usize>() <= LOG_BYTES);
        }
        let written = sessions.map(|(_, _, written)| written);
        let (least, most) = (written.iter().min().expect("three"), written.iter().max().expect("three"));
        assert!(*most < least * 3 / 2, "{written:?}");
    }

    #[test]
    fn a_caller_that_gives_up_keeps_no_turn() {
        let turns = Turns::default();
        let full = fill(&turns);
        let (before_its_turn, during_its_turn) = (ask(&turns, LOG_BYTES), ask(&turns, LOG_BYTES));
        let mut last = ask(&turns, LOG_BYTES);
        drop(before_its_turn);
        drop(full);
        assert!(poll(&mut last).is_none());
        drop(during_its_turn);
        assert!(poll(&mut last).is_some());
    }
}
