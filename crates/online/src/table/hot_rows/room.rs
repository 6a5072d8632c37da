//! Which keys get an entry, and which lose it.
//!
//! A table that lacks keys cannot simply give one an entry for a written row: the key may have a higher row in a segment. So the table
//! knows the latest event time of all that it lacks. After expired keys were evicted, every live row is later than that.

use std::sync::atomic::Ordering;

use lineate_types::{Bucket, DurationUs, TimestampUs, limits};

use super::{ENTRY_BYTES, Entry, HotRows, place, shard_number, shard_of};
use crate::{
    row::{HEADER, PackedRow, RowLayout},
    table::{
        eviction::{shrink, sweep},
        key_rows::{KEPT, KeyRows, Winner},
    },
};

/// The least time between two searches of a shard for expired keys.
const EXPIRY_PAUSE: DurationUs = DurationUs(10_000_000);

/// What eviction knows about a shard.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShardState {
    /// The slot at which it continues.
    hand: usize,
    /// No key has only earlier event times.
    oldest: TimestampUs,
    /// When it may be searched for expired keys again.
    next_expiry: TimestampUs,
}

/// For each range of buckets, an event time below which a row changes nothing in a table that lacks keys.
pub(crate) type Floors = [TimestampUs; limits::BUCKET_RANGES as usize];

impl ShardState {
    pub(super) const EMPTY: Self = Self { hand: 0, oldest: TimestampUs::MAX, next_expiry: TimestampUs::MIN };
}

impl HotRows {
    /// The number of entries.
    pub(crate) fn entries(&self) -> usize {
        self.budget.entries()
    }

    /// Their size.
    pub(in crate::table) fn bytes(&self) -> usize {
        self.budget.bytes()
    }

    /// A key with a row that is not deleted takes more memory than this.
    pub(crate) fn least_key_bytes(layout: &RowLayout) -> usize {
        ENTRY_BYTES + HEADER + layout.cell_bytes()
    }

    pub(in crate::table) fn set_ttl(&mut self, ttl: Option<DurationUs>) {
        self.ttl = ttl;
    }

    /// Rows with an earlier event time have expired in every version that services read.
    pub(crate) fn expired_before(&self, now: TimestampUs) -> TimestampUs {
        self.ttl.map_or(TimestampUs::MIN, |ttl| now.saturating_sub(ttl))
    }

    /// Whether some of the rows that the table has refused or dropped have not expired.
    pub(in crate::table) fn may_lack_live_rows(&self, now: TimestampUs) -> bool {
        self.lacks_up_to() > self.expired_before(now)
    }

    /// Notes that rows up to an event time are left out.
    pub(crate) fn lacks(&self, event_time: TimestampUs) {
        self.lacks_up_to.fetch_max(event_time.0, Ordering::Relaxed);
    }

    /// Notes that there is no room for the keys of some rows up to an event time.
    pub(crate) fn refuse(&mut self, event_time: TimestampUs) {
        self.lacks(event_time);
        self.coverage.lacks_keys();
    }

    /// Whether there is nothing to merge rows into, and no room for them.
    pub(crate) fn is_full_and_empty(&self) -> bool {
        !self.coverage.is_complete() && self.entries() == 0 && !self.budget.has_room(Self::KEY_BYTES)
    }

    /// The floors of the keys that have no entry now; `None` if any row gives such a key one.
    pub(crate) fn floors_without_entry(&self) -> Option<Floors> {
        let floor = self.lacks_up_to().saturating_add(DurationUs(1));
        (!self.coverage.is_complete()).then_some([floor; _])
    }

    /// Lowers floors to those of the entries of a shard, for rows of the change with a clock that are merged at `now`.
    pub(crate) fn lower_floors(&self, floors: &mut Floors, shard: usize, change: u64, now: TimestampUs) {
        for entry in self.shards.get(shard).into_iter().flatten().filter(|entry| entry.since < change) {
            let floor = match entry.rows.at(now.saturating_sub(KEPT)) {
                Winner::Row(row) => row.event_time(),
                Winner::Nothing | Winner::Unknown => TimestampUs::MIN,
            };
            if let Some(of_range) = floors.get_mut(usize::from(Bucket::of_key(entry.rows.key()).range().0)) {
                *of_range = floor.min(*of_range);
            }
        }
    }

    /// Evicts entries of a shard that were not found since its hand last passed them, until `wanted` bytes are free. Returns whether the
    /// hand has reached the end.
    pub(in crate::table) fn sweep(&mut self, shard: usize, wanted: usize) -> bool {
        let Some((shard, state)) = self.shards.get_mut(shard).zip(self.states.get_mut(shard)) else {
            return true;
        };
        let evicts = |entry: &mut Entry| (!std::mem::take(entry.is_used.get_mut())).then(|| entry.bytes());
        let swept = sweep(shard, &mut state.hand, wanted, evicts, |entry| place(entry.tag));
        swept.entries.iter().for_each(|entry| self.note_evicted(entry));
        swept.is_at_end
    }

