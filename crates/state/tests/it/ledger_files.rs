//! Ledger files: the state is the same, whether its records are in files or not.

use std::cell::RefCell;

use lineate_ledger::{
    Record,
    graph::{Direction, WalkOptions},
    record::{Input, InputRole, Kind, PreviousLog, RunState},
};
use lineate_state::{
    Error, Store,
    command::{Command, Promote, RegisterModel, Remove, Reply, RowErasureStep, RunEventDraft, StartRun},
    meta::{LedgerFileWriter, Meta, begin_new_log, stored_files},
};
use lineate_storage::{blob::BlobStore, kv::OrderedKv};
use lineate_types::{ErrorKind, HasKind, Hash, HistoryId, NodeRef};

use crate::{
    host::{Host, TREE, blobs, hash, name},
    runs::{recorded, start},
};

/// Files of 16 entries, the smallest ones.
const LEVEL: u8 = 4;

/// A ledger with records of most kinds: files, runs with their events and outputs, a model whose alias was removed, and an erasure.
fn host() -> Host {
    let mut host = Host::new();
    host.load(1, &[1, 2], false);
    let source = host.store.meta.ledger().entries().find(|entry| entry.kind.as_str() == "source");
    let mut last = source.expect("was loaded").record;
    for uuid in 1..12 {
        let inputs = [Input { record: last, role: InputRole::Input }].into();
        let run = recorded(host.apply(Command::StartRun(StartRun { inputs, ..start("import", uuid) })));
        let (state, outputs) = (Some(RunState::Completed), [last].into());
        let event = RunEventDraft { state, outputs, ..RunEventDraft::of(run) };
        last = recorded(host.apply(Command::RecordRunEvent(event)));
    }
    host.apply(Command::RegisterModel(RegisterModel {
        project: name("p"),
        name: name("m"),
        datasets: vec![],
        run: [99; 16],
        code: Some(hash(7)),
        parameters: Default::default(),
        metrics: Default::default(),
        artifact: None,
        made_by: None,
        foreign: None,
    }));
    let promote =
        Promote { project: name("p"), model: name("m"), version: 1, alias: name("best"), foreign: None };
    host.apply(Command::Promote(promote));
    let alias = host.store.meta.last_promotion(&name("p"), &name("m"), &name("best")).expect("is there");
    let (records, note) = ([alias].into(), hash(8));
    let remove = Remove { project: name("p"), records, note, histories: Default::default(), rows_only: None };
    host.apply(Command::Remove(remove));
    host
}

/// Moves the oldest records to the next file. Returns false if there are too few.
fn write_file(host: &mut Host) -> bool {
    let stored = host.store.meta.ledger().size();
    let Some(mut writer) = LedgerFileWriter::begin(host.store.meta.ledger(), stored, LEVEL) else {
        return false;
    };
    while !writer.advance(host.store.meta.ledger()) {}
    let new = writer.finish(&host.files).expect("is written");
    host.kv.apply(TREE, new.changes()).expect("is stored");
    host.store.meta.use_ledger_file(new, blobs(&host.files)).expect("opens");
    true
}

/// Everything that readers can see of a ledger.
fn visible(Store { meta, .. }: &Store) -> Vec<String> {
    let ledger = meta.ledger();
    let mut seen = vec![format!("{} {:?} {}", ledger.tree().root(), ledger.log_id(), ledger.removed())];
    for entry in ledger.entries() {
        let id = entry.record;
        let record = ledger.record(&id).expect("is read").expect("is there");
        let walks = Direction::ALL.map(|direction| {
            let options = WalkOptions { direction, agents: true, ..WalkOptions::default() };
            ledger.graph().walk(id, &options).expect("walks")
        });
        let proof = ledger.tree().prove_inclusion(entry.seq, ledger.size()).expect("is proved");
        let about = (ledger.last_of_run(&id), ledger.removed_at(&id), meta.texts_of(&id).expect("are read"));
        seen.push(format!("{entry:?} {record:?} {walks:?} {:?} {about:?}", proof.path));
    }
    for node in ["model:m", "model:m@best", "run:import@v3", "run:import"] {
        let node: NodeRef = node.parse().expect("a node");
        seen.push(format!("{:?}", meta.resolve(&node)));
    }
    seen.push(format!("{:?}", ledger.run_of_uuid(&[3; 16])));
    seen
}

#[test]
fn nothing_changes_when_records_move_to_files() {
    let mut host = host();
    let before = visible(&host.store);
    let count = host.store.meta.ledger().size() as usize >> LEVEL;
    for files in 1..=count {
        assert!(write_file(&mut host));
        assert_eq!(visible(&host.store), before, "{files} files");
        assert_eq!(visible(&host.restored()), before, "{files} files, restored");
        assert_eq!(stored_files(&host.kv, TREE).expect("are stored").len(), files);
    }
    assert!(!write_file(&mut host), "the last entries stay in memory");
    host.restart();
    let again = host.apply(Command::StartRun(start("import", 50)));
    let record = host.store.meta.ledger().record(&recorded(again)).expect("is read");
    assert!(matches!(record, Some(Record::Run(_))), "the store works on");
}

