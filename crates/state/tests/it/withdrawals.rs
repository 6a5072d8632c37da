//! Withdrawals of loads, and the loads that replace them.

use lineate_state::{
    LoadId, codec,
    command::{Command, FilledFrom, Load, Reply, Withdraw, WithdrawnRows},
    level::{Level, RaiseLevel},
    meta::Withdrawal,
};
use lineate_types::{Hash, HistoryId, TimestampUs, ViewId, WithdrawnSpan};

use crate::host::{Host, hash, load, refusal};

fn withdraw(id: u64, replacement: Option<Command>) -> Command {
    let (rows, replacement) = (WithdrawnRows::Load(LoadId(id)), replacement.map(Box::new));
    Command::Withdraw(Withdraw { rows, note: hash(70), replacement, further_loads: None, kind: None })
}

fn with_two_loads() -> Host {
    let (mut host, level) = (Host::new(), Level::WITHDRAWALS);
    host.load(1, &[1], false);
    host.load(1, &[2], false);
    assert!(refusal(host.apply(withdraw(1, None))).to_string().contains("level"));
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    host
}

fn withdrawn(host: &Host) -> Vec<bool> {
    host.store.meta.loads().map(|(_, load)| host.store.meta.withdrawn_at(load).is_some()).collect()
}

#[test]
fn a_load_is_withdrawn_once_and_its_file_can_come_again() {
    let mut host = with_two_loads();
    assert!(matches!(host.apply(withdraw(1, None)), Reply::Recorded { .. }));
    host.restart();
    assert!(refusal(host.apply(withdraw(1, None))).to_string().contains("withdrawn already"));
    assert!(matches!(host.load(1, &[1], false), Reply::Loaded { .. }));
    assert!(matches!(host.load(1, &[1], false), Reply::Refused(_)));
    assert_eq!(withdrawn(&host), [true, false, false]);
}

#[test]
fn copies_of_rows_are_refused_if_rows_were_withdrawn_since_they_were_read() {
    let mut host = with_two_loads();
    host.apply(withdraw(1, None));
    let at = host.store.meta.withdrawals()[0].at;
    let copies = |up_to| {
        let Command::Load(load) = load(1, &[3], true) else { panic!("not a load") };
        Command::Load(Load { filled_from: Some(FilledFrom { view: load.view, up_to }), ..load })
    };
    assert!(refusal(host.apply(copies(TimestampUs(at.0 - 1)))).to_string().contains("fill the view again"));
    assert!(matches!(host.apply(copies(at)), Reply::Loaded { .. }));
    assert!(matches!(host.load(1, &[3], false), Reply::Loaded { .. }), "a file of values is not loaded");
}

#[test]
fn a_refused_replacement_changes_nothing() {
    let mut host = with_two_loads();
    let records = host.store.meta.ledger().graph().size();
    for refused in [withdraw(1, Some(load(1, &[2], false))), withdraw(9, Some(load(1, &[3], false)))] {
        assert!(matches!(host.apply(refused), Reply::Refused(_)));
    }
    assert_eq!((withdrawn(&host), host.store.meta.ledger().graph().size()), (vec![false; 2], records));
    assert!(matches!(host.apply(withdraw(1, Some(load(1, &[3], false)))), Reply::Loaded { .. }));
    host.restart();
    assert_eq!(withdrawn(&host), [true, false, false]);
}

#[test]
fn rewritten_loads_are_only_withdrawn_with_their_last_replay() {
    let mut host = with_two_loads();
    let rewrite = |host: &mut Host, id: u64, replacement: Option<Command>| {
        let original = host.store.meta.load(LoadId(id)).unwrap();
        let rows = WithdrawnRows::Rewritten {
            view: original.view,
            first: original.commit_time,
            last: original.commit_time,
        };
        host.apply(Command::Withdraw(Withdraw {
            further_loads: None,
            kind: None,
            rows,
            note: hash(70 + id as u8),
            replacement: replacement.map(Box::new),
        }))
    };
    assert!(refusal(rewrite(&mut host, 2, Some(load(1, &[3], false)))).to_string().contains("level"));
    let level = Level::FEEDS;
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    assert!(refusal(rewrite(&mut host, 2, None)).to_string().contains("need a load"));
    rewrite(&mut host, 2, Some(load(1, &[3], false)));
    rewrite(&mut host, 3, Some(load(1, &[4], false)));
    host.restart();
    assert_eq!(withdrawn(&host), [false; 4]);
    assert!(!host.store.meta.has_withdrawn_rows());
    assert!(refusal(host.apply(withdraw(2, None))).to_string().contains("part of load:l4"));
    assert!(matches!(host.load(1, &[2], false), Reply::Refused(_)));

    // Otherwise no gate could ever refuse a model that has learned from the originals.
    host.apply(withdraw(4, None));
    assert_eq!(withdrawn(&host), [false, true, true, true]);
    let meta = &host.store.meta;
    assert_eq!(meta.records_withdrawn_by(&meta.withdrawals()[2]).unwrap().len(), 3);
    assert!(matches!(host.load(1, &[2], false), Reply::Loaded { .. }));
}

#[test]
fn golden_bytes_of_rewritten_rows() {
    let rows = WithdrawnRows::Rewritten { view: ViewId(3), first: TimestampUs(5), last: TimestampUs(7) };
    assert_eq!(hex::encode(codec::encode(&rows)), "04820283030507");
}

#[test]
fn golden_bytes_of_withdrawals() {
    let (first, last, at) = (TimestampUs(5), TimestampUs(7), TimestampUs(9));
    let note = Hash::from_bytes([0xab; 32]);
    let rows = WithdrawnRows::Pushed { views: vec![ViewId(3)], first, last };
    let replacement = Some(Box::new(Command::CompareStates));
    let commands = [
        Withdraw { rows: WithdrawnRows::Load(LoadId(2)), note, replacement, further_loads: None, kind: None },
        Withdraw { rows: rows.clone(), note, replacement: None, further_loads: None, kind: None },
    ];
    let spans = [(HistoryId(4), vec![WithdrawnSpan { first, last, at }])].into();
    let stored = Withdrawal { at, rows, spans, record: Some(note), kind: None };
    let note = format!("5820{}", "ab".repeat(32));
    assert_eq!(
        commands.map(|command| hex::encode(codec::encode(&Command::Withdraw(command)))),
        [format!("04821823818382008102{note}82181880"), format!("04821823818282018381030507{note}")]
    );
    assert_eq!(hex::encode(codec::encode(&stored)), format!("04840982018381030507a1048183050709{note}"));
}

#[test]
fn golden_bytes_of_further_loads() {
    let (rows, note) = (WithdrawnRows::Load(LoadId(2)), Hash::from_bytes([0xab; 32]));
    let (replacement, further_loads) =
        (Some(Box::new(Command::CompareStates)), Some(vec![LoadId(3), LoadId(5)]));
    let command = Command::Withdraw(Withdraw { rows, note, replacement, further_loads, kind: None });
    let expected = format!("048218238184820081025820{}82181880820305", "ab".repeat(32));
    assert_eq!(hex::encode(codec::encode(&command)), expected);
}

#[test]
fn golden_bytes_of_a_recorded_replacement() {
    let (load, note) = (hash(1), hash(2));
    let expected = format!("command 0482182c825820{}5820{}\n", load.to_hex(), note.to_hex());
    assert_eq!(crate::golden::line("command", &Command::RecordReplacement { load, note }), expected);
}
