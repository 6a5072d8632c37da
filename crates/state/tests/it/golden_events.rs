//! Golden bytes of events, aggregates, copies and keys from features: their commands, their stored pairs and their hashed forms
//! (`docs/formats/command.md`, `docs/formats/state.md`). Every later release must read them.

use std::path::Path;

use expect_test::expect_file;
use lineate_ledger::record::Kind;
use lineate_segment::segment::{SegmentCommit, SegmentInfo, TimeRange};
use lineate_state::{
    command::{Command, CopiedRows, Define, Load, Reply},
    level::Level,
};
use lineate_types::{EventCopy, HistoryId, TimestampUs, ViewId};
use serde_json::{Value, json};

use crate::{
    events::upgraded,
    golden::line,
    host::{Host, load, segment},
    plans::read,
    stored::pairs,
};

/// Both kinds of identity.
fn events() -> Value {
    let features = json!([{"name": "id", "type": "string"}, {"name": "m", "type": "int64"}, {"name": "x", "type": "float64"}, {"name": "ok", "type": "bool"}]);
    let view = |name: &str, identity: Value| json!({"name": name, "entity": "card", "event_time": "t", "identity": identity, "features": features});
    json!({
        "project": "p",
        "entities": [
            {"name": "card", "keys": [{"name": "c", "type": "string"}]}, {"name": "merchant", "keys": [{"name": "m", "type": "int64"}]}
        ],
        "views": [view("paid", json!(["id"])), view("seen", json!("row"))]
    })
}

/// Every function.
fn aggregates() -> Value {
    let mut aggregates = vec![
        json!({"name": "count", "count": "*", "over": ["1h"], "where": "ok", "for_each": {"id": ["a"]}}),
        json!({"name": "percentile", "percentile": "x", "at": 0.95, "over": ["1h"]}),
        json!({"name": "last", "last_k": "x", "k": 3, "over": ["1h"]}),
    ];
    let plain = ["sum", "avg", "min", "max", "variance", "distinct"];
    aggregates.extend(plain.map(|function| json!({"name": function, function: "x", "over": ["1h"]})));
    json!({"project": "p", "views": [{"name": "stats", "entity": "merchant", "events": "paid", "aggregates": aggregates}]})
}

fn service() -> Value {
    let stats = json!({"view": "stats", "features": ["sum_1h"], "keys": {"m": "seen.m"}});
    json!({"project": "p", "services": [{"name": "s", "features": ["seen.x", stats]}]})
}

fn define(host: &Host, file: Value) -> Command {
    let plan = host.store.meta.catalog().plan(&read(file)).expect("valid");
    assert_eq!(plan.resolved.level(), Level::COMPUTED_FEATURES);
    Command::Define(Define {
        catalog_version: plan.catalog_version,
        resolved: plan.resolved,
        assertions: vec![],
    })
}

#[test]
fn golden_bytes_of_moved_events() {
    let copy = EventCopy { of: HistoryId(1), identity: None };
    assert_eq!(line("copy", &copy), "copy 048101\n");
    let identity = Some(vec!["id".parse().expect("a name")]);
    assert_eq!(line("copy", &EventCopy { identity, ..copy }), "copy 04820181626964\n");

    let commit = SegmentCommit::Column(TimeRange { min: TimestampUs(1), max: TimestampUs(2) });
    let segments = vec![SegmentInfo { commit, tombstones: 10, ..segment(3, 9, 10) }];
    let command = Command::AddTombstones(CopiedRows { view: ViewId(3), segments });
    let files = format!("5820{}19012c5820{}1828", "09".repeat(32), "0a".repeat(32));
    let expected = format!("command 0482182b818203818d{files}030a010a07190384822009f6820281820102\n");
    assert_eq!(line("command", &command), expected);
    assert!(matches!(upgraded().apply(command), Reply::Refused(_)));
}

#[test]
fn golden_bytes_of_events_and_copies() {
    let (mut host, mut text) = (upgraded(), String::new());
    let mut apply = |host: &mut Host, command: &dyn Fn(&Host) -> Command| {
        let command = command(host);
        text += &line("command", &command);
        let reply = host.apply(command);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    };
    apply(&mut host, &|host| define(host, events()));
    host.load(1, &[1], false);
    apply(&mut host, &|host| define(host, aggregates()));
    let incomplete = pairs(&host.kv);
    let copy = host.store.meta.catalog().copies_of(HistoryId(1))[0].clone();
    let rows = |segment| CopiedRows { view: copy.id, segments: vec![segment] };
    let Command::Load(without) = load(1, &[2], false) else { unreachable!() };
    let copies = Some(vec![rows(segment(copy.history.0, 8, 10))]);
    apply(&mut host, &|_| Command::Load(Load { copies: copies.clone(), ..without.clone() }));
    let commit = SegmentCommit::Column(TimeRange { min: TimestampUs(1), max: TimestampUs(2) });
    apply(&mut host, &|_| {
        Command::CompleteCopy(rows(SegmentInfo { commit, ..segment(copy.history.0, 9, 10) }))
    });
    apply(&mut host, &|host| define(host, service()));

    let complete = pairs(&host.kv);
    assert!(!complete.lines().any(|pair| pair.starts_with('C')));
    let stored = incomplete.lines().filter(|pair| pair.starts_with('C'));
    let stored = stored.chain(complete.lines().filter(|pair| pair.starts_with(['L', 'v', 's'])));
    text.extend(stored.map(|pair| format!("pair {pair}\n")));
    let meta = &host.store.meta;
    for entry in [Kind::View, Kind::Service].into_iter().flat_map(|kind| meta.ledger().entries_of(kind)) {
        let record = meta.ledger().record(&entry.record).expect("reads").expect("is there");
        text += &format!("hashed {}\n", hex::encode(meta.definition(&record).expect("is defined")));
    }
    expect_file![Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata/events-v4.txt")].assert_eq(&text);
}
