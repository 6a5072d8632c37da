//! The memory that the rows of all histories share.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    thread,
};

use crate::api::CacheStats;

/// Counts the memory in use.
#[derive(Debug, Default)]
pub(super) struct Budget {
    capacity: usize,
    bytes: AtomicUsize,
    /// The size of the copies of other nodes' rows. Entries can take their place.
    copied_bytes: AtomicUsize,
    entries: AtomicUsize,
    evictions: AtomicU64,
    /// Has a clone for each value that another thread is freeing.
    freeing: Arc<()>,
}

/// The part of the budget that one table uses.
#[derive(Debug)]
pub(super) struct Share {
    budget: Arc<Budget>,
    entries: usize,
    bytes: usize,
}

/// This fraction of the memory is left for rows that were replaced, and for rows that replace smaller ones.
const RESERVE: usize = 16;
/// An entry that would take a larger fraction of the memory is not kept.
const LARGEST: usize = 4;
/// Copies leave this fraction of the memory free, so that entries can grow before the copies must go.
const BESIDE_COPIES: usize = 4;
/// At least this much memory is freed on another thread.
const FREED_ELSEWHERE: usize = 1024 * 1024;

impl Budget {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    /// Whether more entries fit.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.missing(bytes) == 0 && self.may_hold(bytes)
    }

    /// Whether this much memory could be freed.
    pub(super) fn may_hold(&self, bytes: usize) -> bool {
        bytes <= self.largest()
    }

    /// The most memory that is freed at a time.
    pub(super) fn largest(&self) -> usize {
        self.capacity / LARGEST
    }

    /// The most memory that the events of one key may take. It is more than for a row, because each lookup of a key without an entry
    /// reads all of its events.
    pub(super) fn largest_tree(&self) -> usize {
        self.capacity - 2 * (self.capacity / RESERVE)
    }

    /// How much memory must be freed for this many more bytes to fit.
    pub(super) fn missing(&self, bytes: usize) -> usize {
        (self.bytes.load(Ordering::Relaxed) + bytes).saturating_sub(self.usable())
    }

    /// The limit of the memory.
    pub(super) fn capacity(&self) -> usize {
        self.capacity
    }

    /// The memory that new entries can fill.
    pub(super) fn usable(&self) -> usize {
        self.capacity - self.capacity / RESERVE
    }

    /// Whether more memory is in use than allowed.
    pub(super) fn is_exceeded(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.capacity
    }

    pub(super) fn has_room_for_copies(&self, bytes: usize) -> bool {
        self.with_copies() + bytes <= self.capacity - self.capacity / BESIDE_COPIES
    }

    /// Whether copies take memory that entries need.
    pub(super) fn are_copies_in_the_way(&self) -> bool {
        self.copied_bytes.load(Ordering::Relaxed) > 0 && self.with_copies() > self.usable()
    }

    pub(super) fn add_copies(&self, bytes: usize) {
        self.copied_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn remove_copies(&self, bytes: usize) {
        self.copied_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn with_copies(&self) -> usize {
        self.bytes.load(Ordering::Relaxed) + self.copied_bytes.load(Ordering::Relaxed)
    }

    /// Drops entries of this size, without keeping the caller waiting.
    pub(super) fn free(&self, entries: impl Send + 'static, bytes: usize) {
        if bytes >= FREED_ELSEWHERE {
            // They are dropped in this order, and here if no thread can be started.
            let both = (entries, self.freeing.clone());
            drop(thread::Builder::new().name("lineate-free".into()).spawn(move || drop(both)));
        }
    }

    /// Whether entries that no table has any more are still in memory.
    pub(super) fn is_freeing(&self) -> bool {
        Arc::strong_count(&self.freeing) > 1
    }

    /// Adds the sizes and the number of evictions.
    pub(super) fn count(&self, stats: &mut CacheStats) {
        stats.entries += self.entries.load(Ordering::Relaxed) as u64;
        stats.bytes += self.with_copies() as u64;
        stats.evictions += self.evictions.load(Ordering::Relaxed);
        stats.capacity_bytes += self.capacity as u64;
    }
}

impl Share {
    pub(super) fn of(budget: Arc<Budget>) -> Self {
        Self { budget, entries: 0, bytes: 0 }
    }

    pub(super) fn shared(&self) -> Arc<Budget> {
        self.budget.clone()
    }

    /// The number of entries of the table.
    pub(super) fn entries(&self) -> usize {
        self.entries
    }

    /// Their size.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add_entry(&mut self, bytes: usize) {
        self.entries += 1;
        self.budget.entries.fetch_add(1, Ordering::Relaxed);
        self.resize(0, bytes);
    }

    pub(super) fn remove_entries(&mut self, entries: usize, bytes: usize) {
        self.entries -= entries;
        self.budget.entries.fetch_sub(entries, Ordering::Relaxed);
        self.resize(bytes, 0);
    }

    /// Like [`Self::remove_entries`], to make room for others.
    pub(super) fn evict(&mut self, entries: usize, bytes: usize) {
        self.remove_entries(entries, bytes);
        self.budget.evictions.fetch_add(entries as u64, Ordering::Relaxed);
    }

    /// Notes that an entry has another size now.
    pub(super) fn resize(&mut self, before: usize, now: usize) {
        self.bytes = self.bytes + now - before;
        match now >= before {
            true => self.budget.bytes.fetch_add(now - before, Ordering::Relaxed),
            false => self.budget.bytes.fetch_sub(before - now, Ordering::Relaxed),
        };
    }

    /// Takes all entries of the table. The time does not depend on their number.
    pub(super) fn clear<S: Default + Send + 'static>(&mut self, shards: &mut [S]) {
        let (taken, bytes): (Vec<S>, _) = (shards.iter_mut().map(std::mem::take).collect(), self.bytes);
        self.remove_entries(self.entries, bytes);
        self.free(taken, bytes);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.remove_entries(self.entries, self.bytes);
    }
}

impl Deref for Share {
    type Target = Budget;

    fn deref(&self) -> &Budget {
        &self.budget
    }
}
