//! Finds the records of a lineage, and the ways that rows take between them.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    graph::{self, At, Direction, WalkOptions, Walker},
    record::{Kind, Role},
};
use lineate_node::impact::{self, Dependencies};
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
        let versions = walked.versions_with_same_rows(start);
        walked.parents.extend(copies.iter().chain(&versions).map(|copy| (*copy, start)));
        let starts = || copies.iter().copied().chain([start]);
        if options.up > 0 {
            walked.walk(starts(), Direction::Up)?;
            if walked.is_of_definition() {
                walked.merge_versions_of_inputs();
            }
        }
        let loads = walked.loads_beside_start();
        if options.down > 0 {
            let reached = walked.walk(starts().chain(loads.iter().copied()), Direction::Down)?;
            if !walked.is_of_definition() {
                walked.add_asking_models(&reached);
            }
        }
        walked.add_parents();
        walked.parents.extend(loads.iter().map(|load| (*load, start)));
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

    /// The other sources of the same file. Each load of a file has a source of its own.
    fn copies_of_start(&self) -> Vec<Hash> {
        let file = self.start.file.and_then(|file| format!("source:{file}").parse().ok());
        let sources = file.map(|file| self.app.node().meta().read().ledger().graph().sources_of_file(&file));
        let sources =
            sources.into_iter().flatten().filter(|copy| self.app.may_see(copy) && copy.seq < self.size);
        sources.map(|copy| copy.id).filter(|copy| *copy != self.start.id).collect()
    }

    /// The other loads of its command, if the start is a load. For the offsets of a topic, the other seals of the same writes.
    fn loads_beside_start(&self) -> Vec<Hash> {
        let meta = self.app.node().meta().read();
        let mut loads = impact::loads_beside(&meta, self.start.id);
        loads.retain(|load| meta.ledger().entry(load).is_some_and(|entry| entry.seq < self.size));
        loads
    }

    /// Returns the records that it has found.
    fn walk(
        &mut self,
        starts: impl IntoIterator<Item = Hash>,
        direction: Direction,
    ) -> Result<BTreeSet<Hash>> {
        let mut reached = BTreeSet::new();
        let (options, mut visited) = (WalkOptions { direction, at: self.at, ..WalkOptions::default() }, 0);
        let mut dependencies = Dependencies::at(self.size);
        dependencies.begin_walk();
        for start in starts {
            let mut walker = Walker::begin(self.app.node().meta().read().ledger().graph(), start, &options)?
                .along_all_dependencies();
            loop {
                if visited >= VISITED {
                    self.is_cut = true;
                    return Ok(reached);
                }
                fill_page(self.app, &mut dependencies, &mut walker);
                let page = walker.page();
                visited += page.nodes.len().max(page.edges.len());
                let is_complete = page.is_complete();
                reached.extend(page.nodes.iter().map(|found| found.node.id));
                self.nodes.extend(page.nodes.into_iter().map(|found| (found.node.id, found.node)));
                for edge in &page.edges {
                    let (later, earlier) = edge.later_and_earlier();
                    let shares_rows = self.kind(&earlier) == Some(Kind::View)
                        && self.kind(&later) == Some(Kind::View)
                        && self.versions_with_same_rows(later).contains(&earlier);
                    let has_flow = match shares_rows {
                        true => direction == Direction::Down && !self.is_of_definition(),
                        // No other rows flow from a version to the next one, except in a table of another system.
                        false => edge.role != Role::WasRevisionOf || self.kind(&later) == Some(Kind::Source),
                    };
                    if has_flow {
                        self.edges.insert((earlier, later));
                    }
                }
                if is_complete {
                    break;
                }
            }
        }
        Ok(reached)
    }

    /// Shows the views that the start reads in the place of their other versions, to which rows can have been written.
    fn merge_versions_of_inputs(&mut self) {
        let mut earlier: BTreeMap<Hash, Vec<Hash>> = BTreeMap::new();
        for (from, to) in self.edges.iter().filter(|(from, _)| self.kind(from) == Some(Kind::View)) {
            earlier.entry(*to).or_default().push(*from);
        }
        let (mut read, mut unvisited) = (BTreeSet::new(), vec![self.start.id]);
        while let Some(id) = unvisited.pop() {
            unvisited.extend(earlier.get(&id).filter(|_| !read.contains(&id)).into_iter().flatten());
            read.insert(id);
        }
        for view in &read {
            for other in self.versions_with_same_rows(*view).into_iter().filter(|other| !read.contains(other))
            {
                self.parents.entry(other).or_insert(*view);
            }
        }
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

    /// Adds the view of each load and the run of each event.
    fn add_parents(&mut self) {
        let found: Vec<(Hash, Option<Kind>)> = self.nodes.values().map(|node| (node.id, node.kind)).collect();
        for (id, kind) in found {
            let role = match kind {
                Some(Kind::Load | Kind::Seal) => Role::SpecializationOf,
                Some(Kind::RunEvent) => Role::About,
                _ => continue,
            };
            let Some(parent) = self.app.records().neighbour(id, Direction::Up, role) else { continue };
            self.add(parent);
            if id != self.start.id {
                self.parents.insert(id, parent);
            } else if role == Role::SpecializationOf {
                // The ledger leads from a view to its load. The rows go the other way.
                self.edges.remove(&(parent, id));
                self.edges.insert((id, parent));
            }
        }
    }

    /// Adds the live models that ask a reached service.
    fn add_asking_models(&mut self, reached: &BTreeSet<Hash>) {
        let not_trained_on_it = self.live.iter().filter(|(model, _)| !self.nodes.contains_key(model));
        let datasets =
            not_trained_on_it.flat_map(|(model, live)| live.datasets.iter().map(move |one| (one, *model)));
        let asking = datasets.filter_map(|(dataset, model)| Some((self.service_of(*dataset)?, model)));
        for (service, model) in asking.filter(|(service, _)| reached.contains(service)).collect::<Vec<_>>() {
            self.add(model);
            self.edges.insert((service, model));
        }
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
