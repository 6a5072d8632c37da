//! Tests of erasing the rows of entity keys.

use std::collections::BTreeSet;

use lineate_ledger::{
    Commitment, Record,
    record::{Erasure, Kind},
};
use lineate_segment::segment::SegmentInfo;
use lineate_state::{
    Refusal,
    command::{
        Command, DatasetErasure, ErasedSegment, FileDraft, HistoryErasure, RemainingRows, Reply,
        RowErasureStep, SpineDraft,
    },
    level::{Level, RaiseLevel},
    meta::RowsHash,
};
use lineate_types::{Hash, HistoryId, TimestampUs};

use crate::{
    host::{Host, STEP, hash, in_session, refusal, segment, write},
    stored::dataset,
};

const HISTORY: HistoryId = HistoryId(1);
/// The tag of the erased key.
const TAG: Hash = Hash::from_bytes([80; 32]);
const ORDER: Hash = Hash::from_bytes([81; 32]);

impl Host {
    fn erase(&mut self, step: RowErasureStep) -> Reply {
        self.apply(Command::EraseRows(step))
    }

    pub(crate) fn begin_erasure(&mut self) -> u64 {
        let reply = self.erase(RowErasureStep::Begin { keys: [(TAG, None)].into(), order: ORDER });
        let Reply::RowErasureBegun { erasure } = reply else { unreachable!("it should begin: {reply:?}") };
        self.erasures = Some(erasure);
        erasure
    }

    /// A step that replaces the first segment of a history, whose rows are those of the last load.
    pub(crate) fn history_erasure(
        &self,
        history: HistoryId,
        erasure: u64,
        outputs: &[SegmentInfo],
    ) -> HistoryErasure {
        let (_, load) = self.store.meta.loads().last().expect("a load");
        let (number, run) =
            self.store.rows.history(history).expect("has rows").sealed.iter().next().expect("one");
        let SegmentInfo { segment, key_index, rows, .. } = run.segment;
        let left: u64 = outputs.iter().map(|output| output.rows).sum();
        let hashes: Vec<Hash> =
            self.store.meta.hashes_of_rows(&load.record).expect("are read").into_iter().collect();
        HistoryErasure {
            erasure,
            history,
            inputs: vec![ErasedSegment { number: *number, segment, key_index }],
            outputs: outputs.to_vec(),
            records: [(load.record, rows - left)].into(),
            of_other_keys: None,
            rewritten: self.rewritten(&hashes),
            remaining: None,
            table: None,
        }
    }

    fn numbers(&self) -> Vec<u64> {
        self.store.rows.history(HISTORY).expect("had rows").sealed.keys().copied().collect()
    }

    fn last_erasure(&self) -> Erasure {
        let last = self.store.meta.ledger().entries_of(Kind::Erasure).last().expect("an erasure").record;
        match self.store.meta.ledger().record(&last).expect("is read") {
            Some(Record::Erasure(erasure)) => erasure,
            other => unreachable!("it is an erasure: {other:?}"),
        }
    }
}

#[test]
fn remaining_rows_have_one_hash_that_covers_no_erased_row() {
    let mut host = Host::new();
    host.load(1, &[1, 2, 3, 4, 5], false);
    let record = host.store.meta.loads().last().expect("a load").1.record;
    let remaining = |text: u8, rows| RemainingRows { record, text: hash(text), rows };
    // Each leaves one row less.
    let erase = |host: &mut Host, new: Option<RemainingRows>| {
        let (erasure, left) = (host.begin_erasure(), host.store.meta.remaining_rows(&record) - 1);
        let step = host.history_erasure(HISTORY, erasure, &[segment(1, 40 + 2 * left as u8, left)]);
        host.erase(RowErasureStep::History(HistoryErasure { remaining: new.map(|new| vec![new]), ..step }))
    };
    let rehash = |host: &mut Host, new| host.erase(RowErasureStep::Rehash(vec![new]));
    let state = |host: &mut Host| {
        host.restart();
        let meta = &host.store.meta;
        let is_kept = |text: &u8| meta.texts().blob_of(&hash(*text)).expect("is read").is_some();
        (meta.hash_of_rows(&record).expect("is read"), (60..70).filter(is_kept).collect::<Vec<u8>>())
    };
    let sealed = |text: u8| (RowsHash::Sealed(Commitment(hash(text))), vec![text]);

    assert!(refusal(erase(&mut host, Some(remaining(60, Some(4))))).to_string().contains("needs level 8"));
    assert_eq!(erase(&mut host, None), Reply::Done);
    assert!(refusal(rehash(&mut host, remaining(61, Some(4)))).to_string().contains("needs level 8"));
    assert_eq!(state(&mut host), (RowsHash::Erased, vec![]));

    let level = Level::REMAINING_ROWS;
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    // It was computed before the erasure.
    refusal(rehash(&mut host, remaining(62, Some(5))));
    assert_eq!(rehash(&mut host, remaining(63, Some(4))), Reply::Done);
    refusal(rehash(&mut host, remaining(64, Some(4))));
    assert_eq!(state(&mut host), sealed(63));

    refusal(erase(&mut host, Some(remaining(65, Some(4)))));
    assert_eq!(erase(&mut host, Some(remaining(66, Some(3)))), Reply::Done);
    assert_eq!(host.last_erasure().texts, [Commitment(hash(63))].into());
    assert_eq!(state(&mut host), sealed(66));

    assert_eq!(erase(&mut host, Some(remaining(67, None))), Reply::Done);
    refusal(rehash(&mut host, remaining(68, Some(2))));
    assert_eq!(state(&mut host), (RowsHash::Changed, vec![67]));
}

