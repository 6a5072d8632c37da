//! Finds the entity keys in events that are aggregated by other entities, and in their copies.
//!
//! An event is erased with any of these keys, from the original and from all copies alike. A copy that was removed still counts: its
//! definition showed that the columns hold such keys, and the events still have them. So do the same columns in versions of the view
//! that have another history.

use std::sync::Arc;

use lineate_segment::schema::arrow_field;
use lineate_state::catalog::Catalog;
use lineate_types::{EventCopy, KeyColumn, ViewDefinition};

use super::{ForeignKey, SecondKey};

/// Returns the keys of an original and of all its copies, except the view's own, and those of the `second_keys` that its events have.
pub(super) fn foreign_keys(
    catalog: &Catalog,
    view: &ViewDefinition,
    second_keys: &[SecondKey],
) -> Vec<ForeignKey> {
    let events = view.copy().map_or(view.history, |copy| copy.of);
    let versions = || catalog.every_view().filter(|original| original.history == events);
    let copies = catalog.every_copy().filter(|copy| copy.recorded_history() == events);
    let (own, mut keys) = (key_of(view), Vec::new());
    let others = versions().flat_map(|version| second_keys.iter().filter_map(|key| key.in_version(version)));
    for key in versions().take(1).chain(copies).map(key_of).chain(others) {
        if key != own && !key.columns.is_empty() && !keys.contains(&key) {
            keys.push(key);
        }
    }
    if view.copy_identity().is_some() {
        // A tombstone is erased with the version that it stands for.
        keys.push(key_of(&ViewDefinition { keys: EventCopy::named_keys(&view.keys), ..view.clone() }));
    }
    keys
}

/// The key of a view, as columns of another one. They have the same stored names there, and can be null.
pub(super) fn key_of(view: &ViewDefinition) -> ForeignKey {
    let column = |KeyColumn { name, key_type }: &KeyColumn| {
        (Arc::new(arrow_field(name.as_str(), &key_type.data_type(), true)), *key_type)
    };
    ForeignKey {
        project: view.project.clone(),
        entity: view.entity.clone(),
        columns: view.keys.iter().map(column).collect(),
        condition: None,
        search: None,
    }
}
