//! Tests of what callers may do.

use lineate_ledger::Record;
use lineate_state::{
    access::{AccessChange, CallerAccess, Grant, RoleGrant},
    codec,
    command::{Command, Erase, Reply},
    level::{Level, RaiseLevel},
};
use lineate_types::{AccessRole, ErrorKind, GrantedRole, HasKind, Hash, TimestampUs};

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

fn raise(host: &mut Host, level: Level) {
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
}

/// A role in the project `p`, without a token.
fn in_p(role: GrantedRole, services: &[&str]) -> RoleGrant {
    let services = services.iter().copied().map(name).collect();
    RoleGrant {
        role,
        projects: [name("p")].into(),
        services,
        token: None,
        replaces_token: false,
        expires: None,
    }
}

fn grant_role(host: &mut Host, caller: u8, signed_in: bool, grant: RoleGrant) -> Reply {
    host.apply(Command::ChangeAccess(AccessChange::GrantRole { caller: hash(caller), signed_in, grant }))
}

fn govern(host: &mut Host, keep_us: Option<i64>) -> Reply {
    host.apply(Command::ChangeAccess(AccessChange::Govern { project: name("p"), keep_us }))
}

/// One line for each record of access: its action, its caller, and its roles or its project.
fn recorded(host: &Host) -> Vec<String> {
    let records = host.store.meta.ledger().records().map(|record| record.expect("is intact"));
    let lines = records.filter_map(|record| {
        let Record::Access(access) = record else { return None };
        let mut words = vec![access.action.to_string()];
        words.extend(access.caller.map(|caller| caller.0.as_bytes()[0].to_string()));
        for scoped in &access.roles {
            words.push(format!(
                "{}:{}",
                scoped.role,
                scoped.project.as_ref().map_or("*", |name| name.as_str())
            ));
            words.extend(scoped.services.iter().map(ToString::to_string));
        }
        words.extend(access.governed.map(|project| project.to_string()));
        words.extend(access.keep_us.map(|keep_us| keep_us.to_string()));
        Some(words.join(" "))
    });
    lines.collect()
}

#[test]
fn every_change_is_recorded_from_level_12_on() {
    let mut host = with_operator();
    raise(&mut host, Level::RANKING_FEATURES);
    apply(&mut host, Grant { projects: [name("q")].into(), ..grant(TRAINER, AccessRole::Write) });
    for reply in
        [grant_role(&mut host, TRAINER, false, in_p(GrantedRole::Audit, &[])), govern(&mut host, Some(5))]
    {
        assert!(refusal(reply).to_string().contains("needs level 12"));
    }
    assert!(recorded(&host).is_empty());

    raise(&mut host, Level::GOVERNANCE);
    raise(&mut host, Level::GOVERNANCE);
    let before = access(&host, TRAINER).expect("granted");
    grant_role(&mut host, TRAINER, false, in_p(GrantedRole::Serve, &["both"]));
    grant_role(&mut host, TRAINER, false, in_p(GrantedRole::Audit, &[]));
    host.restart();
    let (trainer, [p, q]) = (access(&host, TRAINER).expect("granted"), ["p", "q"].map(name));
    assert_eq!((trainer.role_in(&p), trainer.audits_in(&p), trainer.audits_in(&q)), (None, true, false));
    assert_eq!(["both", "other"].map(|service| trainer.serves(&p, &name(service))), [true, false]);
    assert!(trainer.includes(&before) && !before.includes(&trainer));

    let new_token = RoleGrant { token: Some(hash(9)), replaces_token: true, ..in_p(GrantedRole::Audit, &[]) };
    grant_role(&mut host, TRAINER, false, new_token);
    host.apply(Command::ChangeAccess(AccessChange::RevokeRole { caller: hash(TRAINER), project: p }));
    let left = access(&host, TRAINER).expect("is kept");
    assert_eq!((left.roles(), left.audit, left.serve), (before.roles(), None, None));
    assert_eq!(refusal(revoke(&mut host, OPERATOR)).kind(), ErrorKind::Conflict);
    revoke(&mut host, TRAINER);
    host.restart();
    let expected = [
        "existing 1 operate:*",
        "existing 2 write:q",
        "grant 2 serve:p both",
        "grant 2 audit:p",
        "grant 2 audit:p serve:p both write:q",
        "revoke 2 audit:p serve:p both",
        "revoke 2 write:q",
    ];
    assert_eq!(recorded(&host), expected);

    // It has caused no record, and its name can be erased all the same.
    let erase =
        Erase { about: hash(TRAINER), texts: [hash(TRAINER)].into(), rewritten: Vec::new(), order: None };
    assert!(matches!(host.apply(Command::Erase(erase)), Reply::Erased { record: Some(_) }));
}

