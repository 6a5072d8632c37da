//! The columns of views and requests behind a model (`docs/design/impact.md#the-columns-behind-a-model`).
//!
//! Definitions say which columns were read, and loads say by which queries and runs these were written. So the walk follows both. If the
//! records do not say what a model has learned from, the answer says that.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use lineate_ledger::{
    Record,
    graph::{Direction, Node as GraphNode},
    record::{InputRole, Kind, Run, RunEvent},
};
use lineate_replica::PredictionLog;
use lineate_state::{catalog::Catalog, meta::Meta};
use lineate_types::{Hash, HistoryId, Name, ServiceDefinition, ViewDefinition, ViewId};

use super::{
    Dependencies, Doubt,
    columns::{self, Columns, Link},
    dependencies::{Dependency, is_rows, target_features},
    logs::LogSources,
};
use crate::Node;

/// The most visits of one walk, and the most records that are remembered between walks.
const VISITS: usize = 500_000;
/// How the parameter of a run begins that lists the columns which it has read of a view. It is stored, so it must not change.
const COLUMNS_OF: &str = "columns_of_";

/// Finds the columns behind models, one model after the other, in the lineage as it was at first.
pub struct ModelColumns {
    catalog: Catalog,
    dependencies: Dependencies,
    logs: BTreeMap<ViewId, LogSources>,
    /// Loads, seals, collections and files behind which there is no query or run. Most are, and many models share them.
    plain_rows: BTreeSet<Hash>,
}

/// What is behind one model.
#[derive(Debug, Default)]
pub struct ColumnsBehind {
    /// The project, the view and the name of each column.
    pub columns: BTreeSet<(Name, Name, String)>,
    /// The columns of requests, each after the project of its service.
    pub requested: BTreeSet<(Name, String)>,
    /// Why there can be others, each with the project that the reason names.
    pub unknown: BTreeSet<(Option<Name>, String)>,
}

/// What a walk wants to know of a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    /// What this model has learned from. The record is the model, or a run that led to it.
    Training(Hash),
    /// All that it was made from.
    Whole,
    /// What some columns of a view were made from.
    Columns(Columns, Loads),
    /// The queries and runs behind some rows, whose columns are known from definitions.
    Rows,
}

/// Which loads of a view count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loads {
    /// Those that its reader lists, or could read.
    OfReader,
    /// A lookup does not say which it has read.
    All,
}

/// The columns that a run has read of views, by the names of its parameters.
type ReadColumns = BTreeMap<String, Columns>;

/// The walk up from one model.
#[derive(Default)]
struct Walk {
    found: ColumnsBehind,
    open: Vec<(Hash, Reach)>,
    seen: BTreeSet<(Hash, Reach)>,
    seen_columns: BTreeMap<(Hash, Loads), Columns>,
    /// The models on the way, and those of them that have an input to learn from.
    models: Vec<GraphNode>,
    trained: BTreeSet<Hash>,
}

/// A record that is being visited.
struct Visit<'a> {
    meta: &'a Meta,
    catalog: &'a Catalog,
    dependencies: &'a Dependencies,
    near: &'a GraphNode,
    reach: &'a Reach,
    read_columns: &'a ReadColumns,
    /// The histories of the views that it names as inputs.
    named: BTreeSet<HistoryId>,
}

/// The name of the parameter by which the store notes the columns that a run has read of a view. Its value has them, separated by `, `.
pub fn columns_parameter(view: &GraphNode) -> String {
    format!("{COLUMNS_OF}{}", view.title())
}

impl ModelColumns {
    /// Copies the catalog.
    pub fn new(node: &Node) -> Self {
        let dependencies = Dependencies::at(node.meta().read().ledger().size());
        Self { catalog: node.catalog(), dependencies, logs: BTreeMap::new(), plain_rows: BTreeSet::new() }
    }

