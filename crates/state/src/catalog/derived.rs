//! Which views derived views read, and which of them are refreshed on a schedule.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{HistoryId, Name, Schedule, ServiceDefinition, ViewDefinition};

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

    /// The view versions that a service reads, and all that these are computed from; some of them more than once.
    pub(super) fn inputs_of(&self, service: &ServiceDefinition) -> impl Iterator<Item = &ViewDefinition> {
        let read: BTreeMap<_, _> = self.views_of(service).map(|view| (view.id, view)).collect();
        read.into_values().flat_map(|view| self.with_inputs(view))
    }

    /// Says for each derived view that is computed from a history whether it still gets new rows once these go to another history. `added`
    /// are the views that get a new version in the plan that causes this.
    pub fn effects_on_derived_views(&self, history: HistoryId, added: &BTreeSet<&Name>) -> Vec<String> {
        let dependents = |history| self.with_dependents(self.every_view_in(history));
        let reader = |history| self.live_readers(dependents(history)).pop();
        let derived = dependents(history).into_iter().filter(|view| view.derived().is_some());
        let derived: BTreeSet<HistoryId> = derived.map(|view| view.history).collect();
        let of_input = reader(history);
        let effect = |view: &ViewDefinition| {
            let input = self.with_inputs(view).into_iter().find(|input| input.history == history)?;
            let is_newest = self.is_newest(view) && !added.contains(&view.name);
            let service = reader(view.history).or(of_input.filter(|_| is_newest));
            match service.map(|service| Self::service_title(service, &view.project)) {
                Some(service) => Some(format!("{view} is computed from {input}, which keeps getting rows while {service} reads it")),
                None => is_newest.then(|| {
                    format!("{view} is computed from {input}, which gets no more rows; apply the definition of `{}` again", view.name)
                }),
            }
        };
        derived
            .into_iter()
            .filter_map(|history| self.views_in(history).next_back())
            .filter_map(effect)
            .collect()
    }

    /// The schedule of the history of a derived view: that of its newest version.
    pub fn schedule_of(&self, history: HistoryId) -> Option<Schedule> {
        self.views_in(history).next_back()?.derived()?.schedule
    }

    /// The newest version of each history that the leader refreshes on a schedule. After a view got another query, that includes its
    /// earlier history as long as a service reads it, at any depth.
    pub fn scheduled_views(&self) -> Vec<&ViewDefinition> {
        let derived = || self.views().filter(|view| view.derived().is_some());
        let of_histories: BTreeMap<_, _> = derived().map(|view| (view.history, view)).collect();
        if of_histories.is_empty() {
            return Vec::new();
        }
        let of_names: BTreeMap<_, _> = derived().map(|view| ((&view.project, &view.name), view)).collect();
        let served = self.served_views().into_iter().flat_map(|view| self.with_inputs(view));
        let used: BTreeSet<HistoryId> =
            served.chain(of_names.into_values()).map(|view| view.history).collect();
        let is_scheduled = |view: &&ViewDefinition| {
            used.contains(&view.history) && view.derived().is_some_and(|derived| derived.schedule.is_some())
        };
        of_histories.into_values().filter(is_scheduled).collect()
    }
}
