//! The table of one history: an entry for each key, with the rows that can win.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use hashbrown::HashTable;
use lineate_state::rows::{ErasedRows, History};
use lineate_types::{Bucket, BucketRanges, TimestampUs};

use super::{
    budget::Budget,
    coverage::{Coverage, Source, Withdrawn},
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
    /// Entries with replaced rows: when all readers saw the successor, and the hash. In ascending order of time.
    replaced: VecDeque<(TimestampUs, u64)>,
    coverage: Coverage,
    budget: Arc<Budget>,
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
    pub(super) const KEY_BYTES: usize = ENTRY_BYTES + 64;

    /// An empty table that does not know of any rows yet.
    pub(super) fn new(shards: usize, budget: Arc<Budget>) -> Self {
        Self {
            shards: (0..shards.max(1)).map(|_| HashTable::new()).collect(),
            replaced: VecDeque::new(),
            coverage: Coverage::default(),
            budget,
        }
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
                Some(entry) if entry.rows.key() == key => self.read(entry, at),
                _ => self.find(key, hash, at),
            })
        })
    }

    /// Looks up a key. A key with a null has no bytes, and no rows.
    pub(crate) fn find(&self, key: &[u8], hash: u64, at: TimestampUs) -> CachedRow<'_> {
        match self.entry(key, hash) {
            Some(entry) => self.read(entry, at),
            None if key.is_empty() || self.coverage.knows_without_entry(key, at) => CachedRow::Nothing,
            None => CachedRow::Unknown,
        }
    }

    /// Brings the entries and the last rows of some keys into the cache of the processor.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        self.entries_tagged(hashes);
    }

    /// Brings what [`Self::drop_replaced`] would read into the cache of the processor. It was last used a while ago.
    pub(super) fn prefetch_replaced(&self, most: usize, now: TimestampUs) {
        let due = self.replaced.iter().take(most).take_while(|(seen_by_all, _)| *seen_by_all <= now);
        let entries: Vec<&Entry> = due.filter_map(|(_, hash)| self.entry_tagged(*hash)).collect();
        std::hint::black_box(entries.iter().fold(0, |sum, entry| sum ^ entry.rows.touch_times()));
    }

    /// Whether rows of a key are kept.
    pub(super) fn takes(&self, key: &[u8], bucket: Bucket, hash: u64) -> bool {
        let takes_new = self.coverage.takes_new_keys() && self.coverage.ranges().contains(bucket.range());
        takes_new || self.entry(key, hash).is_some()
    }

    /// Whether a row would change an answer from `now` on.
    pub(crate) fn would_take(&self, row: &RowHeader<'_>, hash: u64, now: TimestampUs) -> bool {
        match self.entry(row.key, hash) {
            Some(entry) => entry.rows.would_take(row.visible_at, row.rank, now),
            None => self.coverage.takes_new_keys(),
        }
    }

    /// Adds a row that was written or read at `now`.
    pub(crate) fn offer(&mut self, row: PackedRow, hash: u64, now: TimestampUs) {
        let Self { shards, replaced, coverage, budget } = self;
        if coverage.is_gone(&row) {
            return;
        }
        let (tag, visible_at) = (hash as u32, row.visible_at());
        let found = shard_of(shards, hash).find_entry(place(tag), |entry| entry.is_of(tag, row.key()));
        match found {
            Ok(mut occupied) => {
                let rows = &mut occupied.get_mut().rows;
                let before = rows.bytes();
                if coverage.has_removal() {
                    rows.retain(|row| !coverage.is_gone(row));
                }
                rows.offer(row, now);
                let bytes = rows.bytes();
                if rows.has_others() && visible_at <= now {
                    replaced.push_back((visible_at.saturating_add(KEPT), hash));
                }
                budget.resize(before, bytes);
                if budget.is_exceeded() {
                    budget.evict(1, ENTRY_BYTES + bytes);
                    coverage.lacks_keys();
                    drop(occupied.remove());
                }
            }
            // The ranges may have changed since the caller looked.
            Err(_) if !coverage.takes_new_keys() || !coverage.ranges().has_key(row.key()) => {}
            Err(absent) => {
                let bytes = ENTRY_BYTES + row.bytes();
                if !budget.has_room(bytes) {
                    return coverage.lacks_keys();
                }
                budget.add_entry(bytes);
                let entry = Entry::new(tag, KeyRows::new(row, true), true, 0);
                absent.into_table().insert_unique(place(tag), entry, |entry| place(entry.tag));
            }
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
    /// Returns the reservation. Rows that are written from here on are added to their entries. An entry that ended by `now` is reset.
    pub(crate) fn reserve<'k>(
        &mut self,
        keys: impl Iterator<Item = (&'k [u8], u64)>,
        now: TimestampUs,
    ) -> u64 {
        let Self { shards, coverage, budget, .. } = self;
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
                    if entry.rows.until() <= now {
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
        // They were read for an earlier time, and the entry answers for longer.
        if entry.is_loaded && read.until() < entry.rows.until() {
            return;
        }
        let before = entry.rows.bytes();
        entry.rows.merge(read, now);
        (entry.is_loaded, entry.since) = (true, entry.since.max(reservation));
        let bytes = entry.rows.bytes();
        budget.resize(before, bytes);
        if budget.is_exceeded() {
            budget.evict(1, ENTRY_BYTES + bytes);
            coverage.lacks_keys();
            drop(occupied.remove());
        }
    }

    /// Evicts entries of a shard that were not found since the last sweep, until `wanted` bytes are free.
    pub(super) fn sweep(&mut self, shard: usize, wanted: usize) {
        let Some(shard) = self.shards.get_mut(shard) else { return };
        let (mut entries, mut bytes) = (0, 0);
        shard.retain(|entry| {
            if bytes >= wanted || std::mem::take(entry.is_used.get_mut()) {
                return true;
            }
            entries += 1;
            bytes += ENTRY_BYTES + entry.rows.bytes();
            false
        });
        if entries > 0 {
            self.budget.evict(entries, bytes);
            self.coverage.lacks_keys();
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

    /// Drops the rows of a key, so that the next lookup reads them. Rows that are being read now are not added.
    pub(crate) fn forget(&mut self, key: &[u8], hash: u64) {
        let Self { shards, coverage, budget, .. } = self;
        let tag = hash as u32;
        let found = shard_of(shards, hash).find_mut(place(tag), |entry| entry.is_of(tag, key));
        if let Some(entry) = found {
            let rows = KeyRows::new(PackedRow::nothing(key), true);
            budget.resize(entry.rows.bytes(), rows.bytes());
            *entry = Entry::new(tag, rows, false, coverage.reserve());
        }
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

    /// The ranges whose keys have entries.
    pub(crate) fn ranges(&self) -> BucketRanges {
        self.coverage.ranges()
    }

    /// Changes the ranges whose keys have entries. All rows that are not in `history` yet must be offered later. Entries of other ranges
    /// must be [removed](Self::remove) before the next sources are merged.
    pub(crate) fn set_ranges(&mut self, history: Option<&History>, ranges: BucketRanges) {
        self.coverage.set_ranges(history, ranges);
    }

    /// Whether the table has begun, with other ranges than these.
    pub(super) fn has_other_ranges(&self, ranges: BucketRanges) -> bool {
        self.coverage.has_begun() && self.coverage.ranges() != ranges
    }

    /// The ranges whose rows must be merged from the [`Self::waiting`] sources.
    pub(crate) fn missing_ranges(&self) -> BucketRanges {
        self.coverage.missing_ranges()
    }

    /// Whether erased rows can still be in the table.
    pub(crate) fn has_erased(&self) -> bool {
        self.coverage.has_erased()
    }

    /// The last erasure of rows that the history had.
    pub(crate) fn last_erased(&self) -> Option<ErasedRows> {
        self.coverage.last_erased()
    }

    /// Notes that the table has no rows of an erasure. There may be a later one.
    pub(crate) fn forgot(&mut self, erased: Option<ErasedRows>) {
        self.coverage.forgot(erased);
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

    /// The rows that the table leaves out.
    pub(crate) fn withdrawn(&self) -> &Withdrawn {
        self.coverage.withdrawn()
    }

    /// Ends the table, so that it is filled again without these rows.
    pub(super) fn withdraw(&mut self, withdrawn: Withdrawn) {
        self.end(false);
        self.coverage.set_withdrawn(withdrawn);
    }

    /// Follows a change of the history. Returns whether there is background work.
    pub(super) fn follow(&mut self, history: &History) -> bool {
        if self.coverage.has_begun() && self.coverage.has_unknown_removal(history) {
            self.end(false);
        }
        self.coverage.follow(history)
    }

    /// Whether the table must be rebuilt.
    pub(crate) fn is_outdated(&self) -> bool {
        self.coverage.is_outdated()
    }

    /// Whether the rows that existed when the table began are not merged yet.
    pub(super) fn is_new(&self) -> bool {
        self.coverage.is_new()
    }

    /// The sources that are not merged yet.
    pub(crate) fn waiting(&self) -> &[Source] {
        self.coverage.waiting()
    }

    /// Notes that the oldest sources are merged, at `now`.
    pub(crate) fn merged(&mut self, sources: usize, now: TimestampUs) {
        self.coverage.merged(sources, now);
    }

    /// Notes that a segment with keys of these ranges is lost. So the rows of these keys are unknown, except those that lookups read.
    pub(crate) fn lose(&mut self, ranges: BucketRanges) {
        self.coverage.lose(ranges);
    }

    /// Whether there is nothing to merge sources into, and there never will be.
    pub(crate) fn is_full_and_empty(&self) -> bool {
        !self.coverage.takes_new_keys() && self.shards.iter().all(HashTable::is_empty)
    }

    fn clear(&mut self) {
        let (mut entries, mut bytes) = (0, 0);
        for entry in self.shards.iter().flatten() {
            entries += 1;
            bytes += ENTRY_BYTES + entry.rows.bytes();
        }
        self.budget.remove_entries(entries, bytes);
        self.shards.iter_mut().for_each(|shard| *shard = HashTable::new());
        self.replaced = VecDeque::new();
    }

    fn read<'t>(&self, entry: &'t Entry, at: TimestampUs) -> CachedRow<'t> {
        if !entry.is_loaded || !self.coverage.is_covered(entry.since, at, || entry.rows.key()) {
            return CachedRow::Unknown;
        }
        if !entry.is_used.load(Ordering::Relaxed) {
            entry.is_used.store(true, Ordering::Relaxed);
        }
        match entry.rows.at(at) {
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
        Self { tag, is_used: AtomicBool::new(false), is_loaded, since, rows }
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

#[cfg(test)]
mod tests {
    use lineate_segment::Rank;

    use super::*;

    const KEY: &[u8] = b"key";
    const HASH: u64 = 7;

    fn row(time: i64) -> PackedRow {
        row_of(KEY, time)
    }

    fn row_of(key: &[u8], time: i64) -> PackedRow {
        let time = TimestampUs(time);
        let rank = Rank { event_time: time, created_time: None, commit_time: time, ordinal: 0 };
        PackedRow::tombstone(&RowHeader { key, rank, is_undated: false, visible_at: time, deleted: true })
    }

    /// Adds a row that was read for `now`, and is known to win until some time.
    fn read(table: &mut HotRows, time: i64, until: TimestampUs, now: i64) {
        let reservation = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(now));
        table.merge(KeyRows::of(KEY, vec![row(time)], until, false), HASH, reservation, TimestampUs(now));
    }

    #[test]
    fn an_entry_that_ended_begins_anew_and_a_lookup_of_earlier_does_not_end_it() {
        let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
        table.begin(None, BucketRanges::ALL);
        table.merged(0, TimestampUs(0));
        table.offer(row(10), HASH, TimestampUs(10));
        table.end_at(KEY, HASH, TimestampUs(50));
        assert_eq!(table.find(KEY, HASH, TimestampUs(49)), CachedRow::Row(&row(10)));
        assert_eq!(table.find(KEY, HASH, TimestampUs(60)), CachedRow::Unknown);
        read(&mut table, 55, TimestampUs::MAX, 60);
        assert_eq!(table.find(KEY, HASH, TimestampUs(60)), CachedRow::Row(&row(55)));
        read(&mut table, 10, TimestampUs(50), 20);
        assert_eq!(table.find(KEY, HASH, TimestampUs(60)), CachedRow::Row(&row(55)));
    }

    #[test]
    fn a_table_only_knows_the_keys_of_its_ranges() {
        let own = Bucket::of_key(KEY).range();
        let other = (0..u8::MAX).map(|byte| [byte]).find(|key| Bucket::of_key(key).range() != own);
        let (other, hash) = (other.expect("keys are spread over the ranges"), HASH + 1);
        let ranges: BucketRanges = [own].into_iter().collect();
        let budget = Arc::new(Budget::new(1 << 20));
        let mut table = HotRows::new(1, budget.clone());
        table.begin(None, ranges);
        table.merged(0, TimestampUs(0));
        let now = TimestampUs(20);
        let look = |table: &HotRows| {
            [(KEY, HASH), (&other[..], hash)].map(|(key, hash)| match table.find(key, hash, now) {
                CachedRow::Row(_) => "row",
                CachedRow::Nothing => "nothing",
                CachedRow::Unknown => "unknown",
            })
        };
        assert_eq!(look(&table), ["nothing", "unknown"]);
        table.offer(row(10), HASH, now);
        table.offer(row_of(&other, 10), hash, now);
        let reservation = table.reserve([(&other[..], hash)].into_iter(), now);
        table.merge(KeyRows::of(&other, vec![], TimestampUs::MAX, true), hash, reservation, now);
        assert_eq!(look(&table), ["row", "unknown"]);
        assert!(
            table.takes(KEY, Bucket::of_key(KEY), HASH) && !table.takes(&other, Bucket::of_key(&other), hash)
        );

        table.set_ranges(None, BucketRanges::ALL);
        table.offer(row_of(&other, 10), hash, now);
        assert_eq!(look(&table), ["row", "row"], "there was nothing to merge");
        table.set_ranges(None, ranges);
        assert_eq!(look(&table), ["row", "row"], "the entry is still kept up to date");
        table.remove(&other, hash);
        assert_eq!(look(&table), ["row", "unknown"]);
        table.remove(KEY, HASH);
        let mut stats = crate::api::CacheStats::default();
        budget.count(&mut stats);
        assert_eq!((stats.entries, stats.bytes), (0, 0));
    }

    #[test]
    fn a_key_that_a_lost_segment_may_have_is_unknown_until_it_is_read() {
        let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
        table.begin(None, BucketRanges::ALL);
        table.offer(row(10), HASH, TimestampUs(10));
        table.lose([Bucket::of_key(KEY).range()].into_iter().collect());
        table.merged(0, TimestampUs(0));
        assert_eq!(table.find(KEY, HASH, TimestampUs(20)), CachedRow::Unknown);
        read(&mut table, 15, TimestampUs::MAX, 20);
        assert_eq!(table.find(KEY, HASH, TimestampUs(20)), CachedRow::Row(&row(15)));
    }

    #[test]
    fn a_slow_read_does_not_bring_back_the_rows_of_a_forgotten_key() {
        let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
        table.begin(None, BucketRanges::ALL);
        table.merged(0, TimestampUs(0));
        let slow = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(20));
        table.forget(KEY, HASH);
        let fast = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(30));
        table.merge(KeyRows::of(KEY, vec![], TimestampUs::MAX, true), HASH, fast, TimestampUs(30));
        table.merge(KeyRows::of(KEY, vec![row(10)], TimestampUs::MAX, true), HASH, slow, TimestampUs(20));
        assert_eq!(table.find(KEY, HASH, TimestampUs(30)), CachedRow::Row(&PackedRow::nothing(KEY)));
    }

    #[test]
    fn the_rows_of_a_forgotten_key_are_read_anew() {
        let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
        table.begin(None, BucketRanges::ALL);
        table.merged(0, TimestampUs(0));
        table.offer(row(10), HASH, TimestampUs(10));
        let earlier = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(20));
        assert_eq!(table.keys_in(0, |key| key == KEY), [KEY]);
        table.forget(KEY, HASH);
        // This was read before the erasure.
        let read = KeyRows::of(KEY, vec![row(10)], TimestampUs::MAX, true);
        table.merge(read, HASH, earlier, TimestampUs(20));
        assert_eq!(table.find(KEY, HASH, TimestampUs(20)), CachedRow::Unknown);
        let now = table.reserve([(KEY, HASH)].into_iter(), TimestampUs(30));
        table.merge(KeyRows::of(KEY, vec![], TimestampUs::MAX, true), HASH, now, TimestampUs(30));
        assert_eq!(table.find(KEY, HASH, TimestampUs(30)), CachedRow::Row(&PackedRow::nothing(KEY)));
    }
}
