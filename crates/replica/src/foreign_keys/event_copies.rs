//! Finds the entity keys in events that are aggregated by other entities, and in their copies.
//!
//! An event is erased with any of these keys, from the original and from all copies alike. A copy that was removed still counts: its
//! definition showed that the columns hold such keys, and the events still have them.

use std::sync::Arc;

use lineate_segment::schema::arrow_field;
use lineate_state::catalog::Catalog;
use lineate_types::{KeyColumn, ViewDefinition};

use super::{ForeignKey, SecondKey};

/// Returns the keys of an original and of all its copies, except the view's own. Those among `inherited` count, too.
pub(super) fn foreign_keys(
    catalog: &Catalog,
    view: &ViewDefinition,
    inherited: &[SecondKey],
) -> Vec<ForeignKey> {
    let events = view.copy().map_or(view.history, |copy| copy.of);
    let original = catalog.every_view().find(|original| original.history == events);
    let copies = catalog.every_copy().filter(|copy| copy.recorded_history() == events);
    let (own, mut keys) = (key_of(view), Vec::new());
    let inherited = inherited.iter().filter_map(|key| key.in_view(view));
    for key in original.into_iter().chain(copies).map(key_of).chain(inherited) {
        if key != own && !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys
}

/// The key of a view, as columns of another one. They have the same stored names there, and can be null.
fn key_of(view: &ViewDefinition) -> ForeignKey {
    let column = |KeyColumn { name, key_type }: &KeyColumn| {
        (Arc::new(arrow_field(name.as_str(), &key_type.data_type(), true)), *key_type)
    };
    ForeignKey {
        project: view.project.clone(),
        entity: view.entity.clone(),
        columns: view.keys.iter().map(column).collect(),
        condition: None,
    }
}
