//! What checks and monitors need before they are applied, beside what the plan finds.

use lineate_proto::v1::{Plan, view};
use lineate_state::catalog::{
    Catalog,
    authored::{self, Definitions},
    watches::Gate,
};
use lineate_types::{Name, VersionedName, ViewDefinition};
use lineate_watch::{Store, gate::lacks_of, plan_without_tables, views_read};

use crate::{App, Error, Result};

/// Checks that the queries can be read, and that only operators change a gate.
pub(super) async fn check(app: &App, file: &Definitions) -> Result<()> {
    for (what, name, statement) in queries(file) {
        let planned = plan_without_tables(&store(app).await?, &file.project, statement).await;
        planned.map_err(|error| Error::Invalid(format!("{what} `{name}`: {error}")))?;
    }
    let catalog = app.catalog();
    for monitor in &file.monitors {
        let named = monitor
            .model
            .split_once('@')
            .and_then(|(model, alias)| Name::new(model).ok().zip(Name::new(alias).ok()));
        let present =
            named.and_then(|(model, alias)| catalog.monitor(&file.project, &model, &alias)?.gate.as_ref());
        if present.is_some_and(|present| !monitor.gate.as_ref().is_some_and(|gate| is_same(present, gate))) {
            app.check_operator(&file.project, &format!("this changes the gate of {}", monitor.model))?;
        }
    }
    Ok(())
}

/// Says in the plan of an applied file which of its queries fail. Before, their tables may not have existed.
pub(super) async fn warn(app: &App, file: &Definitions, mut plan: Plan) -> Plan {
    for (what, name, statement) in queries(file).filter(|_| plan.applied).collect::<Vec<_>>() {
        let Ok(store) = store(app).await else { break };
        if let Err(error) = views_read(&store, &file.project, statement).await {
            let changes = plan.changes.iter_mut().filter(|change| change.what == what && change.name == name);
            changes.for_each(|change| {
                change.consequences.push(format!("it is unknown as long as its query fails: {error}"))
            });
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

fn is_same(present: &Gate, gate: &authored::Gate) -> bool {
    let test = VersionedName { name: present.test.clone(), version: Some(present.test_version) };
    (test.to_string(), &present.label, &present.expect, &present.slices, present.uses)
        == (gate.test.clone(), &gate.label, &gate.expect, &gate.slices, gate.uses)
        && present.group == gate.group
        && present.split == gate.split.as_deref().map(str::to_ascii_lowercase)
}
