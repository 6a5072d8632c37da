//! Verified tokens by their hashes, so that a lookup does not check a signature.

use std::{collections::HashMap, sync::Arc};

use lineate_types::{Hash, TimestampUs};
use parking_lot::RwLock;

use crate::{Identity, key_set::Validity};

/// The memory of the cache.
const CACHE_BYTES: usize = 32 * 1024 * 1024;
/// The memory of an entry and of a name, beside their texts.
const ENTRY_BYTES: usize = 256;
const NAME_BYTES: usize = 40;

#[derive(Default)]
pub(crate) struct Cache(RwLock<Entries>);

#[derive(Default)]
struct Entries {
    by_token: HashMap<Hash, Entry>,
    /// At least the memory of all entries.
    bytes: usize,
}

struct Entry {
    identity: Arc<Identity>,
    validity: Validity,
}

impl Cache {
    pub(crate) fn get(&self, token: Hash, now: TimestampUs) -> Option<Arc<Identity>> {
        self.0
            .read()
            .by_token
            .get(&token)
            .filter(|entry| entry.is_valid(now))
            .map(|entry| entry.identity.clone())
    }

    pub(crate) fn insert(&self, token: Hash, identity: Arc<Identity>, validity: Validity, now: TimestampUs) {
        let entry = Entry { identity, validity };
        let mut entries = self.0.write();
        if entries.bytes + entry.bytes() > CACHE_BYTES {
            entries.evict(now);
        }
        entries.bytes += entry.bytes();
        entries.by_token.insert(token, entry);
    }
}

impl Entries {
    /// Keeps valid entries up to half of the memory. The others cost one more check of a signature if they are used again.
    fn evict(&mut self, now: TimestampUs) {
        let mut bytes = 0;
        self.by_token.retain(|_, entry| {
            let is_kept = entry.is_valid(now) && bytes + entry.bytes() <= CACHE_BYTES / 2;
            if is_kept {
                bytes += entry.bytes();
            }
            is_kept
        });
        self.bytes = bytes;
    }
}

impl Entry {
    fn is_valid(&self, now: TimestampUs) -> bool {
        now < self.identity.expires && !self.validity.has_ended()
    }

    fn bytes(&self) -> usize {
        let groups: usize = self.identity.groups.iter().map(|group| NAME_BYTES + group.len()).sum();
        ENTRY_BYTES + self.identity.user.len() + groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_stays_within_its_memory_and_has_the_newest_token() {
        let (cache, now) = (Cache::default(), TimestampUs(0));
        let user = "u".repeat(CACHE_BYTES / 100);
        let identity = Arc::new(Identity { user, groups: Vec::new(), expires: TimestampUs(1) });
        for number in 0..=u8::MAX {
            let token = Hash::of(&[number]);
            cache.insert(token, identity.clone(), Validity::default(), now);
            assert!(cache.get(token, now).is_some());
            assert!(cache.0.read().by_token.len() < 100);
        }
    }
}
