//! Stops queries before the process runs out of memory. Guards bound each step of a query, and this bounds their sum.
//!
//! The memory of the process does not say which query has it. So all queries fail that are not small, and during which it grew.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use datafusion::{error::Result as EngineResult, prelude::SessionConfig};
use lineate_os::Memory;
use lineate_types::ErrorKind;

use super::long_values::BATCH_BYTES;
use crate::{Error, Resources, error::passed_on};

const MIB: u64 = 1024 * 1024;
/// A query is never stopped before its operators have passed on so many bytes.
pub(super) const SMALL_BYTES: u64 = 16 * MIB;
/// A query is never stopped if the process grew by less, however much memory the store uses.
const GROWTH_BYTES: u64 = 128 * MIB;
/// How long a reading is used.
const FRESH: Duration = Duration::from_millis(10);
/// How long the allocator may keep the memory of a query that was stopped.
const KEPT: Duration = Duration::from_secs(30);

/// Reads the memory of the process for all queries of an engine.
pub(crate) struct Breaker {
    resources: Resources,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last reading, and its time.
    read: Option<(Instant, Memory)>,
    /// When a query was stopped, and from where it had grown. The next ones count from there too. Otherwise each could reuse what the
    /// allocator kept, and add to it.
    stopped: Option<(Instant, u64)>,
}

/// The breaker of one query.
pub(super) struct Watch {
    breaker: Arc<Breaker>,
    /// The least memory that the process had while the query ran.
    lowest_bytes: AtomicU64,
    passed_bytes: AtomicU64,
}

impl Breaker {
    pub(crate) fn new(resources: Resources) -> Self {
        Self { resources, state: Mutex::default() }
    }

    /// Begins to watch the query that has these settings. They contain the breaker.
    pub(crate) fn watch(config: &mut SessionConfig) {
        if let Some(breaker) = config.get_extension::<Self>() {
            config.set_extension(Arc::new(Watch::begin(breaker, Instant::now())));
        }
    }

    fn memory(&self, now: Instant) -> Option<Memory> {
        let mut state = self.state();
        if state.read.is_none_or(|(time, _)| now.duration_since(time) >= FRESH) {
            state.read = Some((now, (self.resources.read_memory)()?));
        }
        state.read.map(|(_, memory)| memory)
    }

    /// Whether too little memory is left after the process has grown by so much.
    fn is_dangerous(&self, memory: Memory, grown_bytes: u64) -> bool {
        // Each thread can take one more step.
        let steps = (self.resources.threads.get() as u64 * BATCH_BYTES as u64).min(memory.limit_bytes / 4);
        // An operator that has collected batches can copy them all in one step.
        let uncounted = grown_bytes.saturating_sub(self.resources.memory_bytes as u64);
        grown_bytes > GROWTH_BYTES && memory.available_bytes < steps.max(uncounted)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// From where a query had grown that was stopped a short time ago.
    fn stopped_from(&self, now: Instant) -> Option<u64> {
        self.stopped.filter(|(time, _)| now.duration_since(*time) < KEPT).map(|(_, bytes)| bytes)
    }
}

impl Watch {
    fn begin(breaker: Arc<Breaker>, now: Instant) -> Self {
        let resident = breaker.memory(now).map_or(u64::MAX, |memory| memory.resident_bytes);
        let lowest = breaker.state().stopped_from(now).unwrap_or(resident).min(resident);
        Self { breaker, lowest_bytes: AtomicU64::new(lowest), passed_bytes: AtomicU64::new(0) }
    }

    /// Whether the query has passed on too few bytes to be stopped.
    pub(super) fn is_small(&self) -> bool {
        self.passed_bytes.load(Relaxed) <= SMALL_BYTES
    }

    /// Checks whether the query may pass on a batch of so many bytes.
    ///
    /// # Errors
    /// The process has grown, and too little memory is left.
    pub(super) fn check(&self, batch_bytes: usize, now: Instant) -> EngineResult<()> {
        let passed = self.passed_bytes.fetch_add(batch_bytes as u64, Relaxed) + batch_bytes as u64;
        if passed <= SMALL_BYTES {
            return Ok(());
        }
        let Some(memory) = self.breaker.memory(now) else { return Ok(()) };
        let lowest = self.lowest_bytes.fetch_min(memory.resident_bytes, Relaxed);
        let grown = memory.resident_bytes.saturating_sub(lowest);
        if !self.breaker.is_dangerous(memory, grown) {
            return Ok(());
        }
        let mut state = self.breaker.state();
        if state.stopped_from(now).is_none() {
            state.stopped = Some((now, lowest));
        }
        let message = format!(
            "the query was stopped, because the server is running out of memory: it grew by {} MiB, and {} MiB are left; \
             compute fewer or shorter texts and lists, or run fewer queries at a time",
            grown / MIB,
            memory.available_bytes / MIB
        );
        // Not the engine's own error for this. After that, a join would run its input again, to spill it.
        Err(passed_on(Error::Engine { kind: ErrorKind::ResourceExhausted, message }))
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, num::NonZeroUsize};

    use super::*;

    const LIMIT_MIB: u64 = 16_000;
    const LARGE: usize = 2 * SMALL_BYTES as usize;

    thread_local! {
        static RESIDENT_MIB: Cell<u64> = const { Cell::new(0) };
    }

    fn read_memory() -> Option<Memory> {
        let (resident_bytes, limit_bytes) = (RESIDENT_MIB.get() * MIB, LIMIT_MIB * MIB);
        Some(Memory { resident_bytes, available_bytes: limit_bytes - resident_bytes, limit_bytes })
    }

    fn breaker() -> Arc<Breaker> {
        Arc::new(Breaker::new(Resources { threads: NonZeroUsize::MIN, read_memory, ..Resources::default() }))
    }

    /// Whether a query is stopped, during which the process grows from one size to another.
    fn is_stopped(breaker: &Arc<Breaker>, begun: Instant, mib: [u64; 2], batch_bytes: usize) -> bool {
        RESIDENT_MIB.set(mib[0]);
        let watch = Watch::begin(breaker.clone(), begun);
        RESIDENT_MIB.set(mib[1]);
        watch.check(batch_bytes, begun + FRESH).is_err()
    }

    #[test]
    fn only_large_queries_that_grow_near_the_limit_are_stopped() {
        for (mib, batch_bytes, expected) in [
            ([100, 5_000], LARGE, false),
            // What it has could not be copied.
            ([100, 9_000], LARGE, true),
            ([100, 9_000], 1_000, false),
            ([15_000, 15_600], LARGE, true),
            // The store has the memory.
            ([15_800, 15_850], LARGE, false),
        ] {
            assert_eq!(is_stopped(&breaker(), Instant::now(), mib, batch_bytes), expected, "{mib:?}");
        }
    }

    #[test]
    fn memory_that_the_allocator_kept_counts_for_a_short_time() {
        let (breaker, begun) = (breaker(), Instant::now());
        let later = |seconds: u64| begun + Duration::from_secs(seconds);
        assert!(is_stopped(&breaker, begun, [100, 9_000], LARGE));
        assert!(is_stopped(&breaker, later(1), [9_000, 9_000], LARGE));
        assert!(!is_stopped(&breaker, later(2), [9_000, 9_000], 1_000));
        assert!(!is_stopped(&breaker, later(3), [200, 1_000], LARGE));
        assert!(!is_stopped(&breaker, later(31), [9_000, 9_000], LARGE));
    }
}
