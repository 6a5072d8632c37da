//! Copies of rows that other nodes have answered with, in memory that the node's own keys do not need
//! (`docs/design/lookups.md#rows-on-other-nodes`).
//!
//! A copy is a winner that no committed row will replace. It is never updated: a write to its key ends it, and any change of the table
//! ends all copies. An answer only becomes a copy if nothing of that kind has happened since its [`Stamp`].

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use hashbrown::HashTable;
use lineate_types::{DurationUs, TimestampUs};

use super::{CachedRow, HotRows, place, shard_number};
use crate::{
    row::PackedRow,
    table::{HotHistory, HotTable, budget::Budget},
};

/// The last write is noted for this many groups of keys.
const STRIPES: usize = 1_024;
/// While there is no room, a shard of each table is emptied this often, so that the copies follow what is looked up.
const TURNOVER: DurationUs = DurationUs(1_000_000);
/// With less room, the memory counts as full.
const LEAST_ROOM: usize = 64 * 1024;
/// The approximate memory of a copy without its row, including empty slots.
const COPY_BYTES: usize = size_of::<RowCopy>() * 3 / 2;

/// The copies of a table since its last change.
#[derive(Debug)]
pub(super) struct Copies {
    shards: Box<[Shard]>,
    /// The changes that the table had when these began.
    changes: u64,
    /// Counts the written rows.
    writes: AtomicU64,
    /// For each stripe, the count at its last write.
    written: Box<[AtomicU64]>,
    /// The shard to empty next.
    oldest: usize,
    budget: Arc<Budget>,
}

#[derive(Debug, Default)]
struct Shard {
    copies: HashTable<RowCopy>,
    bytes: usize,
}

#[derive(Debug)]
struct RowCopy {
    /// A part of the hash.
    tag: u32,
    is_valid: AtomicBool,
    /// It wins from this time on.
    from: TimestampUs,
    row: PackedRow,
}

/// What a table had seen when a question began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamp {
    changes: u64,
    /// Tells the copies from those before they were dropped.
    begun: u64,
    writes: u64,
}

impl HotTable {
    /// Prepares a table for an answer of another node. `None` if its rows will not be kept.
    pub(crate) fn stamp(&self, history: &HotHistory, now: TimestampUs) -> Option<Stamp> {
        if !self.budget.has_room_for_copies(LEAST_ROOM) {
            self.turn_over(now);
            return None;
        }
        let stamp = history.read().stamp();
        stamp.or_else(|| history.write().begin_copies())
    }

    /// Empties a shard of the copies of each table, unless that was done lately.
    fn turn_over(&self, now: TimestampUs) {
        let postpone = |due: i64| (due <= now.0).then(|| now.saturating_add(TURNOVER).0);
        if self.next_turnover.try_update(Ordering::Relaxed, Ordering::Relaxed, postpone).is_err() {
            return;
        }
        for history in self.histories().iter().filter(|history| history.read().copies.is_some()) {
            if let Some(copies) = &mut history.write().copies {
                copies.turn_over();
            }
        }
    }
}

impl HotRows {
    /// Keeps rows that win from `at` on, as far as there is room. The other node must have applied all that this one had at the stamp.
    pub(crate) fn keep_copies(
        &mut self,
        rows: impl Iterator<Item = (PackedRow, u64)>,
        stamp: Stamp,
        at: TimestampUs,
    ) {
        let is_same = (stamp.changes, stamp.begun) == (self.coverage.changes(), self.copies_begun);
        if let Some(copies) = self.copies.as_mut().filter(|_| is_same) {
            rows.for_each(|(row, hash)| copies.keep(row, hash, stamp, at));
        }
    }

    /// Whether the answer for a key at a time is this row, and stays so until the key is written or the table changes.
    pub(crate) fn is_lasting(&self, key: &[u8], hash: u64, at: TimestampUs, row: Option<&PackedRow>) -> bool {
        // After an erasure that has left out a lost segment, entries answer until the table has noticed the loss.
        if self.coverage.has_erased() {
            return false;
        }
        let Some(entry) = self.entry(key, hash) else {
            return row.is_none() && self.coverage.knows_without_entry(key, at, None);
        };
        entry.rows.is_last_at(at)
            && self.read(entry, at, None) == row.map_or(CachedRow::Nothing, CachedRow::Row)
    }

    /// Frees the copies if the table has changed since they began.
    pub(in crate::table) fn drop_outdated_copies(&mut self) {
        if self.copies().is_none() {
            self.copies = None;
        }
    }

    pub(in crate::table) fn drop_copies(&mut self) {
        self.copies = None;
    }

