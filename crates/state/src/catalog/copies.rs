//! Copies of events by the key of another entity (`docs/design/windows.md#a-second-key`).
//!
//! A copy is an index: it has no name of its own and no records. It lives as long as a view of aggregates reads it.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{
    Computation, EventCopy, Feature, HistoryId, KeyColumn, Name, ServiceDefinition, TimestampUs,
    ViewDefinition,
};

use super::Catalog;

impl Catalog {
    /// All versions of all copies there ever were, oldest first.
    pub fn every_copy(&self) -> impl Iterator<Item = &ViewDefinition> {
        self.copies.values()
    }

    /// The newest version of each copy of a history that aggregates read.
    pub fn copies_of(&self, history: HistoryId) -> Vec<&ViewDefinition> {
        self.live_copies().filter(|copy| copy.recorded_history() == history).collect()
    }

    /// The copies that lack the events that were committed before some time, each with that time.
    pub fn incomplete_copies(&self) -> impl Iterator<Item = (&ViewDefinition, TimestampUs)> {
        self.live_copies().filter_map(|copy| Some((copy, *self.incomplete_copies.get(&copy.history)?)))
    }

    /// Whether a service reads a copy that lacks events.
    pub fn reads_incomplete_copy(&self, service: &ServiceDefinition) -> bool {
        self.views_of(service).any(|view| self.incomplete_copies.contains_key(&view.read_history()))
    }

    /// The view version whose rows are found by the keys of a view: itself, or for aggregates their events or the copy of these.
    #[doc(hidden)]
    pub fn view_with_rows<'c>(&'c self, view: &'c ViewDefinition) -> Option<&'c ViewDefinition> {
        let Some(aggregates) = view.aggregates() else { return Some(view) };
        let is_read = |other: &&ViewDefinition| other.history == aggregates.read_history;
        self.view_by_id(aggregates.events)
            .filter(is_read)
            .or_else(|| self.every_copy().filter(is_read).last())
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
    ) -> ViewDefinition {
        let former_keys = original.keys.iter().map(|key| (&key.name, key.key_type.data_type()));
        let features = original.features.iter().map(|feature| (&feature.column, feature.data_type.clone()));
        let features =
            former_keys.chain(features).filter(|(column, _)| keys.iter().all(|key| key.name != **column));
        ViewDefinition {
            id: self.next_view(),
            history,
            entity: entity.clone(),
            keys: keys.to_vec(),
            features: features.map(|(column, data_type)| Feature::new(column.clone(), data_type)).collect(),
            sources: None,
            identity: None,
            computation: Some(Computation::Copy(EventCopy { of: original.history })),
            files: None,
            ..original.clone()
        }
    }

    fn live_copies(&self) -> impl Iterator<Item = &ViewDefinition> {
        let mut newest = BTreeMap::new();
        if !self.copies.is_empty() {
            let read: BTreeSet<HistoryId> = self.views().map(ViewDefinition::read_history).collect();
            let live = self.every_copy().filter(|copy| read.contains(&copy.history));
            newest.extend(live.map(|copy| (copy.history, copy)));
        }
        newest.into_values()
    }
}
