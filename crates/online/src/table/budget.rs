//! The memory that the rows of all histories share.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::api::CacheStats;

/// Counts the memory in use.
#[derive(Debug, Default)]
pub(super) struct Budget {
    capacity: usize,
    bytes: AtomicUsize,
    entries: AtomicUsize,
    evictions: AtomicU64,
}

/// This fraction of the memory is left for rows that were replaced, and for rows that replace smaller ones.
const RESERVE: usize = 16;
/// An entry that would take a larger fraction of the memory is not kept.
const LARGEST: usize = 4;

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
        let usable = self.capacity - self.capacity / RESERVE;
        (self.bytes.load(Ordering::Relaxed) + bytes).saturating_sub(usable)
    }

    /// Whether more memory is in use than allowed.
    pub(super) fn is_exceeded(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.capacity
    }

    pub(super) fn add_entry(&self, bytes: usize) {
        self.entries.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn remove_entries(&self, entries: usize, bytes: usize) {
        self.entries.fetch_sub(entries, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Like [`Self::remove_entries`], to make room for others.
    pub(super) fn evict(&self, entries: usize, bytes: usize) {
        self.remove_entries(entries, bytes);
        self.evictions.fetch_add(entries as u64, Ordering::Relaxed);
    }

    /// Notes that an entry has another size now.
    pub(super) fn resize(&self, before: usize, now: usize) {
        match now >= before {
            true => self.bytes.fetch_add(now - before, Ordering::Relaxed),
            false => self.bytes.fetch_sub(before - now, Ordering::Relaxed),
        };
    }

    /// Adds the sizes and the number of evictions.
    pub(super) fn count(&self, stats: &mut CacheStats) {
        stats.entries += self.entries.load(Ordering::Relaxed) as u64;
        stats.bytes += self.bytes.load(Ordering::Relaxed) as u64;
        stats.evictions += self.evictions.load(Ordering::Relaxed);
        stats.capacity_bytes += self.capacity as u64;
    }
}