    /// A shard that is worth searching for expired keys.
    pub(in crate::table) fn shard_with_expired(&self, now: TimestampUs) -> Option<usize> {
        let expired_before = now.saturating_sub(self.ttl?);
        let due = self.states.iter().enumerate().filter(|(_, state)| state.next_expiry <= now);
        let (shard, state) = due.min_by_key(|(_, state)| state.oldest)?;
        (state.oldest < expired_before).then_some(shard)
    }

    /// Evicts the keys of a shard whose rows have expired, except those that are looked up.
    pub(in crate::table) fn evict_expired(&mut self, shard: usize, now: TimestampUs) {
        let expired_before = self.expired_before(now);
        let Some((shard, state)) = self.shards.get_mut(shard).zip(self.states.get_mut(shard)) else { return };
        (state.oldest, state.next_expiry) = (TimestampUs::MAX, now.saturating_add(EXPIRY_PAUSE));
        let is_evicted = |entry: &mut Entry| {
            if !entry.is_loaded || entry.rows.is_nothing() {
                return false;
            }
            let event_time = entry.rows.latest_event();
            let is_evicted = event_time < expired_before && !std::mem::take(entry.is_used.get_mut());
            if !is_evicted {
                state.oldest = state.oldest.min(event_time);
            }
            is_evicted
        };
        let evicted: Vec<Entry> = shard.extract_if(is_evicted).collect();
        shrink(shard, |entry| place(entry.tag));
        evicted.iter().for_each(|entry| self.note_evicted(entry));
    }

    /// Drops the rows of a shard that were removed because they were too old, and the keys that only had such rows.
    pub(crate) fn drop_removed(&mut self, shard: usize) {
        let Self { shards, coverage, budget, .. } = self;
        let Some(shard) = shards.get_mut(shard) else { return };
        shard.retain(|entry| {
            let before = entry.bytes();
            entry.rows.retain(|row| !coverage.is_gone(row));
            budget.resize(before, entry.bytes());
            // An entry that was read may stand for withdrawn rows, which earlier read points still see.
            let is_kept = !entry.rows.is_nothing() || entry.since > 0;
            if !is_kept {
                budget.remove_entries(1, entry.bytes());
            }
            is_kept
        });
        shrink(shard, |entry| place(entry.tag));
    }

    /// Whether a key of the ranges of the table gets an entry for a row, if there is room.
    pub(super) fn takes_new_key(&self, event_time: TimestampUs, now: TimestampUs) -> bool {
        if self.coverage.is_complete() {
            return true;
        }
        if !self.coverage.has_begun() || event_time <= self.lacks_up_to() {
            return false;
        }
        let is_live = event_time >= self.expired_before(now);
        if !is_live {
            self.lacks(event_time);
        }
        is_live
    }

    /// Adds the first row of a key, if the table takes it.
    pub(super) fn insert(&mut self, row: PackedRow, hash: u64, now: TimestampUs) {
        let event_time = row.event_time();
        // The ranges may have changed since the caller looked.
        if !self.coverage.ranges().has_key(row.key()) || !self.takes_new_key(event_time, now) {
            return;
        }
        let entry = Entry::new(hash as u32, KeyRows::new(row, self.coverage.is_complete()), true, 0);
        if !self.budget.has_room(entry.bytes()) {
            return self.refuse(event_time);
        }
        self.budget.add_entry(entry.bytes());
        shard_of(&mut self.shards, hash).insert_unique(place(entry.tag), entry, |entry| place(entry.tag));
        self.note_event_time(hash, event_time);
    }

    /// Notes the latest event time of a key.
    pub(super) fn note_event_time(&mut self, hash: u64, event_time: TimestampUs) {
        if let Some(state) = self.states.get_mut(shard_number(hash, self.shards.len())) {
            state.oldest = state.oldest.min(event_time);
        }
    }

    /// Notes that an entry was taken out to make room.
    pub(super) fn note_evicted(&mut self, entry: &Entry) {
        self.budget.evict(1, entry.bytes());
        self.lacks(entry.rows.latest_event());
        if !entry.is_loaded {
            self.lacks(self.unread_up_to);
        }
        self.coverage.lacks_keys();
    }

    fn lacks_up_to(&self) -> TimestampUs {
        TimestampUs(self.lacks_up_to.load(Ordering::Relaxed))
    }
}
