//! Whether the features that a model was trained on are still defined in the same way: in the services that it is served from, and in the
//! newest versions of their views. Version numbers do not count, and neither do features that the model does not read.

use std::collections::{BTreeMap, BTreeSet};

use lineate_state::catalog::Reviewer;
use lineate_types::{Name, ServiceDefinition, ViewDefinition, ViewId};

use super::{is_ignored, listed, select_list};
use crate::{Finding, State};

/// Compares definitions with those of a model's training sets.
pub(super) struct Definitions<'a> {
    reviewer: Reviewer<'a>,
    trained: &'a [ServiceDefinition],
    ignore: &'a [String],
    /// The features of each view that a later revision computes differently. Finding them compiles expressions.
    corrected: BTreeMap<ViewId, BTreeSet<&'a Name>>,
}

/// A column of a view that a feature is computed from.
#[derive(Clone, Copy)]
struct Source<'a> {
    view: &'a ViewDefinition,
    column: &'a str,
    /// Aggregates depend neither on the TTL nor on the revision of their events.
    is_aggregated: bool,
}

impl<'a> Definitions<'a> {
    pub(super) fn new(
        reviewer: Reviewer<'a>,
        trained: &'a [ServiceDefinition],
        ignore: &'a [String],
    ) -> Self {
        Self { reviewer, trained, ignore, corrected: BTreeMap::new() }
    }

    /// The columns that a service defines as no training set does, with a service that the model was trained on. A column that it lacks
    /// counts as missing values instead.
    pub(super) fn changed_in(
        &mut self,
        served: &'a ServiceDefinition,
    ) -> Option<(&'a ServiceDefinition, String)> {
        if self.trained.contains(served) {
            return None;
        }
        let (mut now, mut changed) = (self.signatures(served), BTreeMap::new());
        for service in self.trained {
            for (column, then) in self.signatures(service) {
                if now.get(&column) == Some(&then) {
                    now.remove(&column);
                } else {
                    changed.insert(column, service);
                }
            }
        }
        changed.retain(|column, _| now.contains_key(column));
        Some((*changed.values().next()?, listed(changed.keys())))
    }

    /// A failure if a service has [changed](Self::changed_in) columns.
    pub(super) fn of_served(&mut self, served: &'a ServiceDefinition) -> Option<Finding> {
        let (trained, columns) = self.changed_in(served)?;
        let why = format!(
            "it was trained on {trained}, and is served another definition of {columns}; look up {trained}, or train it again"
        );
        let project =
            if served.project == trained.project { String::new() } else { format!("{}/", served.project) };
        Some(Finding::new(&format!("(service {project}{served})"), State::Failed, why))
    }

    /// A failure for each view whose newest version changes a column of the model.
    pub(super) fn of_views(&mut self) -> Vec<Finding> {
        let catalog = self.reviewer.catalog;
        let mut changed: BTreeMap<String, (&ViewDefinition, u32, BTreeSet<String>)> = BTreeMap::new();
        for service in self.trained {
            for column in self.columns(service) {
                for source in self.sources(service, &column).0 {
                    let view = source.view;
                    let newest = catalog.view_versions(&view.project, &view.name).pop();
                    let Some(newest) = newest.filter(|newest| newest.version > view.version) else {
                        continue;
                    };
                    if self.signature(source) != self.signature(Source { view: newest, ..source }) {
                        let name = match view.project == service.project {
                            true => view.name.to_string(),
                            false => format!("{}/{}", view.project, view.name),
                        };
                        let entry = changed.entry(name).or_insert((view, newest.version, BTreeSet::new()));
                        entry.2.insert(column.clone());
                    }
                }
            }
        }
        let findings = changed.into_iter().map(|(name, (view, newest, columns))| {
            let why = format!(
                "it was trained on {view}, and v{newest} changes {}; train it again, or `ignore` what has changed",
                listed(&columns)
            );
            Finding::new(&format!("(view {name})"), State::Failed, why)
        });
        findings.collect()
    }

    /// The features of a service that are not ignored.
    fn columns(&self, service: &ServiceDefinition) -> Vec<String> {
        let stored = service.returned_features().map(|feature| feature.column());
        let computed = service.returned_on_demand().map(|feature| feature.name.to_string());
        stored.chain(computed).filter(|column| !is_ignored(self.ignore, column)).collect()
    }

    /// For each column, texts that are equal if it is defined in the same way.
    fn signatures(&mut self, service: &'a ServiceDefinition) -> BTreeMap<String, BTreeSet<String>> {
        let (corrected, mut all) = (self.reviewer.corrected_in_service(service), BTreeMap::new());
        for column in self.columns(service) {
            let (sources, mut texts) = self.sources(service, &column);
            texts.extend(sources.into_iter().map(|source| self.signature(source)));
            if service.computed_with(&column).iter().any(|feature| corrected.contains(&feature.name)) {
                texts.insert(format!("revision {}", service.revision));
            }
            all.insert(column, texts);
        }
        all
    }

