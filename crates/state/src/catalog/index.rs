//! Finds the definitions that have to do with one history or one view version.
//!
//! A plan asks this for each of its views. If it went through all definitions each time, it would take as long as the square of their
//! number. The index follows from the definitions, in whichever order they are added, and is not stored.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{HistoryId, Name, ServiceDefinition, ViewDefinition, ViewId};

use super::Catalog;

/// The references between definitions, backwards. Those of removed and retired definitions stay.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Index {
    histories: BTreeSet<(Link, HistoryId, ViewId)>,
    /// Each view version with one that is computed from it.
    computed: BTreeSet<(ViewId, ViewId)>,
    /// The project, name and version of the services that read a view version.
    services: BTreeMap<ViewId, BTreeSet<(Name, Name, u32)>>,
    last_history: Option<HistoryId>,
}

/// What a history is to a view version or a copy of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Link {
    /// Its own.
    Own,
    /// The events that its aggregates are defined on.
    Events,
    /// The events, or the copy of them, that its aggregates read.
    Read,
    /// The original of this copy.
    Original,
}

impl Index {
    pub(super) fn add_view(&mut self, view: &ViewDefinition) {
        let of_aggregates = view.aggregates().into_iter().flat_map(|aggregates| {
            [(Link::Events, aggregates.events_history), (Link::Read, aggregates.read_history)]
        });
        let original = view.copy().map(|copy| (Link::Original, copy.of));
        let links = of_aggregates.chain(original).chain([(Link::Own, view.history)]);
        self.histories.extend(links.map(|(link, history)| (link, history, view.id)));
        self.computed.extend(view.inputs().into_iter().map(|input| (input, view.id)));
        self.last_history = self.last_history.max(Some(view.history));
    }

    pub(super) fn add_service(&mut self, service: &ServiceDefinition) {
        for view in service.features.iter().map(|feature| feature.view).collect::<BTreeSet<_>>() {
            let reader = (service.project.clone(), service.name.clone(), service.version);
            self.services.entry(view).or_default().insert(reader);
        }
    }
}

impl Catalog {
    /// The id for the next history.
    pub fn next_history(&self) -> HistoryId {
        HistoryId(self.index.last_history.map_or(1, |last| last.0 + 1))
    }

    /// The view versions of a history that were not removed, oldest first.
    pub fn views_in(&self, history: HistoryId) -> impl DoubleEndedIterator<Item = &ViewDefinition> {
        self.every_view_in(history).filter(|view| !self.removed_views.contains(&view.id))
    }

    /// All view versions that a history ever had, oldest first.
    pub(crate) fn every_view_in(
        &self,
        history: HistoryId,
    ) -> impl DoubleEndedIterator<Item = &ViewDefinition> {
        self.linked(Link::Own, history).filter(|view| view.copy().is_none())
    }

    /// The view versions and copies with some link to a history, oldest first.
    pub(super) fn linked(
        &self,
        link: Link,
        history: HistoryId,
    ) -> impl DoubleEndedIterator<Item = &ViewDefinition> {
        let linked = self.index.histories.range((link, history, FIRST)..=(link, history, LAST));
        linked.filter_map(|(.., view)| self.view_by_id(*view))
    }

    /// The view versions with this [recorded history](ViewDefinition::recorded_history), except for copies.
    pub(super) fn recorded_in(&self, history: HistoryId) -> impl Iterator<Item = &ViewDefinition> {
        let all = self.every_view_in(history).chain(self.linked(Link::Events, history));
        all.filter(move |view| view.recorded_history() == history)
    }

    /// The view versions that have another one as an input, oldest first.
    pub(super) fn computed_from(&self, input: ViewId) -> impl Iterator<Item = &ViewDefinition> {
        let computed = self.index.computed.range((input, FIRST)..=(input, LAST));
        computed.filter_map(|(_, view)| self.view_by_id(*view))
    }

    /// Some view versions and all that are computed from them, at any depth, oldest first.
    pub(super) fn with_dependents<'a>(
        &'a self,
        views: impl IntoIterator<Item = &'a ViewDefinition>,
    ) -> Vec<&'a ViewDefinition> {
        let (mut found, mut unvisited) = (BTreeMap::new(), Vec::from_iter(views));
        while let Some(next) = unvisited.pop() {
            if found.insert(next.id, next).is_none() {
                unvisited.extend(self.computed_from(next.id));
            }
        }
        found.into_values().collect()
    }

    /// The live services that have a feature of one of these view versions, by project, name and version. Those of other projects only count
    /// while the version shares anything with them.
    pub(super) fn live_readers<'v>(
        &self,
        views: impl IntoIterator<Item = &'v ViewDefinition>,
    ) -> Vec<&ServiceDefinition> {
        let mut readers: BTreeSet<&(Name, Name, u32)> = BTreeSet::new();
        for view in views {
            let all = self.index.services.get(&view.id).into_iter().flatten();
            readers.extend(all.filter(|(project, ..)| self.is_open_to(view, project)));
        }
        let readers = readers.into_iter().filter_map(|(project, name, version)| {
            self.versions_of_service(project, name).iter().rfind(|service| service.version == *version)
        });
        readers.filter(|service| self.is_live(service)).collect()
    }

    /// The newest live version of a service.
    pub(super) fn newest_live(&self, service: &ServiceDefinition) -> Option<&ServiceDefinition> {
        self.versions_of_service(&service.project, &service.name).iter().rfind(|other| self.is_live(other))
    }

    /// Whether a view version is the newest one that was not removed.
    pub(super) fn is_newest(&self, view: &ViewDefinition) -> bool {
        self.view_versions(&view.project, &view.name).pop().is_some_and(|newest| newest.id == view.id)
    }

    fn is_live(&self, service: &ServiceDefinition) -> bool {
        !self.is_removed(service) && !self.is_retired(service)
    }
}

