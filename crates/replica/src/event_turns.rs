//! Orders the writers of events that can move to another second key (`docs/design/windows.md#events-that-move`).
//!
//! Such a writer must know all versions that are before its own in the log. So it has the turn of its history from its last search for
//! them until its command is queued. All of this is only in the memory of the leader, and begins anew in each term.

use std::{
    collections::{BTreeMap, HashSet},
    hash::{BuildHasherDefault, Hasher},
    sync::Arc,
};

use lineate_types::{HistoryId, TimestampUs};
use tokio::sync::{Mutex, OwnedMutexGuard, RwLock};

/// A generation of recent events ends with the batch that brings it to this size.
const GENERATION_EVENTS: usize = 150_000;

/// The turns of all histories. Internal.
#[derive(Default)]
pub struct EventTurns {
    /// Pushes hold this for reading, and the definition of a copy for writing. It is true if such a definition may be in the log
    /// without being applied.
    pub has_new_copy: RwLock<bool>,
    histories: parking_lot::Mutex<BTreeMap<HistoryId, SharedEvents>>,
}

type SharedEvents = Arc<Mutex<Option<RecentEvents>>>;

/// The turn of one history. It has `None` if nothing is known of the earlier writes. Internal.
pub type EventTurn = OwnedMutexGuard<Option<RecentEvents>>;

/// Tells that most pushed events are new, without reading a run. Internal.
pub struct RecentEvents {
    /// The term in which this node has queued them.
    pub term: u64,
    /// The copies whose identities the hashes cover.
    pub copies: Vec<HistoryId>,
    /// Whether the commands of all forgotten events are applied.
    pub are_forgotten_applied: bool,
    /// The latest time of an event that neither generation has.
    latest_forgotten: Option<TimestampUs>,
    older: EventHashes,
    newer: EventHashes,
}

/// Where earlier versions of an event can be. Internal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlierVersions {
    /// There are none.
    Nowhere,
    /// Among the events that are too old to be remembered.
    Forgotten,
    /// Also in the same batch, or in a command that is not applied yet.
    Recent,
}

#[derive(Default)]
struct EventHashes {
    hashes: HashSet<u64, BuildHasherDefault<Prehashed>>,
    latest: Option<TimestampUs>,
}

/// Takes a number that is a hash already.
#[derive(Default)]
struct Prehashed(u64);

impl EventTurns {
    /// Waits for the turn of a history. Several must be taken in ascending order.
    pub async fn take(&self, history: HistoryId) -> EventTurn {
        let events = self.histories.lock().entry(history).or_default().clone();
        events.lock_owned().await
    }
}

impl RecentEvents {
    /// Begins when all earlier commands are applied, with the latest event time of the history.
    pub fn new(term: u64, copies: Vec<HistoryId>, latest: Option<TimestampUs>) -> Self {
        Self {
            term,
            copies,
            are_forgotten_applied: true,
            latest_forgotten: latest,
            older: EventHashes::default(),
            newer: EventHashes::default(),
        }
    }

    /// Forgets the older generation if the newer one is full.
    pub fn begin_batch(&mut self) {
        if self.newer.hashes.len() >= GENERATION_EVENTS {
            std::mem::swap(&mut self.older, &mut self.newer);
            self.latest_forgotten = self.latest_forgotten.max(self.newer.latest.take());
            self.newer.hashes.clear();
            self.are_forgotten_applied = false;
        }
    }

    /// Remembers an event by the hash of its key, time and id.
    #[inline]
    pub fn add(&mut self, hash: u64, event_time: TimestampUs) -> EarlierVersions {
        let time = Some(event_time);
        self.newer.latest = self.newer.latest.max(time);
        if !self.newer.hashes.insert(hash) || (time <= self.older.latest && self.older.hashes.contains(&hash))
        {
            EarlierVersions::Recent
        } else if time <= self.latest_forgotten {
            EarlierVersions::Forgotten
        } else {
            EarlierVersions::Nowhere
        }
    }
}

impl Hasher for Prehashed {
    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    #[inline]
    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_only_new_once_also_after_it_was_forgotten() {
        let mut recent = RecentEvents::new(1, Vec::new(), Some(TimestampUs(0)));
        let mut push = |number: usize| {
            recent.begin_batch();
            recent.add((number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15), TimestampUs(number as i64))
        };
        assert_eq!(push(0), EarlierVersions::Forgotten);
        for number in 1..=2 * GENERATION_EVENTS {
            assert_eq!(push(number), EarlierVersions::Nowhere);
        }
        assert_eq!(push(GENERATION_EVENTS - 1), EarlierVersions::Forgotten);
        assert_eq!(push(GENERATION_EVENTS), EarlierVersions::Recent);
        assert_eq!(push(2 * GENERATION_EVENTS), EarlierVersions::Recent);
        assert!(!recent.are_forgotten_applied);
    }
}