    /// The columns behind the model with this record, which is from before [`Self::new`]. Reads texts from disk.
    pub fn behind(&mut self, node: &Node, model: Hash) -> ColumnsBehind {
        let mut walk = Walk::default();
        let registered = node.meta().read().ledger().entry(&model).map_or(u64::MAX, |entry| entry.seq);
        self.dependencies.begin_walk();
        walk.add(model, Reach::Training(model));
        let mut visits = 0;
        while let Some((id, reach)) = walk.open.pop() {
            visits += 1;
            if visits + walk.open.len() > VISITS {
                walk.found.unknown.insert((None, Doubt::CutOff.to_string()));
                return walk.found;
            }
            let near = node.meta().read().ledger().graph().node(id);
            let Some(near) = near else { continue };
            let read_columns =
                if near.kind == Some(Kind::Run) { read_columns(node, id) } else { ReadColumns::new() };
            self.visit(&node.meta().read(), &near, &reach, &read_columns, &mut walk);
            if let Reach::Columns(wanted, _) = &reach {
                self.leave_log(node, id, wanted, registered, &mut walk);
            }
        }
        for untrained in walk.models.iter().filter(|model| !walk.trained.contains(&model.id)) {
            let reason = format!("no training set is recorded for {}", untrained.title());
            walk.found.unknown.insert((untrained.project.clone(), reason));
        }
        walk.found
    }

    fn visit(
        &mut self,
        meta: &Meta,
        near: &GraphNode,
        reach: &Reach,
        read_columns: &ReadColumns,
        walk: &mut Walk,
    ) {
        let Some(kind) = near.kind else { return };
        walk.models.extend((kind == Kind::Model).then(|| near.clone()));
        let edges = match reach {
            Reach::Columns(_, Loads::All) => self.dependencies.of(meta, near.id, kind, Direction::Up),
            _ => self.dependencies.up_without_rows(meta, near.id, kind),
        };
        let dependencies = &self.dependencies;
        if let (Reach::Columns(wanted, _), Some(view)) = (reach, dependencies.view(meta, near.id)) {
            // The tables of a view also have columns of the store, such as `__deleted`.
            let stored = wanted.iter().filter(|column| view.stored_column(column).is_some());
            walk.found
                .columns
                .extend(stored.map(|column| (view.project.clone(), view.name.clone(), column.clone())));
        }
        let names = edges.iter().filter(|(dependency, _)| *dependency == Dependency::Names);
        let views = names.flat_map(|(_, far)| dependencies.named_views(meta, *far));
        let named = views.map(ViewDefinition::recorded_history).collect();
        let visit = Visit { meta, catalog: &self.catalog, dependencies, near, reach, read_columns, named };
        if kind == Kind::Service {
            visit.note_request_columns(walk);
        }
        let mut is_plain = *reach == Reach::Rows;
        for (dependency, far) in edges {
            let Some(far) = meta.ledger().graph().node(far) else { continue };
            if matches!(far.kind, Some(Kind::View)) && dependencies.view(meta, far.id).is_none() {
                walk.found
                    .unknown
                    .insert((far.project.clone(), format!("the definition of {} is lost", far.title())));
            }
            let Some(passed) = visit.passed(dependency, &far) else { continue };
            visit.note_input(dependency, &far, walk);
            if passed != Reach::Rows || !self.plain_rows.contains(&far.id) {
                is_plain = false;
                walk.add(far.id, passed);
            }
        }
        if is_plain && self.plain_rows.len() < VISITS {
            self.plain_rows.insert(near.id);
        }
    }

    /// If the view with this record is a log of predictions, goes on to what was logged. Only models that were registered before a place in
    /// the ledger can have written what a later one has learned from.
    fn leave_log(&mut self, node: &Node, record: Hash, wanted: &Columns, before: u64, walk: &mut Walk) {
        let id = self.dependencies.view(&node.meta().read(), record).map(|view| view.id);
        let Some(view) = id.and_then(|id| self.catalog.view_by_id(id)) else { return };
        let Some(log) = PredictionLog::of(view) else { return };
        let sources: &LogSources = match self.logs.entry(view.id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let models = LogSources::models_of(&node.meta().read(), view);
                place.insert(LogSources::of(&self.catalog, view, log, models))
            }
        };
        walk.found.requested.extend(sources.requested(view, wanted));
        for (source, features) in sources.behind(view, wanted) {
            let record = node.meta().read().view_record(source);
            if let Some((record, source)) = record.zip(self.catalog.view_by_id(source)) {
                walk.add(record, with_keys(source, features, Loads::All));
            }
        }
        if sources.has_output(view, wanted) {
            let earlier: Vec<Hash> =
                sources.models.iter().filter(|model| model.seq < before).map(|model| model.id).collect();
            if earlier.is_empty() {
                let reason =
                    format!("no model is recorded for the outputs in view:{}/{}", view.project, view.name);
                walk.found.unknown.insert((Some(view.project.clone()), reason));
            }
            for model in earlier {
                walk.add(model, Reach::Training(model));
            }
        }
    }
}

