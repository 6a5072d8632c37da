//! Finds out whether writes have outdated a release while it was prepared.

use std::{
    cell::Cell,
    collections::HashSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use lineate_replica::{Replica, Result};
use lineate_segment::{Rank, run::KeyRef};
use lineate_types::{TimestampUs, limits};

use super::{HeldRows, columns::History, steps};

/// The most keys and times that a set tells apart.
const MAX_ENTRIES: usize = 7_000_000;

/// The keys and event times of held rows. It may contain others, too: if it is full, it contains all.
#[derive(Default)]
pub struct ReadSet(HashSet<u64>);

impl ReadSet {
    pub(super) fn insert(&mut self, key: KeyRef<'_>, rank: &Rank) {
        self.add([hash(key, rank)]);
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.add(other.0);
    }

    pub(super) fn contains(&self, key: KeyRef<'_>, rank: &Rank) -> bool {
        self.0.len() >= MAX_ENTRIES || self.0.contains(&hash(key, rank))
    }

    /// Counts the rows with these keys and times that the view or its held rows got after one commit time, up to another. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn written(
        &self,
        replica: &Replica,
        held: &HeldRows,
        after: TimestampUs,
        up_to: TimestampUs,
    ) -> Result<u64> {
        let count = Cell::new(0);
        let note = |key: KeyRef<'_>, rank: &Rank| {
            count.set(count.get() + u64::from(self.contains(key, rank)));
            false
        };
        for known in held.of_held.iter().chain(&held.of_view) {
            let new = History::open(replica, known.view.clone(), Vec::new(), after, up_to)?;
            for buckets in steps(0..limits::BUCKETS, &[], std::slice::from_ref(&new))? {
                new.read(buckets, None, |_| false, note, |_, _| Ok(()))?;
            }
        }
        Ok(count.get())
    }

    fn add(&mut self, hashes: impl IntoIterator<Item = u64>) {
        for hash in hashes {
            if self.0.len() < MAX_ENTRIES {
                self.0.insert(hash);
            }
        }
    }
}

fn hash(key: KeyRef<'_>, rank: &Rank) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((key.bytes, rank.event_time.0))
}
