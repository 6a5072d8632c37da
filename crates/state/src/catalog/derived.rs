//! Which views derived views read, and which of them are refreshed on a schedule.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{HistoryId, Schedule, ViewDefinition};

use super::Catalog;

impl Catalog {
    /// A view version and all that it is computed from, at any depth. Each comes after its inputs.
    pub fn with_inputs<'a>(&'a self, view: &'a ViewDefinition) -> Vec<&'a ViewDefinition> {
        let (mut found, mut unvisited) = (BTreeMap::new(), vec![view]);
        while let Some(next) = unvisited.pop() {
            if found.insert(next.id, next).is_none() {
                unvisited.extend(next.inputs().into_iter().filter_map(|input| self.view_by_id(input)));
            }
        }
        // Inputs are defined first, so they have lower ids.
        found.into_values().collect()
    }

    /// The schedule of the history of a derived view: that of its newest version.
    pub fn schedule_of(&self, history: HistoryId) -> Option<Schedule> {
        self.views().filter(|view| view.history == history).last()?.derived()?.schedule
    }

    /// The newest version of each history that the leader refreshes on a schedule. After a view got another query, that includes its
    /// earlier history as long as a service reads it.
    pub fn scheduled_views(&self) -> Vec<&ViewDefinition> {
        let derived = || self.views().filter(|view| view.derived().is_some());
        let of_histories: BTreeMap<_, _> = derived().map(|view| (view.history, view)).collect();
        if of_histories.is_empty() {
            return Vec::new();
        }
        let of_names: BTreeMap<_, _> = derived().map(|view| ((&view.project, &view.name), view)).collect();
        let served = self.live_services().flat_map(|service| self.views_of(service));
        let used: BTreeSet<HistoryId> =
            served.chain(of_names.into_values()).map(|view| view.history).collect();
        let is_scheduled = |view: &&ViewDefinition| {
            used.contains(&view.history) && view.derived().is_some_and(|derived| derived.schedule.is_some())
        };
        of_histories.into_values().filter(is_scheduled).collect()
    }
}
