//! What the earlier batches of a file had, so that the winner among the versions of an event does not depend on where a batch ends.

use std::{
    collections::HashSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

/// The events that a set tells apart. They take about 18 MB.
const MAX_EVENTS: usize = 1 << 20;

/// The events in the batches of one file that were dated so far. Internal.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct EarlierBatches {
    /// Those with a row that states a later created time than the delay.
    pub(super) stated: EventSet,
    /// Those with a row that got the current time.
    pub(super) dated: EventSet,
}

/// A bounded set of events. Once it is full, it may have any event.
#[derive(Debug, Default)]
pub(super) struct EventSet {
    hashes: HashSet<u64>,
}

impl EventSet {
    pub(super) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.hashes.len() >= MAX_EVENTS
    }

    pub(super) fn insert(&mut self, event: &[u8]) {
        if !self.is_full() {
            self.hashes.insert(hash_of(event));
        }
    }

    pub(super) fn may_have(&self, event: &[u8]) -> bool {
        self.is_full() || self.hashes.contains(&hash_of(event))
    }
}

fn hash_of(event: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(event)
}
