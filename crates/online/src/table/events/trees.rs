//! The trees of a view of aggregates by key, with their memory and their expiry.
//!
//! Invariant: a loaded entry that is covered has all events from [`EventTrees::oldest_needed`] on.
//!
//! If a window has no start, trees fold their old events instead of dropping them, and large keys fold most of their events. A row behind
//! a fold may repeat or correct one of these, so it makes its entry stale, or outdates one part of a large fold.
//! Therefore folding is right at any moment, even if rows are still to come.

use std::{
    ops::RangeInclusive,
    sync::{Arc, atomic::Ordering},
};

use hashbrown::HashTable;
use lineate_aggregate::{
    Windows,
    tree::{EventBatch, EventTree, Folding, OutdatedPart, Shape},
};
use lineate_state::rows::History;
use lineate_types::{BucketRanges, DurationUs, TimestampUs};

use super::{
    KeyedEvent, KeyedTree,
    entry::{Entry, State},
};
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
    /// How far back the windows with a start reach.
    horizon: DurationUs,
    /// Whether older events are folded.
    folds: bool,
    /// Lookups of earlier times may need events that were dropped.
    answers_from: TimestampUs,
    coverage: Coverage,
    budget: Share,
}

/// Tells whether a key still has the same entry, and nothing but writes has changed the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryStamp {
    since: u64,
    changes: u64,
}

/// What must be read again of a key before some lookups.
pub(crate) struct OutdatedKey {
    pub(crate) stamp: EntryStamp,
    pub(crate) folding: Folding,
    /// In the order of their times. `None` if it is quicker to read the whole key.
    pub(crate) parts: Option<Vec<OutdatedPart>>,
}

