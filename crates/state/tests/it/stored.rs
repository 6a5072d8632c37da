//! Golden bytes of the stored state (`docs/formats/state.md`). After the log is truncated, the stored state is all
//! there is. So every later release must restore the pairs in `tests/testdata` to the same state.

use std::{fmt::Debug, fmt::Write as _, path::Path};

use expect_test::{expect, expect_file};
use lineate_ledger::record::Kind;
use lineate_segment::segment::{SegmentCommit, TimeRange};
use lineate_state::{
    RunNumber, Store,
    access::{AccessChange, Grant},
    command::{
        ArtifactDraft, AssertionDraft, ChangeObjects, ColumnDraft, Command, Compact, CreateDataset, Erase,
        FileDraft, ObjectName, Promote, RegisterModel, RemoveOldRows, Reply, RowErasureStep, RunKey, Seal,
        SourceDraft, SpineDraft, UploadedFile, ViewMatches,
    },
    meta::Meta,
    rows::Rows,
    sessions::Sessions,
};
use lineate_storage::kv::{KvBatch, MemKv, OrderedKv};
use lineate_types::{AccessRole, Hash, HistoryId, KeyType, MatchMode, SessionId, TimestampUs};
use serde_json::json;

use crate::host::{Host, TREE, blobs, hash, in_session, load, name, segment, write};

/// The types of the features: one of each.
const TYPES: [&str; 16] = [
    "bool",
    "int32",
    "int64",
    "float32",
    "float64",
    "string",
    "bytes",
    "timestamp",
    "date",
    "uuid",
    "json",
    "decimal(38,9)",
    "list<int64>",
    "map<string,list<float64>>",
    "struct<a:int64,b:string>",
    "vector<float32,768>",
];

/// Defines a view with a key and a feature of every type, and all optional fields.
fn define_wide(host: &mut Host) {
    // Those of level 1.
    let keys: Vec<_> = KeyType::ALL
        .iter()
        .filter(|key| **key != KeyType::UInt64)
        .map(|key| json!({"name": format!("k_{key}"), "type": key.to_string()}))
        .collect();
    let features: Vec<_> = (0..)
        .zip(TYPES)
        .map(|(number, data_type)| json!({"name": format!("f{number}"), "type": data_type}))
        .collect();
    let text = |service, name: &str, predicate: &str, byte| AssertionDraft {
        service,
        project: "p".parse().expect("a name"),
        name: name.parse().expect("a name"),
        predicate: predicate.into(),
        value: Some(hash(byte)),
        replaces: None,
    };
    let file = json!({
        "project": "p",
        "entities": [{"name": "all", "keys": keys}],
        "views": [{
            "name": "wide", "entity": "all", "event_time": "at", "created_time": "known", "ttl": "3h",
            "retention": "1d", "naive_times": "utc", "features": features
        }],
        "services": [{"name": "some", "features": ["wide.f0", {"view": "wide", "as": "there", "keys": {"k_string": "other"}}]}]
    });
    host.define(file, vec![text(false, "wide", "owner", 10), text(true, "some", "description", 11)]);
}

fn newest(host: &Host, kind: Kind) -> Hash {
    host.store.meta.ledger().entries_of(kind).last().expect("one is recorded").record
}

pub(crate) fn dataset() -> CreateDataset {
    let columns = [("when", "timestamp"), ("Label", "int64"), ("one__x", "int64")];
    let columns =
        columns.map(|(name, data_type)| ColumnDraft { name: name.into(), data_type: data_type.into() });
    CreateDataset {
        project: name("p"),
        name: name("delays"),
        service: name("both"),
        service_version: 1,
        mode: Some(MatchMode::Event),
        snapshot: TimestampUs(1_000),
        spine: SpineDraft {
            physical: hash(43),
            bytes: 12,
            rows: 3,
            time_column: "when".into(),
            columns: 2,
            split: None,
            targets: None,
        },
        rows: 3,
        columns: columns.into(),
        files: vec![FileDraft { physical: hash(44), bytes: 10, rows: 3 }],
        matches: vec![ViewMatches { alias: name("one"), filled: 2, expired: 1 }],
        hashes: hash(40),
        source: Some(SourceDraft {
            physical: hash(41),
            bytes: 9,
            rows: 3,
            format: "csv".into(),
            path: hash(42),
            hashes: hash(45),
            read_as: None,
            identity: None,
            load_name: None,
        }),
        run: None,
        further_sources: None,
        parts: None,
        download: None,
        label_times: None,
    }
}

