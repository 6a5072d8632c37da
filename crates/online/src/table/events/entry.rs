//! The entry of one key in the table of a view of aggregates.

use std::sync::atomic::AtomicBool;

use lineate_aggregate::tree::EventTree;

use crate::table::budget::Share;

/// The approximate memory of an entry without its key and its events, including empty slots in the table.
const ENTRY_BYTES: usize = size_of::<Entry>() * 3 / 2;
/// An entry of this size takes about as long to read again as the smallest one with parts.
const LARGE_BYTES: usize = 192 * 1024;

pub(super) struct Entry {
    pub(super) key: Box<[u8]>,
    pub(super) hash: u64,
    /// Whether it was found since the last sweep.
    pub(super) is_used: AtomicBool,
    /// How many sweeps in a row have spared it, although it was not found.
    pub(super) spared: u8,
    pub(super) state: State,
    /// Whether its key is known to be large, although it has no tree that shows this.
    pub(super) is_known_large: bool,
    /// The reservation with which its events were read; 0 if they were only offered, or read with all keys.
    pub(super) since: u64,
    pub(super) tree: EventTree,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The events of the key are being read. The tree has those that are written meanwhile.
    Reading,
    /// The tree has all events of the key.
    Loaded,
    /// The tree is empty, and the next lookup reads the key. Without the entry, a table that has all keys would say that it has no events.
    Stale,
}

impl Entry {
    pub(super) fn new(key: &[u8], hash: u64, state: State, since: u64) -> Self {
        let is_used = AtomicBool::new(state == State::Reading);
        Self {
            key: key.into(),
            hash,
            is_used,
            spared: 0,
            state,
            is_known_large: false,
            since,
            tree: EventTree::default(),
        }
    }

    pub(super) fn make_stale(&mut self, budget: &mut Share) {
        let before = self.bytes();
        self.is_known_large = self.is_large();
        self.state = State::Stale;
        let tree = std::mem::take(&mut self.tree);
        budget.resize(before, self.bytes());
        budget.free(tree, before);
    }

    /// Whether it waits for the events that were read after a reservation.
    pub(super) fn is_read_by(&self, reservation: u64) -> bool {
        self.state == State::Reading && self.since <= reservation
    }

    pub(super) fn is_of(&self, key: &[u8], hash: u64) -> bool {
        self.hash == hash && *self.key == *key
    }

    /// Whether it takes long to read again. Others then make room for it, and eviction spares it for longer.
    pub(super) fn is_costly(&self) -> bool {
        self.tree.has_parts() || self.bytes() >= LARGE_BYTES
    }

    /// Whether its tree is costly, or will be once it is read. Lookups then wait for its reader, instead of each sweeping its events.
    pub(super) fn is_large(&self) -> bool {
        if self.state == State::Loaded { self.is_costly() } else { self.is_known_large }
    }

    pub(super) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.key.len() + self.tree.bytes()
    }
}

/// The memory of the entry of a key whose events are still to be read.
pub(crate) fn bytes_of_empty_entry(key: &[u8]) -> usize {
    ENTRY_BYTES + key.len() + EventTree::default().bytes()
}
