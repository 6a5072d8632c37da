//! Tests checkpoints and rebuilds, with failing disks.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use lineate_consensus::core::{Committed, Group, founding};
use lineate_storage::{
    blob::{BlobFault, BlobInfo, BlobStore, MemBlobs},
    kv::{KvBatch, KvFault, MemKv, OrderedKv},
    log::{GroupBatch, HardState, LogBatch, LogEntry, MemLog, RaftLog},
};
use lineate_types::{ErrorKind, GroupId, HasKind};
use proptest::prelude::*;

use super::*;

const GROUP: GroupId = GroupId::STORE;

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

/// All pairs of the state, without its position.
fn content(kv: &dyn OrderedKv) -> Pairs {
    let mut pairs = Pairs::new();
    let scanned = kv.scan(TREE, &[], &mut |key, value| {
        pairs.insert(key.to_vec(), value.to_vec());
        Ok(())
    });
    scanned.expect("scans");
    pairs.remove(APPLIED);
    pairs
}

/// The length of the longest log in these tests.
const ENTRIES: u64 = 100;

/// The positions of a log with empty entries.
static POSITIONS: LazyLock<Vec<LogPosition>> = LazyLock::new(|| positions(Bytes::new()));

fn positions(data: Bytes) -> Vec<LogPosition> {
    let founded = Arc::new(MemLog::new());
    founded.append(&LogBatch::of(founding(GROUP, &[1]))).expect("appends");
    let mut at = open(founded, LogPosition::NOTHING).position();
    let mut positions = vec![at];
    for index in 2..=ENTRIES {
        at = at.after(&Committed { index, term: 1, data: data.clone(), command: None });
        positions.push(at);
    }
    positions
}

fn position(index: u64) -> LogPosition {
    POSITIONS[index as usize - 1]
}

fn open(log: Arc<MemLog>, applied: LogPosition) -> Group {
    Group::open(log, GROUP, 1, applied, &lineate_consensus::Options::default()).expect("opens")
}

/// A log that has the entries up to `last` and is truncated up to `cut`.
fn log_cut_at(cut: u64, last: u64, checkpoint: BlobInfo) -> MemLog {
    let log = Arc::new(MemLog::new());
    log.append(&LogBatch::of(founding(GROUP, &[1]))).expect("appends");
    let entry = |index| LogEntry { index, term: 1, payload: Bytes::new() };
    let entries = |range: std::ops::RangeInclusive<u64>| GroupBatch {
        entries: range.map(entry).collect(),
        hard_state: Some(HardState { term: 1, vote: 0, commit: last }),
        ..GroupBatch::new(GROUP)
    };
    log.append(&LogBatch::of(entries(2..=last))).expect("appends");
    let mut group = open(log.clone(), position(cut));
    let place = group.cut_place().expect("can be cut");
    log.append(&LogBatch::of(group.cut(place, checkpoint).expect("is cut"))).expect("appends");
    log.crash()
}

/// A state of a thousand pairs at entry 50, and its checkpoint.
fn checkpointed() -> (MemKv, Arc<dyn BlobStore>, BlobInfo) {
    let kv = Arc::new(MemKv::new());
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let mut state = StoredState::open(kv.clone(), blobs.clone()).expect("opens");
    let mut batch = KvBatch::new();
    for key in 0..1_000_u16 {
        batch.put([b"k", &key.to_be_bytes()[..]].concat(), vec![(key % 251) as u8; 600]);
    }
    state.apply(batch, position(50)).expect("applies");
    let blob = state.write_checkpoint().expect("is written");
    assert_eq!((state.position(), kv.unsynced()), (position(50), 0), "the state survives up to the cut");
    drop(state);
    (Arc::into_inner(kv).expect("is not shared"), blobs, blob)
}

