//! Tests of runs and their events.

use lineate_ledger::{
    Commitment,
    record::{Kind, RunState},
};
use lineate_state::{
    Refusal,
    command::{Command, Import, Reply, RunEventDraft, StartRun},
};
use lineate_types::Hash;

use crate::host::{Host, hash, name, refusal};

pub(crate) fn start(job: &str, uuid: u8) -> StartRun {
    StartRun {
        project: name("p"),
        job: name(job),
        run: [uuid; 16],
        parent: None,
        state: RunState::Started,
        inputs: Default::default(),
        code: None,
        environment: None,
        parameters: Vec::new(),
        foreign: None,
    }
}

pub(crate) fn recorded(reply: Reply) -> Hash {
    match reply {
        Reply::Recorded { record } => record,
        other => unreachable!("it should be recorded: {other:?}"),
    }
}

#[test]
fn a_run_with_many_events_parameters_or_users_is_not_small() {
    let mut host = Host::new();
    let run = recorded(host.apply(Command::StartRun(start("train", 1))));
    for records in 2..=9 {
        let event = RunEventDraft { code: Some(hash(records)), ..RunEventDraft::of(run) };
        let event = recorded(host.apply(Command::RecordRunEvent(event)));
        assert_eq!(host.store.meta.is_small_run(event), records <= 8, "{records} records");
    }

    let parameters = (0..40).map(|number| (format!("p{number}"), hash(100 + number))).collect();
    let wide = recorded(host.apply(Command::StartRun(StartRun { parameters, ..start("train", 2) })));
    assert!(!host.store.meta.is_small_run(wide));

    let parent = recorded(host.apply(Command::StartRun(start("pipeline", 3))));
    for users in 1..=17 {
        host.apply(Command::StartRun(StartRun { parent: Some(parent), ..start("step", 10 + users) }));
        assert_eq!(host.store.meta.is_small_run(parent), users <= 16, "{users} users");
    }
}

#[test]
fn the_start_of_a_stub_becomes_an_event() {
    let mut host = Host::new();
    let stub = recorded(host.apply(Command::StartRun(start("pipeline", 1))));
    let child = StartRun { parent: Some(stub), ..start("train", 2) };
    let child = recorded(host.apply(Command::StartRun(child)));
    // The end of the parent arrives before its start.
    let end = RunEventDraft { state: Some(RunState::Completed), ..RunEventDraft::of(stub) };
    let end = recorded(host.apply(Command::RecordRunEvent(end)));
    assert_eq!(recorded(host.apply(Command::StartRun(start("pipeline", 1)))), end, "it adds nothing");

    let grandparent = recorded(host.apply(Command::StartRun(start("nightly", 3))));
    let reported = StartRun {
        parent: Some(grandparent),
        code: Some(hash(7)),
        parameters: vec![("size".into(), hash(8))],
        ..start("pipeline", 1)
    };
    let event = recorded(host.apply(Command::StartRun(reported)));
    for store in [&host.store, &host.restored()] {
        assert_eq!(store.meta.ledger().entries_of(Kind::Run).count(), 3);
        let facts = store.meta.run_facts(event).expect("is read").expect("a run");
        assert_eq!((facts.run, facts.parent), (stub, Some(grandparent)));
        assert_eq!((facts.state, facts.code), (RunState::Completed, Some(Commitment(hash(7)))));
        assert_eq!(store.meta.run_facts(child).expect("is read").expect("a run").parent, Some(stub));
        let texts = store.meta.texts_of(&stub).expect("are read");
        assert!(texts.iter().any(|text| (text.what.as_str(), text.commitment.0) == ("code", hash(7))));
    }
}

#[test]
fn only_a_stub_of_the_same_job_can_be_started_again() {
    let mut host = Host::new();
    let reported = StartRun { code: Some(hash(7)), ..start("train", 1) };
    host.apply(Command::StartRun(reported));
    host.apply(Command::StartRun(start("import", 2)));
    let size = host.store.meta.ledger().size();
    for again in [start("train", 1), start("train", 2)] {
        let refused = refusal(host.apply(Command::StartRun(again)));
        assert!(matches!(&refused, Refusal::Other { kind, .. } if kind == "conflict"), "{refused}");
    }
    assert_eq!(host.store.meta.ledger().size(), size);
}

#[test]
fn later_events_change_code_environment_and_parent() {
    let mut host = Host::new();
    let first = StartRun { code: Some(hash(7)), ..start("train", 1) };
    let run = recorded(host.apply(Command::StartRun(first)));
    let parent = recorded(host.apply(Command::StartRun(start("pipeline", 2))));
    let event = RunEventDraft {
        parent: Some(parent),
        code: Some(hash(8)),
        environment: Some(hash(9)),
        ..RunEventDraft::of(run)
    };
    let event = recorded(host.apply(Command::RecordRunEvent(event)));
    let facts = host.store.meta.run_facts(event).expect("is read").expect("a run");
    assert_eq!(facts.parent, Some(parent));
    assert_eq!(facts.code.zip(facts.environment), Some((Commitment(hash(8)), Commitment(hash(9)))));
    let before = host.store.meta.run_facts(run).expect("is read").expect("a run");
    assert_eq!((before.parent, before.code), (None, Some(Commitment(hash(7)))));
    let record = host.store.meta.ledger().record(&event).expect("is read").expect("recorded");
    let commitments = record.commitments();
    assert_eq!(commitments[..2], [Commitment(hash(8)), Commitment(hash(9))]);
}

#[test]
fn what_another_system_names_is_recorded_once() {
    let mut host = Host::new();
    let import = |once: u8, job: &str, uuid: u8| {
        let command = Box::new(Command::StartRun(start(job, uuid)));
        Command::Import(Import { once: Some(hash(once)), names: vec![hash(9)], command })
    };
    let first = recorded(host.apply(import(1, "a", 1)));
    let (is_repeated, again) = host.apply_in(None, import(1, "b", 2));
    assert_eq!((is_repeated, recorded(again)), (true, first), "also if the rest differs");
    let second = recorded(host.apply(import(2, "b", 2)));
    host.restart();
    let found = [1, 2, 9, 3].map(|name| host.store.meta.imported(&hash(name)).collect::<Vec<_>>());
    assert_eq!(found, [vec![first], vec![second], vec![first, second], vec![]]);
    assert_eq!(host.store.meta.ledger().entries_of(Kind::Run).count(), 2);
}
