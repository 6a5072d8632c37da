//! Tests of the inputs that the record of a training set lists.

use std::collections::BTreeSet;

use lineate_ledger::{
    Record,
    graph::{At, WalkOptions},
};
use lineate_state::{
    RunNumber,
    command::{ColumnDraft, Command, CreateDataset, Reply, RunKey, Seal, SpineDraft},
};
use lineate_types::{Hash, HistoryId, NodeRef, limits};

use crate::host::{Host, segment};

const GROUP: u64 = limits::COLLECTION_MEMBERS as u64;

impl Host {
    /// Seals runs with one row each.
    fn seal(&mut self, history: u32, runs: std::ops::Range<u64>) {
        for number in runs {
            self.write(history, &[("a", number as i64, 1)]);
            self.apply(Command::Freeze(vec![HistoryId(history)]));
            let hashes = Hash::of(&[history.to_le_bytes().as_slice(), &number.to_le_bytes()].concat());
            let times = lineate_segment::segment::TimeRange { min: self.now(), max: self.now() };
            let commit = lineate_segment::segment::SegmentCommit::Column(times);
            let segment = lineate_segment::SegmentInfo { commit, ..segment(history, 1, 1) };
            let run = RunKey { history: HistoryId(history), run: RunNumber(number) };
            assert_eq!(self.apply(Command::Seal(Seal { run, segment, hashes, sources: None })), Reply::Done);
        }
    }

    fn create(&mut self, time_column: &str) -> Reply {
        let column = ColumnDraft { name: "t".into(), data_type: "timestamp".into() };
        let snapshot = self.now();
        self.apply(Command::CreateDataset(CreateDataset {
            project: "p".parse().expect("a name"),
            name: "d".parse().expect("a name"),
            service: "both".parse().expect("a name"),
            service_version: 1,
            mode: None,
            snapshot,
            spine: SpineDraft {
                physical: Hash::of(b"spine"),
                bytes: 1,
                rows: 0,
                time_column: time_column.into(),
                columns: 1,
                split: None,
                targets: None,
            },
            rows: 0,
            columns: vec![column],
            files: vec![],
            matches: vec![],
            hashes: Hash::of(b"hashes"),
            source: None,
            run: None,
            further_sources: None,
            parts: None,
            download: None,
            label_times: None,
        }))
    }

    /// Creates a training set. Returns the inputs that it lists, and the number of sealed runs behind them.
    fn inputs(&mut self) -> (BTreeSet<Hash>, usize) {
        assert!(matches!(self.create("t"), Reply::Versioned { .. }));
        let ledger = self.store.meta.ledger();
        let node: NodeRef = "dataset:d".parse().expect("a node");
        let id = ledger.graph().resolve(&node, None, At::Newest).expect("there").id;
        let dataset = match ledger.record(&id).expect("is read") {
            Some(Record::Dataset(dataset)) => Some(dataset),
            _ => None,
        };
        let mut seals = 0;
        let mut walk = ledger.graph().walk(id, &WalkOptions::default()).expect("walks");
        loop {
            seals += walk.nodes.iter().filter(|found| found.node.word() == "seal").count();
            let Some(cursor) = &walk.cursor else { break };
            walk = ledger.graph().resume(cursor, limits::TRACE_NODES).expect("walks");
        }
        (dataset.expect("a training set").inputs, seals)
    }
}

#[test]
fn later_training_sets_share_collections_of_inputs() {
    let mut host = Host::new();
    host.seal(1, 0..GROUP - 1);
    host.seal(2, 0..1);
    let (named, seals) = host.inputs();
    assert_eq!((named.len() as u64, seals as u64), (GROUP, GROUP), "as many as one collection: one by one");

    host.seal(1, GROUP - 1..GROUP + 10);
    let (named, seals) = host.inputs();
    assert_eq!(
        (named.len(), seals as u64),
        (3, GROUP + 11),
        "a full collection, the rest, and the run of the other"
    );

    host.seal(1, GROUP + 10..GROUP + 20);
    let (later, seals) = host.inputs();
    assert_eq!((later.len(), seals as u64), (3, GROUP + 21));
    assert_eq!(named.intersection(&later).count(), 2, "what is full or did not grow is the same record");

    let restored = host.restored();
    assert_eq!(restored.meta.ledger().tree().root(), host.store.meta.ledger().tree().root());
}

#[test]
fn collections_of_a_long_stream_are_nested_and_shared() {
    let mut host = Host::new();
    let runs = GROUP * GROUP;
    host.seal(1, 0..runs);
    let (named, seals) = host.inputs();
    assert_eq!((named.len() as u64, seals as u64), (GROUP, runs));

    host.seal(1, runs..runs + 1);
    let entries = host.store.meta.ledger().size();
    let (named, seals) = host.inputs();
    assert_eq!((named.len(), seals as u64), (2, runs + 1), "a collection of collections, and the last run");
    assert_eq!(host.store.meta.ledger().size(), entries + 2, "one new collection, and the training set");
}

#[test]
fn rejected_training_set_records_no_collection() {
    let mut host = Host::new();
    host.seal(1, 0..GROUP + 1);
    let before = host.store.meta.ledger().size();
    assert!(matches!(host.create("no such column"), Reply::Refused(_)));
    assert_eq!(host.store.meta.ledger().size(), before);
}