#[test]
fn an_erasure_replaces_segments_and_hashes_and_is_recorded() {
    for restarts in [false, true] {
        let mut host = Host::new();
        host.load(1, &[1, 2], false);
        let hashes = hash(3);
        assert!(host.store.meta.texts().blob_of(&hashes).expect("is read").is_some());
        let erasure = host.begin_erasure();
        let began = host.now();
        let step = host.history_erasure(HISTORY, erasure, &[segment(1, 40, 1)]);
        assert_eq!(host.erase(RowErasureStep::History(step)), Reply::Done);
        assert_eq!(host.numbers(), [1]);
        let record = host.last_erasure();
        assert_eq!((record.rows, record.order.map(|order| order.0)), (Some(1), Some(ORDER)));
        assert_eq!(record.texts.iter().map(|text| text.0).collect::<Vec<_>>(), [hashes]);
        assert_eq!(host.store.meta.texts().blob_of(&hashes).expect("is read"), None);

        // The rest of the segment goes. Its hashes were erased before, and its number is not used again.
        let step = host.history_erasure(HISTORY, erasure, &[]);
        assert!(step.rewritten.is_empty());
        assert_eq!(host.erase(RowErasureStep::History(step)), Reply::Done);
        assert_eq!((host.numbers(), host.last_erasure().texts.len()), (vec![], 0));
        for step in [RowErasureStep::HistoriesDone { erasure }, RowErasureStep::Finish { erasure }] {
            assert_eq!(host.erase(step), Reply::Done);
        }
        let finished = host.now();
        assert_eq!(host.erase(RowErasureStep::Finish { erasure }), Reply::Done, "again");
        if restarts {
            host.restart();
        }
        assert_eq!(host.store.meta.erased_at() as i64 * STEP, finished.0, "the log is truncated next");
        let erasures = host.store.rows.erasures();
        assert_eq!((erasures.begun(), erasures.changes(), erasures.unfinished().count()), (1, 2, 0));
        let key = erasures.key(&TAG).expect("stays known");
        assert_eq!((key.until, key.began), (began, began));
        host.load(1, &[3], false);
        assert_eq!(host.numbers(), [2]);
    }
}

/// The sender left out the rows of erased keys by an earlier state. So it must send others.
#[test]
fn rows_that_were_prepared_before_an_erasure_are_not_written() {
    let mut host = Host::new();
    host.apply(Command::OpenSession { resume: None });
    let erasure = host.begin_erasure();
    host.erasures = None;
    let position = in_session(1, 1, 1, 1);
    let rows = || write(1, &[("a", 1, 1)]);
    assert_eq!(refusal(host.apply_in(position, rows()).1), Refusal::RowsErased);
    assert_eq!(refusal(host.load(1, &[1], false)), Refusal::RowsErased);
    assert!(host.store.rows.history(HISTORY).is_none());
    host.erasures = Some(erasure);
    let (repeated, reply) = host.apply_in(position, rows());
    assert!(!repeated && matches!(reply, Reply::Written { rows: 1, .. }), "{reply:?}");
    assert!(matches!(host.load(1, &[1], false), Reply::Loaded { .. }));
    // The rows of a training set are those of one moment. It would have them after they are gone everywhere else.
    host.erase(RowErasureStep::HistoriesDone { erasure });
    assert_eq!(refusal(host.apply(Command::CreateDataset(dataset()))), Refusal::RowsErased);
    host.erasures = Some(host.store.rows.erasures().changes());
    assert!(matches!(host.apply(Command::CreateDataset(dataset())), Reply::Versioned { .. }));
}

