//! Which features of a view or service depend on some features of another view.

use std::collections::BTreeSet;

use lineate_bulk::same_feature;
use lineate_state::meta::column_links;
use lineate_types::{Computation, Feature, Name, ServiceDefinition, ViewDefinition};

/// Features of one view version, by name.
pub(super) type Columns = BTreeSet<String>;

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

/// In a view that gets copies of the rows.
pub(super) fn copied(from: &ViewDefinition, columns: &Columns, to: &ViewDefinition) -> Columns {
    matching(to, |one| {
        same_feature(from, to, one).is_some_and(|source| columns.contains(source.name.as_str()))
    })
}

/// In a view that is computed from it.
pub(super) fn computed(from: &ViewDefinition, columns: &Columns, to: &ViewDefinition) -> Columns {
    let links = column_links(to).remove(&from.id).unwrap_or_default().into_iter();
    let linked: Columns =
        links.filter(|link| columns.contains(&link.source)).map(|link| link.column).collect();
    // The id of an event decides which of its versions counts, and a key decides which entity gets a row.
    let has_id = from.id_features().into_iter().flatten().any(|id| columns.contains(id.as_str()));
    let has_key = to.keys.iter().any(|key| match &to.computation {
        Some(Computation::Aggregates(_) | Computation::Copy(_)) => columns.contains(key.name.as_str()),
        Some(Computation::Derived(_)) | None => linked.contains(key.name.as_str()),
        Some(_) => true,
    });
    matching(to, |one| has_id || has_key || linked.contains(one.name.as_str()))
}

/// Whether a service returns one of the features, or takes a key from it. On-demand features only use features that it returns.
pub(super) fn are_served(from: &ViewDefinition, columns: &Columns, service: &ServiceDefinition) -> bool {
    let read = || service.features.iter().filter(|one| one.view == from.id);
    let mut keys = service.features.iter().flat_map(|one| &one.keys).filter_map(|key| key.from.as_ref());
    read().any(|one| columns.contains(one.feature.as_str()))
        || keys.any(|key| columns.contains(key.feature.as_str()) && read().any(|one| one.alias == key.alias))
}