pub(crate) fn sealed(byte: u8, rows: u64) -> lineate_segment::segment::SegmentInfo {
    let times = TimeRange { min: TimestampUs(40), max: TimestampUs(1_001) };
    lineate_segment::segment::SegmentInfo { commit: SegmentCommit::Column(times), ..segment(1, byte, rows) }
}

/// Applies commands that result in a stored pair of every kind, and in a record of every kind except collections, run
/// events and links.
fn scripted_host() -> Host {
    let mut host = Host::new();
    define_wide(&mut host);
    for resume in [None, Some(SessionId(1)), None] {
        host.apply(Command::OpenSession { resume });
    }
    // Leaves a sealed run, a frozen run and an open run, and two loads. One of the loads is compacted with the sealed
    // run.
    host.apply_in(in_session(1, 2, 1, 7), write(1, &[("a", 1, 1), ("b", 2, 2)]));
    host.write(1, &[("a", 3, 3)]);
    host.apply(Command::Freeze(vec![HistoryId(1)]));
    let run = RunKey { history: HistoryId(1), run: RunNumber(0) };
    host.apply(Command::Seal(Seal { run, segment: sealed(20, 3), hashes: hash(60), sources: None }));
    host.load(1, &[1, 2], false);
    host.load(1, &[3], false);
    host.apply(Command::Compact(Compact {
        history: HistoryId(1),
        inputs: vec![0, 1],
        output: sealed(30, 5),
    }));
    host.apply_in(in_session(1, 2, 2, 8), write(1, &[("a", 4, 4)]));
    host.apply(Command::Freeze(vec![HistoryId(1)]));
    host.write(1, &[("c", 5, 5)]);

    host.apply(Command::CreateDataset(dataset()));
    let datasets = vec![newest(&host, Kind::Dataset)];
    let file = FileDraft { physical: hash(53), bytes: 99, rows: 0 };
    for (run, artifact) in [(50, Some(ArtifactDraft { manifest: hash(55), files: vec![file] })), (54, None)] {
        host.apply(Command::RegisterModel(RegisterModel {
            project: name("p"),
            name: name("late"),
            datasets: datasets.clone(),
            run: [run; 16],
            code: artifact.as_ref().map(|_| hash(51)),
            parameters: vec![("depth".into(), hash(run + 2))],
            metrics: vec![("auc".into(), "0.71".into())],
            artifact,
            made_by: None,
            foreign: None,
        }));
    }
    for (version, alias) in [(1, "production"), (2, "production"), (1, "shadow")] {
        let (project, model, alias) = (name("p"), name("late"), name(alias));
        host.apply(Command::Promote(Promote { project, model, version, alias, foreign: None }));
    }
    let about = newest(&host, Kind::View);
    let rewritten = host.rewritten(&[hash(10)]);
    host.apply(Command::RegisterAgent { tag: hash(61) });
    host.apply(Command::Erase(Erase { about, texts: [hash(10)].into(), rewritten, order: Some(hash(62)) }));
    host.apply(Command::CorrectClock { time: TimestampUs(5) });
    remove_old(&mut host);
    let grant = Grant {
        caller: hash(64),
        role: AccessRole::Operate,
        projects: [].into(),
        token: Some(hash(65)),
        replaces_token: false,
        expires: None,
    };
    let further = Grant {
        role: AccessRole::Read,
        projects: [name("p")].into(),
        token: None,
        expires: Some(TimestampUs(1_000)),
        ..grant.clone()
    };
    // The access of one operator must not end.
    let lasting = Grant { caller: hash(66), token: Some(hash(67)), ..grant.clone() };
    for grant in [lasting, grant, further] {
        assert_eq!(host.apply(Command::ChangeAccess(AccessChange::Grant(grant))), Reply::Done);
    }
    erase_rows(&mut host);
    // One of them is dropped, because nothing refers to its file.
    let object =
        |file: u8| (ObjectName { term: 3, id: [file; 16] }, UploadedFile { file: hash(file), bytes: 300 });
    let uploaded = [object(30), object(99)].into();
    let announced = Some(ObjectName::first(3, 7));
    host.apply(Command::ChangeObjects(ChangeObjects { uploaded, announced, ..ChangeObjects::default() }));
    host
}

