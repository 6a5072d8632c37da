//! The table of one history: an entry for each key, with the rows that can win.
//!
//! An entry can have withdrawn rows. A winner that is not withdrawn outranks all other rows with or without them, so it is right. One that
//! is withdrawn has displaced rows that win again, so the answer is unknown.

mod copies;
mod room;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use hashbrown::HashTable;
use lineate_state::rows::History;
use lineate_types::{Bucket, BucketRanges, DurationUs, TimestampUs};

use self::{copies::Copies, room::ShardState};
pub(crate) use self::{copies::Stamp, room::Floors};
use super::{
    budget::{Budget, Share},
    change::KeepFiles,
    coverage::{Coverage, Untouched, Withdrawn},
    key_rows::{KEPT, KeyRows, Winner},
};
use crate::{
    hashed_keys::HashedKeys,
    row::{PackedRow, RowHeader},
};

/// The rows of a history by key. Callers hash the keys.
#[derive(Debug)]
pub(crate) struct HotRows {
    /// Hash tables that grow separately, so that none takes long. The hash of a key selects one.
    shards: Box<[HashTable<Entry>]>,
    /// What eviction knows about each of them.
    states: Box<[ShardState]>,
    /// Entries with replaced rows: when all readers saw the successor, and the hash. In ascending order of time.
    replaced: VecDeque<(TimestampUs, u64)>,
    coverage: Coverage,
    budget: Share,
    /// No row that the table has refused or dropped has a later event time. A later row outranks all that its key can have elsewhere.
    lacks_up_to: AtomicI64,
    /// The same for the rows that entries lack while they are being read. It only counts if such an entry is evicted.
    unread_up_to: TimestampUs,
    /// The longest TTL of the versions that services read; `None` if one has none.
    ttl: Option<DurationUs>,
    /// Rows of other ranges.
    copies: Option<Box<Copies>>,
    /// How often they were begun.
    copies_begun: u64,
}

#[derive(Debug)]
struct Entry {
    /// A part of the hash.
    tag: u32,
    /// Whether it was found since the last sweep.
    is_used: AtomicBool,
    /// Whether it has all rows of its key. If not, its rows are being read.
    is_loaded: bool,
    /// The reservation with which its rows were read; 0 if they were only offered.
    since: u64,
    rows: KeyRows,
}

/// What a table knows about a key at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CachedRow<'t> {
    Row(&'t PackedRow),
    /// The key has no visible row.
    Nothing,
    /// Its rows must be read from runs and segments.
    Unknown,
}

/// The approximate memory of an entry without its rows, including empty slots in the table.
const ENTRY_BYTES: usize = size_of::<Entry>() * 3 / 2;
/// The minimum number of keys for which all entries are prefetched before any is read.
const FETCHED_TOGETHER: usize = 8;

impl HotRows {
    /// The approximate memory of a key without rows.
    pub(crate) const KEY_BYTES: usize = ENTRY_BYTES + 64;

    /// An empty table that does not know of any rows yet.
    pub(super) fn new(shards: usize, budget: Arc<Budget>) -> Self {
        Self {
            shards: (0..shards.max(1)).map(|_| HashTable::new()).collect(),
            states: vec![ShardState::EMPTY; shards.max(1)].into(),
            replaced: VecDeque::new(),
            coverage: Coverage::default(),
            budget: Share::of(budget),
            lacks_up_to: AtomicI64::new(TimestampUs::MIN.0),
            unread_up_to: TimestampUs::MIN,
            ttl: None,
            copies: None,
            copies_begun: 0,
        }
    }

    /// Which rows of the history the table includes.
    pub(crate) fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    pub(crate) fn coverage_mut(&mut self) -> &mut Coverage {
        &mut self.coverage
    }

