//! Tests of retiring services and of collecting the loads that a query has read, with the golden bytes of both commands.

use expect_test::expect;
use lineate_ledger::record::Kind;
use lineate_state::{
    command::{Command, Reply},
    level::{Level, RaiseLevel},
};
use lineate_types::{TimestampUs, ViewId};

use crate::{
    golden::line,
    host::{Host, hash, refusal},
    stored::dataset,
};

/// Applies a command that is refused at the first level, and accepted at the third.
fn apply_at_level_3(host: &mut Host, command: Command) {
    assert!(refusal(host.apply(command.clone())).to_string().contains("needs level 3"));
    let level = Level::WITHDRAWALS;
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    let reply = host.apply(command);
    assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
}

#[test]
fn a_service_stays_retired_and_makes_no_training_sets() {
    let mut host = Host::new();
    let services = host.store.meta.ledger().entries_of(Kind::Service).map(|entry| entry.record).collect();
    let retire = Command::Retire { services, note: hash(70) };
    apply_at_level_3(&mut host, retire.clone());
    for store in [&host.store, &host.restored()] {
        let catalog = store.meta.catalog();
        assert!(catalog.services().count() > 0 && catalog.live_services().count() == 0);
    }
    assert_eq!(host.restored().meta.catalog(), host.store.meta.catalog());
    for command in [retire, Command::CreateDataset(dataset())] {
        assert!(refusal(host.apply(command)).to_string().contains("is retired"));
    }
}

#[test]
fn many_loads_are_collected_once() {
    let mut host = Host::new();
    for file in 1..=70 {
        host.load(1, &[file], false);
    }
    let (view, up_to) = (ViewId(1), host.now());
    let records = |host: &Host| host.store.meta.records_of_read_rows(view, up_to).expect("is a view");
    assert_eq!(records(&host), None);
    apply_at_level_3(&mut host, Command::CollectRows { view, up_to });
    let collections = host.store.meta.ledger().entries_of(Kind::Collection).map(|entry| entry.record);
    assert_eq!(records(&host), Some(collections.collect()));
    let size = host.store.meta.ledger().size();
    host.apply(Command::CollectRows { view, up_to });
    assert_eq!(host.store.meta.ledger().size(), size);
}

#[test]
fn golden_bytes_of_retiring_and_collecting() {
    let retire = Command::Retire { services: [hash(1)].into(), note: hash(2) };
    let collect = Command::CollectRows { view: ViewId(3), up_to: TimestampUs(4) };
    expect![[r#"
        command 0482182482815820010101010101010101010101010101010101010101010101010101010101010158200202020202020202020202020202020202020202020202020202020202020202
        command 04821825820304
    "#]]
    .assert_eq(&(line("command", &retire) + &line("command", &collect)));
}
