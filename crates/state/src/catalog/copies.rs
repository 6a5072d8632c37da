//! Copies of events by the key of another entity (`docs/design/windows.md#a-second-key`).
//!
//! A copy is an index: it has no name of its own and no records. It lives as long as a view of aggregates reads it.

use std::collections::BTreeMap;

use lineate_types::{
    Computation, DataType, EventCopy, EventIdentity, Feature, HistoryId, KeyColumn, Name, TimestampUs,
    ViewDefinition,
};

use super::{
    Catalog,
    index::{Link, count_visit},
};

impl Catalog {
    /// All versions of all copies there ever were, oldest first.
    pub fn every_copy(&self) -> impl Iterator<Item = &ViewDefinition> {
        self.copies.values().inspect(count_visit)
    }

    /// The newest version of each copy of a history that aggregates read.
    pub fn copies_of(&self, history: HistoryId) -> Vec<&ViewDefinition> {
        let newest: BTreeMap<_, _> =
            self.linked(Link::Original, history).map(|copy| (copy.history, copy)).collect();
        newest.into_values().filter(|copy| self.is_read(copy)).collect()
    }

    /// The copies that lack the events that were committed before some time, each with that time.
    pub fn incomplete_copies(&self) -> impl Iterator<Item = (&ViewDefinition, TimestampUs)> {
        let copies = self
            .incomplete_copies
            .iter()
            .filter_map(|(history, since)| Some((self.copy_in(*history)?, *since)));
        copies.filter(|(copy, _)| self.is_read(copy))
    }

    /// The view version whose rows are found by the keys of a view: itself, or for aggregates their events or the copy of these.
    pub fn view_with_rows<'c>(&'c self, view: &'c ViewDefinition) -> Option<&'c ViewDefinition> {
        let Some(aggregates) = view.aggregates() else { return Some(view) };
        let events =
            self.view_by_id(aggregates.events).filter(|events| events.history == aggregates.read_history);
        events.or_else(|| self.copy_in(aggregates.read_history))
    }

    /// Notes that a copy lacks the events that were committed before a time.
    pub(crate) fn begin_copy(&mut self, copy: HistoryId, since: TimestampUs) {
        self.incomplete_copies.insert(copy, since);
    }

    /// Notes that a copy lacks no events any more. Returns whether it did.
    pub(crate) fn end_copy(&mut self, copy: HistoryId) -> bool {
        self.incomplete_copies.remove(&copy).is_some()
    }

    /// Returns the next version of a copy: the columns of a version of the original, with other keys. These have their stored names.
    pub(super) fn new_copy(
        &self,
        history: HistoryId,
        original: &ViewDefinition,
        entity: &Name,
        keys: &[KeyColumn],
        identity: Option<Vec<Name>>,
    ) -> ViewDefinition {
        let named_keys = if identity.is_some() { EventCopy::named_keys(keys) } else { Vec::new() };
        let former_keys =
            original.keys.iter().chain(&named_keys).map(|key| (&key.name, key.key_type.data_type()));
        let features = original.features.iter().map(|feature| (&feature.column, feature.data_type.clone()));
        // Windows can read the stated time like a feature.
        let stated = original.stated_time().map(|column| (column, DataType::Timestamp));
        let features = former_keys
            .chain(stated)
            .chain(features)
            .filter(|(column, _)| keys.iter().all(|key| key.name != **column));
        ViewDefinition {
            id: self.next_view(),
            history,
            entity: entity.clone(),
            keys: keys.to_vec(),
            features: features.map(|(column, data_type)| Feature::new(column.clone(), data_type)).collect(),
            sources: None,
            identity: None,
            computation: Some(Computation::Copy(EventCopy { of: original.history, identity })),
            files: None,
            ..original.clone()
        }
    }

    /// Whether a view has aggregates that count an event under each second key that one of its versions names.
    pub(super) fn counts_moved_events_twice(&self, view: &ViewDefinition) -> bool {
        let events = view.aggregates().and_then(|aggregates| self.view_by_id(aggregates.events));
        events.zip(self.copy_in(view.read_history())).is_some_and(|(events, copy)| {
            copy.copy_identity().is_none() && Self::identity_if_movable(events, &copy.keys).is_some()
        })
    }

    /// The stored columns of the identity of some events, if two versions of one can differ in a second key.
    pub(super) fn identity_if_movable(events: &ViewDefinition, keys: &[KeyColumn]) -> Option<Vec<Name>> {
        let Some(EventIdentity::Columns(ids)) = &events.identity else { return None };
        let is_fixed =
            |key: &KeyColumn| ids.contains(&key.name) || events.keys.iter().any(|own| own.name == key.name);
        if keys.iter().all(is_fixed) { None } else { Some(ids.clone()) }
    }

    /// The newest version of the copy with a history.
    pub(super) fn copy_in(&self, history: HistoryId) -> Option<&ViewDefinition> {
        self.linked(Link::Own, history).rfind(|view| view.copy().is_some())
    }

    /// Whether a view that was not removed reads a copy.
    fn is_read(&self, copy: &ViewDefinition) -> bool {
        self.linked(Link::Read, copy.history).any(|view| !self.removed_views.contains(&view.id))
    }
}