    /// Looks up keys, and hands over the row of each in their order. Returns false as soon as rows must be read from runs and segments.
    pub(crate) fn find_all<'t>(
        &'t self,
        keys: &HashedKeys,
        at: TimestampUs,
        mut found: impl FnMut(Option<&'t PackedRow>),
    ) -> bool {
        let mut hand_over = |answer: CachedRow<'t>| match answer {
            CachedRow::Row(row) => {
                found(Some(row));
                true
            }
            CachedRow::Nothing => {
                found(None);
                true
            }
            CachedRow::Unknown => false,
        };
        if keys.len() < FETCHED_TOGETHER {
            return keys.iter().all(|(key, hash)| hand_over(self.find(key, hash, at)));
        }
        let near = self.entries_tagged(keys.iter().map(|(_, hash)| hash));
        keys.iter().zip(near).all(|((key, hash), near)| {
            hand_over(match near {
                Some(entry) if entry.rows.key() == key => self.read(entry, at, None),
                _ => self.find(key, hash, at),
            })
        })
    }

    /// Looks up a key. A key with a null has no bytes, and no rows.
    pub(crate) fn find(&self, key: &[u8], hash: u64, at: TimestampUs) -> CachedRow<'_> {
        self.find_if(key, hash, at, None)
    }

    /// Like [`Self::find`], for a key that may have been checked against the waiting changes.
    #[inline]
    pub(crate) fn find_if(
        &self,
        key: &[u8],
        hash: u64,
        at: TimestampUs,
        untouched: Option<Untouched>,
    ) -> CachedRow<'_> {
        if let Some(entry) = self.entry(key, hash) {
            return self.read(entry, at, untouched);
        }
        match self.copies().and_then(|copies| copies.find(key, hash, at)) {
            Some(row) => CachedRow::Row(row),
            None if key.is_empty() || self.coverage.knows_without_entry(key, at, untouched) => {
                CachedRow::Nothing
            }
            None => CachedRow::Unknown,
        }
    }

    /// Brings the entries and the last rows of some keys into the cache of the processor.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        self.entries_tagged(hashes);
    }

    /// Like [`Self::prefetch`], if there are enough keys to gain from it.
    pub(crate) fn prefetch_many(&self, keys: &[(&[u8], u64)]) {
        if keys.len() >= FETCHED_TOGETHER {
            self.prefetch(keys.iter().map(|(_, hash)| *hash));
        }
    }

    /// Brings what [`Self::drop_replaced`] would read into the cache of the processor. It was last used a while ago.
    pub(super) fn prefetch_replaced(&self, most: usize, now: TimestampUs) {
        let due = self.replaced.iter().take(most).take_while(|(seen_by_all, _)| *seen_by_all <= now);
        let entries: Vec<&Entry> = due.filter_map(|(_, hash)| self.entry_tagged(*hash)).collect();
        std::hint::black_box(entries.iter().fold(0, |sum, entry| sum ^ entry.rows.touch_times()));
    }

    /// Ends the copy of a key, because a row was written.
    pub(super) fn note_write(&self, key: &[u8], hash: u64) {
        if let Some(copies) = &self.copies {
            copies.note_write(key, hash);
        }
    }

    /// Whether a row that was written at `now` is to be offered.
    pub(super) fn takes(
        &self,
        key: &[u8],
        bucket: Bucket,
        hash: u64,
        event_time: TimestampUs,
        now: TimestampUs,
    ) -> bool {
        let is_here = self.coverage.ranges().contains(bucket.range());
        (is_here && self.coverage.is_complete())
            || self.entry(key, hash).is_some()
            || (is_here && self.takes_new_key(event_time, now))
    }

    /// Whether a row of the change with this clock would change an answer from `now` on. If so, it must be offered.
    pub(crate) fn would_take(&self, row: &RowHeader<'_>, hash: u64, change: u64, now: TimestampUs) -> bool {
        match self.entry(row.key, hash) {
            Some(entry) if entry.since > change => !entry.is_loaded,
            Some(entry) => entry.rows.would_take(row.visible_at, row.rank, now),
            None => self.takes_new_key(row.rank.event_time, now),
        }
    }

    /// Adds a row that was written at `now`, or that was read then for the change with a clock.
    pub(super) fn offer(&mut self, row: PackedRow, hash: u64, change: Option<u64>, now: TimestampUs) {
        let Self { shards, replaced, coverage, budget, unread_up_to, .. } = self;
        if coverage.is_gone(&row) {
            return;
        }
        let (tag, visible_at) = (hash as u32, row.visible_at());
        let found = shard_of(shards, hash).find_entry(place(tag), |entry| entry.is_of(tag, row.key()));
        let Ok(mut occupied) = found else { return self.insert(row, hash, now) };
        let Entry { rows, since, is_loaded, .. } = occupied.get_mut();
        // What was read after the change has this row, unless it was erased in between.
        if change.is_some_and(|change| *since > change) {
            if !*is_loaded {
                *unread_up_to = row.event_time().max(*unread_up_to);
            }
            return;
        }
        let before = rows.bytes();
        if coverage.has_removal() {
            rows.retain(|row| !coverage.is_gone(row));
        }
        rows.offer(row, now);
        if rows.has_others() && visible_at <= now {
            replaced.push_back((visible_at.saturating_add(KEPT), hash));
        }
        budget.resize(before, rows.bytes());
        if budget.is_exceeded() {
            let (entry, _) = occupied.remove();
            self.note_evicted(&entry);
        }
    }

    /// Notes that the rows of a key are unknown from a time on.
    pub(crate) fn end_at(&mut self, key: &[u8], hash: u64, until: TimestampUs) {
        let tag = hash as u32;
        let shard = shard_of(&mut self.shards, hash);
        if let Some(entry) = shard.find_mut(place(tag), |entry| entry.is_of(tag, key)) {
            let before = entry.rows.bytes();
            entry.rows.end_at(until);
            self.budget.resize(before, entry.rows.bytes());
        } else {
            self.lacks(TimestampUs::MAX);
        }
    }

    /// Drops up to `most` rows that were replaced, once all readers see their successors.
    pub(super) fn drop_replaced(&mut self, most: usize, now: TimestampUs) {
        for _ in 0..most {
            let Some((_, hash)) =
                self.replaced.front().copied().filter(|(seen_by_all, _)| *seen_by_all <= now)
            else {
                return;
            };
            self.replaced.pop_front();
            let tag = hash as u32;
            let entries = shard_of(&mut self.shards, hash).iter_hash_mut(place(tag));
            for entry in entries.filter(|entry| entry.tag == tag) {
                let before = entry.rows.bytes();
                entry.rows.trim(now);
                self.budget.resize(before, entry.rows.bytes());
            }
        }
    }

    /// Prepares to add keys whose rows are about to be read for `now`, as far as there is room, and if they are in the ranges of the table.
    /// Returns the reservation. Rows that are written from here on are added to their entries. An entry is reset if it cannot
    /// answer for `now`, or can have rows that no longer count.
    pub(crate) fn reserve<'k>(
        &mut self,
        keys: impl Iterator<Item = (&'k [u8], u64)>,
        now: TimestampUs,
    ) -> u64 {
        let Self { shards, coverage, budget, unread_up_to, .. } = self;
        let reservation = coverage.reserve();
        if !coverage.has_begun() {
            return reservation;
        }
        for (key, hash) in keys {
            let (tag, rows) = (hash as u32, KeyRows::new(PackedRow::nothing(key), true));
            let bytes = rows.bytes();
            let reserved = Entry::new(tag, rows, false, reservation);
            match shard_of(shards, hash).find_entry(place(tag), |entry| entry.is_of(tag, key)) {
                Ok(mut occupied) => {
                    let entry = occupied.get_mut();
                    // If its first row is not visible yet, no merge makes the time before that known.
                    let begins_later =
                        entry.since == 0 && !coverage.is_complete() && entry.rows.at(now) == Winner::Unknown;
                    if begins_later
                        || entry.rows.until() <= now
                        || entry.rows.any(|row| coverage.is_withdrawn(row))
                        || coverage.may_have_erased(entry.since)
                    {
                        *unread_up_to = entry.rows.latest_event().max(*unread_up_to);
                        budget.resize(entry.rows.bytes(), bytes);
                        *entry = reserved;
                    }
                }
                Err(absent) if budget.has_room(ENTRY_BYTES + bytes) && coverage.ranges().has_key(key) => {
                    budget.add_entry(ENTRY_BYTES + bytes);
                    absent.into_table().insert_unique(place(tag), reserved, |entry| place(entry.tag));
                }
                Err(_) => {}
            }
        }
        reservation
    }

    /// Adds the rows of a key that were read since a reservation.
    pub(crate) fn merge(&mut self, mut read: KeyRows, hash: u64, reservation: u64, now: TimestampUs) {
        let Self { shards, coverage, budget, .. } = self;
        if !coverage.admits(reservation) {
            return;
        }
        read.retain(|row| !coverage.is_gone(row));
        let tag = hash as u32;
        let found = shard_of(shards, hash).find_entry(place(tag), |entry| entry.is_of(tag, read.key()));
        let Ok(mut occupied) = found else { return };
        let entry = occupied.get_mut();
        // The entry may have been evicted or forgotten since. Then these rows lack what was written in between, or have what was erased.
        if entry.since > reservation {
            return;
        }
        // It was added after the reservation, from a source that is older than an erasure. With a later number, it would not be forgotten.
        if coverage.may_have_erased(entry.since) {
            return;
        }
        // They were read for an earlier time, and the entry answers for longer.
        if entry.is_loaded && read.until() < entry.rows.until() {
            return;
        }
        let before = entry.rows.bytes();
        entry.rows.merge(read, now);
        (entry.is_loaded, entry.since) = (true, entry.since.max(reservation));
        budget.resize(before, entry.rows.bytes());
        if budget.is_exceeded() {
            let (entry, _) = occupied.remove();
            self.note_evicted(&entry);
        } else if !entry.rows.is_nothing() {
            let event_time = entry.rows.latest_event();
            self.note_event_time(hash, event_time);
        }
    }

    /// The number of hash tables.
    pub(crate) fn shards(&self) -> usize {
        self.shards.len()
    }

    /// Returns some keys of a hash table.
    pub(crate) fn keys_in(&self, shard: usize, is_wanted: impl Fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
        let entries = self.shards.get(shard).into_iter().flatten();
        let keys = entries.map(|entry| entry.rows.key());
        keys.filter(|key| is_wanted(key)).map(<[u8]>::to_vec).collect()
    }

    /// Drops the rows of a key if it has an entry from before the change with a clock, so that they are read again. Returns whether it did.
    /// Rows that are being read now are not added.
    pub(crate) fn forget(&mut self, key: &[u8], hash: u64, change: u64) -> bool {
        let Self { shards, coverage, budget, unread_up_to, .. } = self;
        let tag = hash as u32;
        let found = shard_of(shards, hash).find_mut(place(tag), |entry| entry.is_of(tag, key));
        let Some(entry) = found.filter(|entry| entry.since < change) else { return false };
        let rows = KeyRows::new(PackedRow::nothing(key), true);
        *unread_up_to = entry.rows.latest_event().max(*unread_up_to);
        budget.resize(entry.rows.bytes(), rows.bytes());
        *entry = Entry::new(tag, rows, false, coverage.reserve());
        true
    }

    /// Whether the entry of a key has a withdrawn row.
    pub(crate) fn has_withdrawn(&self, key: &[u8], hash: u64) -> bool {
        self.entry(key, hash).is_some_and(|entry| entry.rows.any(|row| self.coverage.is_withdrawn(row)))
    }

    /// Removes the entry of a key.
    pub(crate) fn remove(&mut self, key: &[u8], hash: u64) {
        let Self { shards, budget, .. } = self;
        let tag = hash as u32;
        if let Ok(occupied) = shard_of(shards, hash).find_entry(place(tag), |entry| entry.is_of(tag, key)) {
            budget.remove_entries(1, ENTRY_BYTES + occupied.get().rows.bytes());
            drop(occupied.remove());
        }
    }

    /// Restarts the table, for the keys of some ranges. All rows that are not in `history` yet must be offered later.
    pub(crate) fn begin(&mut self, history: Option<&History>, ranges: BucketRanges) {
        self.clear();
        self.coverage.begin(history, ranges);
    }

    /// Ends the table. Until it is restarted, it answers nothing.
    pub(crate) fn end(&mut self, has_failed: bool) {
        self.clear();
        self.coverage.end(has_failed);
    }

    /// Leaves out more rows from now on.
    pub(super) fn withdraw(&mut self, withdrawn: Withdrawn) {
        self.coverage.withdraw(withdrawn, BucketRanges::NONE);
        self.drop_outdated_copies();
    }

    /// Follows a change of the history. Returns whether there is background work.
    pub(super) fn follow(&mut self, history: &History, keep: Option<&KeepFiles>) -> bool {
        if self.coverage.has_begun()
            && (self.coverage.has_unknown_removal(history) || self.coverage.has_overtaken_removal(history))
        {
            self.end(false);
        }
        let has_work = self.coverage.follow(history, keep);
        self.drop_outdated_copies();
        has_work
    }

    fn clear(&mut self) {
        self.budget.clear(&mut self.shards);
        self.drop_copies();
        self.states.fill(ShardState::EMPTY);
        self.replaced = VecDeque::new();
        (self.lacks_up_to, self.unread_up_to) = (AtomicI64::new(TimestampUs::MIN.0), TimestampUs::MIN);
    }

    #[inline]
    fn read<'t>(&self, entry: &'t Entry, at: TimestampUs, untouched: Option<Untouched>) -> CachedRow<'t> {
        if !entry.is_loaded || !self.coverage.is_covered(entry.since, at, untouched, || entry.rows.key()) {
            return CachedRow::Unknown;
        }
        if !entry.is_used.load(Ordering::Relaxed) {
            entry.is_used.store(true, Ordering::Relaxed);
        }
        match entry.rows.at(at) {
            Winner::Row(row) if self.coverage.is_withdrawn(row) => CachedRow::Unknown,
            Winner::Row(row) if !self.coverage.is_gone(row) => CachedRow::Row(row),
            Winner::Row(_) | Winner::Nothing => CachedRow::Nothing,
            Winner::Unknown => CachedRow::Unknown,
        }
    }

    fn entry(&self, key: &[u8], hash: u64) -> Option<&Entry> {
        let tag = hash as u32;
        let shard = self.shards.get(shard_number(hash, self.shards.len()))?;
        shard.find(place(tag), |entry| entry.is_of(tag, key))
    }

    /// The [`Self::entry_tagged`] of each hash, with its last row prefetched. The processor waits for the memory of many keys at the same
    /// time, because none depends on another. Entries cannot be prefetched without searching for them, because `hashbrown` does not tell
    /// where one would be.
    fn entries_tagged(&self, hashes: impl Iterator<Item = u64>) -> Vec<Option<&Entry>> {
        let near: Vec<Option<&Entry>> = hashes.map(|hash| self.entry_tagged(hash)).collect();
        let touched = near.iter().flatten().fold(0_u8, |sum, entry| sum ^ entry.rows.touch());
        std::hint::black_box(touched);
        near
    }

    /// The entry of a key, or rarely of another one with the same tag. Does not read the memory of rows.
    fn entry_tagged(&self, hash: u64) -> Option<&Entry> {
        let tag = hash as u32;
        let shard = self.shards.get(shard_number(hash, self.shards.len()))?;
        shard.find(place(tag), |entry| entry.tag == tag)
    }
}

impl Entry {
    fn new(tag: u32, rows: KeyRows, is_loaded: bool, since: u64) -> Self {
        Self { tag, is_used: AtomicBool::new(!is_loaded), is_loaded, since, rows }
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.rows.bytes()
    }

    fn is_of(&self, tag: u32, key: &[u8]) -> bool {
        self.tag == tag && self.rows.key() == key
    }
}

fn shard_of(shards: &mut [HashTable<Entry>], hash: u64) -> &mut HashTable<Entry> {
    let number = shard_number(hash, shards.len());
    shards
        .get_mut(number)
        .expect("invariant: there is at least one shard, and the number is below their number")
}

/// Selects a shard by the half of the hash that is not in the tag.
fn shard_number(hash: u64, shards: usize) -> usize {
    (((hash >> u32::BITS) * shards as u64) >> u32::BITS) as usize
}

/// The hash of a tag, which the hash tables use.
fn place(tag: u32) -> u64 {
    /// An odd number without a pattern, from the golden ratio.
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    u64::from(tag).wrapping_mul(FACTOR)
}
