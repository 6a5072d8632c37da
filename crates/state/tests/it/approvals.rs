//! Tests of the rule of four eyes, command by command.

use lineate_ledger::record::{Certainty, Role};
use lineate_state::{
    catalog::authored::Definitions,
    command::{
        ApproveFor, Command, Define, Erase, LinkDraft, Promote, PromoteThroughGate, RegisterModel, Reply,
    },
    level::{Level, RaiseLevel},
};
use lineate_types::Hash;
use serde_json::json;

use crate::host::{Host, name, refusal};

const GROUP: &str = "group:corp:risk";

fn agent(who: &str) -> Hash {
    Hash::of(format!("agent {who}").as_bytes())
}

/// A commitment that no earlier command has.
fn text(host: &Host) -> Hash {
    Hash::of(&host.now().0.to_le_bytes())
}

fn send(host: &mut Host, who: &str, command: Command) -> Reply {
    host.agent = Some(agent(who));
    host.apply(command)
}

/// A store with some agents, and three versions of the model `m` by `trainer`.
fn store(level: Level) -> Host {
    let mut host = Host::new();
    let raise = RaiseLevel { level, release: "0.12.0".into(), nodes: [(1, level)].into() };
    assert_eq!(host.apply(Command::RaiseLevel(raise)), Reply::Done);
    for who in ["trainer", "ann", "bob", GROUP] {
        assert_eq!(
            send(&mut host, who, Command::RegisterAgent { tag: Hash::of(who.as_bytes()) }),
            Reply::Done
        );
    }
    for run in 0..3 {
        let register = RegisterModel {
            project: name("p"),
            name: name("m"),
            datasets: vec![],
            run: [run; 16],
            code: None,
            parameters: vec![],
            metrics: vec![],
            artifact: None,
            made_by: None,
            foreign: None,
        };
        let reply = send(&mut host, "trainer", Command::RegisterModel(register));
        assert!(matches!(reply, Reply::Versioned { .. }), "{reply:?}");
    }
    host
}

fn gate(host: &mut Host, approvers: &[&str]) -> Reply {
    let gate =
        json!({"test": "holdout@v1", "label": "bad", "expect": ["auc >= 0.7"], "approvers": approvers});
    let file = json!({"project": "p", "monitors": [{"model": "m@prod", "gate": gate}]});
    let mut file: Definitions = serde_json::from_value(file).expect("definitions");
    let agents = approvers.iter().map(|who| ((*who).to_owned(), agent(who)));
    file.monitors[0].gate.as_mut().expect("a gate").agents = agents.collect();
    let plan = host.store.meta.catalog().plan(&file).expect("plans");
    let (catalog_version, mut resolved) = (plan.catalog_version, plan.resolved);
    assert_eq!(resolved.level(), Level::GOVERNANCE);
    resolved.watches.as_mut().expect("a change")[0].note = Some(text(host));
    send(host, "admin", Command::Define(Define { catalog_version, resolved, assertions: vec![] }))
}

fn record(host: &Host, version: usize) -> Hash {
    host.store.meta.model_versions(&name("p"), &name("m"))[version - 1].record
}

fn approve(host: &mut Host, who: &str, groups: &[&str], version: usize, alias: &str) -> Reply {
    let groups = groups.iter().copied().map(agent).collect();
    let approve = ApproveFor { model: record(host, version), alias: name(alias), note: text(host), groups };
    send(host, who, Command::ApproveFor(approve))
}

/// Promotes as a leader does that has found nothing wrong, or was overruled. Returns the refusal, or an empty text.
fn promote(host: &mut Host, who: &str, version: u32) -> String {
    let (project, model, alias) = (name("p"), name("m"), name("prod"));
    let gate = host.store.meta.gate_before(&project, &model, version, &alias).expect("is read").cloned();
    let current = host.store.meta.holders(&project, &model, &alias).expect("is read").first().copied();
    let promote = Promote { project, model, version, alias, foreign: None };
    let command = match gate {
        Some(gate) => {
            Command::PromoteThroughGate(PromoteThroughGate { promote, gate, current, report: text(host) })
        }
        None => Command::Promote(promote),
    };
    match send(host, who, command) {
        Reply::Promoted { .. } => String::new(),
        other => refusal(other).to_string(),
    }
}