    /// All that a column is computed from, without ignored views, and the expressions and keys that the service adds.
    fn sources(&self, service: &'a ServiceDefinition, column: &str) -> (Vec<Source<'a>>, BTreeSet<String>) {
        let catalog = self.reviewer.catalog;
        let (mut unvisited, mut texts) = (Vec::new(), BTreeSet::new());
        let computed = service.computed_with(column);
        for own in &computed {
            texts.insert(format!(
                "{} {:?} {}",
                own.name,
                select_list::tokens(&own.expression),
                own.data_type
            ));
        }
        let inputs = computed.iter().flat_map(|own| &own.inputs).map(String::as_str);
        let inputs: Vec<&str> = inputs.chain([column]).collect();
        let is_input = |alias: &Name, feature: &Name| {
            let mut rests =
                inputs.iter().filter_map(|input| input.strip_prefix(alias.as_str())?.strip_prefix("__"));
            rests.any(|rest| rest == feature.as_str())
        };
        for feature in service.features.iter().filter(|feature| is_input(&feature.alias, &feature.feature)) {
            let key_features = feature.keys.iter().filter_map(|key| key.from.as_ref()).filter_map(|from| {
                Some((service.features.iter().find(|other| other.alias == from.alias)?, &from.feature))
            });
            for (used, name) in key_features.chain([(feature, &feature.feature)]) {
                let Some(view) = catalog.view_by_id(used.view) else { continue };
                texts.insert(format!(
                    "{} {}/{} {:?} {:?}",
                    used.alias, view.project, view.name, used.keys, used.pooling
                ));
                unvisited.push(Source { view, column: name.as_str(), is_aggregated: false });
            }
        }
        let mut found = BTreeMap::new();
        while let Some(source) = unvisited.pop() {
            if found.insert((source.view.id, source.column, source.is_aggregated), source).is_none() {
                let is_aggregated = source.view.aggregates().is_some();
                unvisited.extend(source.inputs().into_iter().filter_map(|(view, column)| {
                    Some(Source { view: catalog.view_by_id(view)?, column, is_aggregated })
                }));
            }
        }
        (
            found
                .into_values()
                .filter(|source| !is_ignored(self.ignore, source.view.name.as_str()))
                .collect(),
            texts,
        )
    }

    /// What a view itself says about the values of a column.
    fn signature(&mut self, source: Source<'a>) -> String {
        let (Source { view, column, is_aggregated }, reviewer) = (source, self.reviewer);
        let corrected = self.corrected.entry(view.id).or_insert_with(|| reviewer.corrected_in_view(view));
        let is_corrected = corrected.iter().any(|name| name.as_str() == column);
        let feature = view.feature(column).map(|(_, feature)| feature);
        let values = match (view.aggregates(), view.derived()) {
            (Some(aggregates), _) => {
                let events = reviewer.catalog.view_by_id(aggregates.events).map(|events| &events.name);
                format!("{events:?} {:?}", view.aggregate(column))
            }
            (_, Some(derived)) => {
                let is_other = |name: &str| name != column && view.feature(name).is_some();
                format!("{:?}", select_list::without(&derived.sql, is_other))
            }
            _ => format!("{:?}", feature.map(|feature| (&feature.column, view.source_of(&feature.name)))),
        };
        let rows = match is_aggregated {
            true => format!("{:?}", view.written_identity()),
            false => format!("{:?} {:?}", view.ttl, is_corrected.then_some(view.revision)),
        };
        let data_type = feature.map(|feature| &feature.data_type);
        let ViewDefinition { name, entity, event_time, .. } = view;
        let placing = view.keys.iter().map(|key| &key.name).chain([event_time]).chain(&view.created_time);
        let in_data: Vec<Option<&str>> = placing.map(|own| view.source_of(own)).collect();
        let known = view.known_when();
        format!("{name}.{column} {data_type:?} {entity} {event_time} {known:?} {in_data:?} {rows} {values}")
    }
}

impl<'a> Source<'a> {
    /// The columns of other views that it reads directly. An empty name stands for the rows themselves, which a count reads.
    fn inputs(self) -> Vec<(ViewId, &'a str)> {
        let Self { view, column, .. } = self;
        let mut inputs = Vec::new();
        if let Some((aggregates, own)) = view.aggregates().zip(view.aggregate(column)) {
            let used = own.expressions().flat_map(|expression| &expression.inputs);
            let used = used.chain(own.bucket.iter().map(|bucket| &bucket.column));
            let used = used.chain(view.keys.iter().map(|key| &key.name)).map(Name::as_str);
            inputs.extend(used.chain([""]).map(|name| (aggregates.events, name)));
        }
        for input in view.derived().into_iter().flat_map(|derived| &derived.inputs) {
            let used = input
                .columns
                .iter()
                .filter(|(own, _)| own.as_str() == column || view.feature(own.as_str()).is_none());
            inputs.extend(used.map(|(_, name)| name.as_str()).chain([""]).map(|name| (input.view, name)));
        }
        inputs
    }
}
