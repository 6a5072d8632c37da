//! Rules out the large segments of a prediction log for ids that grow with time, so that their key indexes need not be open.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, OnceLock},
};

use lineate_segment::{key_index::KeyIndex, run::KeyRef};
use lineate_storage::blob::BlobStore;
use lineate_types::Hash;
use parking_lot::Mutex;

/// With so many entries, most are of segments that were compacted, and all are forgotten.
const ENTRIES: usize = 65_536;
/// The position of a UUID's version in its key.
const VERSION_POSITION: usize = 16;

/// The ids of a segment that a new id is compared with.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ComparedIds {
    /// Almost all random ids are greater than these, but none of them is equal.
    Version7,
    All,
}

/// An empty key if the index has no such id, and `None` if it was unreadable.
type GreatestId = Arc<OnceLock<Option<Vec<u8>>>>;

/// The greatest ids of key indexes, by their hash.
#[derive(Default)]
pub(super) struct GreatestIds(Mutex<BTreeMap<(Hash, ComparedIds), GreatestId>>);

/// The least id of each kind in a batch.
pub(super) struct LeastIds<'k>(BTreeMap<ComparedIds, &'k [u8]>);

impl<'k> LeastIds<'k> {
    pub(super) fn of(keys: &[KeyRef<'k>]) -> Self {
        let mut least: BTreeMap<ComparedIds, &'k [u8]> = BTreeMap::new();
        for key in keys {
            let compared = if is_version_7(key.bytes) { ComparedIds::Version7 } else { ComparedIds::All };
            if least.get(&compared).is_none_or(|known| key.bytes < *known) {
                least.insert(compared, key.bytes);
            }
        }
        Self(least)
    }
}

impl GreatestIds {
    /// Whether a key index may have an id of a batch. Blocks the first time. An unreadable index may, so the lookup repairs or reports it.
    pub(super) fn may_have(&self, blobs: &dyn BlobStore, index: &Hash, batch: &LeastIds<'_>) -> bool {
        batch.0.iter().any(|(compared, least)| {
            let entry = self.entry(*index, *compared);
            let greatest = entry.get_or_init(|| read_greatest(blobs, index, *compared).ok());
            greatest.as_deref().is_none_or(|greatest| *least <= greatest)
        })
    }

    fn entry(&self, index: Hash, compared: ComparedIds) -> GreatestId {
        let mut entries = self.0.lock();
        if entries.len() >= ENTRIES {
            entries.clear();
        }
        entries.entry((index, compared)).or_default().clone()
    }
}

/// The keys of the UUIDs of version 7 from 2005 to 2108: two bytes for a string (`docs/formats/key.md`), then the first two digits.
fn version_7_keys() -> Range<&'static [u8]> {
    b"\x01\x0301".as_slice()..b"\x01\x0304".as_slice()
}

fn is_version_7(key: &[u8]) -> bool {
    let keys = version_7_keys();
    key.get(VERSION_POSITION) == Some(&b'7') && keys.start <= key && key < keys.end
}

fn read_greatest(
    blobs: &dyn BlobStore,
    index: &Hash,
    compared: ComparedIds,
) -> lineate_segment::Result<Vec<u8>> {
    let index = KeyIndex::open(blobs, index)?;
    match compared {
        ComparedIds::Version7 => index.greatest_key(&version_7_keys(), is_version_7),
        // The first byte of each key is the version of its encoding.
        ComparedIds::All => index.greatest_key(&(b"".as_slice()..b"\xff".as_slice()), |_| true),
    }
}

#[cfg(test)]
mod tests {
    use lineate_segment::key_index::{KeyIndexWriter, SegmentChecksums};
    use lineate_storage::blob::MemBlobs;
    use lineate_types::{EntityKey, KeyValue};

    use super::*;

    fn id(start: &str, version: u8) -> EntityKey {
        let text = format!("{start}-0000-{version}000-8000-000000000000");
        EntityKey::encode(&[KeyValue::String(&text)]).unwrap()
    }

    #[test]
    fn an_index_with_random_ids_is_read_once_and_then_ruled_out_for_later_ids() {
        let stored = [id("01a00000", 7), id("01f00000", 4), id("f0000000", 4), id("e0000000", 7)];
        let mut sorted: Vec<KeyRef<'_>> = stored.iter().map(KeyRef::of).collect();
        sorted.sort_unstable();
        let blobs = MemBlobs::new();
        let mut writer = KeyIndexWriter::new(&blobs).unwrap();
        sorted.iter().for_each(|key| writer.push(*key, 1).unwrap());
        let mut checksums = SegmentChecksums::default();
        checksums.update(b"a segment");
        let index = writer.finish(checksums).unwrap().hash;

        let greatest = GreatestIds::default();
        let later = [id("01a00001", 7), id("f0000001", 4)];
        for key in sorted {
            assert!(greatest.may_have(&blobs, &index, &LeastIds::of(&[KeyRef::of(&later[0]), key])));
        }
        let batch = LeastIds::of(&[KeyRef::of(&later[0]), KeyRef::of(&later[1])]);
        let without_index = MemBlobs::new();
        assert!(!greatest.may_have(&without_index, &index, &batch));
        assert!(GreatestIds::default().may_have(&without_index, &index, &batch));
    }
}
