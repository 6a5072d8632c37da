//! The project `default`, for tools that report to a store in which nothing is defined.
//!
//! A project exists as long as it has an entity, so it gets one that nothing uses. The first project that a user defines afterwards
//! becomes the default project, as it would have in a new store. That does not happen once `default` has a model or other definitions:
//! their names must keep their meaning.

use lineate_proto::v1::Plan;
use lineate_state::catalog::authored::{Definitions, Entity, TypedName};
use lineate_types::Name;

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

/// A project that is about to be defined in a store whose only project is `default`.
pub(super) struct SecondProject {
    name: Name,
    becomes_default: bool,
}

impl SecondProject {
    /// `None` unless a file of this project defines the second one. It must be asked before the file is applied.
    pub(super) fn of(app: &App, project: &Name) -> Option<Self> {
        let (first, meta) = (name(PROJECT), app.node().meta().read());
        let catalog = meta.catalog();
        if *project == first
            || catalog.projects() != [&first]
            || catalog.entity(&first, &name(ENTITY)).is_err()
        {
            return None;
        }
        let is_in_use = catalog.entities().count() > 1
            || catalog.views().next().is_some()
            || meta.models().next().is_some();
        Some(Self { name: project.clone(), becomes_default: !is_in_use })
    }
}

/// Says in a plan what it means for the default project, and changes that if the plan was applied.
///
/// # Errors
/// The default project cannot be changed.
pub(super) async fn settle(app: &App, second: Option<SecondProject>, mut plan: Plan) -> Result<Plan> {
    let Some((SecondProject { name, becomes_default }, change)) = second.zip(plan.changes.first_mut()) else {
        return Ok(plan);
    };
    change.consequences.push(match becomes_default {
        true => format!("`{name}` becomes the default project; the runs that tools have reported stay in `{PROJECT}`"),
        false => format!(
            "the default project stays `{PROJECT}`, which has models or definitions; write `--project {name}`, or \
             change that with `lineate default-project {name}`"
        ),
    });
    if becomes_default && plan.applied && super::has_project(app, &name) {
        app.node().definitions().set_default_project(app.principal(), name).await?;
    }
    Ok(plan)
}
