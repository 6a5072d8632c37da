//! Tests of sessions and promotions, command by command.

use lineate_ledger::{
    Commitment, Record,
    record::{Foreign, Kind},
};
use lineate_state::{
    Refusal,
    catalog::Resolved,
    command::{Command, Define, Promote, RegisterModel, Reply},
};
use lineate_types::{Hash, SessionId, limits};

use crate::host::{Host, hash, in_session, load, name, refusal, write};

#[test]
fn retry_of_any_command_is_applied_once() {
    let mut host = Host::new();
    let opened = host.apply(Command::OpenSession { resume: None });
    assert_eq!(opened, Reply::Session { session: SessionId(1), epoch: 1 });
    let model = Command::RegisterModel(RegisterModel {
        project: name("p"),
        name: name("m"),
        datasets: vec![],
        run: [1; 16],
        code: None,
        parameters: Default::default(),
        metrics: vec![("auc".into(), "0.7".into())],
        artifact: None,
        made_by: None,
        foreign: None,
    });
    let wrong = Command::Promote(Promote {
        project: name("p"),
        model: name("nobody"),
        version: 1,
        alias: name("prod"),
        foreign: None,
    });
    let requests = [write(1, &[("a", 1, 1)]), model, wrong];
    let replies: Vec<Reply> = (1..)
        .zip(&requests)
        .map(|(sequence, request)| {
            let (repeated, reply) = host.apply_in(in_session(1, 1, sequence, 1), request.clone());
            assert!(!repeated);
            reply
        })
        .collect();
    assert!(matches!(replies[2], Reply::Refused(_)), "{replies:?}");
    host.restart();
    for ((sequence, request), reply) in (1..).zip(requests).zip(replies) {
        assert_eq!(host.apply_in(in_session(1, 1, sequence, 1), request), (true, reply));
    }
    let rows = host.store.rows.history(lineate_types::HistoryId(1)).expect("has rows");
    assert_eq!(rows.open.as_ref().map(|run| run.rows.rows()), Some(1));
    assert_eq!(host.store.meta.model_versions(&name("p"), &name("m")).len(), 1);
}

#[test]
fn session_rejects_gaps_reused_numbers_and_wrong_epochs() {
    let mut host = Host::new();
    host.apply(Command::OpenSession { resume: None });
    let mut send = |epoch, sequence, fingerprint| {
        host.apply_in(in_session(1, epoch, sequence, fingerprint), write(1, &[("a", 1, 1)])).1
    };
    assert!(matches!(send(1, 1, 1), Reply::Written { .. }));
    assert_eq!(
        refusal(send(1, 3, 1)),
        Refusal::SequenceGap { session: SessionId(1), sequence: 3, expected: 2 }
    );
    assert_eq!(refusal(send(1, 1, 2)), Refusal::SequenceReused { session: SessionId(1), sequence: 1 });
    let other = Refusal::WrongEpoch { session: SessionId(1), epoch: 2, current: 1 };
    assert_eq!(refusal(send(2, 1, 1)), other);
    assert!(matches!(send(1, 2, 1), Reply::Written { .. }));
}

#[test]
fn only_outdated_commands_use_up_no_sequence_number() {
    let mut host = Host::new();
    host.apply(Command::OpenSession { resume: None });
    host.load(1, &[1], false);
    let present = host.store.meta.catalog().version();
    let mut define = |catalog_version| {
        let define = Define { catalog_version, resolved: Resolved::default(), assertions: vec![] };
        host.apply_in(in_session(1, 1, 1, 1), Command::Define(define))
    };
    assert_eq!(define(present + 1), (false, Reply::Refused(Refusal::CatalogChanged)));
    assert_eq!(define(present), (false, Reply::Done));
    assert_eq!(define(present), (true, Reply::Done));

    let mut load_files = |files: &[u8]| host.apply_in(in_session(1, 1, 2, 1), load(1, files, false));
    assert_eq!(load_files(&[1, 2]), (false, Reply::Refused(Refusal::FileAlreadyLoaded)));
    let (repeated, reply) = load_files(&[2]);
    assert!(!repeated && matches!(reply, Reply::Loaded { .. }), "{reply:?}");
    assert_eq!(load_files(&[1, 2]), (true, reply));

    let mut write_to = |view| host.apply_in(in_session(1, 1, 3, 1), write(view, &[("a", 1, 1)]));
    let (repeated, refused) = write_to(9);
    assert!(!repeated && matches!(refused, Reply::Refused(_)), "{refused:?}");
    assert_eq!(write_to(1), (true, refused));
}

