//! Tests of removing the rows that are older than their view keeps them.

use lineate_ledger::Record;
use lineate_segment::segment::{SegmentCommit, SegmentInfo, TimeRange};
use lineate_state::{
    Refusal,
    command::{Command, RemoveOldRows, Reply},
    level::{Level, RaiseLevel},
};
use lineate_types::{HistoryId, TimestampUs, ViewId};
use serde_json::json;

use crate::host::{Host, hash, load, refusal, segment};

/// The view `short` and its history.
const VIEW: u32 = 3;

/// A store whose view `short` keeps rows for 2 microseconds.
fn short_lived() -> Host {
    let mut host = Host::new();
    let view = json!({
        "name": "short", "entity": "thing", "event_time": "at", "ttl": "1us", "retention": "2us",
        "features": [{"name": "x", "type": "int64"}]
    });
    host.define(json!({"project": "p", "views": [view]}), vec![]);
    host
}

fn between(min: i64, max: i64) -> TimeRange {
    TimeRange { min: TimestampUs(min), max: TimestampUs(max) }
}

/// Loads files with a row each as a segment with these event times.
fn load_rows(host: &mut Host, files: &[u8], event_times: TimeRange) {
    let Command::Load(mut rows) = load(VIEW, files, false) else { unreachable!("it is a load") };
    rows.segments[0].event_times = event_times;
    let reply = host.apply(Command::Load(rows));
    assert!(matches!(reply, Reply::Loaded { .. }), "{reply:?}");
}

fn remove_old(before: i64, inputs: &[u64], outputs: &[SegmentInfo]) -> Command {
    Command::RemoveOldRows(RemoveOldRows {
        history: HistoryId(VIEW),
        before: TimestampUs(before),
        inputs: inputs.to_vec(),
        outputs: outputs.to_vec(),
        note: hash(70),
        table: None,
    })
}

/// The numbers of the segments in the manifest.
fn numbers(host: &Host) -> Vec<u64> {
    let history = host.store.rows.history(HistoryId(VIEW)).expect("had rows");
    history.sealed.keys().copied().collect()
}

#[test]
fn removed_rows_are_recorded_and_their_numbers_are_not_reused() {
    for restarts in [false, true] {
        let mut host = short_lived();
        load_rows(&mut host, &[1, 2], between(1, 30));
        load_rows(&mut host, &[3], between(2, 3));
        let commit = SegmentCommit::Column(between(10, 10));
        let left = SegmentInfo { event_times: between(30, 30), commit, ..segment(VIEW, 40, 1) };
        let reply = host.apply(remove_old(20, &[0, 1], &[left]));
        let Reply::Recorded { record } = reply else { panic!("{reply:?}") };
        assert_eq!(numbers(&host), [2]);
        {
            let meta = &host.store.meta;
            let Some(Record::Assertion(assertion)) = meta.ledger().record(&record).expect("is read") else {
                panic!("no record")
            };
            assert_eq!(assertion.predicate.as_str(), "retention");
            assert_eq!(Some(assertion.about), meta.view_record(ViewId(VIEW)));
            assert_eq!(meta.catalog().views().count(), 3, "the view is still there");
        }
        // Nothing is left now.
        let reply = host.apply(remove_old(35, &[2], &[]));
        assert!(matches!(reply, Reply::Recorded { .. }), "{reply:?}");
        assert_eq!(numbers(&host), [0_u64; 0]);
        if restarts {
            host.restart();
        }
        let removal = host.store.rows.history(HistoryId(VIEW)).and_then(|history| history.removal);
        assert_eq!(removal.map(|removal| removal.before), Some(TimestampUs(35)));
        load_rows(&mut host, &[4], between(90, 90));
        assert_eq!(numbers(&host), [3]);
    }
}