    #[inline]
    pub(super) fn copies(&self) -> Option<&Copies> {
        self.copies.as_deref().filter(|copies| copies.changes == self.coverage.changes())
    }

    fn stamp(&self) -> Option<Stamp> {
        let copies = self.copies()?;
        // Acquire: the caller then sees that the command of a counted write has begun.
        let writes = copies.writes.load(Ordering::Acquire);
        Some(Stamp { changes: copies.changes, begun: self.copies_begun, writes })
    }

    /// Like [`Self::stamp`], for a table that may have no copies yet.
    fn begin_copies(&mut self) -> Option<Stamp> {
        if self.copies().is_none() && self.coverage.has_begun() {
            let copies = Copies::new(self.shards.len(), self.coverage.changes(), self.budget.shared());
            (self.copies, self.copies_begun) = (Some(Box::new(copies)), self.copies_begun + 1);
        }
        self.stamp()
    }
}

impl Copies {
    fn new(shards: usize, changes: u64, budget: Arc<Budget>) -> Self {
        Self {
            shards: (0..shards).map(|_| Shard::default()).collect(),
            changes,
            writes: AtomicU64::new(0),
            written: (0..STRIPES).map(|_| AtomicU64::new(0)).collect(),
            oldest: 0,
            budget,
        }
    }

    /// The winner of a key at a time, if it has a copy.
    pub(super) fn find(&self, key: &[u8], hash: u64, at: TimestampUs) -> Option<&PackedRow> {
        let copy = self.copy(key, hash)?;
        (copy.from <= at && copy.is_valid.load(Ordering::Relaxed)).then_some(&copy.row)
    }

    /// Notes a write to a key, before the read point reaches it.
    pub(super) fn note_write(&self, key: &[u8], hash: u64) {
        let count = self.writes.fetch_add(1, Ordering::Release) + 1;
        if let Some(stripe) = self.stripe(hash) {
            stripe.store(count, Ordering::Relaxed);
        }
        if let Some(copy) = self.copy(key, hash) {
            copy.is_valid.store(false, Ordering::Relaxed);
        }
    }

    fn keep(&mut self, row: PackedRow, hash: u64, stamp: Stamp, from: TimestampUs) {
        if self.stripe(hash).is_none_or(|stripe| stripe.load(Ordering::Relaxed) > stamp.writes) {
            return;
        }
        let (tag, number) = (hash as u32, shard_number(hash, self.shards.len()));
        let Some(shard) = self.shards.get_mut(number) else { return };
        if let Ok(old) = shard.copies.find_entry(place(tag), |copy| copy.is_of(tag, row.key())) {
            let bytes = COPY_BYTES + old.remove().0.row.bytes();
            shard.bytes -= bytes;
            self.budget.remove_copies(bytes);
        }
        let bytes = COPY_BYTES + row.bytes();
        if self.budget.has_room_for_copies(bytes) {
            shard.bytes += bytes;
            self.budget.add_copies(bytes);
            let copy = RowCopy { tag, is_valid: AtomicBool::new(true), from, row };
            shard.copies.insert_unique(place(tag), copy, |copy| place(copy.tag));
        }
    }

    fn turn_over(&mut self) {
        let number = self.oldest;
        self.oldest = (number + 1) % self.shards.len();
        if let Some(Shard { copies, bytes }) = self.shards.get_mut(number).map(std::mem::take) {
            self.budget.remove_copies(bytes);
            self.budget.free(copies, bytes);
        }
    }

    fn copy(&self, key: &[u8], hash: u64) -> Option<&RowCopy> {
        let (tag, shard) = (hash as u32, self.shards.get(shard_number(hash, self.shards.len()))?);
        shard.copies.find(place(tag), |copy| copy.is_of(tag, key))
    }

    fn stripe(&self, hash: u64) -> Option<&AtomicU64> {
        self.written.get(hash as usize % STRIPES)
    }
}

impl Drop for Copies {
    fn drop(&mut self) {
        let bytes = self.shards.iter().map(|shard| shard.bytes).sum();
        self.budget.remove_copies(bytes);
        self.budget.free(std::mem::take(&mut self.shards), bytes);
    }
}

impl RowCopy {
    fn is_of(&self, tag: u32, key: &[u8]) -> bool {
        self.tag == tag && self.row.key() == key
    }
}

#[cfg(test)]
mod tests {
    use lineate_segment::Rank;
    use lineate_types::{BucketRanges, Withdrawals};

    use super::*;
    use crate::{api::CacheStats, row::RowHeader, table::coverage::Withdrawn};

