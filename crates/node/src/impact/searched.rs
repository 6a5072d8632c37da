//! Where an erasure finds all that depends on its keys, by looking for these keys.

use std::{collections::BTreeSet, sync::Arc};

use lineate_segment::matcher::ReadTime;
use lineate_types::{ViewDefinition, ViewId};

use crate::{
    Node,
    api::EntityKeys,
    sql::{Derivation, Query, SqlEngine},
};

/// Whether a view has the entity of all erased keys. Otherwise, it has their rows in the values of other keys.
pub(super) fn has_only_entity(view: &ViewDefinition, keys: &EntityKeys) -> bool {
    keys.keys().all(|(project, entity)| (project, entity) == (&view.project, &view.entity))
}

/// The derived views in which the rows of some keys only reach these same keys, as the plans of their queries prove. A query that cannot be
/// planned proves nothing.
pub async fn views_keeping_keys_apart(
    node: &Node,
    engine: &Arc<dyn SqlEngine>,
    keys: &EntityKeys,
) -> BTreeSet<ViewId> {
    let catalog = node.catalog();
    let views: Vec<&ViewDefinition> =
        catalog.every_view().filter(|view| has_only_entity(view, keys)).collect();
    let mut proven = BTreeSet::new();
    for view in views {
        let Some(derived) = view.derived() else { continue };
        let inputs: Vec<ViewDefinition> =
            view.inputs().into_iter().filter_map(|input| catalog.view_by_id(input)).cloned().collect();
        // Another entity can have a key of the same name.
        if !inputs.iter().all(|input| has_only_entity(input, keys)) {
            continue;
        }
        let derivation = Derivation::revised(inputs, ReadTime::at(node.time().now()), view.revision);
        let query = Query::of_derived_view(&view.project, &derived.sql, derivation.clone());
        let Ok(planned) = engine.plan(query).await else { continue };
        let passed = derivation.passed_keys().clone();
        let is_passed = |key: &str| {
            let place = planned.columns.index_of(key).ok();
            place.and_then(|place| passed.get(place)?.as_deref()) == Some(key)
        };
        proven.extend(view.keys.iter().all(|key| is_passed(key.name.as_str())).then_some(view.id));
    }
    proven
}
