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
    budget::{Budget, Share},
    change::KeepFiles,
    coverage::{Coverage, Untouched, Withdrawn},
    eviction::{SPARED_ROUNDS, sweep},
};

/// The events of a history by key. Callers hash the keys.
pub(crate) struct EventTrees {
    /// Hash tables that grow separately, so that none takes long.
    shards: Box<[HashTable<Entry>]>,
    /// The slot of each at which eviction continues.
    hands: Box<[usize]>,
    shape: Arc<Shape>,
    longest: DurationUs,
    /// Lookups of earlier times may need events that were dropped.
    answers_from: TimestampUs,
    coverage: Coverage,
    budget: Share,
}

struct Entry {
    key: Box<[u8]>,
    hash: u64,
    /// Whether it was found since the last sweep.
    is_used: AtomicBool,
    /// How many sweeps in a row have spared it, although it was not found.
    spared: u8,
    /// Whether it has all events of its key. If not, a lookup is reading them.
    is_loaded: bool,
    /// The reservation with which its events were read; 0 if they were only offered.
    since: u64,
    tree: EventTree,
}

/// Where offered events come from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    /// They were just written.
    Write,
    /// They belong to the change with this clock. Entries that were reserved later get them with all others, unless they no longer count.
    Change(u64),
    /// They were read after this reservation, and are only for entries that were reserved by then.
    Read(u64),
}

/// The approximate memory of an entry without its key and its events, including empty slots in the table.
const ENTRY_BYTES: usize = size_of::<Entry>() * 3 / 2;
/// Entries of at least this size take long to read again, so eviction spares them for longer.
const LARGE_BYTES: usize = 64 * 1024;
/// How long events are kept after they left the longest window, for lookups whose read point lags.
const MARGIN: DurationUs = DurationUs(10_000_000);

impl EventTrees {
    pub(super) fn new(shards: usize, shape: Arc<Shape>, longest: DurationUs, budget: Arc<Budget>) -> Self {
        Self {
            shards: (0..shards.max(1)).map(|_| HashTable::new()).collect(),
            hands: vec![0; shards.max(1)].into(),
            shape,
            longest,
            answers_from: TimestampUs::MAX,
            coverage: Coverage::default(),
            budget: Share::of(budget),
        }
    }

    pub(crate) fn coverage_mut(&mut self) -> &mut Coverage {
        &mut self.coverage
    }

