//! Orders the writers of events that can move to another second key (`docs/design/windows.md#events-that-move`).
//!
//! Such a writer must know all versions that are before its own in the log. So it has the turn of its history from its last search for
//! them until its command is queued. All of this is only in the memory of the leader, and begins anew in each term.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    hash::{BuildHasherDefault, Hasher},
    sync::Arc,
    time::Instant,
};

use lineate_state::catalog::watches::holds_rows_of;
use lineate_types::{HistoryId, Name, TimestampUs, ViewDefinition};
use tokio::sync::{Mutex, OwnedMutexGuard, RwLock};

use crate::queued_events::QueuedEvents;

/// The older generation of events is forgotten once the times of so many events in a row were not among its times.
const GENERATION_EVENTS: usize = 150_000;
/// It is also forgotten once the newer one has this size. With a further batch, that still fits into a table of 9 MiB.
const MAX_GENERATION_EVENTS: usize = 850_000;
/// The number of times in the future that are kept apart.
const FUTURE_TIMES: usize = 1_024;

/// The turns of all histories.
#[derive(Default)]
pub struct EventTurns {
    /// Pushes hold this for reading, and the definition of a copy for writing. It is true if such a definition may be in the log
    /// without being applied.
    pub has_new_copy: RwLock<bool>,
    histories: parking_lot::Mutex<BTreeMap<HistoryId, SharedEvents>>,
    /// When the ids of a push to a history may next be sampled.
    pub next_samples: parking_lot::Mutex<BTreeMap<HistoryId, Instant>>,
    /// By project and view.
    of_views: parking_lot::Mutex<BTreeMap<(Name, String), ViewLocks>>,
}

/// Writers of a view hold this for reading until their command is queued. The withdrawal of a file holds it for writing from its last
/// check until its command is answered. All take it after their turns, and before storing texts.
pub type CommitLock = Arc<RwLock<()>>;

/// What all versions of a view share with its held rows.
type ViewLocks = (CommitLock, Arc<Mutex<QueuedEvents>>);

type SharedEvents = Arc<Mutex<Option<RecentEvents>>>;

/// The turn of one history. It has `None` if nothing is known of the earlier writes.
pub type EventTurn = OwnedMutexGuard<Option<RecentEvents>>;

/// Tells that most pushed events are new, without reading a run.
pub struct RecentEvents {
    /// The term in which this node has queued them.
    pub term: u64,
    /// The copies whose identities the hashes cover.
    pub copies: Vec<HistoryId>,
    /// Whether the commands of all forgotten events are applied.
    pub are_forgotten_applied: bool,
    /// The times of the events that neither generation has.
    forgotten: EventTimeCover,
    older: EventHashes,
    newer: EventHashes,
    /// The size of the newer generation when it last got an event among the times of the older one.
    last_overlap: usize,
}

/// Covers some event times: all up to the latest one, and single times in the future. So an event with a wrong year does not cover
/// the present.
#[derive(Default)]
pub struct EventTimeCover {
    latest: Option<TimestampUs>,
    future: BTreeSet<TimestampUs>,
}

/// Where earlier versions of an event can be.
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
    times: EventTimeCover,
}

/// Takes a number that is a hash already.
#[derive(Default)]
struct Prehashed(u64);

impl EventTurns {
    /// Returns the lock that all versions of a view share with its held rows.
    pub fn commit_lock(&self, view: &ViewDefinition) -> CommitLock {
        self.locks_of(view).0
    }

    pub(crate) fn queued_events(&self, view: &ViewDefinition) -> Arc<Mutex<QueuedEvents>> {
        self.locks_of(view).1
    }

    fn locks_of(&self, view: &ViewDefinition) -> ViewLocks {
        let name = holds_rows_of(view).unwrap_or(view.name.as_str());
        self.of_views.lock().entry((view.project.clone(), name.to_owned())).or_default().clone()
    }

    /// Waits for the turn of a history. Several must be taken in ascending order.
    pub async fn take(&self, history: HistoryId) -> EventTurn {
        let events = self.histories.lock().entry(history).or_default().clone();
        events.lock_owned().await
    }
}

impl EventTimeCover {
    /// Adds a time, which is in the future if it is after `present`.
    #[inline]
    pub fn add(&mut self, time: TimestampUs, present: TimestampUs) {
        if time > present && Some(time) > self.latest && self.future.len() < FUTURE_TIMES {
            self.future.insert(time);
        } else {
            self.add_up_to(time);
        }
    }

