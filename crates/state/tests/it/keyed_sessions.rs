//! Sessions that are found by a key (`docs/formats/command.md`).

use expect_test::expect;
use lineate_state::{
    command::{Command, Reply},
    level::{Level, RaiseLevel},
};
use lineate_types::{Fingerprint, SessionId};

use crate::{
    golden::line,
    host::{Host, in_session, refusal, write},
};

#[test]
fn key_finds_its_session_from_level_5_on_and_after_a_restart() {
    let (mut host, level) = (Host::new(), Level::KEYED_SESSIONS);
    let open = |key: u8| Command::OpenKeyedSession(Fingerprint([key; 16]));
    let session = |id| Reply::Session { session: SessionId(id), epoch: 1 };
    assert!(refusal(host.apply(open(1))).to_string().contains("needs level 5"));
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    assert_eq!([1, 2, 1].map(|key| host.apply(open(key))), [session(1), session(2), session(1)]);
    let push = |host: &mut Host| host.apply_in(in_session(1, 1, 1, 9), write(1, &[("a", 1, 1)]));
    let (is_repeated, reply) = push(&mut host);
    assert!(!is_repeated);
    host.restart();
    assert_eq!(host.apply(open(1)), session(1));
    assert_eq!(push(&mut host), (true, reply));
    expect![[r#"
        command 04821826815001010101010101010101010101010101
    "#]]
    .assert_eq(&line("command", &open(1)));
}
