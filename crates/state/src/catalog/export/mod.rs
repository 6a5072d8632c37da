//! Gives back the definition file for what the catalog has (`docs/design/definitions.md#exports`).
//!
//! This is the only way from stored definitions to their settings. Invariant: planning the export of a project changes nothing.
//! The catalog keeps no file, so comments, `was` and the spelling of durations and times are not given back.

mod aggregates;
mod service;
mod view;
mod watches;

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{EntityDefinition, Hash, Name, NodeKind, ServiceDefinition, ViewDefinition, ViewId};

use super::{
    Catalog,
    authored::{self, Definitions},
    plan::GLOBAL,
    sources::rejects_of,
    watches::{Acceptor, Watch, holds_rows_of},
};
use crate::level::Level;

/// The annotations of a view or service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Annotations {
    /// Who is responsible for it.
    pub owner: Option<String>,
    /// What it is.
    pub description: Option<String>,
    /// Tags, by key.
    pub tags: BTreeMap<String, String>,
    /// Descriptions of features and of columns of requests, by name.
    pub columns: BTreeMap<String, String>,
}

/// The parts of definitions that can be erased, and so are not in the catalog.
pub trait RecordedTexts {
    /// The annotations of a view or service, without those that were erased or are damaged.
    fn annotations(&self, kind: NodeKind, project: &Name, name: &Name) -> Annotations;

    /// The name of an approver. If it was erased, returns a mark, because a file without that approver would change the gate. A plan
    /// accepts the mark only while the approvers stay the same.
    fn approver_name(&self, agent: Hash) -> String;
}

/// Writes stored definitions as a file has them.
#[derive(Clone, Copy)]
pub struct Export<'a> {
    /// The definitions.
    pub catalog: &'a Catalog,
    /// Their texts.
    pub texts: &'a dyn RecordedTexts,
}

impl Export<'_> {
    /// The file with the newest version of each definition of a project, each kind sorted by name.
    ///
    /// It lacks what the store defines itself, and the services that answer no more: a file that names one would revive it, or be refused.
    pub fn project_file(&self, project: &Name) -> Definitions {
        let catalog = self.catalog;

        // Later versions come later, and replace the earlier ones. An unfilled one is not in use.
        let views = catalog.views().filter(|view| view.project == *project && !catalog.is_unfilled(view.id));
        let views: BTreeMap<&Name, &ViewDefinition> = views.map(|view| (&view.name, view)).collect();
        let services = catalog.services().filter(|service| service.project == *project);
        let services: BTreeMap<&Name, &ServiceDefinition> =
            services.map(|service| (&service.name, service)).collect();

        let (views_of_store, views_of_users): (Vec<&ViewDefinition>, Vec<&ViewDefinition>) =
            views.into_values().partition(|view| is_defined_by_store(view));
        let mut entities_of_store: BTreeSet<&Name> = views_of_store.iter().map(|view| &view.entity).collect();
        for view in &views_of_users {
            entities_of_store.remove(&view.entity);
        }
        let entities = catalog.entities().filter(|entity| {
            entity.project == *project && !is_implied(entity) && !entities_of_store.contains(&entity.name)
        });
        let live_services = services
            .into_values()
            .filter(|service| !catalog.is_retired(service) && catalog.check_shares(service).is_ok());

        let mut file = Definitions {
            entities: entities.map(authored_entity).collect(),
            views: views_of_users.into_iter().map(|view| self.view(view)).collect(),
            services: live_services.map(|service| self.service(service)).collect(),
            ..Definitions::of_project(project.clone())
        };
        for defined in catalog.watches().filter(|defined| defined.project == *project) {
            match &defined.watch {
                Watch::Check(check) => file.checks.push(watches::authored_check(check)),
                Watch::Monitor(monitor) => file.monitors.push(watches::authored_monitor(monitor, self.texts)),
                // These are settings of views and services.
                Watch::View(_) | Watch::Source(_) | Watch::Accept(_) => {}
            }
        }
        file
    }

    /// The file with one entity.
    pub fn entity_file(&self, entity: &EntityDefinition) -> Definitions {
        Definitions {
            entities: vec![authored_entity(entity)],
            ..Definitions::of_project(entity.project.clone())
        }
    }

    /// The file with one view version and its entity.
    pub fn view_file(&self, view: &ViewDefinition) -> Definitions {
        let entity =
            self.catalog.find_entity(&view.project, &view.entity).filter(|entity| !is_implied(entity));
        Definitions {
            entities: entity.map(authored_entity).into_iter().collect(),
            views: vec![self.view(view)],
            ..Definitions::of_project(view.project.clone())
        }
    }

    /// The file with one service version.
    pub fn service_file(&self, service: &ServiceDefinition) -> Definitions {
        Definitions {
            services: vec![self.service(service)],
            ..Definitions::of_project(service.project.clone())
        }
    }

    /// A view version that another definition reads.
    fn read_view(&self, id: ViewId) -> &ViewDefinition {
        self.catalog
            .view_by_id(id)
            .expect("invariant: the catalog keeps every view version, even a removed one")
    }

    /// Whether a file that names a view without a version means this version.
    fn is_found_by_name(&self, view: &ViewDefinition) -> bool {
        self.catalog.view_versions(&view.project, &view.name).pop().is_some_and(|newest| newest.id == view.id)
    }

    /// How a file of its project names a view version. The newest one has no version, so that its readers follow it when the file is
    /// edited or upgraded.
    fn view_reference(&self, view: &ViewDefinition) -> String {
        if self.is_found_by_name(view) { view.name.to_string() } else { view.to_string() }
    }

    fn accepted(&self, project: &Name, acceptor: Acceptor, name: &Name) -> Vec<authored::Accept> {
        let accepted = self.catalog.accepted_leaks(project, acceptor, name).map(|(leak, _)| {
            authored::Accept { kind: leak.kind, feature: leak.feature.clone(), why: leak.why.clone() }
        });
        accepted.collect()
    }
}

fn authored_entity(entity: &EntityDefinition) -> authored::Entity {
    let keys = entity.keys.iter().map(|key| authored::TypedName {
        name: key.name.clone(),
        data_type: key.key_type.data_type().to_string(),
        description: None,
    });
    authored::Entity { name: entity.name.clone(), keys: keys.collect(), description: None }
}

/// Whether it is the entity of the views that name none.
fn is_implied(entity: &EntityDefinition) -> bool {
    entity.name.as_str() == GLOBAL && entity.keys.is_empty()
}

/// Whether a view has held rows, rejected messages or the results of checks. Plans derive these views from other definitions.
pub(super) fn is_defined_by_store(view: &ViewDefinition) -> bool {
    let is_same = |own: &authored::View| own.name == view.name && own.entity.as_ref() == Some(&view.entity);
    holds_rows_of(view).is_some()
        || rejects_of(view).is_some()
        || Definitions::of_results(view.project.clone(), Level::SUPPORTED).views.iter().any(is_same)
}