    /// Adds a time and all before it.
    #[inline]
    pub fn add_up_to(&mut self, time: TimestampUs) {
        self.latest = self.latest.max(Some(time));
    }

    /// Whether it covers a time and all before it.
    #[inline]
    pub fn covers_up_to(&self, time: TimestampUs) -> bool {
        Some(time) <= self.latest
    }

    #[inline]
    fn covers(&self, time: TimestampUs) -> bool {
        self.covers_up_to(time) || (Some(&time) <= self.future.last() && self.future.contains(&time))
    }

    fn merge(&mut self, other: Self) {
        self.latest = self.latest.max(other.latest);
        self.future.extend(other.future);
        while self.future.len() > FUTURE_TIMES {
            self.latest = self.latest.max(self.future.pop_first());
        }
    }
}

impl RecentEvents {
    /// Begins when all earlier commands are applied, with the event times of the history.
    pub fn new(term: u64, copies: Vec<HistoryId>, stored: EventTimeCover) -> Self {
        Self {
            term,
            copies,
            are_forgotten_applied: true,
            forgotten: stored,
            older: EventHashes::default(),
            newer: EventHashes::default(),
            last_overlap: 0,
        }
    }

    /// Forgets the older generation, unless events still arrive among its times and there is room to keep it.
    pub fn begin_batch(&mut self) {
        if self.newer.hashes.len() >= MAX_GENERATION_EVENTS.min(self.last_overlap + GENERATION_EVENTS) {
            std::mem::swap(&mut self.older, &mut self.newer);
            self.forgotten.merge(std::mem::take(&mut self.newer.times));
            self.newer.hashes.clear();
            self.last_overlap = 0;
            self.are_forgotten_applied = false;
        }
    }

    /// Notes that a load with events up to a time is about to be queued.
    pub fn add_load(&mut self, latest: TimestampUs) {
        self.forgotten.add_up_to(latest);
        self.are_forgotten_applied = false;
    }

    /// Remembers an event by the hash of its key, time and id.
    #[inline]
    pub fn add(&mut self, hash: u64, event_time: TimestampUs, present: TimestampUs) -> EarlierVersions {
        self.newer.times.add(event_time, present);
        let overlaps = self.older.times.covers(event_time);
        if !self.newer.hashes.insert(hash) || (overlaps && self.older.hashes.contains(&hash)) {
            return EarlierVersions::Recent;
        }
        if self.forgotten.covers(event_time) {
            return EarlierVersions::Forgotten;
        }
        if overlaps {
            self.last_overlap = self.newer.hashes.len();
        }
        EarlierVersions::Nowhere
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

    const PRESENT: usize = 1 << 30;

    fn push_at(recent: &mut RecentEvents, id: usize, time: usize) -> EarlierVersions {
        let hash = (id as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        recent.begin_batch();
        recent.add(hash, TimestampUs(time as i64), TimestampUs(PRESENT as i64))
    }

    #[test]
    fn events_stay_new_out_of_order_and_after_one_in_the_future() {
        let mut recent = RecentEvents::new(1, Vec::new(), EventTimeCover::default());
        assert_eq!(push_at(&mut recent, 0, 2 * PRESENT), EarlierVersions::Nowhere);
        for id in 1..5 * GENERATION_EVENTS {
            let time = id + (id % 2) * 2 * GENERATION_EVENTS;
            assert_eq!(push_at(&mut recent, id, time), EarlierVersions::Nowhere);
        }
        assert_eq!(push_at(&mut recent, 0, 2 * PRESENT), EarlierVersions::Forgotten);
    }

    #[test]
    fn times_in_the_future_stay_covered_if_they_are_too_many() {
        let times: Vec<TimestampUs> = (1..4 * FUTURE_TIMES as i64).map(TimestampUs).collect();
        let mut all = EventTimeCover::default();
        for some in times.chunks(FUTURE_TIMES + 10) {
            let mut cover = EventTimeCover::default();
            for time in some {
                cover.add(*time, TimestampUs(0));
            }
            all.merge(cover);
        }
        assert!(all.future.len() <= FUTURE_TIMES && times.iter().all(|time| all.covers(*time)));
    }

    #[test]
    fn an_event_is_only_new_once_also_after_it_was_forgotten() {
        let mut stored = EventTimeCover::default();
        stored.add_up_to(TimestampUs(0));
        let mut recent = RecentEvents::new(1, Vec::new(), stored);
        let mut push = |number: usize| push_at(&mut recent, number, number);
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