const FIRST: ViewId = ViewId(0);
const LAST: ViewId = ViewId(u32::MAX);

/// Notes that a definition was looked at. Only tests count that.
pub(super) fn count_visit<T>(_: &T) {
    #[cfg(test)]
    tests::VISITS.set(tests::VISITS.get() + 1);
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use lineate_storage::kv::KvBatch;
    use lineate_types::{Hash, TimestampUs};
    use serde_json::{Value, json};

    use crate::{
        Position, Store, apply, codec,
        command::{Command, Define, Reply, Request},
        level::{Level, RaiseLevel},
    };

    thread_local! {
        pub(super) static VISITS: Cell<usize> = const { Cell::new(0) };
    }

    #[derive(Default)]
    struct Host {
        store: Store,
        index: u64,
    }

    impl Host {
        fn apply(&mut self, command: Command) -> Reply {
            self.index += 1;
            let at = Position { index: self.index, commit_time: TimestampUs(self.index as i64) };
            let agent = Hash::from_bytes([1; 32]);
            let request =
                codec::encode(&Request { agent, position: None, command, texts: None, erasures: None });
            let answer = apply(&mut self.store, at, &request, &mut KvBatch::default()).expect("no damage");
            crate::Answer::decode(&answer.encode()).expect("decodes").1
        }

        /// Plans and applies a file, and asks what the node asks about each of its views.
        fn define(&mut self, file: Value) {
            let catalog = self.store.meta.catalog();
            let plan = catalog.plan(&serde_json::from_value(file).expect("definitions")).expect("plans");
            for moved in &plan.moved_writes {
                catalog.effects_on_derived_views(moved.from_history, &Default::default());
            }
            let (catalog_version, resolved) = (plan.catalog_version, plan.resolved);
            let define = Define { catalog_version, resolved, assertions: Vec::new() };
            assert_eq!(self.apply(Command::Define(define)), Reply::Done);
            let catalog = self.store.meta.catalog();
            catalog.histories().into_iter().for_each(|history| _ = catalog.kept_for(history));
        }
    }

    /// So many times a plain view, events, windows by a second key, and a service.
    fn file(prefix: &str, count: usize, retention: &str, data_type: &str) -> Value {
        let (mut views, mut services) = (Vec::new(), Vec::new());
        for name in (0..count).map(|number| format!("{prefix}{number}")) {
            let [events, windows] = ["events", "windows"].map(|kind| format!("{name}_{kind}"));
            views.push(json!({
                "name": name, "entity": "card", "event_time": "at", "ttl": "1d", "retention": retention,
                "features": [{"name": "same", "type": data_type}, {"name": name, "type": "int64"}]
            }));
            views.push(json!({
                "name": events, "entity": "card", "event_time": "at", "identity": "row", "retention": retention,
                "features": [{"name": "shop_id", "type": "int64"}]
            }));
            let aggregate = json!({"name": "paid", "count": "*", "over": ["1d"]});
            views.push(
                json!({"name": windows, "entity": "shop", "events": events, "aggregates": [aggregate]}),
            );
            services.push(json!({"name": name, "features": [format!("{name}.*"), format!("{windows}.*")]}));
        }
        let entity =
            |name: &str| json!({"name": name, "keys": [{"name": format!("{name}_id"), "type": "int64"}]});
        json!({"project": "p", "entities": [entity("card"), entity("shop")], "views": views, "services": services})
    }

    /// The definitions that each kind of change looks at.
    fn visits(count: usize) -> Vec<(&'static str, usize)> {
        let (mut host, level) = (Host::default(), Level::COMPUTED_FEATURES);
        host.apply(Command::CreateGenesis { identity: [1; 16], signing_key: None });
        host.apply(Command::RaiseLevel(RaiseLevel {
            level,
            release: "test".into(),
            nodes: [(1, level)].into(),
        }));
        let changes = [
            ("the first views", file("old", count, "90d", "int64")),
            ("new views beside others", file("new", count, "90d", "int64")),
            ("no change", file("old", count, "90d", "int64")),
            ("shorter retentions", file("old", count, "30d", "int64")),
            ("new histories", file("old", count, "30d", "string")),
            ("earlier histories again", file("old", count, "30d", "int64")),
        ];
        let measure = |(what, file)| {
            VISITS.set(0);
            host.define(file);
            (what, VISITS.get())
        };
        changes.into_iter().map(measure).collect()
    }

    #[test]
    fn four_times_the_views_take_four_times_the_work() {
        for ((what, few), (_, many)) in visits(25).into_iter().zip(visits(100)) {
            assert!((3 * few..=4 * few + 100).contains(&many) && few >= 25, "{what}: {few}, then {many}");
        }
    }
}