#[test]
fn too_many_sessions_evict_the_oldest() {
    let mut host = Host::new();
    for opened in 0..=limits::SESSIONS {
        // Every `lineate push` opens a session.
        let reply = host.apply(Command::OpenSession { resume: None });
        assert!(matches!(reply, Reply::Session { .. }), "push {}: {reply:?}", opened + 1);
    }
    let forgotten = host.apply(Command::OpenSession { resume: Some(SessionId(1)) });
    assert_eq!(refusal(forgotten), Refusal::UnknownSession { session: SessionId(1) });
}

/// Moving an alias back to an earlier model must not result in the same record as the first time.
#[test]
fn every_promotion_is_in_the_ledger() {
    let mut host = Host::new();
    for run in 0..2 {
        let reply = host.apply(Command::RegisterModel(RegisterModel {
            project: name("p"),
            name: name("m"),
            datasets: vec![],
            run: [run; 16],
            code: None,
            parameters: Default::default(),
            metrics: Default::default(),
            artifact: None,
            made_by: None,
            foreign: None,
        }));
        assert!(matches!(reply, Reply::Versioned { .. }), "{reply:?}");
    }
    let (mut last, mut before) = (None, None);
    for (count, version) in [1, 2, 1, 2, 1].into_iter().enumerate() {
        let (project, model, alias) = (name("p"), name("m"), name("prod"));
        let promote = Promote { project, model, version, alias, foreign: None };
        let reply = host.apply(Command::Promote(promote.clone()));
        let Reply::Promoted { record: model, previous } = reply else { panic!("{reply:?}") };
        assert_eq!(previous, before.replace(version));
        // Repeating the promotion records nothing.
        let again = Reply::Promoted { record: model, previous: Some(version) };
        assert_eq!(host.apply(Command::Promote(promote)), again);
        let ledger = host.store.meta.ledger();
        let recorded: Vec<Hash> = ledger.entries_of(Kind::Promotion).map(|entry| entry.record).collect();
        assert_eq!(recorded.len(), count + 1, "after the promotion of v{version}");
        let newest = recorded.last().copied();
        let record = newest.and_then(|id| ledger.record(&id).expect("is read"));
        let Some(Record::Promotion(promotion)) = record else { panic!("{record:?}") };
        assert_eq!((promotion.model, promotion.previous), (model, last));
        last = newest;
        host.restart();
    }
}

#[test]
fn a_promotion_keeps_the_alias_of_another_system() {
    let mut host = Host::new();
    host.apply(Command::RegisterModel(RegisterModel {
        project: name("p"),
        name: name("m"),
        datasets: vec![],
        run: [1; 16],
        code: None,
        parameters: Default::default(),
        metrics: Default::default(),
        artifact: None,
        made_by: None,
        foreign: None,
    }));
    let promote = |foreign| {
        let (project, model, alias) = (name("p"), name("m"), name("champion"));
        Command::Promote(Promote { project, model, version: 1, alias, foreign })
    };
    host.apply(promote(None));
    let champion = Foreign { claimed_time: None, name: Some(Commitment(hash(7))), event: None };
    // The alias does not change, but the text must belong to a record, so that it can be erased.
    host.apply(promote(Some(champion)));
    let ledger = host.store.meta.ledger();
    let newest = ledger.entries_of(Kind::Promotion).last().expect("it is recorded").record;
    let record = ledger.record(&newest).expect("is read");
    assert_eq!(record.as_ref().and_then(Record::foreign), Some(&champion));
    assert!(
        host.store.meta.texts_of(&newest).expect("are read").iter().any(|text| text.what == "foreign_name")
    );
}