/// Loads rows into the view `wide`, and removes them because they are older than a day.
fn remove_old(host: &mut Host) {
    let Command::Load(mut old) = load(3, &[9], false) else { unreachable!("it is a load") };
    // Commitments are never used twice.
    old.hashes = hash(0x42);
    let hours_ago = |hours: i64| TimestampUs(-hours * 3_600_000_000);
    old.segments[0].event_times = TimeRange { min: hours_ago(50), max: hours_ago(40) };
    host.apply(Command::Load(old));
    let (history, before, inputs, outputs) = (HistoryId(3), hours_ago(30), vec![0], vec![]);
    let reply = host.apply(Command::RemoveOldRows(RemoveOldRows {
        history,
        before,
        inputs,
        outputs,
        note: hash(63),
        table: None,
    }));
    assert!(matches!(reply, Reply::Recorded { .. }), "{reply:?}");
}

/// Loads rows into the view `wide`, and erases one of them.
fn erase_rows(host: &mut Host) {
    let Command::Load(mut rows) = load(3, &[10, 11], false) else { unreachable!("it is a load") };
    rows.hashes = hash(71);
    host.apply(Command::Load(rows));
    let begin = RowErasureStep::Begin { keys: [(hash(72), None)].into(), order: hash(73) };
    assert_eq!(host.apply(Command::EraseRows(begin)), Reply::RowErasureBegun { erasure: 1 });
    let step = host.history_erasure(HistoryId(3), 1, &[segment(3, 74, 1)]);
    assert_eq!(host.apply(Command::EraseRows(RowErasureStep::History(step))), Reply::Done);
}

/// Returns one line per pair: the letter, the rest of the key, and the value.
pub(crate) fn pairs(kv: &MemKv) -> String {
    let mut lines = String::new();
    kv.scan(TREE, b"", &mut |key, value| {
        let (letter, rest) = key.split_first().expect("no key is empty");
        let rest = if rest.is_empty() { "-".to_owned() } else { hex::encode(rest) };
        writeln!(lines, "{} {rest} {}", char::from(*letter), hex::encode(value)).expect("memory");
        Ok(())
    })
    .expect("scans");
    lines
}

fn bytes(hex: &str) -> Vec<u8> {
    assert!(hex.len().is_multiple_of(2), "{hex}");
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
}

/// Returns the debug output of a part of the state, split and sorted, because Arrow keeps the metadata of columns in a
/// hash map.
fn pieces(part: &impl Debug) -> Vec<String> {
    let text = format!("{part:?}");
    let mut pieces: Vec<String> = text.split([',', '{', '}']).map(|piece| piece.trim().to_owned()).collect();
    pieces.sort();
    pieces
}