#[test]
fn a_load_is_no_input_once_all_its_rows_are_removed() {
    let level = Level::AGEING;
    let raise = Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() });
    for is_upgraded in [false, true] {
        let mut host = short_lived();
        if !is_upgraded {
            host.apply(raise.clone());
        }
        load_rows(&mut host, &[1], between(2, 3));
        load_rows(&mut host, &[2], between(30, 30));
        // This old row has come during the removal, and stays.
        load_rows(&mut host, &[3], between(4, 4));
        let earlier = host.now();
        assert!(matches!(host.apply(remove_old(20, &[0], &[])), Reply::Recorded { .. }));
        host.apply(raise.clone());
        for meta in [&host.store.meta, &host.restored().meta] {
            for (snapshot, gone) in [(earlier, 0), (host.now(), 1)] {
                let expected: std::collections::BTreeSet<_> =
                    meta.loads().skip(gone).map(|(_, load)| load.record).collect();
                assert_eq!(
                    meta.records_of_read_rows(ViewId(VIEW), snapshot).expect("a view"),
                    Some(expected)
                );
            }
        }
    }
}

/// If a tombstone could be removed alone, an earlier row that it deletes would be returned again.
#[test]
fn rows_are_only_removed_with_all_earlier_ones() {
    let mut host = short_lived();
    load_rows(&mut host, &[1], between(5, 5));
    load_rows(&mut host, &[2], between(6, 6));
    let outdated = Refusal::SegmentsReplaced { history: HistoryId(VIEW) };
    for inputs in [&[1][..], &[1, 0], &[0, 1, 1], &[2], &[]] {
        assert_eq!(refusal(host.apply(remove_old(20, inputs, &[]))), outdated, "{inputs:?}");
    }
    let kept = SegmentInfo { event_times: between(6, 30), ..segment(VIEW, 40, 1) };
    let refused = refusal(host.apply(remove_old(20, &[0, 1], &[kept])));
    assert!(refused.to_string().contains("cannot be removed"), "{refused}");
    host.write(VIEW, &[("a", 7, 7)]);
    load_rows(&mut host, &[3], between(8, 8));
    let refused = refusal(host.apply(remove_old(20, &[0, 1, 2], &[])));
    assert_eq!(refused, outdated, "an old row in memory was written before the last load");
    assert_eq!(numbers(&host), [0, 1, 2]);
}

#[test]
fn rows_that_arrive_late_do_not_keep_others_from_being_removed() {
    let mut host = short_lived();
    load_rows(&mut host, &[1], between(5, 5));
    let first = host.now();
    // Both come after the removal was planned.
    host.write(VIEW, &[("a", 7, 7)]);
    load_rows(&mut host, &[2], between(6, 6));
    assert!(matches!(host.apply(remove_old(20, &[0], &[])), Reply::Recorded { .. }));
    assert_eq!(numbers(&host), [1]);
    for store in [&host.store, &host.restored()] {
        let history = store.rows.history(HistoryId(VIEW)).expect("has rows");
        assert_eq!(history.removal.map(|removal| removal.up_to), Some(first));
        assert!(history.open.is_some());
    }
    let outdated = Refusal::SegmentsReplaced { history: HistoryId(VIEW) };
    assert_eq!(refusal(host.apply(remove_old(20, &[1], &[]))), outdated, "the row in memory is earlier");
}

#[test]
fn rows_that_the_view_keeps_are_not_removed() {
    let mut host = short_lived();
    load_rows(&mut host, &[1], between(5, 5));
    host.write(VIEW, &[("a", 1_000, 1)]);
    let now = host.now().0;
    let refused = refusal(host.apply(remove_old(now + 9, &[0], &[])));
    assert!(refused.to_string().contains("its view keeps them"), "{refused}");
    assert_eq!(numbers(&host), [0]);
    // New rows in memory do not matter.
    assert!(matches!(host.apply(remove_old(now, &[0], &[])), Reply::Recorded { .. }));
    assert_eq!(numbers(&host), [0_u64; 0]);
}
