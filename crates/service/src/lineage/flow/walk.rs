//! Finds the records of a lineage, and the ways that rows take between them.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    graph::{self, At, Direction, WalkOptions, Walker},
    record::{Kind, Role},
};
use lineate_node::impact::Dependencies;
use lineate_types::{Hash, Name, limits};

use super::FlowOptions;
use crate::{App, Result, lineage::fill_page};

/// The most records that are visited in each direction.
const VISITED: usize = 5 * limits::TRACE_NODES;

/// The records that walks have found.
pub(super) struct Walked<'a> {
    app: &'a App,
    at: At,
    /// The size of the ledger at that time.
    size: u64,
    pub(super) start: graph::Node,
    pub(super) nodes: BTreeMap<Hash, graph::Node>,
    /// From an input to what was made from it.
    pub(super) edges: BTreeSet<(Hash, Hash)>,
    /// What a record is shown as: the view of a load or seal, the run of an event, or another version with the same rows.
    pub(super) parents: BTreeMap<Hash, Hash>,
    /// The models that have an alias now. Empty for an earlier time.
    pub(super) live: BTreeMap<Hash, LiveModel>,
    pub(super) is_cut: bool,
}

pub(super) struct LiveModel {
    pub(super) aliases: Vec<Name>,
    pub(super) datasets: Vec<Hash>,
}

impl<'a> Walked<'a> {
    pub(super) fn of(app: &'a App, start: graph::Node, options: FlowOptions, size: u64) -> Result<Self> {
        let live = if options.at.is_none() { live_models(app) } else { BTreeMap::new() };
        let (nodes, at) = (BTreeMap::from([(start.id, start.clone())]), At::from(options.at));
        let (edges, parents) = Default::default();
        let mut walked = Self { app, at, size, start, nodes, edges, parents, live, is_cut: false };
        let (start, copies) = (walked.start.id, walked.copies_of_start());
        walked.parents.extend(copies.iter().map(|copy| (*copy, start)));
        let starts = || copies.iter().copied().chain([start]);
        if options.up > 0 {
            walked.walk(starts(), Direction::Up)?;
            if walked.is_of_definition() {
                let loads = walked.loads_of_inputs();
                walked.walk(loads, Direction::Up)?;
            }
        }
        let inputs: BTreeSet<Hash> = walked.nodes.keys().copied().filter(|id| *id != start).collect();
        if options.down > 0 {
            walked.walk(starts(), Direction::Down)?;
        }
        let loaded = walked.add_parents(&inputs);
        if options.down > 0 && !walked.is_of_definition() {
            walked.add_readers(loaded);
        }
        walked.add_services_of_datasets();
        Ok(walked)
    }

    /// Whether the start is a view or service, which has all rows that are loaded, whenever that is.
    pub(super) fn is_of_definition(&self) -> bool {
        matches!(self.start.kind, Some(Kind::View | Kind::Service))
    }

    pub(super) fn kind(&self, id: &Hash) -> Option<Kind> {
        self.nodes.get(id)?.kind
    }

    /// The other records with the same data. Each load of a file has a source of its own.
    fn copies_of_start(&self) -> Vec<Hash> {
        let file = self.start.file.and_then(|file| format!("source:{file}").parse().ok());
        let sources = file.map(|file| self.app.node().meta().read().ledger().graph().sources_of_file(&file));
        let sources =
            sources.into_iter().flatten().filter(|copy| self.app.may_see(copy) && copy.seq < self.size);
        let sources = sources.map(|copy| copy.id).filter(|copy| *copy != self.start.id);
        sources.chain(self.versions_with_same_rows(self.start.id)).collect()
    }

    fn walk(&mut self, starts: impl IntoIterator<Item = Hash>, direction: Direction) -> Result<()> {
        let (options, mut visited) = (WalkOptions { direction, at: self.at, ..WalkOptions::default() }, 0);
        let mut dependencies = Dependencies::at(self.size);
        dependencies.begin_walk();
        for start in starts {
            let mut walker = Walker::begin(self.app.node().meta().read().ledger().graph(), start, &options)?;
            loop {
                if visited >= VISITED {
                    self.is_cut = true;
                    return Ok(());
                }
                fill_page(self.app, &mut dependencies, &mut walker);
                let page = walker.page();
                visited += page.nodes.len().max(page.edges.len());
                let is_complete = page.is_complete();
                self.nodes.extend(page.nodes.into_iter().map(|found| (found.node.id, found.node)));
                for edge in &page.edges {
                    let (later, earlier) = edge.later_and_earlier();
                    // No rows flow from a version to the next one, except in a table of another system.
                    if edge.role != Role::WasRevisionOf || self.kind(&later) == Some(Kind::Source) {
                        self.edges.insert((earlier, later));
                    }
                }
                if is_complete {
                    break;
                }
            }
        }
        Ok(())
    }

    /// The loads and seals of the views that the start reads, or is, newest first. They can have been written to another version.
    fn loads_of_inputs(&mut self) -> Vec<Hash> {
        let mut earlier: BTreeMap<Hash, Vec<Hash>> = BTreeMap::new();
        for (from, to) in self.edges.iter().filter(|(from, _)| self.kind(from) == Some(Kind::View)) {
            earlier.entry(*to).or_default().push(*from);
        }
        let (mut read, mut unvisited) = (BTreeSet::new(), vec![self.start.id]);
        while let Some(id) = unvisited.pop() {
            unvisited.extend(earlier.get(&id).filter(|_| !read.contains(&id)).into_iter().flatten());
            read.insert(id);
        }
        let mut written = read.clone();
        for view in &read {
            for other in self.versions_with_same_rows(*view).into_iter().filter(|other| !read.contains(other))
            {
                self.parents.entry(other).or_insert(*view);
                written.insert(other);
            }
        }
        let meta = self.app.node().meta().read();
        let edges =
            written.iter().flat_map(|view| meta.ledger().graph().edges(*view, Direction::Down, self.at));
        let loads = edges.filter(|edge| edge.role == Role::SpecializationOf).map(|edge| edge.target);
        let mut loads: Vec<Hash> = loads.collect();
        loads.sort_by_cached_key(|load| std::cmp::Reverse(meta.ledger().entry(load).map(|entry| entry.seq)));
        loads
    }

