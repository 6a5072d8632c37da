//! Tests of refreshes of derived views, with a planned query in place of a query engine.

use std::collections::BTreeSet;

use expect_test::expect;
use lineate_segment::segment::TimeRange;
use lineate_state::{
    LoadId, Refusal,
    catalog::{
        Catalog, QueryOutcome, Revising,
        authored::{QueryColumn, QueryPlan},
    },
    command::{Advance, Command, Define, Load, RefreshChange, RefreshPosition, Reply, ViewPosition},
    level::{Level, RaiseLevel},
};
use lineate_storage::kv::OrderedKv;
use lineate_types::{DataType, HistoryId, Name, Revision, TimestampUs, ViewId};
use serde_json::json;

use crate::{
    golden::line,
    host::{Host, TREE, load, refusal},
    plans::read,
};

/// The id and the history of the derived view.
const DERIVED: u32 = 3;

fn plan_query(catalog: &Catalog, _: &Name, _: &str, _: Revision) -> QueryOutcome {
    let one = catalog.view_by_id(ViewId(1)).expect("defined").clone();
    let column = |name: &str, data_type| QueryColumn {
        name: name.to_owned(),
        data_type: Ok(data_type),
        sources: [(0, name.to_owned())].into(),
    };
    let columns = vec![column("id", DataType::String), column("x", DataType::Int64)];
    QueryOutcome { named: [one.name.clone()].into(), plan: Ok(QueryPlan { inputs: vec![one], columns }) }
}

fn define(host: &mut Host) -> Reply {
    let refresh = json!({"every": "1d", "since": "2026-01-01"});
    let view = json!({"name": "d", "entity": "thing", "sql": "SELECT id, x FROM one", "refresh": refresh});
    let catalog = host.store.meta.catalog();
    let file = read(json!({"project": "p", "views": [view]}));
    let revising = Revising::at(Level::FIRST, false);
    let file = catalog.plan_queries(&file, revising, plan_query);
    let plan = catalog.plan(&file.expect("valid")).expect("valid");
    let (catalog_version, resolved) = (plan.catalog_version, plan.resolved);
    host.apply(Command::Define(Define { catalog_version, resolved, assertions: vec![] }))
}

fn with_derived_view() -> Host {
    let (mut host, level) = (Host::new(), Level::COMPUTED_FEATURES);
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    assert_eq!(define(&mut host), Reply::Done);
    host
}

/// The refresh with a number is for ten times that time.
fn position(number: u64) -> ViewPosition {
    let at = TimestampUs(number as i64 * 10);
    ViewPosition::Refresh(RefreshPosition { number, at, up_to: TimestampUs(30), period: Some(at) })
}

pub(crate) fn refresh(expected: Option<u64>, next: u64) -> Command {
    let Command::Load(of_file) = load(DERIVED, &[1], false) else { unreachable!() };
    let command = Box::new(Command::Load(Load { sources: vec![], ..of_file }));
    let (expected, next) = (expected.map(position), position(next));
    Command::Advance(Advance { view: ViewId(DERIVED), expected, next, command })
}

#[test]
fn derived_views_need_level_2() {
    assert!(refusal(define(&mut Host::new())).to_string().contains("level"));
}

#[test]
fn refresh_takes_effect_once_also_after_a_restart() {
    let mut host = with_derived_view();
    assert!(matches!(host.apply(refresh(None, 1)), Reply::Loaded { .. }));
    assert_eq!(refusal(host.apply(refresh(None, 1))), Refusal::PositionChanged);
    host.restart();
    assert_eq!(refusal(host.apply(refresh(None, 2))), Refusal::PositionChanged);
    assert!(refusal(host.apply(refresh(Some(1), 1))).to_string().contains("not a new one"));
    assert!(refusal(host.load(DERIVED, &[1], false)).to_string().contains("lineate refresh d"));
    assert!(matches!(host.apply(refresh(Some(1), 2)), Reply::Loaded { .. }));
    host.restart();
    let refreshes = host.store.meta.refreshes(HistoryId(DERIVED)).expect("refreshed");
    assert_eq!(refreshes.times, BTreeSet::from([TimestampUs(10), TimestampUs(20)]));
    assert_eq!(host.store.rows.history(HistoryId(DERIVED)).expect("has rows").sealed.len(), 2);
}

