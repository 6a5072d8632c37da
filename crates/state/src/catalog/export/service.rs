//! Exports a service version.

use std::collections::BTreeMap;

use lineate_types::{KeyMapping, Name, NodeKind, Pooling, ServiceDefinition, ServiceFeature};

use super::{Annotations, Export};
use crate::catalog::{
    Catalog,
    authored::{self, Selection},
    watches::Acceptor,
};

impl Export<'_> {
    pub(super) fn service(&self, service: &ServiceDefinition) -> authored::Service {
        let ServiceDefinition { project, name, .. } = service;
        let Annotations { owner, description, tags, columns } =
            self.texts.annotations(NodeKind::Service, project, name);
        // Features with the same alias share their view, their keys and their pool.
        let selections =
            service.features.chunk_by(|one, next| one.alias == next.alias && one.hidden == next.hidden);
        let on_demand = service.on_demand_features().iter().map(|feature| authored::OnDemandFeature {
            name: feature.name.clone(),
            expression: feature.expression.clone(),
            hidden: feature.is_hidden(),
            description: columns.get(feature.name.as_str()).cloned(),
        });
        authored::Service {
            name: name.clone(),
            features: selections.map(|features| self.selection(project, features)).collect(),
            request: stated_request(service, &columns),
            on_demand: on_demand.collect(),
            owner,
            description,
            tags,
            accept: self.accepted(project, Acceptor::Service, name),
        }
    }

    /// The selection of some features, at least one, that only differ in their names.
    fn selection(&self, project: &Name, features: &[ServiceFeature]) -> Selection {
        let first = &features[0];
        let view = self.read_view(first.view);
        let names: Vec<Name> = features.iter().map(|feature| feature.feature.clone()).collect();

        // A shared view always gets its version and a list. Otherwise the file would tell whether it has private versions or features.
        let is_own = view.project == *project;
        let takes_all = is_own && view.features.iter().map(|feature| &feature.name).eq(&names);

        let (mut keys, mut key_features) = (BTreeMap::new(), BTreeMap::new());
        for KeyMapping { key, column, from } in &first.keys {
            if let Some(feature) = from {
                key_features.insert(key.clone(), feature.clone());
            } else if column != key {
                keys.insert(key.clone(), column.clone());
            }
        }
        Selection {
            view: if is_own { self.view_reference(view) } else { Catalog::view_title(view, project) },
            features: (!takes_all).then_some(names),
            exclude: Vec::new(),
            alias: (first.alias != view.name).then(|| first.alias.clone()),
            keys,
            key_features,
            pool: first.pooling.filter(|pooling| *pooling != Pooling::List),
            hidden: first.is_hidden(),
        }
    }
}

/// The columns that a file lists in `request`. A plan appends the keys that expressions use, sorted by name, so these are left out.
fn stated_request(
    service: &ServiceDefinition,
    descriptions: &BTreeMap<String, String>,
) -> Vec<authored::TypedName> {
    let columns = service.request_columns().iter().map(|column| authored::TypedName {
        name: column.name.clone(),
        data_type: column.data_type.to_string(),
        description: descriptions.get(column.name.as_str()).cloned(),
    });
    let mut request: Vec<authored::TypedName> = columns.collect();

    let is_key = |name: &Name| {
        service.features.iter().flat_map(|feature| &feature.keys).any(|key| key.sent_column() == Some(name))
    };
    let mut following: Option<Name> = None;
    while let Some(last) = request.last() {
        let is_sorted = following.as_ref().is_none_or(|following| last.name < *following);
        if !is_key(&last.name) || !is_sorted || last.description.is_some() {
            break;
        }
        following = request.pop().map(|column| column.name);
    }
    request
}