    /// The other versions of a view that have its history. Empty for any other record.
    fn versions_with_same_rows(&self, view: Hash) -> Vec<Hash> {
        let meta = self.app.node().meta().read();
        let node = meta.ledger().graph().node(view).filter(|node| node.kind == Some(Kind::View));
        let Some(graph::Node { project: Some(project), name: Some(name), version, .. }) = node else {
            return Vec::new();
        };
        let versions = meta.catalog().view_versions(&project, &name);
        let history = versions.iter().find(|one| Some(one.version) == version).map(|one| one.history);
        let same = versions.iter().filter(|one| Some(one.history) == history);
        let existed = |id: &Hash| meta.ledger().entry(id).is_some_and(|entry| entry.seq < self.size);
        same.filter_map(|one| meta.view_record(one.id)).filter(|id| *id != view && existed(id)).collect()
    }

    /// Adds the view of each load and the run of each event. Returns the views that got rows by other loads than these inputs.
    fn add_parents(&mut self, inputs: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        let found: Vec<(Hash, Option<Kind>)> = self.nodes.values().map(|node| (node.id, node.kind)).collect();
        let mut loaded = BTreeSet::new();
        for (id, kind) in found {
            let role = match kind {
                Some(Kind::Load | Kind::Seal) => Role::SpecializationOf,
                Some(Kind::RunEvent) => Role::About,
                _ => continue,
            };
            let Some(parent) = self.app.records().neighbour(id, Direction::Up, role) else { continue };
            self.add(parent);
            loaded.extend((role == Role::SpecializationOf && !inputs.contains(&id)).then_some(parent));
            if id != self.start.id {
                self.parents.insert(id, parent);
            } else if role == Role::SpecializationOf {
                // The ledger leads from a view to its load. The rows go the other way.
                self.edges.remove(&(parent, id));
                self.edges.insert((id, parent));
            }
        }
        loaded
    }

    /// Adds the views and services that answer with the rows of these views, and the live models that ask these services.
    fn add_readers(&mut self, loaded: BTreeSet<Hash>) {
        let mut reached = loaded.clone();
        for view in loaded {
            for other in self.versions_with_same_rows(view).into_iter().filter(|other| reached.insert(*other))
            {
                self.add(other);
                self.edges.insert((view, other));
            }
        }
        let mut unvisited: Vec<Hash> = reached.iter().copied().collect();
        while let Some(view) = unvisited.pop() {
            for reader in self.readers_of(view) {
                self.add(reader);
                self.edges.insert((view, reader));
                unvisited.extend(reached.insert(reader).then_some(reader));
            }
        }
        let not_trained_on_it = self.live.iter().filter(|(model, _)| !self.nodes.contains_key(model));
        let datasets =
            not_trained_on_it.flat_map(|(model, live)| live.datasets.iter().map(move |one| (one, *model)));
        let asking = datasets.filter_map(|(dataset, model)| Some((self.service_of(*dataset)?, model)));
        for (service, model) in asking.filter(|(service, _)| reached.contains(service)).collect::<Vec<_>>() {
            self.add(model);
            self.edges.insert((service, model));
        }
    }

    /// The views and services that read the rows of a view version.
    fn readers_of(&self, view: Hash) -> Vec<Hash> {
        let meta = self.app.node().meta().read();
        let is_definition = |id: &Hash| {
            meta.ledger().entry(id).is_some_and(|entry| matches!(entry.kind, Kind::View | Kind::Service))
        };
        let edges = meta.ledger().graph().edges(view, Direction::Down, self.at);
        let reads = edges.filter(|edge| matches!(edge.role, Role::HadMember | Role::WasDerivedFrom));
        reads.map(|edge| edge.target).filter(is_definition).collect()
    }

    /// A walk down reaches a training set through its loads, and not through its service.
    fn add_services_of_datasets(&mut self) {
        let datasets = self.nodes.values().filter(|node| node.kind == Some(Kind::Dataset));
        let edges = datasets.filter_map(|dataset| Some((self.service_of(dataset.id)?, dataset.id)));
        let edges: Vec<_> = edges.filter(|(service, _)| self.nodes.contains_key(service)).collect();
        self.edges.extend(edges);
    }

    fn service_of(&self, dataset: Hash) -> Option<Hash> {
        self.app.records().neighbour(dataset, Direction::Up, Role::HadPlan)
    }

    fn add(&mut self, id: Hash) {
        let node = (!self.nodes.contains_key(&id)).then(|| self.app.records().node(id)).flatten();
        self.nodes.extend(node.map(|node| (id, node)));
    }
}

fn live_models(app: &App) -> BTreeMap<Hash, LiveModel> {
    let meta = app.node().meta().read();
    let live = meta.models().filter(|model| !model.aliases.is_empty()).map(|model| {
        let aliases = model.aliases.iter().cloned().collect();
        (model.record, LiveModel { aliases, datasets: model.draft.datasets.clone() })
    });
    live.collect()
}
