//! Keeps memory free for the sort keys of rows that are being sorted.
//!
//! A sort reserves twice the size of its rows, and spills when the pool refuses more. To spill, it encodes the keys of all these rows, and
//! fails if they do not fit. An encoded key has an offset of 8 bytes and a marker for each column, so the keys of narrow
//! rows are larger than the rows. This pool reserves the difference with each batch, and releases it when the sort begins to merge. Giving
//! sorts a smaller share of the pool instead would also shorten the runs of wide rows.

use std::{
    collections::HashMap,
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
};

use datafusion::{
    error::Result as EngineResult,
    execution::memory_pool::{FairSpillPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation},
};

use crate::BATCH_ROWS;

/// How the name of the consumer begins that holds the unsorted rows of a sort.
const SORT: &str = "ExternalSorter[";
/// The headroom for the keys of a full batch.
const BATCH_HEADROOM_BYTES: usize = 64 * BATCH_ROWS;
/// The pool sees bytes, not rows. A sort reserves at least two bits for a row, so a small request gets at most this many times its size.
const HEADROOM_FACTOR: usize = 64;

/// A [`FairSpillPool`] in which sorts spill early enough to encode their keys.
#[derive(Debug)]
pub(crate) struct SortHeadroomPool {
    pool: FairSpillPool,
    /// The bytes that each sort has in `pool` beyond its reservation, by the id of its consumer.
    headroom: Mutex<HashMap<usize, usize>>,
}

impl SortHeadroomPool {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { pool: FairSpillPool::new(bytes), headroom: Mutex::default() }
    }

    fn headroom(&self) -> MutexGuard<'_, HashMap<usize, usize>> {
        self.headroom.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MemoryPool for SortHeadroomPool {
    fn name(&self) -> &str {
        self.pool.name()
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.pool.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.pool.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.pool.grow(reservation, additional);
    }

    /// A sort only releases memory when it merges or ends.
    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        let headroom = self.headroom().remove(&reservation.consumer().id()).unwrap_or(0);
        self.pool.shrink(reservation, bytes + headroom);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> EngineResult<()> {
        let consumer = reservation.consumer();
        if additional == 0 || !consumer.name().starts_with(SORT) {
            return self.pool.try_grow(reservation, additional);
        }
        // The pool compares only the reservation and the request with the share of the sort, so all headroom is requested again.
        // If that is refused, the sort spills, and needs its headroom now.
        let mut sorts = self.headroom();
        let before = sorts.remove(&consumer.id()).unwrap_or(0);
        self.pool.shrink(reservation, before);
        let headroom = before + additional.saturating_mul(HEADROOM_FACTOR).min(BATCH_HEADROOM_BYTES);
        self.pool.try_grow(reservation, additional.saturating_add(headroom))?;
        sorts.insert(consumer.id(), headroom);
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.pool.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.pool.memory_limit()
    }
}

impl fmt::Display for SortHeadroomPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.pool, f)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_sort_has_headroom_until_it_merges_or_ends() {
        const BATCH: usize = BATCH_HEADROOM_BYTES;
        let pool: Arc<dyn MemoryPool> = Arc::new(SortHeadroomPool::new(5 * BATCH));
        let sort = MemoryConsumer::new(format!("{SORT}0]")).with_can_spill(true).register(&pool);
        for batches in 1..=2 {
            sort.try_grow(BATCH).expect("fits");
            assert_eq!(pool.reserved(), 2 * batches * BATCH);
        }
        assert!(sort.try_grow(BATCH).is_err());
        assert_eq!(pool.reserved(), 2 * BATCH);
        sort.try_grow(1).expect("fits");
        assert_eq!(pool.reserved(), 2 * BATCH + 1 + HEADROOM_FACTOR);
        drop(sort);
        assert_eq!(pool.reserved(), 0);
        let other = MemoryConsumer::new("other").with_can_spill(true).register(&pool);
        other.try_grow(5 * BATCH).expect("needs no headroom");
    }
}
