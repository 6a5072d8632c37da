//! The trees of a view of aggregates by key, with their memory and their expiry.
//!
//! Invariant: a loaded entry that is covered has all events from [`EventTrees::oldest_needed`] on.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use hashbrown::HashTable;
use lineate_aggregate::tree::{EventBatch, EventTree, Shape};
use lineate_state::rows::History;
use lineate_types::{BucketRanges, DurationUs, TimestampUs};

use super::KeyedEvent;
use crate::table::{
    budget::Budget,
    coverage::{Coverage, Withdrawn},
};

/// The events of a history by key. Callers hash the keys.
pub(crate) struct EventTrees {
    /// Hash tables that grow separately, so that none takes long.
    shards: Box<[HashTable<Entry>]>,
    shape: Arc<Shape>,
    longest: DurationUs,
    /// Lookups of earlier times may need events that were dropped.
    answers_from: TimestampUs,
    coverage: Coverage,
    budget: Arc<Budget>,
}

struct Entry {
    key: Box<[u8]>,
    hash: u64,
    /// Whether it was found since the last sweep.
    is_used: AtomicBool,
    /// Whether it has all events of its key. If not, a lookup is reading them.
    is_loaded: bool,
    /// The reservation with which its events were read; 0 if they were only offered.
    since: u64,
    tree: EventTree,
}

/// Which entries a sweep may evict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::table) enum Evicted {
    /// Those that are quickly read again.
    Small,
    All,
}

/// The approximate memory of an entry without its key and its events, including empty slots in the table.
const ENTRY_BYTES: usize = size_of::<Entry>() * 3 / 2;
/// Entries of at least this size are evicted last.
const LARGE_BYTES: usize = 64 * 1024;
/// How long events are kept after they left the longest window, for lookups whose read point lags.
const MARGIN: DurationUs = DurationUs(10_000_000);

impl EventTrees {
    pub(super) fn new(shards: usize, shape: Arc<Shape>, longest: DurationUs, budget: Arc<Budget>) -> Self {
        let shards = (0..shards.max(1)).map(|_| HashTable::new()).collect();
        Self { shards, shape, longest, answers_from: TimestampUs::MAX, coverage: Coverage::default(), budget }
    }

    /// Which rows of the history the table includes.
    pub(crate) fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// The number of hash tables.
    pub(crate) fn shards(&self) -> usize {
        self.shards.len()
    }

    /// Events with an earlier event time are in no window that the table answers for. This only grows until the table ends.
    pub(crate) fn oldest_needed(&self) -> TimestampUs {
        self.answers_from.saturating_sub(self.longest)
    }