#[test]
fn a_run_in_a_file_is_not_small() {
    let mut host = host();
    let run = host.store.meta.ledger().run_of_uuid(&[1; 16]).expect("is there");
    let last = host.store.meta.ledger().last_of_run(&run).expect("is a run");
    assert!(host.store.meta.is_small_run(last));
    while write_file(&mut host) {}
    assert!(!host.store.meta.is_small_run(last));
}

#[test]
fn all_nodes_write_the_same_files() {
    let (mut early, mut late) = (Host::new(), host());
    early.load(1, &[1, 2], false);
    while early.store.meta.ledger().size() < 1 << LEVEL {
        let uuid = early.store.meta.ledger().size() as u8;
        early.apply(Command::StartRun(start("import", uuid)));
    }
    let mut much_later = Host::new();
    much_later.load(1, &[1, 2], false);
    for uuid in much_later.store.meta.ledger().size() as u8..200 {
        much_later.apply(Command::StartRun(start("import", uuid)));
    }
    assert!(write_file(&mut early) && write_file(&mut much_later) && write_file(&mut late));
    let first = |host: &Host| host.store.meta.ledger().files().next().map(|file| file.blob);
    assert_eq!(first(&early), first(&much_later));
    assert_ne!(first(&early), first(&late), "its entries are others");
}

#[test]
fn a_damaged_file_is_an_error_until_it_is_replaced() {
    let mut host = host();
    assert!(write_file(&mut host));
    let file = host.store.meta.ledger().files().next().expect("is there").blob;
    let intact = host.files.read(&file).expect("is read");
    assert!(host.files.flip(&file, 0));
    assert_eq!(restore_error(&host), Some(ErrorKind::Corrupt), "the index");
    assert!(host.files.lose(&file));
    assert_eq!(restore_error(&host), Some(ErrorKind::Corrupt), "it is missing");
    host.files.put(&intact).expect("is written");
    host.restart();

    // The last bytes belong to a record.
    assert!(host.files.flip(&file, intact.len() - 1));
    host.restart();
    let ledger = host.store.meta.ledger();
    let last = ledger.entry_at((1 << LEVEL) - 1).expect("is there");
    assert!(matches!(ledger.record_of(&last), Err(Error::Corrupt { .. })));
    assert!(ledger.record_of(&ledger.entry_at(0).expect("is there")).is_ok(), "others can be read");
    host.files.put(&intact).expect("is replaced");
    assert!(ledger.record_of(&last).is_ok());
}

#[test]
fn a_damaged_record_is_not_left_out_of_what_was_erased() {
    // The load has the last record of the first file.
    let with_load_after = |runs: u8| {
        let mut host = Host::new();
        (0..runs).for_each(|uuid| drop(host.apply(Command::StartRun(start("import", uuid)))));
        host.load(1, &[1], false);
        let last = host.store.meta.ledger().entry_at((1 << LEVEL) - 1)?;
        (last.kind == Kind::Load).then_some(host)
    };
    let mut host = (0..16).find_map(with_load_after).expect("the load comes later with each run");
    let erasure = host.begin_erasure();
    let order = host.store.rows.erasures().get(erasure).expect("has begun").order;
    let step = host.history_erasure(HistoryId(1), erasure, &[]);
    assert_eq!(host.apply(Command::EraseRows(RowErasureStep::History(step))), Reply::Done);
    assert!(write_file(&mut host));
    let erased = host.store.meta.erased_by(&order).expect("are read");
    assert_eq!(erased.iter().map(|(_, _, rows)| *rows).collect::<Vec<_>>(), [1]);

    let file = host.store.meta.ledger().files().next().expect("is there").blob;
    let bytes = host.files.read(&file).expect("is read").len();
    assert!(host.files.flip(&file, bytes - 1));
    host.restart();
    let error = host.store.meta.erased_by(&order).expect_err("the record of the load is damaged");
    assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
}

fn restore_error(host: &Host) -> Option<ErrorKind> {
    let restored = Meta::restore(&host.kv, TREE, &blobs(&host.files));
    restored.err().map(|error| error.kind())
}

#[test]
fn a_new_log_has_the_records_of_files() {
    let mut host = host();
    while write_file(&mut host) {}
    let records =
        |host: &Host| -> Vec<Hash> { host.store.meta.ledger().entries().map(|entry| entry.record).collect() };
    let earlier = records(&host);
    let previous = PreviousLog { identity: [91; 16], size: 99, root: [0; 32] };
    begin_new_log(&host.kv, TREE, host.store.meta.ledger(), [92; 16], previous).expect("begins");
    host.restart();
    assert_eq!(records(&host)[1..], earlier);
    assert_eq!(host.store.meta.ledger().files().count(), 0);
    assert!(host.store.meta.ledger().records().all(|record| record.is_ok()));
    assert!(write_file(&mut host), "they move to new files");
}

#[test]
fn restoring_counts_the_entries_of_files() {
    let mut host = host();
    let files = host.store.meta.ledger().size() >> LEVEL;
    assert!(files > 0 && (0..files).all(|_| write_file(&mut host)));
    let steps = RefCell::new(Vec::new());
    let note = |done: u64, total: u64| steps.borrow_mut().push((done, total));
    Meta::default().restored_with_progress(&host.kv, TREE, &blobs(&host.files), &note).expect("restores");
    let expected: Vec<(u64, u64)> = (0..files).map(|file| (file << LEVEL, files << LEVEL)).collect();
    assert_eq!(steps.take(), expected);
}