#[test]
fn golden_bytes_of_the_state_restore() {
    let host = scripted_host();
    let mut letters: Vec<char> = pairs(&host.kv).lines().filter_map(|line| line.chars().next()).collect();
    letters.dedup();
    assert_eq!(letters.iter().collect::<String>(), "EOSTbcdeghiklmnoqrstuvxyz");
    let recorded = |kind: &&Kind| host.store.meta.ledger().entries_of(**kind).next().is_some();
    assert_eq!(
        Kind::ALL.iter().filter(recorded).count(),
        13,
        "all but a collection, an event of a run, and a link"
    );

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata/state-v4.txt");
    expect_file![&path].assert_eq(&pairs(&host.kv));
    let text = std::fs::read_to_string(&path).expect("is there");
    let mut batch = KvBatch::new();
    for line in text.lines() {
        let mut words = line.split(' ');
        let mut word = || words.next().expect("letter, key and value");
        let (letter, rest, value) = (word(), word().trim_start_matches('-'), word());
        batch.put([letter.as_bytes(), &bytes(rest)].concat(), bytes(value));
    }
    let kv = MemKv::new();
    kv.apply(TREE, batch).expect("stores");
    let meta = Meta::restore(&kv, TREE, &blobs(&host.files)).expect("restores");
    let rows = Rows::restore(&kv, TREE, meta.catalog()).expect("restores");
    let Store { meta: expected, sessions, .. } = &host.store;
    let (restored, expected) = (pieces(&meta), pieces(expected));
    let only = |one: &[String], other: &[String]| -> Vec<String> {
        one.iter().filter(|piece| !other.contains(piece)).cloned().collect()
    };
    assert_eq!(only(&restored, &expected), only(&expected, &restored));
    assert_eq!(restored.len(), expected.len());
    assert_eq!(&Sessions::restore(&kv, TREE).expect("restores"), sessions);
    for (id, history) in host.store.rows.histories() {
        let restored = rows.history(id).expect("restored");
        assert_eq!(restored.sealed, history.sealed);
        assert_eq!(restored.open_number, history.open_number);
        assert_eq!((restored.removal, restored.next_sealed()), (history.removal, history.next_sealed()));
        assert_eq!(restored.erased, history.erased);
        let summaries = |history: &lineate_state::rows::History| {
            let runs = history.unsealed().map(|(number, run)| (number, run.summary.clone(), run.rows.rows()));
            runs.collect::<Vec<_>>()
        };
        assert_eq!(summaries(restored), summaries(history));
    }
}

/// The value of `a`, which `lineate-node` stores with the state in the same encoding.
#[test]
fn golden_bytes_of_the_log_position() {
    let position = lineate_state::codec::encode(&(513_u64, 3_u64, hash(9)));
    assert_eq!(hex::encode(&position), format!("0483190201035820{}", "09".repeat(32)));
}

/// A missing pair must be an error. Rows or records must not silently disappear.
#[test]
fn missing_pair_is_an_error() {
    let mut host = Host::new();
    host.load(1, &[1], false);
    host.write(1, &[("a", 1, 1)]);
    host.write(1, &[("b", 2, 2)]);
    host.apply(Command::Freeze(vec![HistoryId(1)]));
    host.write(1, &[("c", 3, 3)]);
    let kv = &host.kv;
    let restore = || -> Result<(), lineate_state::Error> {
        let meta = Meta::restore(kv, TREE, &blobs(&host.files))?;
        Rows::restore(kv, TREE, meta.catalog()).map(|_| ())
    };
    restore().expect("undamaged");
    let keys = |letter: u8| {
        let mut keys = Vec::new();
        let scanned = kv.scan(TREE, &[letter], &mut |key, _| {
            keys.push(key.to_vec());
            Ok(())
        });
        scanned.expect("scans");
        keys
    };
    let rows = keys(b'r');
    assert_eq!(rows.len(), 3, "a part for each write");
    let last_entry = keys(b'q').pop().expect("there are entries");
    let mut lines = String::new();
    for key in rows.into_iter().chain(b"nc".iter().copied().flat_map(keys)).chain([last_entry]) {
        let (letter, mut without, mut back) = (char::from(key[0]), KvBatch::new(), KvBatch::new());
        without.delete(key.clone());
        back.put(key.clone(), kv.get(TREE, &key).expect("reads").expect("is there"));
        kv.apply(TREE, without).expect("stores");
        let error = restore().expect_err("something is missing");
        writeln!(lines, "{letter}: {error}").expect("memory");
        kv.apply(TREE, back).expect("stores");
    }
    restore().expect("whole again");
    expect![[r#"
        r: part 1 of run 0 of history 1 cannot be read: the previous part is missing
        r: run 0 of history 1 cannot be read: 1 of its 2 rows are stored
        r: run 1 of history 1 cannot be read: 0 of its 1 rows are stored
        n: run 1 of history 1 cannot be read: its history has only reached run 0
        c: the catalog cannot be read: its version and default project are missing
        q: record b3:88c4f31326b0b6531e735dd12592e7a873696142c9fd9e84728ef2b07c7aa35a cannot be read: it is missing in the ledger
    "#]]
    .assert_eq(&lines);
}