    /// Returns the events of a key for a lookup at a time: `empty` if it has none, and `None` if they are unknown.
    pub(super) fn find<'t>(
        &'t self,
        key: &[u8],
        hash: u64,
        at: TimestampUs,
        empty: &'t EventTree,
    ) -> Option<&'t EventTree> {
        if at < self.answers_from {
            return None;
        }
        let Some(entry) = self.entry(key, hash) else {
            return self.coverage.knows_without_entry(key, at).then_some(empty);
        };
        if !entry.is_used.load(Ordering::Relaxed) {
            entry.is_used.store(true, Ordering::Relaxed);
        }
        (entry.is_loaded && self.coverage.is_covered(entry.since, at, || key)).then_some(&entry.tree)
    }

    /// Whether events of a key are kept.
    pub(crate) fn takes(&self, key: &[u8], hash: u64) -> bool {
        self.entry(key, hash).is_some() || self.takes_new(key)
    }

    /// Adds events that were written, or that are merged. Returns whether a large entry has grown, for which others must make room.
    ///
    /// A lookup gives the reservation after which it read the events. If the table began again since, they may be erased, and are ignored.
    pub(in crate::table) fn offer(
        &mut self,
        batch: &EventBatch,
        events: &[KeyedEvent<'_>],
        reservation: Option<u64>,
    ) -> bool {
        if reservation.is_some_and(|reservation| !self.coverage.admits(reservation)) {
            return false;
        }
        let (oldest, mut has_large) = (self.oldest_needed(), false);
        for event in events.iter().filter(|event| event.row.rank.event_time >= oldest) {
            if self.entry(event.key, event.hash).is_none() {
                if !self.takes_new(event.key) {
                    continue;
                }
                if !self.insert(Entry::new(event.key, event.hash, true, 0)) {
                    self.coverage.lacks_keys();
                    continue;
                }
            }
            has_large |= self.add(batch, event) >= LARGE_BYTES;
        }
        has_large
    }

    /// Prepares to add a key whose events are about to be read. Events that are written from here on reach its entry. Returns `None`
    /// if there is no room, if the key belongs to other nodes, or if its events are being read or merged already.
    pub(crate) fn reserve(&mut self, key: &[u8], hash: u64) -> Option<u64> {
        let coverage = &self.coverage;
        let is_wanted =
            coverage.has_begun() && coverage.waiting().is_empty() && coverage.ranges().has_key(key);
        if !is_wanted || self.entry(key, hash).is_some() {
            return None;
        }
        let reservation = self.coverage.reserve();
        self.insert(Entry::new(key, hash, false, reservation)).then_some(reservation)
    }

    /// Ends a reservation. If not all events were offered, its entry is removed. The entry may have been evicted meanwhile.
    pub(crate) fn release(&mut self, key: &[u8], hash: u64, reservation: u64, has_all: bool) {
        let found = shard_of(&mut self.shards, hash).find_entry(hash, |entry| entry.is_of(key, hash));
        let Ok(mut occupied) = found else { return };
        if occupied.get().since != reservation {
            return;
        }
        if has_all {
            occupied.get_mut().is_loaded = true;
        } else {
            self.budget.remove_entries(1, occupied.remove().0.bytes());
            self.coverage.lacks_keys();
        }
    }

    /// Drops the events of a hash table that no lookup needs at `now`, and the keys that have no others.
    pub(crate) fn expire(&mut self, shard: usize, now: TimestampUs) {
        self.answers_from = self.answers_from.max(now.saturating_sub(MARGIN));
        let oldest = self.oldest_needed();
        let Self { shards, shape, coverage, budget, .. } = self;
        let Some(shard) = shards.get_mut(shard) else { return };
        shard.retain(|entry| {
            let before = entry.bytes();
            entry.tree.expire(shape, oldest);
            budget.resize(before, entry.bytes());
            // In a table that lacks keys, only an entry tells that its key has no events.
            let is_needed = !coverage.takes_new_keys() && *entry.is_used.get_mut();
            let is_kept = !entry.tree.is_empty() || !entry.is_loaded || is_needed;
            if !is_kept {
                budget.remove_entries(1, entry.bytes());
            }
            is_kept
        });
    }

    /// Evicts entries of a shard that were not found since the last sweep, until `wanted` bytes are free.
    pub(in crate::table) fn sweep(&mut self, shard: usize, wanted: usize, evicted: Evicted) {
        let Some(shard) = self.shards.get_mut(shard) else { return };
        let (mut entries, mut bytes) = (0, 0);
        shard.retain(|entry| {
            let is_spared = evicted == Evicted::Small && (entry.bytes() >= LARGE_BYTES || !entry.is_loaded);
            if bytes >= wanted || is_spared || std::mem::take(entry.is_used.get_mut()) {
                return true;
            }
            entries += 1;
            bytes += entry.bytes();
            false
        });
        if entries > 0 {
            self.budget.evict(entries, bytes);
            self.coverage.lacks_keys();
        }
    }

    /// Removes the entries of a hash table whose keys are not in the ranges of the table.
    pub(crate) fn remove_other_ranges(&mut self, shard: usize) {
        let ranges = self.coverage.ranges();
        let Some(shard) = self.shards.get_mut(shard) else { return };
        for entry in shard.extract_if(|entry| !ranges.has_key(&entry.key)) {
            self.budget.remove_entries(1, entry.bytes());
        }
    }

    /// Restarts the table at `now`, for the keys of some ranges. All rows that are not in `history` yet must be offered later.
    pub(crate) fn begin(&mut self, history: Option<&History>, ranges: BucketRanges, now: TimestampUs) {
        self.end(false);
        self.coverage.begin(history, ranges);
        self.answers_from = now.saturating_sub(MARGIN);
    }

    /// Changes the ranges whose keys have entries. Entries of other ranges must be removed before the next sources are merged.
    pub(crate) fn set_ranges(&mut self, history: Option<&History>, ranges: BucketRanges) {
        self.coverage.set_ranges(history, ranges);
    }

    /// Notes that the oldest sources are merged.
    pub(crate) fn merged(&mut self, sources: usize) {
        self.coverage.merged(sources, self.answers_from);
    }

    /// Notes that a segment with keys of these ranges is lost.
    pub(crate) fn lose(&mut self, ranges: BucketRanges) {
        self.coverage.lose(ranges);
    }

    /// Ends the table. Until it is restarted, it answers nothing.
    pub(crate) fn end(&mut self, has_failed: bool) {
        for entry in self.shards.iter_mut().flat_map(std::mem::take) {
            self.budget.remove_entries(1, entry.bytes());
        }
        self.coverage.end(has_failed);
        self.answers_from = TimestampUs::MAX;
    }

    /// Ends the table, so that it is filled again without these events.
    pub(in crate::table) fn withdraw(&mut self, withdrawn: Withdrawn) {
        self.end(false);
        self.coverage.set_withdrawn(withdrawn);
    }

    /// Follows a change of the history. Returns whether there is background work.
    pub(in crate::table) fn follow(&mut self, history: &History) -> bool {
        // An erased key can be in any column, so the keys of the table do not tell which events are gone.
        if self.coverage.has_begun() && self.coverage.last_erased() != history.erased {
            self.end(false);
        }
        let has_work = self.coverage.follow(history);
        if let Some(removal) = history.removal.filter(|_| self.coverage.has_removal()) {
            // The trees may still have the removed events.
            self.answers_from = self.answers_from.max(removal.before.saturating_add(self.longest));
        }
        has_work
    }

    fn takes_new(&self, key: &[u8]) -> bool {
        self.coverage.takes_new_keys() && self.coverage.ranges().has_key(key)
    }

    /// Adds an entry, if there is room.
    fn insert(&mut self, entry: Entry) -> bool {
        let has_room = self.budget.has_room(entry.bytes());
        if has_room {
            self.budget.add_entry(entry.bytes());
            shard_of(&mut self.shards, entry.hash).insert_unique(entry.hash, entry, |entry| entry.hash);
        }
        has_room
    }

    /// Adds an event to the entry of its key, and returns the size of the entry. Evicts it if it does not fit.
    fn add(&mut self, batch: &EventBatch, event: &KeyedEvent<'_>) -> usize {
        let KeyedEvent { key, hash, row } = *event;
        let found = shard_of(&mut self.shards, hash).find_entry(hash, |entry| entry.is_of(key, hash));
        let Ok(mut occupied) = found else { return 0 };
        let entry = occupied.get_mut();
        let before = entry.bytes();
        entry.tree.offer(&self.shape, batch, row);
        let bytes = entry.bytes();
        self.budget.resize(before, bytes);
        if !self.budget.is_exceeded() && bytes <= self.budget.largest_tree() {
            return bytes;
        }
        drop(occupied.remove());
        self.budget.evict(1, bytes);
        self.coverage.lacks_keys();
        0
    }

    fn entry(&self, key: &[u8], hash: u64) -> Option<&Entry> {
        self.shards.get(shard_number(hash, self.shards.len()))?.find(hash, |entry| entry.is_of(key, hash))
    }
}

