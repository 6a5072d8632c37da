//! Tests of the index of erasable texts, with commitments in memory and in spill files.

use std::collections::{BTreeMap, BTreeSet};

use lineate_storage::{
    blob::MemBlobs,
    kv::{KvBatch, MemKv, OrderedKv},
};
use lineate_types::Hash;
use proptest::{collection::vec, prelude::*};

use super::{SpillFile, SpillWriter, Texts, spill::FILE_TEXTS};
use crate::command::{RewrittenBlob, TextBlob};

const TREE: &str = "store";

/// A third of these hashes begin alike.
fn hash(number: u8) -> Hash {
    let mut bytes = [number % 3; 32];
    bytes[31] = number;
    Hash::from_bytes(bytes)
}

/// Hashes that ascend with their numbers.
fn numbered(number: usize) -> Hash {
    let mut bytes = [0; 32];
    bytes[..4].copy_from_slice(&(number as u32).to_be_bytes());
    Hash::from_bytes(bytes)
}

/// Writes all commitments that are in memory to a file.
fn spill(texts: &Texts) -> SpillFile {
    let writer = SpillWriter::of(texts, texts.count_in_memory).expect("there are as many");
    writer.finish(&MemBlobs::new()).expect("is written")
}

/// Makes the same change as a command that adds a text to a blob, that is rejected, or that erases a text.
fn change(texts: &mut Texts, text: Hash, blob: Hash, erases: bool) -> KvBatch {
    let (mut batch, target) = (KvBatch::new(), TextBlob { blob, texts: 6 });
    let changed = match texts.blob_of(&text).expect("is read") {
        None => texts.reference(target, [text], &mut batch),
        Some(old) if erases => {
            let rewritten = RewrittenBlob { blob: old, referenced: 0, replacement: Some(target) };
            texts.rewrite(&[rewritten], &BTreeSet::from([text]), &mut batch)
        }
        Some(old) => texts.unreference(old, &[text], &mut batch),
    };
    changed.expect("is read");
    batch
}

proptest! {
    #[test]
    fn spilling_and_restarting_change_no_answer_and_no_pair(
        changes in vec((0..6_u8, 0..5_u8, any::<bool>(), 0..5_u8), 0..40),
    ) {
        let (mut plain, mut spilling, kv) = (Texts::default(), Texts::default(), MemKv::default());
        let mut expected: BTreeMap<Hash, Hash> = BTreeMap::new();
        let mut written = None;
        for (text, blob, erases, then) in changes {
            let (text, blob) = (hash(text), hash(blob));
            match expected.remove(&text) {
                None => expected.extend([(text, blob)]),
                Some(old) if erases => {
                    expected.values_mut().filter(|known| **known == old).for_each(|known| *known = blob);
                }
                Some(_) => {}
            }
            let batch = change(&mut spilling, text, blob, erases);
            prop_assert_eq!(&batch, &change(&mut plain, text, blob, erases));
            kv.apply(TREE, batch).expect("stores");
            // Blobs can change between writing a file and using it.
            match then {
                0 => spilling = Texts::restore(&kv, TREE, &MemBlobs::new()).expect("restores"),
                1 => written = Some(spill(&spilling)),
                2 | 3 => written.take().into_iter().for_each(|file| spilling.use_file(file)),
                _ => {}
            }
            for text in (0..6).map(hash) {
                prop_assert_eq!(spilling.blob_of(&text).expect("is read"), expected.get(&text).copied());
            }
            prop_assert!(spilling.blobs().eq(plain.blobs()));
            prop_assert_eq!(spilling.count_in_memory, spilling.in_memory.values().map(Vec::len).sum::<usize>());
        }
    }
}

#[test]
fn a_start_spills_commitments_unless_the_disk_is_full() {
    const PER_BLOB: usize = 1_024;
    let (kv, count) = (MemKv::default(), FILE_TEXTS + PER_BLOB);
    let mut batch = KvBatch::new();
    for first in (0..count).step_by(PER_BLOB) {
        let blob = TextBlob { blob: numbered(first), texts: PER_BLOB as u32 };
        let commitments = (first..first + PER_BLOB).map(numbered);
        Texts::default().reference(blob, commitments, &mut batch).expect("reads nothing");
    }
    kv.apply(TREE, batch).expect("stores");
    for (is_full, in_memory) in [(false, PER_BLOB), (true, count)] {
        let files = MemBlobs::new();
        files.set_full(is_full);
        let texts = Texts::restore(&kv, TREE, &files).expect("restores");
        assert_eq!(texts.count_in_memory, in_memory);
        for text in [0, PER_BLOB + 1, FILE_TEXTS - 1, count - 1] {
            let blob = numbered(text - text % PER_BLOB);
            assert_eq!(texts.blob_of(&numbered(text)).expect("is read"), Some(blob));
        }
        assert_eq!(texts.blob_of(&numbered(count)).expect("is read"), None);
    }
}

#[test]
fn commitments_that_cannot_be_read_are_corrupt() {
    let mut texts = Texts::default();
    change(&mut texts, hash(1), hash(2), false);
    change(&mut texts, hash(3), hash(2), false);
    let file = spill(&texts);
    texts.use_file(file);
    // Other bytes than those that were written, and more than the file has.
    for referenced in [1, 3] {
        texts.blobs.get_mut(&hash(2)).expect("is there").referenced = referenced;
        assert!(matches!(texts.blob_of(&hash(1)), Err(crate::Error::Corrupt { .. })));
    }
}
