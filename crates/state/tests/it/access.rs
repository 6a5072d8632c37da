//! Tests of what callers may do.

use lineate_state::{
    access::{AccessChange, CallerAccess, Grant},
    codec,
    command::{Command, Reply},
    level::{Level, RaiseLevel},
};
use lineate_types::{AccessRole, ErrorKind, HasKind, Hash, TimestampUs};

use crate::host::{Host, STEP, hash, name, refusal};

const OPERATOR: u8 = 1;
const TRAINER: u8 = 2;

/// A role in all projects.
fn grant(caller: u8, role: AccessRole) -> Grant {
    Grant {
        caller: hash(caller),
        role,
        projects: [].into(),
        token: Some(hash(caller + 100)),
        replaces_token: false,
        expires: None,
    }
}

fn apply(host: &mut Host, grant: Grant) -> Reply {
    host.apply(Command::ChangeAccess(AccessChange::Grant(grant)))
}

fn revoke(host: &mut Host, caller: u8) -> Reply {
    host.apply(Command::ChangeAccess(AccessChange::Revoke { caller: hash(caller) }))
}

fn access(host: &Host, caller: u8) -> Option<CallerAccess> {
    host.store.meta.callers().get(&hash(caller)).cloned()
}

fn with_operator() -> Host {
    let mut host = Host::new();
    assert_eq!(apply(&mut host, grant(OPERATOR, AccessRole::Operate)), Reply::Done);
    host
}

#[test]
fn one_caller_can_always_grant() {
    let mut host = Host::new();
    let in_project = Grant { projects: [name("p")].into(), ..grant(OPERATOR, AccessRole::Operate) };
    for too_little in [grant(OPERATOR, AccessRole::Write), in_project] {
        assert_eq!(refusal(apply(&mut host, too_little)).kind(), ErrorKind::Invalid);
    }
    assert!(host.store.meta.callers().is_empty());
    apply(&mut host, grant(OPERATOR, AccessRole::Operate));
    apply(&mut host, grant(TRAINER, AccessRole::Write));
    assert_eq!(refusal(revoke(&mut host, OPERATOR)).kind(), ErrorKind::Conflict);
    apply(&mut host, grant(TRAINER, AccessRole::Operate));
    assert_eq!(revoke(&mut host, OPERATOR), Reply::Done);
    assert_eq!(refusal(revoke(&mut host, OPERATOR)).kind(), ErrorKind::NotFound);
    assert_eq!(refusal(revoke(&mut host, TRAINER)).kind(), ErrorKind::Conflict);
}

#[test]
fn the_role_for_one_project_is_revoked_from_level_8_on() {
    let mut host = with_operator();
    let projects = |caller, role| Grant { projects: [name("p"), name("q")].into(), ..grant(caller, role) };
    apply(&mut host, projects(TRAINER, AccessRole::Write));
    apply(&mut host, projects(OPERATOR, AccessRole::Read));
    let revoke = |host: &mut Host, caller, project| {
        host.apply(Command::ChangeAccess(AccessChange::RevokeRole {
            caller: hash(caller),
            project: name(project),
        }))
    };
    let raise = |host: &mut Host, level| {
        host.apply(Command::RaiseLevel(RaiseLevel {
            level,
            release: "test".into(),
            nodes: [(1, level)].into(),
        }));
    };
    let before = access(&host, TRAINER).expect("granted");
    raise(&mut host, Level::REVISIONS);
    assert!(refusal(revoke(&mut host, TRAINER, "p")).to_string().contains("needs level 8"));
    assert_eq!(access(&host, TRAINER).as_ref(), Some(&before));

    raise(&mut host, Level::REMAINING_ROWS);
    assert_eq!(revoke(&mut host, TRAINER, "p"), Reply::Done);
    host.restart();
    let left = access(&host, TRAINER).expect("is kept");
    assert_eq!((left.projects, left.token), ([(name("q"), AccessRole::Write)].into(), before.token));
    assert_eq!(refusal(revoke(&mut host, TRAINER, "p")).kind(), ErrorKind::NotFound);
    assert_eq!(refusal(revoke(&mut host, 9, "p")).kind(), ErrorKind::NotFound);
    assert_eq!(revoke(&mut host, TRAINER, "q"), Reply::Done);
    assert_eq!(
        access(&host, TRAINER).map(|left| (left.greatest_role(), left.token)),
        Some((None, before.token))
    );

    // A role for all projects has no exceptions, so the last operator stays one.
    assert_eq!(revoke(&mut host, OPERATOR, "p"), Reply::Done);
    assert_eq!(refusal(revoke(&mut host, OPERATOR, "p")).kind(), ErrorKind::Conflict);
    assert!(access(&host, OPERATOR).expect("is kept").may_always_grant());
}