impl Entry {
    fn new(key: &[u8], hash: u64, is_loaded: bool, since: u64) -> Self {
        let is_used = AtomicBool::new(!is_loaded);
        Self { key: key.into(), hash, is_used, is_loaded, since, tree: EventTree::default() }
    }

    fn is_of(&self, key: &[u8], hash: u64) -> bool {
        self.hash == hash && *self.key == *key
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.key.len() + self.tree.bytes()
    }
}

fn shard_of(shards: &mut [HashTable<Entry>], hash: u64) -> &mut HashTable<Entry> {
    let shard = shards.get_mut(shard_number(hash, shards.len()));
    shard.expect("invariant: there is at least one shard, and the number is below their number")
}

/// Selects a shard by bits in the middle of the hash, because a hash table uses those at both ends.
fn shard_number(hash: u64, shards: usize) -> usize {
    usize::from((hash >> u32::BITS) as u16) % shards
}

#[cfg(test)]
mod tests {
    use std::slice;

    use arrow::array::{ArrayRef, BooleanArray};
    use lineate_aggregate::{Windows, tree::EventRow};
    use lineate_segment::Rank;
    use lineate_types::{Aggregate, AggregateFunction};

    use super::*;

    #[test]
    fn a_lookup_does_not_bring_events_into_a_table_that_began_after_it_read_them() {
        let (function, window, now) = (AggregateFunction::Count, DurationUs(100), TimestampUs(50));
        let count = Aggregate { function, value: None, filter: None, bucket: Vec::new(), window };
        let shape = Arc::new(Shape::new(&Windows::new(&[count]).expect("valid"), None));
        let counted: ArrayRef = Arc::new(BooleanArray::from(vec![true]));
        let batch = EventBatch::new(&shape, 1, slice::from_ref(&counted), &[]).expect("fits");
        let rank = Rank { event_time: now, created_time: None, commit_time: now, ordinal: 0 };
        let event = KeyedEvent {
            key: b"card",
            hash: 1,
            row: EventRow { row: 0, rank, visible_at: now, deleted: false },
        };
        for begins_again in [false, true] {
            let mut trees = EventTrees::new(1, shape.clone(), window, Arc::new(Budget::new(1 << 20)));
            trees.begin(None, BucketRanges::ALL, now);
            let reservation = trees.reserve(event.key, event.hash).expect("there is room");
            if begins_again {
                trees.begin(None, BucketRanges::ALL, now);
            }
            trees.merged(0);
            trees.offer(&batch, &[event], Some(reservation));
            trees.release(event.key, event.hash, reservation, true);
            let empty = EventTree::default();
            assert_eq!(
                trees.find(event.key, event.hash, now, &empty).expect("known").is_empty(),
                begins_again
            );
        }
    }
}
