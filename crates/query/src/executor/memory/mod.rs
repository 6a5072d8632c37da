//! The memory that operators keep. The queries of a server share it, so an executor asks the host for what it needs, in steps.

mod sorts;

use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use datafusion::{
    error::{DataFusionError, Result as EngineResult},
    execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation},
};
use sorts::SortHeadroomPool;

use super::host::Host;
use crate::{
    error::BESIDE_OTHER_QUERIES,
    protocol::{Call, Reply},
};

/// A step is one of so many parts of the pool. A query has one without asking.
const STEPS: usize = 64;

/// The pool of one executor. It is as large as that of all queries, but the host can grant less.
pub(super) struct SharedPool {
    own: SortHeadroomPool,
    host: Arc<Host>,
    step_bytes: usize,
    granted_bytes: Mutex<usize>,
    /// The number of operators that can spill.
    spilling: AtomicUsize,
    /// What all others keep.
    kept_bytes: AtomicUsize,
}

impl SharedPool {
    pub(super) fn new(host: Arc<Host>, bytes: usize) -> Self {
        let (own, step_bytes) = (SortHeadroomPool::new(bytes), (bytes / STEPS).max(1));
        Self {
            own,
            host,
            step_bytes,
            granted_bytes: Mutex::default(),
            spilling: AtomicUsize::new(0),
            kept_bytes: AtomicUsize::new(0),
        }
    }

    /// Tells the host if much more or less is reserved than before. If it grants too little, returns how much may be reserved. Blocks.
    fn settle(&self) -> Option<usize> {
        let mut granted = self.granted_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = self.own.reserved() / self.step_bytes * self.step_bytes;
        let has_shrunk = wanted < *granted && (wanted == 0 || wanted + self.step_bytes < *granted);
        if (wanted > *granted || has_shrunk)
            && let Ok((Reply::Memory(bytes), _)) = self.host.call(Call::Memory(wanted), None)
        {
            *granted = bytes;
        }
        (*granted < wanted).then_some(*granted + self.step_bytes)
    }
}

impl MemoryPool for SharedPool {
    fn name(&self) -> &str {
        self.own.name()
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.spilling.fetch_add(usize::from(consumer.can_spill()), Relaxed);
        self.own.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.spilling.fetch_sub(usize::from(consumer.can_spill()), Relaxed);
        self.own.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.own.grow(reservation, additional);
        self.kept_bytes.fetch_add(kept(reservation, additional), Relaxed);
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.own.shrink(reservation, bytes);
        self.kept_bytes.fetch_sub(kept(reservation, bytes), Relaxed);
        self.settle();
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> EngineResult<()> {
        self.own.try_grow(reservation, additional)?;
        self.kept_bytes.fetch_add(kept(reservation, additional), Relaxed);
        let Some(allowed) = self.settle() else { return Ok(()) };
        let is_modest = match reservation.consumer().can_spill() {
            // An operator with little has nothing to spill. Those that have more than their share will.
            true => reservation.size() + additional <= allowed / self.spilling.load(Relaxed).max(1),
            // What can spill does not count, because a sort needs more memory while it spills.
            false => self.kept_bytes.load(Relaxed) <= allowed,
        };
        if is_modest {
            return Ok(());
        }
        self.shrink(reservation, additional);
        Err(DataFusionError::ResourcesExhausted(format!(
            "the query needs more than its {allowed} bytes of memory {BESIDE_OTHER_QUERIES}"
        )))
    }

    /// Includes what the host has granted. So if this is zero, no call is in flight.
    fn reserved(&self) -> usize {
        let granted = self.granted_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        self.own.reserved().max(*granted)
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.own.memory_limit()
    }
}

/// How many of some bytes cannot be spilled.
fn kept(reservation: &MemoryReservation, bytes: usize) -> usize {
    if reservation.consumer().can_spill() { 0 } else { bytes }
}

impl fmt::Display for SharedPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.own, f)
    }
}

impl fmt::Debug for SharedPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.own, f)
    }
}
