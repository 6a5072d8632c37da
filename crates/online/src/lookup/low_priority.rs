//! Lets lookups and pushes go before the decoding and merging of whole segments.

use std::{
    cell::Cell,
    panic::resume_unwind,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use lineate_replica::{Error, Result};

/// How long paced work runs between two rests, at least.
const WORK: Duration = Duration::from_micros(500);
const REST: Duration = Duration::from_millis(2);
/// It rests so often after the last miss.
const RESTS_AFTER_MISS: u32 = 100;

/// The least time between two offers of the processor.
const TURN: Duration = Duration::from_micros(200);
/// A turn also lasts at least this fraction of the wait for it, so that busy processors do not starve the work.
const TURN_SHARE: u32 = 8;

/// Offers the processor to other threads. Linux lets even a thread with a low priority finish its time slice, and a lookup in a
/// cluster can wait for one at each handoff between threads.
pub(super) struct Turns {
    end: Cell<Instant>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self { end: Cell::new(Instant::now() + TURN) }
    }

    /// Lets waiting threads run, if the turn is over.
    pub(super) fn give_way(&self) {
        let now = Instant::now();
        if now >= self.end.get() {
            thread::yield_now();
            let waited = now.elapsed();
            self.end.set(now + waited + TURN.max(waited / TURN_SHARE));
        }
    }

    /// Gives way regularly during a loop with short steps.
    pub(super) fn during<I: Iterator>(&self, items: I) -> impl Iterator<Item = I::Item> {
        const STEPS: usize = 128;
        items.enumerate().map(move |(number, item)| {
            if number % STEPS == STEPS - 1 {
                self.give_way();
            }
            item
        })
    }
}

/// Paces work that locks a table. With a low priority, it could be preempted while lookups wait for that lock.
pub(super) struct Rests<'a> {
    /// Counts the keys that lookups did not find in memory.
    misses: &'a AtomicU64,
    seen_misses: Cell<u64>,
    left: Cell<u32>,
    working_since: Cell<Instant>,
}

impl<'a> Rests<'a> {
    pub(super) fn new(misses: &'a AtomicU64) -> Self {
        let seen_misses = Cell::new(misses.load(Ordering::Relaxed));
        Self { misses, seen_misses, left: Cell::new(0), working_since: Cell::new(Instant::now()) }
    }

    /// Sleeps if it is time to. No lock may be held.
    pub(super) fn rest(&self) {
        if self.take(self.working_since.get().elapsed()) {
            thread::sleep(REST);
            self.working_since.set(Instant::now());
        }
    }

    /// Counts a rest, if one is due after working for so long.
    fn take(&self, worked: Duration) -> bool {
        let misses = self.misses.load(Ordering::Relaxed);
        if self.seen_misses.replace(misses) != misses {
            self.left.set(RESTS_AFTER_MISS);
        }
        let is_due = worked >= WORK && self.left.get() > 0;
        self.left.set(self.left.get() - u32::from(is_due));
        is_due
    }
}

/// Runs work on a thread that others preempt, and waits for it. The work must not lock the state or a table.
///
/// # Errors
/// No thread can be started.
pub(super) fn with_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T> {
    thread::scope(|scope| {
        let working = thread::Builder::new().name("low-priority".into()).spawn_scoped(scope, || {
            if let Err(error) = lineate_os::lower_thread_priority() {
                tracing::debug!(%error, "failed to lower the priority of a thread");
            }
            work()
        });
        let working =
            working.map_err(|cause| Error::Internal(format!("failed to start a thread: {cause}")))?;
        Ok(working.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_only_rests_after_some_progress_and_while_lookups_miss() {
        let misses = AtomicU64::new(7);
        let rests = Rests::new(&misses);
        assert!(!rests.take(WORK));
        misses.fetch_add(1, Ordering::Relaxed);
        assert!(!rests.take(WORK / 2));
        assert_eq!((0..1_000).filter(|_| rests.take(WORK)).count(), RESTS_AFTER_MISS as usize);
    }
}
