//! The project `default`, for tools that report to a store in which nothing is defined.
//!
//! A project exists as long as it has an entity, so it gets one that nothing uses. The first project that an operator defines
//! afterwards becomes the default project, as it would have in a new store. That does not happen once `default` has a model or other
//! definitions, whose names must keep their meaning, or was chosen.
//!
//! It takes a second command. If that is missing, applying the project again makes up for it, as long as the catalog has not changed since.

use lineate_proto::v1::{
    Plan,
    plan::{Change, Kind},
};
use lineate_state::catalog::authored::{Definitions, Entity, TypedName};
use lineate_types::{Action, Name, phrase};

use crate::{App, Result};

const PROJECT: &str = "default";
const ENTITY: &str = "lineate_placeholder";

fn name(text: &str) -> Name {
    Name::new(text).expect("invariant: the constants of this file are names")
}

/// Defines the project `default` if the store has no project.
///
/// # Errors
/// The store has none, and the caller may not write in `default`.
pub async fn ensure_project(app: &App) -> Result<()> {
    if app.node().meta().read().catalog().default_project().is_some() {
        return Ok(());
    }
    let entity = Entity {
        name: name(ENTITY),
        keys: vec![TypedName { name: name("id"), data_type: "string".to_owned(), description: None }],
        description: None,
    };
    let definitions = Definitions { entities: vec![entity], ..Definitions::of_project(name(PROJECT)) };
    super::apply_definitions(app, &definitions).await
}

/// The only project besides `default`, which is the default project.
pub(super) struct SecondProject {
    name: Name,
    /// Whether it has definitions already.
    exists: bool,
    /// Why it does not become the default project.
    obstacle: Option<&'static str>,
}

impl SecondProject {
    /// `None` unless a file of this project defines the second one, or makes it the default. It must be asked before the file is applied.
    pub(super) fn of(app: &App, project: &Name) -> Option<Self> {
        let may_choose = app.for_operating().and_then(|operator| operator.check_everywhere()).is_ok();
        let (first, meta) = (name(PROJECT), app.node().meta().read());
        let (catalog, projects) = (meta.catalog(), meta.catalog().projects());
        if *project == first
            || projects.iter().any(|other| ![&first, project].contains(other))
            || catalog.entity(&first, &name(ENTITY)).is_err()
        {
            return None;
        }
        let is_in_use = catalog.entities().filter(|entity| entity.project == first).count() > 1
            || catalog.views().any(|view| view.project == first)
            || meta.models().any(|model| model.draft.project == first);
        // Each project took one change of the catalog. Choosing the default project is another one.
        let is_untouched = catalog.version() == projects.len() as u64;
        let obstacle = [
            (is_in_use, "which has models or definitions"),
            (!is_untouched, "which was chosen or changed"),
            (!may_choose, "because changing it needs the role `operate` in all projects"),
        ];
        let obstacle = obstacle.into_iter().find_map(|(is_there, why)| is_there.then_some(why));
        let exists = projects.contains(&project);
        (!exists || obstacle.is_none()).then(|| Self { name: project.clone(), exists, obstacle })
    }
}

/// Says in a plan what it means for the default project, and changes that unless the plan is all that is wanted.
///
/// # Errors
/// The default project cannot be changed.
pub(super) async fn settle(
    app: &App,
    second: Option<SecondProject>,
    mut plan: Plan,
    plan_only: bool,
) -> Result<Plan> {
    let Some(SecondProject { name, exists, obstacle }) = second else { return Ok(plan) };
    if exists && !plan.repeated {
        let (kind, what) = (Kind::Changed.into(), "project".to_owned());
        plan.changes.insert(0, Change { kind, what, name: name.to_string(), ..Change::default() });
    }
    if let Some(change) = plan.changes.first_mut() {
        let consequence = match obstacle {
            None => phrase!(
                "`{name}` becomes the default project; the runs that tools have reported stay in `{PROJECT}`"
            ),
            Some(why) => phrase!(
                "the default project stays `{PROJECT}`, {why}; write {option}, or change that with \
                 `lineate default-project {name}`";
                option = Action::use_project(&name)
            ),
        };
        change.actions.extend(lineate_proto::actions(consequence.actions()));
        change.consequences.push(consequence.to_string());
    }
    if obstacle.is_none() && !plan_only && super::has_project(app, &name) {
        app.node().definitions().set_default_project(app.principal(), name).await?;
        plan.applied = true;
    }
    Ok(plan)
}