    /// The size of all entries.
    pub(in crate::table) fn bytes(&self) -> usize {
        self.budget.bytes()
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
        untouched: Option<Untouched>,
        empty: &'t EventTree,
    ) -> Option<&'t EventTree> {
        if at < self.answers_from {
            return None;
        }
        let Some(entry) = self.entry(key, hash) else {
            return self.coverage.knows_without_entry(key, at, untouched).then_some(empty);
        };
        if !entry.is_used.load(Ordering::Relaxed) {
            entry.is_used.store(true, Ordering::Relaxed);
        }
        (entry.is_loaded && self.coverage.is_covered(entry.since, at, untouched, || key))
            .then_some(&entry.tree)
    }

    /// Whether events of a key are kept.
    pub(crate) fn takes(&self, key: &[u8], hash: u64, origin: Origin) -> bool {
        match (self.entry(key, hash), origin) {
            (Some(_), Origin::Write) => true,
            (Some(entry), Origin::Change(clock)) => entry.since < clock,
            (Some(entry), Origin::Read(reservation)) => !entry.is_loaded && entry.since <= reservation,
            (None, Origin::Read(_)) => false,
            (None, _) => self.coverage.is_complete() && self.coverage.ranges().has_key(key),
        }
    }

    /// Adds events. Returns whether an entry has grown for which others must make room.
    pub(in crate::table) fn offer(
        &mut self,
        batch: &EventBatch,
        events: &[KeyedEvent<'_>],
        origin: Origin,
    ) -> bool {
        let (oldest, mut needs_room) = (self.oldest_needed(), false);
        for event in events.iter().filter(|event| event.row.rank.event_time >= oldest) {
            let has_entry = self.entry(event.key, event.hash).is_some();
            let is_taken =
                (has_entry && matches!(origin, Origin::Write)) || self.takes(event.key, event.hash, origin);
            if !is_taken {
                continue;
            }
            if !has_entry && !self.insert(Entry::new(event.key, event.hash, true, 0)) {
                self.coverage.lacks_keys();
                continue;
            }
            needs_room |= self.add(batch, event);
        }
        needs_room
    }

    /// Prepares to add a key whose events are about to be read. Events that are written from here on reach its entry. Returns `None`
    /// if there is no room, if the key belongs to other nodes, or if its events are being read or merged already.
    pub(crate) fn reserve(&mut self, key: &[u8], hash: u64) -> Option<u64> {
        let is_wanted = self.coverage.has_begun() && self.coverage.ranges().has_key(key);
        if !is_wanted || self.entry(key, hash).is_some() {
            return None;
        }
        let reservation = self.coverage.reserve();
        self.insert(Entry::new(key, hash, false, reservation)).then_some(reservation)
    }

    /// Like [`Self::reserve`], for a key with an entry from before the change with a clock. Drops its events.
    pub(crate) fn reserve_again(&mut self, key: &[u8], hash: u64, change: u64) -> Option<u64> {
        let found = shard_of(&mut self.shards, hash).find_mut(hash, |entry| entry.is_of(key, hash));
        let entry = found.filter(|entry| entry.since < change)?;
        let old = std::mem::replace(entry, Entry::new(key, hash, false, self.coverage.reserve()));
        let bytes = old.bytes();
        self.budget.resize(bytes, entry.bytes());
        self.budget.free(old, bytes);
        Some(entry.since)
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
        // Until then, only an entry tells that its key had events before they were withdrawn.
        let keeps_empty = self.answers_from < self.coverage.withdrawn().since;
        let Self { shards, shape, coverage, budget, .. } = self;
        let Some(shard) = shards.get_mut(shard) else { return };
        shard.retain(|entry| {
            let before = entry.bytes();
            entry.tree.expire(shape, oldest);
            budget.resize(before, entry.bytes());
            // In a table that lacks keys, only an entry tells that its key has no events.
            let is_needed = keeps_empty || (!coverage.is_complete() && *entry.is_used.get_mut());
            let is_kept = !entry.tree.is_empty() || !entry.is_loaded || is_needed;
            if !is_kept {
                budget.remove_entries(1, entry.bytes());
            }
            is_kept
        });
    }

    /// Evicts entries of a shard that were not found lately, until `wanted` bytes are free. Returns whether its hand has reached the end.
    pub(in crate::table) fn sweep(&mut self, shard: usize, wanted: usize) -> bool {
        let Some((shard, hand)) = self.shards.get_mut(shard).zip(self.hands.get_mut(shard)) else {
            return true;
        };
        let evicts = |entry: &mut Entry| {
            let is_used = std::mem::take(entry.is_used.get_mut());
            entry.spared = if is_used { 0 } else { entry.spared + 1 };
            let rounds = if entry.bytes() >= LARGE_BYTES || !entry.is_loaded { SPARED_ROUNDS } else { 0 };
            (entry.spared > rounds).then(|| entry.bytes())
        };
        let swept = sweep(shard, hand, wanted, evicts, |entry| entry.hash);
        if !swept.entries.is_empty() {
            self.budget.evict(swept.entries.len(), swept.bytes);
            self.budget.free(swept.entries, swept.bytes);
            self.coverage.lacks_keys();
        }
        swept.is_at_end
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

    /// Ends the table. Until it is restarted, it answers nothing.
    pub(crate) fn end(&mut self, has_failed: bool) {
        self.budget.clear(&mut self.shards);
        self.coverage.end(has_failed);
        self.answers_from = TimestampUs::MAX;
    }

    /// Leaves out more events from now on. A tree does not tell whether it has some of them.
    pub(in crate::table) fn withdraw(&mut self, withdrawn: Withdrawn) {
        self.coverage.withdraw(withdrawn, BucketRanges::ALL);
    }

    /// Follows a change of the history. Returns whether there is background work.
    pub(in crate::table) fn follow(&mut self, history: &History, keep: Option<&KeepFiles>) -> bool {
        let has_work = self.coverage.follow(history, keep);
        if let Some(removal) = history.removal.filter(|_| self.coverage.has_removal()) {
            // The trees may still have the removed events.
            self.answers_from = self.answers_from.max(removal.before.saturating_add(self.longest));
        }
        has_work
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

    /// Adds an event to the entry of its key. If memory is short, others make room for an entry that is looked up or large, which the
    /// result says. Any other one is evicted.
    fn add(&mut self, batch: &EventBatch, event: &KeyedEvent<'_>) -> bool {
        let KeyedEvent { key, hash, row } = *event;
        let found = shard_of(&mut self.shards, hash).find_entry(hash, |entry| entry.is_of(key, hash));
        let Ok(mut occupied) = found else { return false };
        let entry = occupied.get_mut();
        let before = entry.bytes();
        entry.tree.offer(&self.shape, batch, row);
        let bytes = entry.bytes();
        self.budget.resize(before, bytes);
        let is_wanted = *entry.is_used.get_mut() || entry.since > 0 || bytes >= LARGE_BYTES;
        let fits = if is_wanted { !self.budget.is_exceeded() } else { self.budget.missing(0) == 0 };
        if fits && bytes <= self.budget.largest_tree() {
            return is_wanted;
        }
        self.budget.evict(1, bytes);
        self.budget.free(occupied.remove().0, bytes);
        self.coverage.lacks_keys();
        false
    }

    fn entry(&self, key: &[u8], hash: u64) -> Option<&Entry> {
        self.shards.get(shard_number(hash, self.shards.len()))?.find(hash, |entry| entry.is_of(key, hash))
    }
}

impl Entry {
    fn new(key: &[u8], hash: u64, is_loaded: bool, since: u64) -> Self {
        let is_used = AtomicBool::new(!is_loaded);
        Self { key: key.into(), hash, is_used, spared: 0, is_loaded, since, tree: EventTree::default() }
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
            trees.coverage.finish(|_| true, now);
            trees.offer(&batch, &[event], Origin::Read(reservation));
            trees.release(event.key, event.hash, reservation, true);
            let empty = EventTree::default();
            assert_eq!(
                trees.find(event.key, event.hash, now, None, &empty).expect("known").is_empty(),
                begins_again
            );
        }
    }
}