#[test]
fn golden_bytes_of_a_derived_view() {
    let mut host = with_derived_view();
    host.apply(refresh(None, 1));
    let keys: [&[u8]; 3] = [b"v\0\0\0\x03", b"P\0\0\0\x03", b"R\0\0\0\x03\0\0\0\0\0\0\0\x0a"];
    let values = keys.map(|key| hex::encode(host.kv.get(TREE, key).expect("reads").expect("stored")) + "\n");
    expect![[r#"
        049003036170616401657468696e6781826269648202806a6576656e745f74696d656c637265617465645f74696d65f6f4818361788202806178f6f6f6820281837553454c4543542069642c20782046524f4d206f6e6581820182826269646269648261786178821b000000141dd760001b0006474846204000
        04820382008184010a181e0a
        0482030a
    "#]]
    .assert_eq(&values.concat());
}

#[test]
fn golden_bytes_of_changes_to_refreshes_which_need_level_7() {
    let changed = |expected, number, change| {
        let Command::Advance(step) = refresh(expected, number) else { unreachable!() };
        let ViewPosition::Refresh(next) = step.next else { unreachable!() };
        Command::Advance(Advance { next: ViewPosition::Changed(next, change), ..step })
    };
    let result = changed(None, 1, RefreshChange::Result { created: Some(TimestampUs(11)) });
    let (mut host, level) = (with_derived_view(), Level::REVISIONS);
    assert!(refusal(host.apply(result.clone())).to_string().contains("level"));
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    host.apply(result);
    host.apply(changed(Some(1), 2, RefreshChange::Tombstones { of: LoadId(1) }));
    host.restart();
    assert_eq!(host.store.meta.loads_with(LoadId(1)).expect("loaded").len(), 2);
    let keys = [b"D\0\0\0\0\0\0\0\x01", b"D\0\0\0\0\0\0\0\x02"];
    let values = keys.map(|key| hex::encode(host.kv.get(TREE, key).expect("reads").expect("stored")) + "\n");
    expect![[r#"
        04830184010a181e0a8200810b
        048302840214181e1482018101
    "#]]
    .assert_eq(&values.concat());
}

#[test]
fn golden_bytes_of_scanned_times_which_need_level_16() {
    let Command::Advance(step) = refresh(None, 1) else { unreachable!() };
    let ViewPosition::Refresh(next) = step.next else { unreachable!() };
    let times = TimeRange { min: TimestampUs(5), max: TimestampUs(10) };
    let next = ViewPosition::Scanned(
        next,
        RefreshChange::Result { created: Some(TimestampUs(11)) },
        [(HistoryId(1), times)].into(),
    );
    assert_eq!(line("scanned", &next).trim_end(), "scanned 0482048384010a181e0a8200810ba10182050a");
    let command = Command::Advance(Advance { next, ..step });
    let mut host = with_derived_view();
    for level in [Level::REVISIONS, Level::AGEING] {
        assert!(refusal(host.apply(command.clone())).to_string().contains("level"));
        host.apply(Command::RaiseLevel(RaiseLevel {
            level,
            release: "test".into(),
            nodes: [(1, level)].into(),
        }));
    }
    assert!(matches!(host.apply(command), Reply::Loaded { .. }));
    host.restart();
    assert_eq!(host.store.meta.scanned_times(LoadId(1), HistoryId(1)), Some(times));
    let stored = |kind: u8, id: &[u8]| {
        let key: Vec<u8> = [kind].iter().chain(id).copied().collect();
        hex::encode(host.kv.get(TREE, &key).expect("reads").expect("stored"))
    };
    let record = host.store.meta.load(LoadId(1)).expect("loaded").record;
    assert_eq!(stored(b'Q', &1_u64.to_be_bytes()), "04a10182050a");
    assert_eq!(stored(b'B', record.as_bytes()), "04822009");
}

#[test]
fn golden_bytes_of_copies_withdrawals_and_the_condition_of_a_fill() {
    let histories = vec![HistoryId(1), HistoryId(3)];
    let lines = [
        line("withdrawal", &RefreshChange::Withdrawal),
        line("copy", &RefreshChange::Copy { of: LoadId(1), created: TimestampUs(11) }),
        line("unchanged", &ViewPosition::Unchanged { histories, since: TimestampUs(7) }),
    ];
    expect![[r#"
        withdrawal 04820280
        copy 04820382010b
        unchanged 0482028282010307
    "#]]
    .assert_eq(&lines.concat());
}