#[test]
fn a_step_that_does_not_fit_the_segments_changes_nothing() {
    let mut host = Host::new();
    host.load(1, &[1, 2], false);
    let erasure = host.begin_erasure();
    let (size, right) =
        (host.store.meta.ledger().size(), host.history_erasure(HISTORY, erasure, &[segment(1, 40, 1)]));
    let input = right.inputs[0];
    let outdated = Refusal::SegmentsReplaced { history: HISTORY };
    for inputs in [
        vec![],
        vec![input, input],
        vec![ErasedSegment { number: 7, ..input }],
        vec![ErasedSegment { segment: hash(99), ..input }],
    ] {
        let step = HistoryErasure { inputs, ..right.clone() };
        assert_eq!(refusal(host.erase(RowErasureStep::History(step))), outdated);
    }
    let more = HistoryErasure { outputs: vec![segment(1, 40, 2)], ..right.clone() };
    let unread = HistoryErasure { rewritten: vec![], ..right };
    let refused = [more, unread].map(|step| refusal(host.erase(RowErasureStep::History(step))).to_string());
    assert!(refused[0].contains("cannot be erased"), "{refused:?}");
    assert_eq!(refused[1], Refusal::TextsChanged.to_string());
    assert_eq!((host.numbers(), host.store.meta.ledger().size()), (vec![0], size));
    let none = RowErasureStep::Begin { keys: [].into(), order: ORDER };
    assert!(refusal(host.erase(none)).to_string().contains("1 to"));
}

#[test]
fn a_training_set_gets_files_without_the_erased_rows() {
    let mut host = Host::new();
    host.apply(Command::CreateDataset(dataset()));
    let created = host.store.meta.datasets().next().expect("created").clone();
    let erasure = host.begin_erasure();
    let hashes: BTreeSet<Hash> = host.store.meta.hashes_of_rows(&created.record).expect("are read");
    assert_eq!(hashes, BTreeSet::from([hash(40), hash(45)]), "also those of the labels");
    let step = DatasetErasure {
        erasure,
        dataset: created.record,
        replaced: created.files().collect(),
        spine: SpineDraft { physical: hash(53), rows: 1, ..created.draft.spine.clone() },
        files: vec![FileDraft { physical: hash(54), bytes: 4, rows: 1 }],
        rewritten: host.rewritten(&hashes.into_iter().collect::<Vec<_>>()),
        download: None,
        remaining: None,
    };
    let outdated = DatasetErasure { replaced: [hash(1)].into(), ..step.clone() };
    assert_eq!(refusal(host.erase(RowErasureStep::Dataset(outdated))), Refusal::RowsErased);
    assert_eq!(host.erase(RowErasureStep::Dataset(step.clone())), Reply::Done);
    assert_eq!(refusal(host.erase(RowErasureStep::Dataset(step.clone()))), Refusal::RowsErased, "again");
    assert_eq!((host.last_erasure().about, host.last_erasure().rows), (created.record, Some(2)));
    for store in [&host.store, &host.restored()] {
        let dataset = store.meta.datasets().next().expect("stays");
        assert_eq!((dataset.record, dataset.draft.rows), (created.record, 1));
        assert!(dataset.files().eq([hash(54), hash(53)]));
        assert!(
            store.meta.hashes_of_rows(&created.record).expect("are read").is_empty()
                && dataset.draft.source.is_none()
        );
    }
    let removed = DatasetErasure { dataset: hash(1), ..step };
    assert_eq!(refusal(host.erase(RowErasureStep::Dataset(removed))), Refusal::RowsErased, "it is not there");
}

/// A restored store erases again what was erased after the backup. Only rows up to that time stay away.
#[test]
fn a_key_keeps_the_time_of_its_first_erasure_in_a_restored_store() {
    let mut host = Host::new();
    let keys = [(TAG, Some(TimestampUs(3)))].into();
    host.erase(RowErasureStep::Begin { keys, order: ORDER });
    let began = host.now();
    let key = *host.restored().rows.erasures().key(&TAG).expect("is erased");
    assert_eq!((key.until, key.began), (TimestampUs(3), began));
}