#[test]
fn a_matching_state_is_not_rebuilt() {
    let (kv, blobs, blob) = checkpointed();
    let log = log_cut_at(50, 60, blob);
    let before = content(&kv);
    blobs.delete(&blob.hash).expect("deletes");
    rebuild_if_needed(&log, &kv, blobs.as_ref()).expect("nothing to do");
    assert_eq!(content(&kv), before);
    let empty = rebuild_if_needed(&MemLog::new(), &MemKv::new(), blobs.as_ref()).expect("nothing to do");
    assert!(empty.is_none(), "a log that was not founded");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn an_interrupted_rebuild_is_repeated_from_scratch(
        behind in any::<bool>(), calls in 0_usize..12, keep in 0_usize..12, fault in any::<bool>(),
    ) {
        let (whole, blobs, blob) = checkpointed();
        let log = log_cut_at(50, 60, blob);
        let mut kv = MemKv::new();
        if behind {
            let mut batch = KvBatch::new();
            batch.put(*b"left over", *b"from long ago").put(APPLIED, encode_position(position(7)));
            kv.apply(TREE, batch).expect("applies");
            kv.sync().expect("syncs");
        }
        if fault {
            kv.inject(vec![KvFault::None; calls].into_iter().chain([KvFault::Fails]));
        }
        let first = rebuild_if_needed(&log, &kv, blobs.as_ref());
        kv = kv.crash(keep);
        if first.is_ok() {
            prop_assert_eq!(stored_position(&kv).ok(), Some(position(50)));
        }
        rebuild_if_needed(&log, &kv, blobs.as_ref()).expect("rebuilds");
        prop_assert_eq!(stored_position(&kv).ok(), Some(position(50)));
        prop_assert_eq!(content(&kv), content(&whole));
    }
}

/// A state that was produced by another log.
fn foreign(index: u64) -> MemKv {
    let kv = MemKv::new();
    let mut batch = KvBatch::new();
    let elsewhere = positions(Bytes::from_static(&[1, 3, 0, 0, 0, 0, 0, 0, 0, 0]));
    batch.put(*b"made", *b"by others").put(APPLIED, encode_position(elsewhere[index as usize - 1]));
    kv.apply(TREE, batch).expect("applies");
    kv
}

#[test]
fn a_state_of_another_log_is_rebuilt_despite_equal_index_and_term() {
    let (whole, blobs, blob) = checkpointed();
    for at in [50, 55, 60] {
        let (kv, log) = (foreign(at), log_cut_at(50, 60, blob));
        rebuild_if_needed(&log, &kv, blobs.as_ref()).expect("rebuilds");
        assert_eq!(stored_position(&kv).expect("stands somewhere"), position(50));
        assert_eq!(content(&kv), content(&whole));
    }
    // Without a checkpoint, the state is rebuilt from the log alone.
    let kv = foreign(55);
    let log = MemLog::new();
    log.append(&LogBatch::of(founding(GROUP, &[1]))).expect("appends");
    let entry = |index| LogEntry { index, term: 1, payload: Bytes::new() };
    let entries = GroupBatch { entries: (2..=60).map(entry).collect(), ..GroupBatch::new(GROUP) };
    log.append(&LogBatch::of(entries)).expect("appends");
    rebuild_if_needed(&log, &kv, blobs.as_ref()).expect("is cleared");
    assert_eq!(stored_position(&kv).expect("stands nowhere"), LogPosition::NOTHING);
    assert_eq!((content(&kv), kv.unsynced()), (Pairs::new(), 0));
}

#[test]
fn a_checkpoint_of_another_log_is_rejected() {
    let blobs: Arc<dyn BlobStore> = Arc::new(MemBlobs::new());
    let state = StoredState::open(Arc::new(foreign(50)), blobs.clone()).expect("opens");
    let blob = state.write_checkpoint().expect("is written");
    let log = log_cut_at(50, 60, blob);
    let kv = MemKv::new();
    let error = rebuild_if_needed(&log, &kv, blobs.as_ref()).expect_err("is refused");
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    let text = error.to_string();
    assert!(text.contains(&blob.hash.to_string()) && text.contains("did not produce it"), "{text}");
    assert_eq!(stored_position(&kv).expect("stands nowhere"), LogPosition::NOTHING);
}

#[test]
fn a_failed_checkpoint_leaves_the_state_usable() {
    let blobs = Arc::new(MemBlobs::new());
    let mut state = StoredState::open(Arc::new(MemKv::new()), blobs.clone()).expect("opens");
    state.apply(KvBatch::new(), position(2)).expect("applies");
    blobs.inject([BlobFault::Full]);
    state.write_checkpoint().expect_err("the disk is full");
    state.apply(KvBatch::new(), position(3)).expect("applies");
    state.write_checkpoint().expect("is written");
}