#[track_caller]
fn is_refused(host: &mut Host, who: &str, version: u32, why: &str) {
    let refusal = promote(host, who, version);
    assert!(refusal.contains("needs an approval") && refusal.contains(why), "{refusal}");
}

fn erase_name(host: &mut Host, who: &str) {
    let about = agent(who);
    let erase = Erase { about, texts: [about].into(), rewritten: host.rewritten(&[about]), order: None };
    let reply = send(host, "admin", Command::Erase(erase));
    assert!(matches!(reply, Reply::Erased { record: Some(_) }), "{reply:?}");
}

#[test]
fn a_promotion_needs_a_listed_approver_who_is_neither_author_nor_promoter() {
    let mut host = store(Level::GOVERNANCE);
    assert_eq!(gate(&mut host, &["ann", GROUP]), Reply::Done);
    approve(&mut host, "bob", &[], 1, "prod");
    approve(&mut host, "ann", &[], 1, "staging");
    approve(&mut host, "ann", &[], 2, "prod");
    let for_no_alias = Command::Approve { about: record(&host, 1), note: text(&host) };
    send(&mut host, "ann", for_no_alias);
    is_refused(&mut host, "trainer", 1, "");
    approve(&mut host, "trainer", &[GROUP], 1, "prod");
    is_refused(&mut host, "bob", 1, "self-approved");
    approve(&mut host, "bob", &[GROUP], 1, "prod");
    host.restart();
    is_refused(&mut host, "bob", 1, "cannot also promote");
    assert_eq!(promote(&mut host, "trainer", 1), "");

    assert_eq!(gate(&mut host, &[GROUP]), Reply::Done);
    is_refused(&mut host, "trainer", 2, "");
}

#[test]
fn going_back_needs_no_approval() {
    let mut host = store(Level::GOVERNANCE);
    assert_eq!([1, 2].map(|version| promote(&mut host, "trainer", version)), ["", ""]);
    assert_eq!(gate(&mut host, &["ann"]), Reply::Done);
    approve(&mut host, "ann", &[], 3, "prod");
    assert_eq!(promote(&mut host, "trainer", 3), "");
    assert_eq!(gate(&mut host, &["bob"]), Reply::Done);
    host.restart();
    assert_eq!([2, 3, 1].map(|version| promote(&mut host, "ann", version)), ["", "", ""]);
}

#[test]
fn an_approval_does_not_cover_lineage_that_is_added_later() {
    let mut host = store(Level::GOVERNANCE);
    assert_eq!(gate(&mut host, &["ann"]), Reply::Done);
    approve(&mut host, "ann", &[], 1, "prod");
    approve(&mut host, "ann", &[], 2, "prod");
    let link = LinkDraft {
        from: record(&host, 2),
        role: Role::WasDerivedFrom,
        to: record(&host, 1),
        columns: Default::default(),
        certainty: Certainty::Claimed,
        foreign: None,
    };
    send(&mut host, "trainer", Command::Link(link));
    is_refused(&mut host, "trainer", 2, "lineage");
    assert_eq!(promote(&mut host, "trainer", 1), "");
}

#[test]
fn erasing_a_name_does_not_make_one_principal_two() {
    let mut host = store(Level::GOVERNANCE);
    assert_eq!(gate(&mut host, &["ann", GROUP]), Reply::Done);
    approve(&mut host, "bob", &[GROUP], 1, "prod");
    erase_name(&mut host, "bob");
    is_refused(&mut host, "bob again", 1, "was erased");
    erase_name(&mut host, "trainer");
    approve(&mut host, "trainer again", &[GROUP], 1, "prod");
    is_refused(&mut host, "admin", 1, "may be that author");
    approve(&mut host, "ann", &[], 1, "prod");
    assert_eq!(promote(&mut host, "admin", 1), "");
}

#[test]
fn approvers_need_level_12_and_an_agent() {
    let mut host = store(Level::RANKING_FEATURES);
    for reply in [gate(&mut host, &["ann"]), approve(&mut host, "ann", &[], 1, "prod")] {
        assert!(refusal(reply).to_string().contains("level"));
    }
    let reply = gate(&mut store(Level::GOVERNANCE), &["stranger"]);
    assert!(refusal(reply).to_string().contains("is unknown"));
}
