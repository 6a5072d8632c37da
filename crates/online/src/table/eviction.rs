//! Makes room in the tables: first by evicting expired keys, then with the CLOCK algorithm.
//!
//! One hand passes over the first shard of every table, then over the second, and so on. So it meets each entry once in a round, and
//! tables lose memory in proportion to what they have and do not use.

use std::sync::atomic::Ordering;

use hashbrown::HashTable;
use lineate_types::{DurationUs, TimestampUs};

use super::{HotTable, Table, budget::Share};

/// The rounds of the hand that an entry can survive without a lookup, if it takes long to read again.
pub(super) const SPARED_ROUNDS: u8 = 3;
/// Of so many costly misses in a full cache, one gets its tree. Building that takes several times as long as answering without it.
/// It is a prime, so that keys which are looked up in turn also take turns here.
const MISSES_FOR_A_TREE: u64 = 7;
/// The most shards that one write searches for room.
const SHARDS_AT_ONCE: usize = 4;
/// The pause after a search that found no expired keys.
const EXPIRY_PAUSE: DurationUs = DurationUs(1_000_000);

/// What the hand has taken from a shard.
pub(super) struct Swept<E> {
    pub(super) entries: Vec<E>,
    pub(super) bytes: usize,
    /// Whether it has passed the last slot.
    pub(super) is_at_end: bool,
}

/// The memory of a tree that is being built outside its table. It counts against the cache until this is dropped.
pub(crate) struct Loan(Share);

impl HotTable {
    /// A loan of no memory yet.
    pub(crate) fn lend(&self) -> Loan {
        Loan(Share::of(self.budget.clone()))
    }

    /// Makes room for a tree that has grown to so many bytes. Returns false if there will never be.
    pub(crate) fn grow_loan(&self, Loan(lent): &mut Loan, bytes: usize, now: TimestampUs) -> bool {
        let before = lent.bytes();
        let fits = bytes <= self.budget.largest_tree()
            && self.evict_for(bytes.saturating_sub(before), usize::MAX, now);
        if fits {
            lent.resize(before, bytes);
        }
        fits
    }

    /// Counts the miss of a large key whose events must all stay rows of so many bytes. Returns whether the key gets a tree.
    ///
    /// A key that is often asked for soon gets one. The others are mostly answered from disk, and so do not evict each other in turn.
    pub(crate) fn admits_tree(&self, bytes: usize) -> bool {
        let has_turn =
            || self.costly_misses.fetch_add(1, Ordering::Relaxed).is_multiple_of(MISSES_FOR_A_TREE);
        self.budget.missing(bytes) == 0 || (bytes <= self.budget.largest_tree() && has_turn())
    }

    /// Makes room for new entries that take so many bytes together, or at least for some of them.
    pub(crate) fn make_room_for_entries(&self, bytes: usize, now: TimestampUs) {
        self.make_room(bytes.min(self.budget.largest()), now);
    }

    /// Evicts entries that were not looked up recently, until there is room. Returns false if there will never be.
    pub(crate) fn make_room(&self, bytes: usize, now: TimestampUs) -> bool {
        self.budget.may_hold(bytes) && self.evict_for(bytes, usize::MAX, now)
    }

    /// Like [`Self::make_room`], for events, which may take most of the memory.
    pub(crate) fn make_room_for_events(&self, bytes: usize, now: TimestampUs) -> bool {
        bytes <= self.budget.largest_tree() && self.evict_for(bytes, usize::MAX, now)
    }

    /// Makes room for entries that grow. It takes a bounded time, so some memory may be missing until the next call.
    pub(crate) fn make_room_to_grow(&self, bytes: usize, now: TimestampUs) {
        self.evict_for(bytes, SHARDS_AT_ONCE, now);
    }

    /// Drops all copies of the rows of other nodes, if entries have grown into their memory.
    pub(super) fn drop_copies_in_the_way(&self) {
        if self.budget.are_copies_in_the_way() {
            self.histories().iter().for_each(|history| history.write().drop_copies());
        }
    }

    /// Evicts the expired keys of a few shards, as long as there is no room.
    pub(super) fn evict_expired(&self, bytes: usize, now: TimestampUs) {
        if now.0 < self.next_expiry.load(Ordering::Relaxed) {
            return;
        }
        let mut swept = 0;
        for history in self.histories() {
            loop {
                if swept == SHARDS_AT_ONCE || self.budget.missing(bytes) == 0 {
                    return;
                }
                let Some(shard) = history.read().shard_with_expired(now) else { break };
                history.write().evict_expired(shard, now);
                swept += 1;
            }
        }
        self.next_expiry.store(now.saturating_add(EXPIRY_PAUSE).0, Ordering::Relaxed);
    }

    /// Evicts entries until there is room, or until the hand has passed some shards.
    fn evict_for(&self, bytes: usize, most_shards: usize, now: TimestampUs) -> bool {
        self.drop_copies_in_the_way();
        let missing = || self.budget.missing(bytes);
        if missing() == 0 {
            return true;
        }
        self.evict_expired(bytes, now);
        let tables = self.tables();
        // The hand may be in the middle of a round, and the next one may only find entries that were used.
        let rounds = usize::from(SPARED_ROUNDS) + 3;
        for _ in 0..most_shards.min(rounds * self.shards).saturating_mul(tables.len()) {
            let mut hand = self.hand.lock();
            if missing() == 0 {
                break;
            }
            let shard = *hand / tables.len() % self.shards;
            let is_at_end = match tables.get(*hand % tables.len()) {
                Some(Table::Rows(history)) => history.write().sweep(shard, missing()),
                Some(Table::Events(table)) => table.write().sweep(shard, missing()),
                None => true,
            };
            *hand = hand.wrapping_add(usize::from(is_at_end));
        }
        missing() == 0
    }
}

/// Moves the hand of a shard on until `wanted` bytes are taken. `evicts` returns the size of an entry that is to go.
pub(super) fn sweep<E>(
    shard: &mut HashTable<E>,
    hand: &mut usize,
    wanted: usize,
    mut evicts: impl FnMut(&mut E) -> Option<usize>,
    hash: impl Fn(&E) -> u64,
) -> Swept<E> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    while bytes < wanted && *hand < shard.num_buckets() {
        if let Ok(mut slot) = shard.get_bucket_entry(*hand)
            && let Some(size) = evicts(slot.get_mut())
        {
            entries.push(slot.remove().0);
            bytes += size;
        }
        *hand += 1;
    }
    let is_at_end = *hand >= shard.num_buckets();
    if is_at_end {
        *hand = 0;
        shrink(shard, hash);
    }
    Swept { entries, bytes, is_at_end }
}

/// Frees the slots of a shard that is mostly empty. The budget only counts those of entries.
pub(super) fn shrink<E>(shard: &mut HashTable<E>, hash: impl Fn(&E) -> u64) {
    if shard.len() < shard.num_buckets() / 4 {
        shard.shrink_to_fit(hash);
    }
}
