//! Which features of a view or service depend on some features of another view.

use std::collections::{BTreeMap, BTreeSet};

use lineate_bulk::same_feature;
use lineate_state::{catalog::Catalog, meta::column_links};
use lineate_types::{Computation, Feature, Name, ServiceDefinition, ServiceFeature, ViewDefinition, ViewId};

/// Features of one view version, by name.
pub(super) type Columns = BTreeSet<String>;

/// Columns of requests, each after the project of its service.
pub(super) type RequestColumns = BTreeSet<(Name, String)>;

/// The features of a view that meet a condition.
pub(super) fn matching(view: &ViewDefinition, is_wanted: impl Fn(&Feature) -> bool) -> Columns {
    view.features.iter().filter(|one| is_wanted(one)).map(|one| one.name.to_string()).collect()
}

/// In another version with the same history. A feature that was renamed keeps its stored column.
pub(super) fn shared(from: &ViewDefinition, columns: &Columns, to: &ViewDefinition) -> Columns {
    let reached = from.features.iter().filter(|one| columns.contains(one.name.as_str()));
    let stored: BTreeSet<&Name> = reached.map(|one| &one.column).collect();
    matching(to, |one| stored.contains(&one.column))
}

/// A column of a view, and a column of another one that it depends on.
pub(super) type Link = (String, String);

/// The links from a view that gets copies of the rows of another one.
pub(super) fn copied(from: &ViewDefinition, to: &ViewDefinition) -> BTreeSet<Link> {
    let features = to.features.iter().filter_map(|one| Some((&one.name, &same_feature(from, to, one)?.name)));
    let keys = to.keys.iter().zip(&from.keys).map(|(key, source)| (&key.name, &source.name));
    features.chain(keys).map(|(column, source)| (column.to_string(), source.to_string())).collect()
}

/// The links from a view that is computed from another one.
pub(super) fn computed(from: &ViewDefinition, to: &ViewDefinition) -> BTreeSet<Link> {
    let recorded = column_links(to).remove(&from.id).unwrap_or_default().into_iter();
    let mut links: BTreeSet<Link> = recorded.map(|link| (link.column, link.source)).collect();
    // The id of an event decides which of its versions counts, and a key decides which entity gets a row.
    let deciding = matching(from, |source| {
        let gives_key = to.keys.iter().any(|key| match &to.computation {
            Some(Computation::Aggregates(_) | Computation::Copy(_)) => key.name == source.name,
            Some(Computation::Derived(_)) | None => {
                links.contains(&(key.name.to_string(), source.name.to_string()))
            }
        });
        gives_key || from.id_features().into_iter().flatten().any(|id| *id == source.name)
    });
    for feature in &to.features {
        links.extend(deciding.iter().map(|source| (feature.name.to_string(), source.clone())));
    }
    links
}

/// The features of a view whose links lead to some columns.
pub(super) fn linked_to(links: BTreeSet<Link>, columns: &Columns, to: &ViewDefinition) -> Columns {
    let linked: Columns =
        links.into_iter().filter(|(_, source)| columns.contains(source)).map(|(column, _)| column).collect();
    matching(to, |one| linked.contains(one.name.as_str()))
}

/// The columns of requests behind the used columns of a service. A key counts if its view has another name for it.
pub(super) fn requested(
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
    // A view is also read if it only gives a used feature its keys.
    let read_views = served(service, |feature| is_used(&feature.column()));
    for feature in &service.features {
        let Some(view) = catalog.view_by_id(feature.view) else { continue };
        for (mapping, key) in feature.keys.iter().zip(&view.keys) {
            let column = mapping.column.as_str();
            let is_renamed = mapping.from.is_none() && column != key.name.as_str();
            if is_renamed && (is_used(column) || read_views.contains_key(&view.id)) {
                found.insert((service.project.clone(), column.to_owned()));
            }
        }
    }
    found
}

/// The features that a service reads for some of its own, by their view: those themselves, and the ones that give them their keys.
pub(super) fn served(
    service: &ServiceDefinition,
    is_wanted: impl Fn(&ServiceFeature) -> bool,
) -> BTreeMap<ViewId, Columns> {
    let mut read: BTreeMap<ViewId, Columns> = BTreeMap::new();
    for feature in service.features.iter().filter(|one| is_wanted(one)) {
        read.entry(feature.view).or_default().insert(feature.feature.to_string());
        for key in feature.keys.iter().filter_map(|key| key.from.as_ref()) {
            if let Some(source) = service.features.iter().find(|one| one.alias == key.alias) {
                read.entry(source.view).or_default().insert(key.feature.to_string());
            }
        }
    }
    read
}

/// Whether a service names one of the features, also as a hidden one, or takes a key from it. On-demand features use no others.
pub(super) fn are_served(from: &ViewDefinition, columns: &Columns, service: &ServiceDefinition) -> bool {
    served(service, |_| true).get(&from.id).is_some_and(|read| !read.is_disjoint(columns))
}
