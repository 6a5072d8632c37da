//! What checks and monitors need before they are applied, beside what the plan finds.

use lineate_node::Error as NodeError;
use lineate_proto::v1::{AcceptedLeak, Plan, view};
use lineate_state::{
    access::CallerAccess,
    catalog::{
        self, Catalog,
        authored::Definitions,
        watches::{Acceptor, Gate, Watch},
    },
};
use lineate_types::{
    AccessRole, HasKind, Name, Notice, NoticeCode, Principal, Problem, VersionedName, ViewDefinition,
};
use lineate_watch::{Store, gate::lacks_of, plan_without_tables, query_warnings};

use crate::{App, Result, blocking};

const WITHOUT_GRANTS: &str = "this store has no grants, so every caller may change its gate, and only a caller with a certificate can be \
                              an approver; see `lineate access grant`";

/// Checks that the queries can be read.
pub(super) async fn check(app: &App, file: &Definitions) -> Result<()> {
    for (what, name, statement) in queries(file) {
        let planned = plan_without_tables(&store(app).await?, &file.project, statement).await;
        planned.map_err(|error| Problem::invalid(error.phrase()).within(&format!("{what} `{name}`")))?;
    }
    Ok(())
}

/// Checks that only operators change or remove a gate.
pub(super) fn check_gates(app: &App, before: &Catalog, plan: &catalog::Plan) -> lineate_node::Result<()> {
    for change in plan.resolved.watches.iter().flatten() {
        let present = before.watch(&change.project, &change.name).map(|defined| &defined.watch);
        if let Some(Watch::Monitor(monitor)) = present
            && monitor.gate.is_some()
            && monitor.gate.as_ref() != gate_of(change.watch.as_ref())
        {
            let why = format!("this changes the gate of {}@{}", monitor.model, monitor.alias);
            let allowed = app.check_operator(&change.project, &why);
            allowed.map_err(|error| NodeError::Query { kind: error.kind(), why: error.to_string() })?;
        }
    }
    Ok(())
}

/// Says in the plan which approvers cannot approve. Only operators learn who has access.
pub(super) async fn warn_of_approvers(app: &App, file: &Definitions, plan: &mut Plan) -> Result<()> {
    let callers = app.node().access().callers();
    for monitor in &file.monitors {
        let Some(gate) = monitor.gate.as_ref().filter(|gate| gate.approvers.is_some()) else { continue };
        let mut warnings = Vec::from_iter(callers.is_empty().then(|| WITHOUT_GRANTS.to_owned()));
        let is_told = !callers.is_empty() && app.caller().has_in(AccessRole::Operate, &file.project);
        let names = if is_told { Vec::from_iter(gate.approver_names()) } else { Vec::new() };
        for name in names {
            let (node, principal) = (app.node().clone(), Principal(name.to_owned()));
            let agent = blocking(move || Ok(node.access().agent(&principal)?)).await?;
            if !can_approve(name, agent.and_then(|agent| callers.get(&agent)), &file.project) {
                warnings.push(format!(
                    "`{name}` cannot approve before it is granted the role `audit` or `write` in this project"
                ));
            }
        }
        let changes = plan.changes.iter_mut();
        for change in changes.filter(|change| change.what == "monitor" && change.name == monitor.model) {
            change.consequences.append(&mut warnings);
        }
    }
    Ok(())
}

/// Says in the plan of an applied file which of its queries fail or have warnings. Before, their tables may not have existed.
pub(super) async fn warn(app: &App, file: &Definitions, mut plan: Plan) -> Plan {
    for (what, name, statement) in queries(file).filter(|_| plan.applied).collect::<Vec<_>>() {
        let Ok(store) = store(app).await else { break };
        let found = query_warnings(&store, &file.project, statement).await;
        for change in plan.changes.iter_mut().filter(|change| change.what == what && change.name == name) {
            match &found {
                Ok(warnings) => {
                    let notices = warnings.iter().map(|line| Notice::new(NoticeCode::SqlPitfall, line));
                    super::apply::add_notices(change, notices);
                }
                Err(error) => {
                    change.consequences.push(format!("it is unknown as long as its query fails: {error}"));
                }
            }
        }
    }
    plan
}

/// Says in the plan which gates name a column or a part that their test set lacks. A test set may be created later.
pub(super) fn warn_of_gates(app: &App, file: &Definitions, plan: &mut Plan) {
    for monitor in &file.monitors {
        let Some(gate) = &monitor.gate else { continue };
        let Ok(wanted) = gate.test.parse::<VersionedName>() else { continue };
        let Ok(test) = app.node().records().dataset(&file.project, &wanted) else { continue };
        let columns: Vec<&str> = [&gate.label].into_iter().chain(&gate.group).map(String::as_str).collect();
        let part = gate.split.as_deref().map(str::to_ascii_lowercase);
        let lacks = lacks_of(&test, &columns, part.as_deref());
        let changes = plan.changes.iter_mut().filter(|change| change.what == "monitor");
        for change in changes.filter(|change| change.name == monitor.model) {
            change
                .consequences
                .extend(lacks.iter().map(|why| format!("no version can pass its gate: {why}")));
        }
    }
}

/// The rules of a view, and how fresh it must be.
pub(super) fn of_view(catalog: &Catalog, view: &ViewDefinition) -> (Vec<view::Rule>, Option<i64>) {
    let Some(watch) = catalog.view_watch(view) else { return Default::default() };
    let rules = watch.rules.iter().map(|rule| view::Rule {
        name: rule.name.to_string(),
        check: rule.check.clone(),
        otherwise: rule.otherwise.as_str().to_owned(),
    });
    (rules.collect(), watch.fresh.map(|fresh| fresh.0))
}

/// The findings that a view accepts.
pub(super) fn accepted(catalog: &Catalog, view: &ViewDefinition) -> Vec<AcceptedLeak> {
    let accepted = catalog.accepted_leaks(&view.project, Acceptor::View, &view.name);
    let messages = accepted.map(|(leak, _)| AcceptedLeak {
        kind: leak.kind.to_string(),
        feature: leak.feature.clone().unwrap_or_default(),
        why: leak.why.clone(),
    });
    messages.collect()
}

/// The kind and the name of each definition with a query, and the query.
fn queries(file: &Definitions) -> impl Iterator<Item = (&'static str, &str, &str)> + Send {
    let checks = file.checks.iter().map(|check| ("check", check.name.as_str(), check.fails.as_str()));
    let monitors = file
        .monitors
        .iter()
        .filter_map(|monitor| Some(("monitor", monitor.model.as_str(), monitor.labels.as_deref()?)));
    checks.chain(monitors).collect::<Vec<_>>().into_iter()
}

async fn store(app: &App) -> Result<Store> {
    Ok(Store { node: app.node().clone(), engine: Some(app.sql_engine().await?.clone()) })
}

fn gate_of(watch: Option<&Watch>) -> Option<&Gate> {
    match watch {
        Some(Watch::Monitor(monitor)) => monitor.gate.as_ref(),
        _ => None,
    }
}

/// A person can have the role through a group. A group only needs some grant, without which no caller counts as its member.
fn can_approve(name: &str, access: Option<&CallerAccess>, project: &Name) -> bool {
    name.starts_with("user:")
        || access.is_some_and(|access| {
            name.starts_with("group:")
                || access.audits_in(project)
                || access.role_in(project) >= Some(AccessRole::Write)
        })
}