#[test]
fn a_user_of_a_provider_has_no_token_and_is_never_the_only_operator() {
    let mut host = Host::new();
    raise(&mut host, Level::GOVERNANCE);
    let operator = RoleGrant { projects: [].into(), ..in_p(GrantedRole::Ordered(AccessRole::Operate), &[]) };
    assert_eq!(refusal(grant_role(&mut host, 3, true, operator.clone())).kind(), ErrorKind::Invalid);
    apply(&mut host, grant(OPERATOR, AccessRole::Operate));
    let with_token = RoleGrant { token: Some(hash(9)), ..operator.clone() };
    for wrong in [with_token, in_p(GrantedRole::Serve, &[]), in_p(GrantedRole::Audit, &["both"])] {
        assert_eq!(refusal(grant_role(&mut host, 3, true, wrong)).kind(), ErrorKind::Invalid);
    }
    assert_eq!(refusal(grant_role(&mut host, OPERATOR, true, operator.clone())).kind(), ErrorKind::Conflict);
    assert_eq!(grant_role(&mut host, 3, true, operator), Reply::Done);
    host.restart();
    assert!(access(&host, 3).expect("granted").is_signed_in());
    assert_eq!(refusal(revoke(&mut host, OPERATOR)).kind(), ErrorKind::Conflict);
}

#[test]
fn a_project_is_governed_until_that_is_stopped() {
    let mut host = Host::new();
    raise(&mut host, Level::GOVERNANCE);
    assert_eq!(refusal(govern(&mut host, None)).kind(), ErrorKind::NotFound);
    for wrong in [0, -1, i64::MAX] {
        assert_eq!(refusal(govern(&mut host, Some(wrong))).kind(), ErrorKind::Invalid);
    }
    govern(&mut host, Some(5));
    let since = host.now();
    govern(&mut host, Some(7));
    govern(&mut host, Some(7));
    host.restart();
    let governed = host.store.meta.governed().get(&name("p")).copied().expect("is governed");
    assert_eq!((governed.keep_us, governed.since), (7, since));
    govern(&mut host, None);
    host.restart();
    assert!(host.store.meta.governed().is_empty());
    assert_eq!(recorded(&host), ["govern p 5", "govern p 7", "govern p"]);
}

#[test]
fn backup_and_metrics_need_level_17_and_open_no_project() {
    for role in [GrantedRole::Backup, GrantedRole::Metrics] {
        let mut host = with_operator();
        let for_store = RoleGrant { projects: [].into(), ..in_p(role, &[]) };
        raise(&mut host, Level::AGEING);
        assert_eq!(
            refusal(grant_role(&mut host, TRAINER, false, for_store.clone())).kind(),
            ErrorKind::Conflict
        );
        raise(&mut host, Level::SHARES);
        assert_eq!(
            refusal(grant_role(&mut host, TRAINER, false, in_p(role, &[]))).kind(),
            ErrorKind::Invalid
        );
        assert_eq!(grant_role(&mut host, TRAINER, false, for_store), Reply::Done);
        host.restart();
        let job = access(&host, TRAINER).expect("is granted");
        assert_eq!(
            (job.backs_up(), job.scrapes()),
            (role == GrantedRole::Backup, role == GrantedRole::Metrics)
        );
        assert!(job.greatest_role().is_none() && !job.audits_anywhere() && !job.serves_anywhere());
        assert!(access(&host, OPERATOR).expect("is granted").includes(&job));
        assert!(!CallerAccess::without_roles(hash(1), TimestampUs(1)).includes(&job));
        assert_eq!(recorded(&host).pop(), Some(format!("grant 2 {role}:*")));
    }
}

#[test]
fn golden_bytes_of_a_caller_with_the_roles_of_level_17() {
    let plain = CallerAccess::without_roles(hash(0x27), TimestampUs(1));
    let fields = format!("f6a0f6f65820{}01", "27".repeat(32));
    for (backup, metrics, expected) in [
        (None, None, format!("86{fields}")),
        (Some(true), None, format!("8a{fields}f6f6f6f5")),
        (None, Some(true), format!("8b{fields}f6f6f6f6f5")),
    ] {
        let found = hex::encode(codec::encode(&CallerAccess { backup, metrics, ..plain.clone() }));
        assert_eq!(found, format!("04{expected}"));
    }
}

#[test]
fn golden_bytes_of_the_changes_of_level_12() {
    let bytes = |change| hex::encode(codec::encode(&Command::ChangeAccess(change)));
    let grant = in_p(GrantedRole::Serve, &["s"]);
    let expected = format!("048217818203835820{}f585657365727665816170816173f6f4", "27".repeat(32));
    assert_eq!(bytes(AccessChange::GrantRole { caller: hash(0x27), signed_in: true, grant }), expected);
    assert_eq!(bytes(AccessChange::Govern { project: name("p"), keep_us: Some(5) }), "04821781820482617005");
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
