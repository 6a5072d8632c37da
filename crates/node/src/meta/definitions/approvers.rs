//! The approvers of gates. A file has their names; the catalog has only their agents, so that a name can be erased.

use std::{borrow::Cow, collections::BTreeSet};

use lineate_ledger::Commitment;
use lineate_replica::Replica;
use lineate_state::catalog::{
    Catalog, Plan, Resolved,
    authored::{self, Definitions},
    watches::{Monitor, Watch},
};
use lineate_types::{Hash, Name, Principal};

use crate::Result;

/// Returns the file with the agents of those approvers that have one. Planning creates none. Blocks.
pub(super) fn with_agents<'f>(
    replica: &Replica,
    catalog: &Catalog,
    file: &'f Definitions,
) -> Result<Cow<'f, Definitions>> {
    if file.monitors.iter().all(|monitor| names(monitor).is_empty()) {
        return Ok(Cow::Borrowed(file));
    }
    let mut file = file.clone();
    for monitor in &mut file.monitors {
        let Some(gate) = &mut monitor.gate else { continue };
        gate.kept_agents = kept_agents(replica, catalog, &file.project, &monitor.model, gate);
        for name in gate.approvers.iter().flatten() {
            if let Some(agent) = replica.agent(&Principal(name.clone()))? {
                gate.agents.insert(name.clone(), agent);
            }
        }
    }
    Ok(Cow::Owned(file))
}

/// The agents of the stored gate of `model`, if a file lists just their names, and the marks of those that cannot be read. Blocks.
fn kept_agents(
    replica: &Replica,
    catalog: &Catalog,
    project: &Name,
    model: &str,
    listed: &authored::Gate,
) -> Option<Vec<Hash>> {
    let defined = catalog.watch(project, &format!("model:{model}"))?;
    let Watch::Monitor(Monitor { gate: Some(stored), .. }) = &defined.watch else { return None };
    let agents = stored.approvers.as_ref()?;
    let shown: Vec<String> = agents.iter().map(|agent| replica.shown_text(Commitment(*agent))).collect();
    let shown: BTreeSet<&str> = shown.iter().map(String::as_str).collect();
    (shown == listed.approver_names()).then(|| agents.clone())
}

/// Describes the changes of monitors with the names of their approvers. `file` has their agents, and `catalog` is the one before. Blocks.
pub(super) fn describe(replica: &Replica, catalog: &Catalog, file: &Definitions, plan: &mut Plan) {
    for planned in plan.resolved.watches.iter().flatten() {
        let Some(Watch::Monitor(Monitor { model, alias, .. })) = &planned.watch else { continue };
        let title = format!("{model}@{alias}");
        let monitor = file.monitors.iter().find(|monitor| monitor.model == title);
        let change = plan.changes.iter_mut().find(|change| change.what == "monitor" && change.name == title);
        let Some((monitor, change)) = monitor.zip(change) else { continue };
        let listed: Vec<(Hash, &str)> = monitor
            .gate
            .iter()
            .flat_map(|gate| names(monitor).into_iter().map(move |name| (gate.agent_of(name), name)))
            .collect();
        let name_of = |agent: Hash| match listed.iter().find(|(known, _)| *known == agent) {
            Some((_, name)) => (*name).to_owned(),
            None => replica.shown_text(Commitment(agent)),
        };
        let before = catalog.watch(&planned.project, &planned.name).map(|defined| &defined.watch);
        change.details = Watch::differences(before, planned.watch.as_ref(), name_of);
    }
}

/// Creates the missing agents of the approvers in a plan that is about to be applied, and puts them into it.
pub(super) async fn register(replica: &Replica, file: &Definitions, resolved: &mut Resolved) -> Result<()> {
    for change in resolved.watches.as_deref_mut().unwrap_or_default() {
        let Some(Watch::Monitor(Monitor { model, alias, gate: Some(gate), .. })) = &mut change.watch else {
            continue;
        };
        let title = format!("{model}@{alias}");
        let monitor = file.monitors.iter().find(|monitor| monitor.model == title);
        let listed: Vec<Principal> =
            monitor.into_iter().flat_map(names).map(|name| Principal(name.to_owned())).collect();
        for (agent, name) in gate.approvers.as_deref_mut().unwrap_or_default().iter_mut().zip(&listed) {
            // Other agents exist already. If the gate keeps an erased one, they are not in the order of the names.
            if *agent == authored::Gate::stand_in(&name.0) {
                *agent = replica.commands.agent(name).await?;
            }
        }
    }
    Ok(())
}

/// The names of the approvers of a monitor's gate, in the order of their agents in a plan.
fn names(monitor: &authored::Monitor) -> BTreeSet<&str> {
    monitor.gate.as_ref().map(authored::Gate::approver_names).unwrap_or_default()
}