#[test]
fn golden_bytes_of_revoking_a_role() {
    let change = AccessChange::RevokeRole { caller: hash(0x27), project: name("p") };
    let expected = format!("048217818202825820{}6170", "27".repeat(32));
    assert_eq!(hex::encode(codec::encode(&Command::ChangeAccess(change))), expected);
}

#[test]
fn the_access_of_one_operator_never_ends() {
    let mut host = Host::new();
    let end = Some(TimestampUs(host.now().0 + 100 * STEP));
    let brief = |caller| Grant { expires: end, ..grant(caller, AccessRole::Operate) };
    assert_eq!(refusal(apply(&mut host, brief(OPERATOR))).kind(), ErrorKind::Conflict);
    apply(&mut host, grant(OPERATOR, AccessRole::Operate));
    assert_eq!(refusal(apply(&mut host, brief(OPERATOR))).kind(), ErrorKind::Conflict);
    assert_eq!(apply(&mut host, brief(TRAINER)), Reply::Done);
    assert_eq!(refusal(revoke(&mut host, OPERATOR)).kind(), ErrorKind::Conflict);
    assert_eq!(apply(&mut host, grant(3, AccessRole::Operate)), Reply::Done);
    assert_eq!(apply(&mut host, brief(OPERATOR)), Reply::Done);
}

#[test]
fn roles_add_up_and_a_token_stays_until_it_is_replaced() {
    let mut host = with_operator();
    let project = |project: &str, role| Grant { projects: [name(project)].into(), ..grant(TRAINER, role) };
    for granted in
        [project("p", AccessRole::Write), project("p", AccessRole::Read), project("q", AccessRole::Read)]
    {
        let other_token = Some(Hash::of(format!("{granted:?}").as_bytes()));
        let first = access(&host, TRAINER).and_then(|access| access.token).or(other_token);
        apply(&mut host, Grant { token: other_token, ..granted });
        assert_eq!(access(&host, TRAINER).and_then(|access| access.token), first);
    }
    let trainer = access(&host, TRAINER).expect("has access");
    let roles = ["p", "q", "r"].map(|project| trainer.role_in(&name(project)));
    assert_eq!(roles, [Some(AccessRole::Write), Some(AccessRole::Read), None]);
    assert_eq!(trainer.greatest_role(), Some(AccessRole::Write));

    let (token, replaces_token) = (Some(hash(9)), true);
    apply(&mut host, Grant { token, replaces_token, ..project("p", AccessRole::Read) });
    assert_eq!(access(&host, TRAINER).map(|access| access.token), Some(token));
    let stolen = Grant { token, ..grant(3, AccessRole::Read) };
    assert_eq!(refusal(apply(&mut host, stolen)).kind(), ErrorKind::Conflict);
    let before = host.store.meta.callers().clone();
    host.restart();
    assert_eq!(*host.store.meta.callers(), before);
}

#[test]
fn access_that_has_expired_is_none() {
    let mut host = with_operator();
    let soon = TimestampUs(host.now().0 + 3 * STEP);
    apply(&mut host, Grant { expires: Some(soon), ..grant(TRAINER, AccessRole::Write) });
    let expired = Grant { expires: Some(host.now()), ..grant(3, AccessRole::Read) };
    assert_eq!(refusal(apply(&mut host, expired)).kind(), ErrorKind::Invalid);
    assert_eq!(access(&host, TRAINER).map(|access| access.has_expired(host.now())), Some(false));
    let anew = Grant { projects: [name("p")].into(), ..grant(TRAINER, AccessRole::Read) };
    apply(&mut host, anew);
    let trainer = access(&host, TRAINER).expect("has access");
    assert_eq!((trainer.everywhere, trainer.expires), (None, None));
}