    const NOW: TimestampUs = TimestampUs(20);

    fn row(key: u64) -> PackedRow {
        let time = TimestampUs(10);
        let rank = Rank { event_time: time, created_time: None, commit_time: time, ordinal: 0 };
        let key = &key.to_le_bytes();
        PackedRow::tombstone(&RowHeader { key, rank, is_undated: false, visible_at: time, deleted: true })
    }

    /// A table without ranges of its own. The hash of a key is its number.
    fn table(budget: &Arc<Budget>) -> HotRows {
        let mut table = HotRows::new(1, budget.clone());
        table.begin(None, BucketRanges::NONE);
        table
    }

    fn stamp(table: &mut HotRows) -> Stamp {
        table.begin_copies().expect("the table has begun")
    }

    fn keep(table: &mut HotRows, keys: impl IntoIterator<Item = u64>, stamp: Stamp) {
        table.keep_copies(keys.into_iter().map(|key| (row(key), key)), stamp, NOW);
    }

    fn has(table: &HotRows, key: u64, at: TimestampUs) -> bool {
        table.find(&key.to_le_bytes(), key, at) == CachedRow::Row(&row(key))
    }

    fn bytes(budget: &Budget) -> u64 {
        let mut stats = CacheStats::default();
        budget.count(&mut stats);
        stats.bytes
    }

    #[test]
    fn a_write_ends_the_copy_of_its_key_also_while_the_answer_is_under_way() {
        let mut table = table(&Arc::new(Budget::new(1 << 20)));
        let asked = stamp(&mut table);
        table.note_write(&1_u64.to_le_bytes(), 1);
        keep(&mut table, [1, 2, 3], asked);
        table.note_write(&2_u64.to_le_bytes(), 2);
        assert_eq!([1, 2, 3].map(|key| has(&table, key, NOW)), [false, false, true]);
        assert!(!has(&table, 3, TimestampUs(19)), "a row that was withdrawn since can have won then");
        let asked = stamp(&mut table);
        keep(&mut table, [1, 2], asked);
        assert_eq!([1, 2, 3].map(|key| has(&table, key, TimestampUs(21))), [true; 3]);
    }

    #[test]
    fn a_change_ends_all_copies_and_the_answers_that_are_under_way() {
        let withdraw: fn(&mut HotRows) =
            |table| table.withdraw(Withdrawn { rows: Withdrawals::default(), since: NOW });
        for change in [withdraw, |table| table.begin(None, BucketRanges::NONE), HotRows::drop_copies] {
            let budget = Arc::new(Budget::new(1 << 20));
            let mut table = table(&budget);
            let asked = stamp(&mut table);
            keep(&mut table, [1], asked);
            assert!(bytes(&budget) > 0);
            change(&mut table);
            stamp(&mut table);
            keep(&mut table, [2], asked);
            assert_eq!((has(&table, 1, NOW), has(&table, 2, NOW), bytes(&budget)), (false, false, 0));
        }
    }

    #[test]
    fn a_row_does_not_last_if_a_later_one_is_committed_or_if_it_may_be_erased() {
        let mut table = HotRows::new(1, Arc::new(Budget::new(1 << 20)));
        table.begin(None, BucketRanges::ALL);
        table.coverage.finish(|_| true, TimestampUs(0));
        table.offer(row(1), 1, None, TimestampUs(5));
        let key = &1_u64.to_le_bytes();
        assert!(table.is_lasting(key, 1, NOW, Some(&row(1))) && table.is_lasting(b"other", 2, NOW, None));
        assert!(!table.is_lasting(key, 1, NOW, None) && !table.is_lasting(key, 1, TimestampUs(9), None));
        table.coverage.note_lost_erasure();
        assert!(!table.is_lasting(key, 1, NOW, Some(&row(1))));
    }

    #[test]
    fn copies_leave_room_for_entries_and_make_way_for_newer_ones() {
        let budget = Arc::new(Budget::new(1 << 20));
        let mut table = table(&budget);
        let asked = stamp(&mut table);
        keep(&mut table, 0..20_000, asked);
        assert!(has(&table, 0, NOW) && !has(&table, 19_999, NOW));
        assert!((700_000..=786_432).contains(&bytes(&budget)) && budget.has_room(200_000));
        table.budget.add_entry(200_000);
        assert!(budget.are_copies_in_the_way());

        table.copies.as_mut().expect("copies").turn_over();
        keep(&mut table, [19_999], asked);
        assert!(!has(&table, 0, NOW) && has(&table, 19_999, NOW) && !budget.are_copies_in_the_way());
    }
}