impl Walk {
    /// Plans to visit what was not reached of a record before.
    fn add(&mut self, record: Hash, reach: Reach) {
        let Reach::Columns(mut wanted, loads) = reach else {
            if self.seen.insert((record, reach.clone())) {
                self.open.push((record, reach));
            }
            return;
        };
        let is_new = !self.seen_columns.contains_key(&(record, loads));
        let seen = self.seen_columns.entry((record, loads)).or_default();
        wanted.retain(|column| seen.insert(column.clone()));
        if is_new || !wanted.is_empty() {
            self.open.push((record, Reach::Columns(wanted, loads)));
        }
    }
}

impl Visit<'_> {
    /// What is wanted of the record at the far end of an edge. `None` if the walk does not follow it.
    fn passed(&self, dependency: Dependency, far: &GraphNode) -> Option<Reach> {
        let is_computed = self.view(self.near).is_some_and(|view| !view.inputs().is_empty());
        match dependency {
            Dependency::WrittenTo if *self.reach == Reach::Rows => None,
            // Held rows only count once they are released, which is a fill.
            Dependency::Held => None,
            // The inputs of a computed view say all about it.
            Dependency::SharesRows | Dependency::Stores if is_computed => None,
            Dependency::SharesRows => self.mapped(far, columns::shared),
            Dependency::Computed => {
                self.mapped(far, |to, wanted, from| sources(columns::computed(from, to), wanted))
            }
            Dependency::Filled => {
                self.mapped(far, |to, wanted, from| sources(columns::copied(from, to), wanted))
            }
            Dependency::Serves => self.served(far),
            Dependency::Target => {
                let features = target_features(self.meta, self.near.id, far.id);
                Some(with_keys(self.view(far)?, features, Loads::OfReader))
            }
            Dependency::Names => self.declared(far).or_else(|| self.whole(far)),
            Dependency::Stores | Dependency::ReadRows | Dependency::CouldRead => Some(Reach::Rows),
            Dependency::Member => Some(self.reach.clone()),
            Dependency::Input if self.is_of_named_view(far) => Some(Reach::Rows),
            Dependency::WrittenTo
            | Dependency::Joined
            | Dependency::Input
            | Dependency::Continues
            | Dependency::Output
            | Dependency::LaterInput
            | Dependency::MadeFrom => self.whole(far),
        }
    }

    /// Notes what a model has learned from, if the far record is such an input.
    fn note_input(&self, dependency: Dependency, far: &GraphNode, walk: &mut Walk) {
        let (Reach::Training(model), Some(kind)) = (self.reach, far.kind) else { return };
        if kind == Kind::Source {
            let reason = format!("a run has read {}, whose columns the store does not know", far.title());
            walk.found.unknown.insert((far.project.clone(), reason));
        }
        let is_data =
            matches!(kind, Kind::Dataset | Kind::View | Kind::Service | Kind::Source) || is_rows(kind);
        if is_data
            && dependency != Dependency::CouldRead
            && !walk.trained.contains(model)
            && !self.is_only_tested(far)
        {
            walk.trained.insert(*model);
        }
    }

    /// Notes what the near service takes from its requests.
    fn note_request_columns(&self, walk: &mut Walk) {
        if let Some(service) = self.service() {
            walk.found.requested.extend(columns::requested(self.catalog, service, |_| true));
        } else {
            let reason = format!("the definition of {} is lost", self.near.title());
            walk.found.unknown.insert((self.near.project.clone(), reason));
        }
    }

    /// The definition of the near record, which is a service.
    fn service(&self) -> Option<&ServiceDefinition> {
        let wanted = (self.near.project.as_ref(), self.near.name.as_ref(), self.near.version);
        self.catalog
            .every_service()
            .find(|one| (Some(&one.project), Some(&one.name), Some(one.version)) == wanted)
    }

    /// Whether the near record is a run that has the far one only as a test set, or is damaged.
    fn is_only_tested(&self, far: &GraphNode) -> bool {
        let inputs = match self.meta.ledger().record(&self.near.id) {
            Ok(Some(Record::Run(Run { inputs, .. }) | Record::RunEvent(RunEvent { inputs, .. }))) => inputs,
            Ok(_) => return false,
            Err(_) => return true,
        };
        let roles: Vec<InputRole> =
            inputs.iter().filter(|input| input.record == far.id).map(|input| input.role).collect();
        roles == [InputRole::Test]
    }

    /// All of the far record.
    fn whole(&self, far: &GraphNode) -> Option<Reach> {
        Some(match (far.kind?, self.reach) {
            (Kind::View, _) => {
                let view = self.view(far)?;
                let mut all = columns::matching(view, |_| true);
                all.extend(view.times().map(Name::to_string));
                with_keys(view, all, Loads::OfReader)
            }
            (Kind::Model, _) => Reach::Training(far.id),
            (Kind::Run | Kind::RunEvent, Reach::Training(model)) => Reach::Training(*model),
            (Kind::Source, _) => Reach::Rows,
            _ => Reach::Whole,
        })
    }

    /// The columns that the near run says it has read of the far view. `None` if it does not say, or names one that the view lacks.
    fn declared(&self, far: &GraphNode) -> Option<Reach> {
        let (view, read) = (self.view(far)?, self.read_columns.get(&columns_parameter(far))?);
        let are_known =
            read.iter().all(|column| column.starts_with("__") || view.stored_column(column).is_some());
        // The id of an event decides which of its versions counts.
        let ids = view.id_features().into_iter().flatten().map(Name::to_string);
        are_known.then(|| with_keys(view, read.iter().cloned().chain(ids).collect(), Loads::OfReader))
    }

    /// What the near service reads of the far view. All of the view if the catalog lacks the service.
    fn served(&self, far: &GraphNode) -> Option<Reach> {
        let Some(service) = self.service() else { return self.whole(far) };
        let view = self.view(far)?;
        Some(with_keys(
            view,
            columns::served(service, |_| true).remove(&view.id).unwrap_or_default(),
            Loads::OfReader,
        ))
    }

    /// The columns of the far view behind the wanted ones of the near view. `map` gets the near view, these columns, and the far view.
    fn mapped(
        &self,
        far: &GraphNode,
        map: impl Fn(&ViewDefinition, &Columns, &ViewDefinition) -> Columns,
    ) -> Option<Reach> {
        let (Reach::Columns(wanted, loads), Some(near)) = (self.reach, self.view(self.near)) else {
            return self.whole(far);
        };
        let source = self.view(far)?;
        Some(with_keys(source, map(near, wanted, source), *loads))
    }

    /// Whether the far record has rows of a view that the near one names, too. That edge says which columns it has read.
    fn is_of_named_view(&self, far: &GraphNode) -> bool {
        far.kind.is_some_and(is_rows)
            && self
                .dependencies
                .history_of(self.meta, far.id)
                .is_some_and(|history| self.named.contains(&history))
    }

    fn view(&self, node: &GraphNode) -> Option<&ViewDefinition> {
        self.dependencies.view(self.meta, node.id)
    }
}

/// Some columns of a view and its keys, which decide whose values they are.
fn with_keys(view: &ViewDefinition, mut wanted: Columns, loads: Loads) -> Reach {
    wanted.extend(view.keys.iter().map(|key| key.name.to_string()));
    Reach::Columns(wanted, loads)
}

/// The columns that some links lead to from the wanted ones.
fn sources(links: BTreeSet<Link>, wanted: &Columns) -> Columns {
    links.into_iter().filter(|(column, _)| wanted.contains(column)).map(|(_, source)| source).collect()
}

/// What the parameters of a run say about the columns that it has read. One that is erased or damaged says nothing.
fn read_columns(node: &Node, run: Hash) -> ReadColumns {
    let record = node.meta().read().ledger().record(&run);
    let Ok(Some(Record::Run(Run { parameters, .. }))) = record else { return ReadColumns::new() };
    let listing = parameters.into_iter().filter(|(name, _)| name.starts_with(COLUMNS_OF));
    let read = listing.filter_map(|(name, value)| {
        let listed = node.texts().text(value)?;
        Some((name, listed.split(", ").map(str::to_owned).collect::<Columns>()))
    });
    read.collect()
}
