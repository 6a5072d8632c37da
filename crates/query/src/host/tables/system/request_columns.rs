//! The columns of requests behind a model, for `system.model_columns` (`docs/design/impact.md#the-columns-behind-a-model`).

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::record::Kind;
use lineate_node::{
    LogLayout, Node, PredictionLog,
    impact::{self, ColumnsBehind},
};
use lineate_state::catalog::Catalog;
use lineate_types::{Hash, Name, ServiceDefinition, ViewDefinition, ViewId};

/// The features of a log that are neither columns of a service nor outputs.
const DESCRIBING: [&str; 4] =
    [LogLayout::MODEL, LogLayout::SERVICE, LogLayout::REQUEST_ID, LogLayout::LOOKED_UP_AT];

/// The project of the service and the name of each column.
pub(super) type RequestColumns = BTreeSet<(Name, String)>;
/// What is behind each feature of a log that is a column of a service.
type LoggedRequests = BTreeMap<String, RequestColumns>;

/// Finds the columns of requests behind models, one model after the other.
pub(super) struct RequestFinder {
    catalog: Catalog,
    /// The service versions that have such columns, by project, name and version.
    services: BTreeMap<(Name, Name, u32), RequestColumns>,
    logs: BTreeMap<ViewId, LoggedRequests>,
}

impl RequestFinder {
    pub(super) fn new(node: &Node) -> Self {
        let catalog = node.catalog();
        let mut services = BTreeMap::new();
        for service in catalog.every_service() {
            let columns = requested(&catalog, service, |_| true);
            if !columns.is_empty() {
                services.insert((service.project.clone(), service.name.clone(), service.version), columns);
            }
        }
        Self { catalog, services, logs: BTreeMap::new() }
    }

    /// Returns the columns of requests behind a model. `stored` has its columns of views, and gets the reason if a walk is incomplete.
    pub(super) fn behind(&mut self, node: &Node, model: Hash, stored: &mut ColumnsBehind) -> RequestColumns {
        let mut found = RequestColumns::new();
        if self.services.is_empty() {
            return found;
        }
        // No record leads from a log of predictions to its services or models, so these follow from the columns that were read.
        let mut models = BTreeSet::from([model]);
        for view in self.catalog.every_view() {
            let Some(log) = PredictionLog::of(view) else { continue };
            let read = stored
                .columns
                .iter()
                .filter(|(project, name, _)| *project == view.project && *name == view.name);
            for (_, _, column) in read {
                let logged: &LoggedRequests =
                    self.logs.entry(view.id).or_insert_with(|| logged_requests(&self.catalog, view, log));
                if let Some(columns) = logged.get(column) {
                    found.extend(columns.iter().cloned());
                } else if view.feature(column).is_some() && !DESCRIBING.contains(&column.as_str()) {
                    // An output depends on all that was logged, and on what its model has learned from.
                    found.extend(logged.values().flatten().cloned());
                    models.extend(earlier_writers(node, view, model));
                }
            }
        }
        for record in models {
            let upstream = impact::upstream(node.meta(), record);
            stored.unknown.extend(upstream.incomplete().map(|doubt| (None, doubt.to_string())));
            for reached in upstream.of_kind(Kind::Service) {
                let service = &reached.node;
                if let (Some(project), Some(name), Some(version)) =
                    (&service.project, &service.name, service.version)
                    && let Some(columns) = self.services.get(&(project.clone(), name.clone(), version))
                {
                    found.extend(columns.iter().cloned());
                }
            }
        }
        found
    }
}

/// The columns of requests behind the used columns of a service. A key counts if its view has another name for it.
fn requested(
    catalog: &Catalog,
    service: &ServiceDefinition,
    is_used: impl Fn(&str) -> bool,
) -> RequestColumns {
    let mut found = RequestColumns::new();
    for column in service.request_columns() {
        if is_used(column.name.as_str()) {
            found.insert((service.project.clone(), column.name.to_string()));
        }
    }
    for feature in &service.features {
        let Some(view) = catalog.view_by_id(feature.view) else { continue };
        for (mapping, key) in feature.keys.iter().zip(&view.keys) {
            let column = mapping.column.as_str();
            if mapping.from.is_none()
                && column != key.name.as_str()
                && (is_used(column) || is_used(&feature.column()))
            {
                found.insert((service.project.clone(), column.to_owned()));
            }
        }
    }
    found
}

/// The services of other projects count for the columns that none of the log's own project has.
fn logged_requests(catalog: &Catalog, view: &ViewDefinition, log: PredictionLog<'_>) -> LoggedRequests {
    let mut own = LoggedRequests::new();
    let mut logged = LoggedRequests::new();
    for service in catalog.every_service() {
        let Some((_, features)) = log.service(catalog, &format!("{}/{service}", service.project)) else {
            continue;
        };
        let found = if service.project == view.project { &mut own } else { &mut logged };
        for (column, feature) in features {
            let computed = service.computed_with(&column);
            let is_used = |name: &str| name == column || computed.iter().any(|one| one.uses(name));
            found.entry(feature.name.to_string()).or_default().extend(requested(catalog, service, is_used));
        }
    }
    logged.extend(own);
    logged
}

/// The versions of a log's model that were registered before `model`, also removed ones.
fn earlier_writers(node: &Node, log: &ViewDefinition, model: Hash) -> Vec<Hash> {
    let meta = node.meta().read();
    let registered = meta.ledger().entry(&model).map_or(u64::MAX, |entry| entry.seq);
    let models =
        meta.ledger().entries_of(Kind::Model).filter_map(|entry| meta.ledger().graph().node(entry.record));
    let writers = models.filter(|writer| {
        writer.seq < registered
            && writer.project.as_ref() == Some(&log.project)
            && writer.name.as_ref().is_some_and(|name| PredictionLog::name_for(name) == log.name.as_str())
    });
    writers.map(|writer| writer.id).collect()
}