/// What is left to do after a hash table was tidied.
#[derive(Default)]
pub(crate) struct Tidied {
    /// Whether a tree has more rows to fold.
    pub(crate) has_more: bool,
    /// The keys with parts that the upcoming lookups need to be read.
    pub(crate) outdated: Vec<Box<[u8]>>,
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

/// How long events are kept after they left the longest window, for lookups whose read point lags.
const MARGIN: DurationUs = DurationUs(10_000_000);
/// How long before a bound enters a part its rows are read. Each hash table is tidied several times meanwhile.
const AHEAD: DurationUs = DurationUs(60_000_000);

/// The times of the lookups that trees are prepared for at some moment.
pub(crate) fn upcoming_lookups(now: TimestampUs) -> RangeInclusive<TimestampUs> {
    now.saturating_sub(MARGIN)..=now.saturating_add(AHEAD)
}

impl EventTrees {
    pub(super) fn new(shards: usize, shape: Arc<Shape>, windows: &Windows, budget: Arc<Budget>) -> Self {
        Self {
            shards: (0..shards.max(1)).map(|_| HashTable::new()).collect(),
            hands: vec![0; shards.max(1)].into(),
            shape,
            horizon: windows.horizon(),
            folds: windows.has_lifetime(),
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
        if self.folds { TimestampUs::MIN } else { self.oldest_single() }
    }

    /// Events with an earlier event time are dropped or folded.
    pub(crate) fn oldest_single(&self) -> TimestampUs {
        self.answers_from.saturating_sub(self.horizon)
    }

    /// How trees fold their events, so that they answer some upcoming lookups.
    pub(crate) fn folding(&self, upcoming: RangeInclusive<TimestampUs>) -> Folding {
        Folding::new(&self.shape, self.answers_from, upcoming)
    }

    /// The tree of a key, unless it is being read or stale.
    pub(crate) fn loaded(&self, key: &[u8], hash: u64) -> Option<&EventTree> {
        self.entry(key, hash).filter(|entry| entry.state == State::Loaded).map(|entry| &entry.tree)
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
        let can_answer = entry.state == State::Loaded && at >= entry.tree.answers_from();
        (can_answer && self.coverage.is_covered(entry.since, at, untouched, || key)).then_some(&entry.tree)
    }

    /// Returns the parts of a key that some upcoming lookups cannot use. They can be read while changes wait, because those
    /// offer their rows later, or read the keys that they touch anew.
    pub(crate) fn outdated(
        &self,
        key: &[u8],
        hash: u64,
        upcoming: &RangeInclusive<TimestampUs>,
    ) -> Option<OutdatedKey> {
        let (entry, at) = (self.entry(key, hash)?, *upcoming.start());
        let is_wanted = entry.state == State::Loaded
            && entry.tree.has_parts()
            && at >= self.answers_from
            && (self.coverage.merged_ranges().has_key(key)
                || self.coverage.is_covered(entry.since, at, None, || key));
        let mut folding = is_wanted.then(|| self.folding(upcoming.clone()))?;
        // Rows that the other parts have summarized need not wait in these.
        folding.settled_by = folding.settled_by.max(entry.tree.answers_from().0);
        let parts = Some(entry.tree.outdated_parts(&folding)).filter(|parts| !parts.is_empty())?;
        let stamp = EntryStamp { since: entry.since, changes: self.coverage.changes() };
        Some(OutdatedKey { stamp, folding, parts: (!entry.tree.is_mostly_outdated()).then_some(parts) })
    }

    /// Replaces a part by the fold of its rows, which were read after the stamp was taken.
    pub(crate) fn replace_part(
        &mut self,
        key: &[u8],
        hash: u64,
        stamp: EntryStamp,
        part: &OutdatedPart,
        folded: EventTree,
    ) {
        if let Some(entry) = stamped(&mut self.shards, &self.coverage, key, hash, stamp) {
            let before = entry.bytes();
            entry.tree.replace_part(&self.shape, part, folded);
            self.budget.resize(before, entry.bytes());
        }
    }

    /// Makes an entry stale, so that its key is read anew.
    pub(crate) fn drop_tree(&mut self, key: &[u8], hash: u64, stamp: EntryStamp) {
        let entry = stamped(&mut self.shards, &self.coverage, key, hash, stamp);
        if let Some(entry) = entry.filter(|entry| entry.state == State::Loaded) {
            entry.make_stale(&mut self.budget);
        }
    }

    /// Whether events of a key are kept.
    pub(crate) fn takes(&self, key: &[u8], hash: u64, origin: Origin) -> bool {
        match (self.entry(key, hash), origin) {
            (Some(_), Origin::Write) => true,
            (Some(entry), Origin::Change(clock)) => entry.since < clock,
            (Some(entry), Origin::Read(reservation)) => entry.is_read_by(reservation),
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
            if !has_entry && !self.insert(Entry::new(event.key, event.hash, State::Loaded, 0)) {
                self.coverage.lacks_keys();
                continue;
            }
            needs_room |= self.grow(event.key, event.hash, |tree, shape| {
                let keeps_fold = !tree.is_behind_fold(event.row.rank.event_time) || tree.has_parts();
                tree.offer(shape, batch, event.row);
                keeps_fold
            });
        }
        needs_room
    }

    /// Gives a key the tree of all its stored events, which then also gets those that were written meanwhile. Returns whether others must
    /// make room for it.
    pub(in crate::table) fn install(
        &mut self,
        KeyedTree { key, hash, mut tree }: KeyedTree<'_>,
        origin: Origin,
    ) -> bool {
        if tree.is_empty() || !self.takes(key, hash, origin) {
            return false;
        }
        if self.entry(key, hash).is_none() && !self.insert(Entry::new(key, hash, State::Loaded, 0)) {
            self.coverage.lacks_keys();
            return false;
        }
        self.grow(key, hash, |written, shape| {
            let has_all = tree.absorb(shape, written);
            *written = tree;
            has_all
        })
    }

    /// Notes that no key fits.
    pub(crate) fn leave_all_out(&mut self) {
        self.coverage.lacks_keys();
    }

    /// Notes that the events of a key do not fit, if the table would have taken them.
    pub(crate) fn leave_out(&mut self, key: &[u8], hash: u64, origin: Origin) {
        if !self.takes(key, hash, origin) {
            return;
        }
        if let Ok(occupied) =
            shard_of(&mut self.shards, hash).find_entry(hash, |entry| entry.is_of(key, hash))
        {
            self.budget.remove_entries(1, occupied.remove().0.bytes());
        }
        self.coverage.lacks_keys();
    }

    /// Prepares to add a key whose events are about to be read. Events that are written from here on reach its entry. Returns `None`
    /// if there is no room, if the key belongs to other nodes, or if its events are being read or merged already.
    ///
    /// A key that may be large does not wait for the background task to reach it, because each lookup would sweep its events until then.
    pub(crate) fn reserve(&mut self, key: &[u8], hash: u64) -> Option<u64> {
        let is_wanted = self.coverage.has_begun() && self.coverage.ranges().has_key(key);
        let needs_reading = |entry: &Entry| match entry.state {
            State::Loaded => self.may_be_large(entry) && self.coverage.doubts_entry(entry.since, key),
            State::Stale => true,
            State::Reading => false,
        };
        match self.entry(key, hash).map(needs_reading) {
            None if is_wanted => {
                let reservation = self.coverage.reserve();
                self.insert(Entry::new(key, hash, State::Reading, reservation)).then_some(reservation)
            }
            Some(true) if is_wanted => self.reserve_again(key, hash, u64::MAX),
            _ => None,
        }
    }

    /// Like [`Self::reserve`], for a key whose rows the change with a clock adds, if the table would take them. Drops its events.
    pub(crate) fn reserve_for_change(&mut self, key: &[u8], hash: u64, change: u64) -> Option<u64> {
        if self.entry(key, hash).is_some() {
            return self.reserve_again(key, hash, change);
        }
        if !self.takes(key, hash, Origin::Change(change)) {
            return None;
        }
        let reservation = self.reserve(key, hash);
        if reservation.is_none() {
            self.coverage.lacks_keys();
        }
        reservation
    }

    /// Like [`Self::reserve`], for a key with an entry from before the change with a clock. Drops its events.
    pub(crate) fn reserve_again(&mut self, key: &[u8], hash: u64, change: u64) -> Option<u64> {
        let found = shard_of(&mut self.shards, hash).find_mut(hash, |entry| entry.is_of(key, hash));
        let entry = found.filter(|entry| entry.since < change)?;
        let old = std::mem::replace(entry, Entry::new(key, hash, State::Reading, self.coverage.reserve()));
        entry.is_known_large = old.is_large();
        let bytes = old.bytes();
        self.budget.resize(bytes, entry.bytes());
        self.budget.free(old, bytes);
        Some(entry.since)
    }

    /// Whether a key is known to take long to read.
    pub(crate) fn is_large(&self, key: &[u8], hash: u64) -> bool {
        self.entry(key, hash).is_some_and(Entry::is_large)
    }

    /// Whether a thread reads the events of a key that is large. Until its range is merged, any key can be.
    pub(crate) fn is_awaited(&self, key: &[u8], hash: u64) -> bool {
        self.entry(key, hash).is_some_and(|entry| entry.state == State::Reading && self.may_be_large(entry))
    }

    /// Until the existing rows of its range are merged, an entry has only the events that were written since.
    fn may_be_large(&self, entry: &Entry) -> bool {
        entry.is_large() || !self.coverage.merged_ranges().has_key(&entry.key)
    }

    /// Notes that a key has turned out to be large while its events are read.
    pub(crate) fn note_large(&mut self, key: &[u8], hash: u64) {
        if let Some(entry) = shard_of(&mut self.shards, hash).find_mut(hash, |entry| entry.is_of(key, hash)) {
            entry.is_known_large = true;
        }
    }

    /// Ends a reservation. If not all events were offered, its entry is removed. The entry may have been evicted meanwhile.
    pub(crate) fn release(&mut self, key: &[u8], hash: u64, reservation: u64, has_all: bool) {
        let found = shard_of(&mut self.shards, hash).find_entry(hash, |entry| entry.is_of(key, hash));
        let Ok(mut occupied) = found else { return };
        if occupied.get().since != reservation || occupied.get().state != State::Reading {
            return;
        }
        if has_all {
            occupied.get_mut().state = State::Loaded;
        } else {
            self.budget.remove_entries(1, occupied.remove().0.bytes());
            self.coverage.lacks_keys();
        }
    }

    /// Drops or folds the events of a hash table that no lookup needs at `now`, and drops the keys that have no others.
    pub(crate) fn tidy(&mut self, shard: usize, now: TimestampUs) -> Tidied {
        self.tidy_shard(shard, now, false)
    }

    /// The same after a retention has removed old events. Parts then do not wait for others to expire.
    pub(crate) fn drop_removed(&mut self, shard: usize, now: TimestampUs) {
        self.tidy_shard(shard, now, true);
    }

    fn tidy_shard(&mut self, shard: usize, now: TimestampUs, has_removed_old: bool) -> Tidied {
        self.answers_from = self.answers_from.max(now.saturating_sub(MARGIN));
        let (mut folding, mut tidied) = (self.folding(upcoming_lookups(now)), Tidied::default());
        folding.has_removed_old = has_removed_old;
        let (oldest, is_new) = (self.oldest_needed(), self.coverage.is_new());
        // Until then, only an entry tells that its key had events before they were withdrawn.
        let keeps_empty = self.answers_from < self.coverage.withdrawn().since;
        let Self { shards, shape, coverage, budget, .. } = self;
        let Some(shard) = shards.get_mut(shard) else { return tidied };
        shard.retain(|entry| {
            let before = entry.bytes();
            // A tree that waits for its stored events must not fold, since they could not be merged with it.
            if entry.state == State::Loaded && !(is_new && entry.since == 0 && !entry.tree.has_parts()) {
                tidied.has_more |= entry.tree.tidy(shape, &folding);
            } else {
                entry.tree.expire(shape, oldest);
            }
            if !entry.tree.outdated_parts(&folding).is_empty() {
                tidied.outdated.push(entry.key.clone());
            }
            budget.resize(before, entry.bytes());
            // In a table that lacks keys, only an entry tells that its key has no events.
            let is_needed = keeps_empty || (!coverage.is_complete() && *entry.is_used.get_mut());
            let is_kept = !entry.tree.is_empty() || entry.state != State::Loaded || is_needed;
            if !is_kept {
                budget.remove_entries(1, entry.bytes());
            }
            is_kept
        });
        tidied
    }

    /// Evicts entries of a shard that were not found lately, until `wanted` bytes are free. Returns whether its hand has reached the end.
    pub(in crate::table) fn sweep(&mut self, shard: usize, wanted: usize) -> bool {
        let Some((shard, hand)) = self.shards.get_mut(shard).zip(self.hands.get_mut(shard)) else {
            return true;
        };
        let evicts = |entry: &mut Entry| {
            let is_used = std::mem::take(entry.is_used.get_mut());
            entry.spared = if is_used { 0 } else { entry.spared + 1 };
            let rounds = if entry.is_costly() || entry.state == State::Reading { SPARED_ROUNDS } else { 0 };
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
            // The trees may still have the removed events, and a fold never loses them.
            match self.folds {
                true => self.end(false),
                false => {
                    self.answers_from = self.answers_from.max(removal.before.saturating_add(self.horizon))
                }
            }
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

    /// Adds to the tree of a key. If `add` returns false, the tree lacks events, and the entry becomes stale.
    ///
    /// If memory is short, others make room for an entry that is looked up or costly, which the result says. Any other one is evicted.
    #[inline]
    fn grow(&mut self, key: &[u8], hash: u64, add: impl FnOnce(&mut EventTree, &Shape) -> bool) -> bool {
        let found = shard_of(&mut self.shards, hash).find_entry(hash, |entry| entry.is_of(key, hash));
        let Ok(mut occupied) = found else { return false };
        let entry = occupied.get_mut();
        let before = entry.bytes();
        let has_all = entry.state != State::Stale && add(&mut entry.tree, &self.shape);
        let bytes = entry.bytes();
        self.budget.resize(before, bytes);
        if !has_all {
            entry.make_stale(&mut self.budget);
            return false;
        }
        let is_wanted = *entry.is_used.get_mut() || entry.since > 0 || entry.is_costly();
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

/// The entry of a key, if it is still the one that has a stamp.
fn stamped<'s>(
    shards: &'s mut [HashTable<Entry>],
    coverage: &Coverage,
    key: &[u8],
    hash: u64,
    stamp: EntryStamp,
) -> Option<&'s mut Entry> {
    let found = shard_of(shards, hash).find_mut(hash, |entry| entry.is_of(key, hash));
    found.filter(|entry| entry.since == stamp.since && coverage.changes() == stamp.changes)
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
    use lineate_aggregate::tree::{EventRow, TreeBuilder, Value};
    use lineate_segment::Rank;
    use lineate_types::{Aggregate, AggregateFunction};

    use super::*;

    const DAY: i64 = 86_400_000_000;

    /// An empty table that counts events, and a batch with one.
    fn counting(window: DurationUs, over_all: Option<bool>) -> (EventTrees, EventBatch) {
        let (function, bucket) = (AggregateFunction::Count, Vec::new());
        let count = Aggregate {
            function,
            value: None,
            filter: None,
            bucket,
            window,
            offset: None,
            over_all,
            step: None,
            step_zone: None,
            keeps_nulls: None,
            by: None,
        };
        let windows = Windows::new(&[count]).expect("valid");
        let shape = Arc::new(Shape::new(&windows, None));
        let counted: ArrayRef = Arc::new(BooleanArray::from(vec![true]));
        let batch = EventBatch::new(&shape, 1, slice::from_ref(&counted), &[]).expect("fits");
        (EventTrees::new(1, shape, &windows, Arc::new(Budget::new(1 << 20))), batch)
    }

    fn event_at(time: TimestampUs) -> KeyedEvent<'static> {
        let rank = Rank { event_time: time, created_time: None, commit_time: time, ordinal: 0 };
        KeyedEvent { key: b"card", hash: 1, row: EventRow { row: 0, rank, visible_at: time, deleted: false } }
    }

    #[test]
    fn a_row_behind_the_fold_has_its_key_read_again() {
        let ((mut trees, batch), now) = (counting(DurationUs(i64::MAX), Some(true)), TimestampUs(9 * DAY));
        let count = |trees: &EventTrees| {
            let (empty, mut count) = (EventTree::default(), None);
            let tree = trees.find(b"card", 1, now, None, &empty)?;
            let take = |_: usize, value: Value| count = Some(value);
            tree.read(&trees.shape, now, take).expect("reads");
            count
        };
        trees.begin(None, BucketRanges::ALL, now);
        trees.coverage.finish(|_| true, now);
        for day in [1, 2] {
            trees.offer(&batch, &[event_at(TimestampUs(day * DAY))], Origin::Write);
            trees.tidy(0, now);
        }
        assert!(matches!(count(&trees), Some(Value::Int64(2))));
        assert_eq!(trees.reserve(b"card", 1), None);

        trees.offer(&batch, &[event_at(TimestampUs(2 * DAY))], Origin::Write);
        trees.tidy(0, now);
        assert!(count(&trees).is_none() && trees.coverage.is_complete());

        // A write that overtakes the reader must not be lost either.
        let reservation = trees.reserve(b"card", 1).expect("it is stale");
        let shape = trees.shape.clone();
        let mut builder = TreeBuilder::new(&shape, trees.folding(upcoming_lookups(now)));
        builder.push(&batch, event_at(TimestampUs(2 * DAY)).row);
        trees.offer(&batch, &[event_at(TimestampUs(DAY))], Origin::Write);
        trees.install(KeyedTree { key: b"card", hash: 1, tree: builder.finish() }, Origin::Read(reservation));
        trees.release(b"card", 1, reservation, true);
        assert!(count(&trees).is_none());
    }

    #[test]
    fn a_large_key_that_a_change_may_have_touched_is_read_by_one_lookup_and_awaited_by_others() {
        let ((mut trees, batch), now) = (counting(DurationUs(30 * DAY), None), TimestampUs(20 * DAY));
        trees.begin(None, BucketRanges::ALL, now);
        trees.coverage.finish(|_| true, now);
        let shape = trees.shape.clone();
        let tree_of = |trees: &EventTrees, key: &'static [u8], events: i64| {
            let mut builder = TreeBuilder::new(&shape, trees.folding(upcoming_lookups(now)));
            (0..events).for_each(|time| builder.push(&batch, event_at(TimestampUs(time)).row));
            KeyedTree { key, hash: 1, tree: builder.finish() }
        };
        for (key, events) in [(&b"large"[..], 10_000), (b"small", 10)] {
            trees.install(tree_of(&trees, key, events), Origin::Write);
            assert_eq!(trees.reserve(key, 1), None);
        }

        trees.withdraw(Withdrawn::default());
        assert_eq!(trees.reserve(b"small", 1), None);
        let reservation = trees.reserve(b"large", 1).expect("the first lookup reads it");
        assert!(trees.reserve(b"large", 1).is_none() && trees.is_awaited(b"large", 1));
        trees.install(tree_of(&trees, b"large", 9_000), Origin::Read(reservation));
        trees.release(b"large", 1, reservation, true);

        // Its tree answers although the withdrawal still waits, and the background task has nothing left to do for the key.
        let withdrawal = trees.coverage.next_changes()[0].clock;
        assert!(trees.find(b"large", 1, now, None, &EventTree::default()).is_some());
        assert!(!trees.is_awaited(b"large", 1));
        assert_eq!([trees.reserve(b"large", 1), trees.reserve_again(b"large", 1, withdrawal)], [None, None]);
    }

    #[test]
    fn a_lookup_does_not_bring_events_into_a_table_that_began_after_it_read_them() {
        let now = TimestampUs(50);
        let event = event_at(now);
        for begins_again in [false, true] {
            let (mut trees, batch) = counting(DurationUs(100), None);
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
