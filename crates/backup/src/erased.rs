//! What was erased from a store. Backups list it, so that no older one brings it back.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::SecondKey;
use lineate_state::rows::{Exclusion, WaitingKey};
use lineate_types::{Hash, TimestampUs};

/// What was ever erased from a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Erased {
    /// The commitments to texts.
    pub texts: BTreeSet<Hash>,
    /// The tags of the entity keys whose rows were erased, with the times of their last erasures.
    pub keys: BTreeMap<Hash, TimestampUs>,
    /// The second keys by which events were found, if any rows were erased.
    pub second_keys: Vec<SecondKey>,
    /// The keys that waited for a sweep.
    pub waiting_keys: BTreeSet<WaitingKey>,
    /// The last state of each key that was ever to be erased for good, by its tag.
    pub exclusions: BTreeMap<Hash, Exclusion>,
}

impl Erased {
    /// Adds the state of a key, unless a later one is listed.
    pub fn add_exclusion(&mut self, exclusion: Exclusion) {
        if self.exclusions.get(&exclusion.tag).is_none_or(|known| known.changed < exclusion.changed) {
            self.exclusions.insert(exclusion.tag, exclusion);
        }
    }

    /// Merges in another list.
    pub fn extend(&mut self, other: &Self) {
        self.texts.extend(&other.texts);
        self.waiting_keys.extend(other.waiting_keys.iter().cloned());
        for (tag, time) in &other.keys {
            let known = self.keys.entry(*tag).or_insert(*time);
            *known = (*time).max(*known);
        }
        other.exclusions.values().for_each(|exclusion| self.add_exclusion(exclusion.clone()));
        for key in &other.second_keys {
            if !self.second_keys.contains(key) {
                self.second_keys.push(key.clone());
            }
        }
    }
}
