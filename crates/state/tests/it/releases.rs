//! A release of held rows is only committed if it has seen all writes, whichever leader took them.

use lineate_state::{
    LoadId, Refusal,
    command::{Advance, Command, FilledFrom, Load, Reply, ViewPosition, Withdraw, WithdrawnRows},
    level::{Level, RaiseLevel},
};
use lineate_types::{HistoryId, TimestampUs, ViewId};
use serde_json::json;

use crate::host::{Host, hash, load, refusal};

const HELD: u32 = 3;

/// A store in which view 1 has a load and held rows.
fn holding(level: Level) -> Host {
    let mut host = Host::new();
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    let rules = json!({"name": "broken_rules", "type": "string", "from": "lineate:rules"});
    let held = json!({"name": "one_held", "entity": "thing", "event_time": "at", "features": [rules]});
    host.define(json!({"project": "p", "views": [held]}), vec![]);
    host.load(1, &[1], false);
    host.load(HELD, &[2], false);
    host
}

fn release(up_to: TimestampUs) -> Command {
    let part = |view| {
        let Command::Load(load) = load(view, &[9], false) else { unreachable!("not a load") };
        Load { sources: vec![], filled_from: Some(FilledFrom { view: ViewId(HELD), up_to }), ..load }
    };
    Command::LoadAll(vec![part(1), part(HELD)])
}

fn guarded(since: TimestampUs) -> Command {
    let next = ViewPosition::Unchanged { histories: vec![HistoryId(1), HistoryId(HELD)], since };
    Command::Advance(Advance { view: ViewId(1), expected: None, next, command: Box::new(release(since)) })
}

fn withdraw(id: u64) -> Command {
    Command::Withdraw(Withdraw {
        rows: WithdrawnRows::Load(LoadId(id)),
        note: hash(70),
        replacement: None,
        further_loads: None,
        kind: None,
    })
}

#[test]
fn a_release_is_refused_after_a_write_that_it_has_not_seen() {
    for write in
        [crate::host::write(1, &[("a", 1, 1)]), load(1, &[3], false), load(HELD, &[3], false), withdraw(1)]
    {
        let mut host = holding(Level::REVISIONS);
        let read = host.now();
        host.apply(write);
        host.restart();
        assert_eq!(refusal(host.apply(guarded(read))), Refusal::PositionChanged);
        let read_again = host.now();
        host.write(2, &[("of another view", 1, 1)]);
        assert!(matches!(host.apply(guarded(read_again)), Reply::Loaded { .. }));
    }
}

#[test]
fn the_log_of_an_earlier_level_keeps_its_releases() {
    let mut host = holding(Level::WATCHES);
    let read = host.now();
    host.write(1, &[("a", 1, 1)]);
    assert!(refusal(host.apply(guarded(host.now()))).to_string().contains("needs level 7"));
    assert!(matches!(host.apply(release(read)), Reply::Loaded { .. }));
}

#[test]
fn a_release_is_only_withdrawn_as_a_whole() {
    let mut host = holding(Level::REVISIONS);
    host.apply(release(host.now()));
    assert!(refusal(host.apply(withdraw(4))).to_string().contains("withdraw load:l3"));
    assert!(matches!(host.apply(withdraw(3)), Reply::Recorded { .. }));
}
